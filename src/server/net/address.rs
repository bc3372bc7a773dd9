//! The address of a connection's endpoint.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

/// One end of a connection, as it is shown: `ip:port`, or a Unix socket's path with port 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::server) enum Address {
    Ip(SocketAddr),
    Path(String),
}

impl Address {
    /// The address of a Unix socket, which may be unnamed.
    pub(super) fn of_path(path: Option<&Path>) -> Address {
        Address::Path(path.map(|path| path.display().to_string()).unwrap_or_default())
    }

    /// The IP address. An IPv4-mapped IPv6 address is returned as IPv4.
    pub(in crate::server) fn ip(&self) -> Option<IpAddr> {
        match self {
            Address::Ip(address) => Some(address.ip().to_canonical()),
            Address::Path(_) => None,
        }
    }

    /// Whether it is on this machine.
    pub(in crate::server) fn is_local(&self) -> bool {
        self.ip().is_none_or(|ip| ip.is_loopback())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Ip(address) => address.fmt(out),
            Address::Path(path) => write!(out, "{path}:0"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_shown_as_clients_are_listed() {
        let ip = |text: &str| Address::Ip(text.parse().expect("an address"));
        let path = Address::Path("/run/redpoll.sock".to_owned());
        assert_eq!(ip("192.0.2.1:6379").to_string(), "192.0.2.1:6379");
        assert_eq!(ip("[::1]:6379").to_string(), "[::1]:6379");
        assert_eq!(path.to_string(), "/run/redpoll.sock:0");
        assert_eq!(ip("[::ffff:192.0.2.1]:1").ip().expect("one").to_string(), "192.0.2.1");
        assert!(path.is_local() && ip("127.9.9.9:1").is_local() && ip("[::1]:1").is_local());
        assert!(ip("[::ffff:127.0.0.1]:1").is_local());
        assert!(!ip("192.0.2.1:1").is_local() && !ip("[::ffff:192.0.2.1]:1").is_local());
    }
}
