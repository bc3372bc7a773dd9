//! The addresses and the availability zone that a node announces for clients
//! (`cluster-announce-client-*`, `availability-zone`).
//!
//! Only redirects and reports use these addresses. The bus, replication and slot migration use a
//! node's [`Address`].

use std::fmt::{self, Write as _};
use std::net::{Ipv4Addr, Ipv6Addr};

use super::node::Address;
use crate::cluster::frame::{Extension, is_name};

/// The set of addresses that a connection is given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Network {
    /// The addresses that the nodes use among themselves.
    #[default]
    Internal,
    /// The addresses for clients that are connected over IPv4 or a Unix socket.
    Ipv4,
    Ipv6,
}

impl Network {
    pub(super) const COUNT: usize = Network::Ipv6 as usize + 1;
}

/// The properties of a connection that select a node's address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Audience {
    pub network: Network,
    /// The client uses TLS, so it is given TLS ports.
    pub tls: bool,
}

impl Audience {
    #[must_use]
    pub const fn internal(tls: bool) -> Audience {
        Audience { network: Network::Internal, tls }
    }
}

/// A node's announcement. A port of 0 and an empty zone are not announced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announcement {
    pub ipv4: Option<Ipv4Addr>,
    pub ipv6: Option<Ipv6Addr>,
    pub port: u16,
    pub tls_port: u16,
    /// Satisfies [`is_name`].
    pub zone: String,
}

impl Announcement {
    /// The address, in `network`, of a node whose cluster-internal address is `internal`.
    #[must_use]
    pub fn address(&self, internal: &Address, network: Network) -> Address {
        let ip = match network {
            Network::Internal => return internal.clone(),
            Network::Ipv4 => self.ipv4.map(|ip| ip.to_string()),
            Network::Ipv6 => self.ipv6.map(|ip| ip.to_string()),
        };
        let port =
            |announced: u16, own: u16| if announced == 0 || own == 0 { own } else { announced };
        Address {
            ip: ip.unwrap_or_else(|| internal.ip.clone()),
            port: port(self.port, internal.port),
            tls_port: port(self.tls_port, internal.tls_port),
            bus_port: internal.bus_port,
        }
    }

    pub(in crate::cluster) fn is_empty(&self) -> bool {
        *self == Announcement::default()
    }

    pub(in crate::cluster) fn extensions(&self) -> impl Iterator<Item = Extension> {
        let extensions = [
            self.ipv4.map(Extension::ClientIpv4),
            self.ipv6.map(Extension::ClientIpv6),
            (self.port != 0).then_some(Extension::ClientPort(self.port)),
            (self.tls_port != 0).then_some(Extension::ClientTlsPort(self.tls_port)),
            (!self.zone.is_empty()).then(|| Extension::Zone(self.zone.clone())),
        ];
        extensions.into_iter().flatten()
    }

    pub(in crate::cluster) fn from_extensions(extensions: &[Extension]) -> Announcement {
        let mut announcement = Announcement::default();
        for extension in extensions {
            match extension {
                Extension::ClientIpv4(ip) => announcement.ipv4 = Some(*ip),
                Extension::ClientIpv6(ip) => announcement.ipv6 = Some(*ip),
                Extension::ClientPort(port) => announcement.port = *port,
                Extension::ClientTlsPort(port) => announcement.tls_port = *port,
                Extension::Zone(zone) => announcement.zone.clone_from(zone),
                _ => {}
            }
        }
        announcement
    }

    /// Applies a field of `nodes.conf`. An unknown key and an unusable value are skipped: the next
    /// heartbeat brings the current value.
    pub(super) fn read_field(&mut self, key: &str, value: &str) {
        match key {
            "client-ipv4" => self.ipv4 = value.parse().ok(),
            "client-ipv6" => self.ipv6 = value.parse().ok(),
            "client-tcp-port" => self.port = value.parse().unwrap_or(0),
            "client-tls-port" => self.tls_port = value.parse().unwrap_or(0),
            "availability-zone" if is_name(value.as_bytes()) => value.clone_into(&mut self.zone),
            _ => {}
        }
    }

    /// Appends the fields of `nodes.conf`, in Valkey's order.
    pub(super) fn push_fields(&self, out: &mut String) {
        fn push(out: &mut String, key: &str, value: Option<impl fmt::Display>) {
            if let Some(value) = value {
                let _ = write!(out, ",{key}={value}");
            }
        }
        push(out, "availability-zone", Some(&self.zone).filter(|zone| !zone.is_empty()));
        push(out, "client-tls-port", Some(self.tls_port).filter(|port| *port != 0));
        push(out, "client-tcp-port", Some(self.port).filter(|port| *port != 0));
        push(out, "client-ipv6", self.ipv6);
        push(out, "client-ipv4", self.ipv4);
    }
}

/// The kind of endpoint that clients are given for a node (`cluster-preferred-endpoint-type`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EndpointType {
    #[default]
    Ip,
    Hostname,
    /// No endpoint: the client reuses the host that it connected to.
    Unknown,
}

impl EndpointType {
    /// The endpoint of a node with this IP and hostname.
    pub(super) fn choose(self, ip: String, hostname: &str) -> String {
        match self {
            EndpointType::Ip => ip,
            EndpointType::Hostname if hostname.is_empty() => "?".to_owned(),
            EndpointType::Hostname => hostname.to_owned(),
            EndpointType::Unknown => String::new(),
        }
    }
}
