//! Instance addresses and the cache of resolved host names.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::options::is_plain;
use crate::base::Millis;

/// Maximum number of cached names. Further names replace existing ones.
const NAMES_MAX: usize = 32 * 1024;
/// Maximum number of IP addresses cached for one name.
const IPS_MAX: usize = 16;
/// The longest name that DNS allows.
const HOST_LEN_MAX: usize = 255;
/// How long a name without an open connection is used before it is looked up again.
const REFRESH: Millis = Millis::from_secs(5);

/// A host (a name or an IP address, as it was given) and a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl Address {
    #[must_use]
    pub fn new(host: impl Into<String>, port: u16) -> Address {
        Address { host: host.into(), port }
    }

    /// An address from a peer, if it can be dialled and saved in the configuration file.
    pub(super) fn parse(host: &str, port: &str) -> Option<Address> {
        let port = port.parse().ok().filter(|port| *port > 0)?;
        is_valid_host(host).then(|| Address::new(host, port))
    }

    /// Whether both have the same text, whatever their names resolve to.
    pub(super) fn is_spelled_like(&self, other: &Address) -> bool {
        self.port == other.port && self.host.eq_ignore_ascii_case(&other.host)
    }
}

pub(super) fn is_valid_host(host: &str) -> bool {
    (1..=HOST_LEN_MAX).contains(&host.len()) && is_plain(host.as_bytes())
}

pub(super) fn is_ip(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok()
}

/// The latest resolution of one host name.
#[derive(Clone, Debug)]
struct Entry {
    /// Never empty. The address that was last connected to comes first.
    ips: Vec<String>,
    /// When the name got its first address.
    since: Millis,
    /// When a lookup or a connection last confirmed the addresses.
    confirmed: Millis,
    /// When the latest lookup failed, unless the name has been confirmed since.
    failed: Option<Millis>,
}

/// A cache of resolved host names.
///
/// The name of a dead container often stops resolving. Sentinels still have to agree that this
/// server is down, so the name keeps its last address until another name takes that address over.
#[derive(Clone, Debug, Default)]
pub(super) struct Names(BTreeMap<String, Entry>);

impl Names {
    /// Records that an open connection to `name` leads to `ip`.
    pub fn connected(&mut self, name: &str, ip: &str, now: Millis) {
        if is_ip(name) || ip.is_empty() {
            return;
        }
        let known = self.0.get(name).filter(|entry| entry.ips.iter().any(|known| known == ip));
        let mut ips = known.map_or_else(|| vec![ip.to_owned()], |entry| entry.ips.clone());
        ips.sort_by_key(|other| other != ip);
        self.confirm(name, ips, now);
    }

    /// Records the result of a lookup, which has no addresses if it failed.
    pub fn resolved(&mut self, name: &str, mut ips: Vec<String>, now: Millis) {
        if ips.is_empty() {
            return self.fail(name, now);
        }
        ips.sort_by_key(|ip| ip != self.ip(name));
        ips.truncate(IPS_MAX);
        self.confirm(name, ips, now);
    }

    fn confirm(&mut self, name: &str, ips: Vec<String>, now: Millis) {
        if let Some(entry) = self.0.get_mut(name).filter(|entry| entry.ips[0] == ips[0]) {
            entry.ips = ips;
            entry.confirmed = now;
            entry.failed = None;
            return;
        }
        self.0.retain(|_, entry| entry.failed.is_none() || !ips.contains(&entry.ips[0]));
        if self.0.len() >= NAMES_MAX && !self.0.contains_key(name) {
            self.0.pop_first();
        }
        self.0.insert(name.to_owned(), Entry { ips, since: now, confirmed: now, failed: None });
    }

    fn fail(&mut self, name: &str, now: Millis) {
        let Some(entry) = self.0.get(name) else { return };
        let took_over =
            |other: &Entry| other.since > entry.confirmed && other.ips.contains(&entry.ips[0]);
        if entry.failed.is_none() && self.0.values().any(took_over) {
            self.0.remove(name);
        } else if let Some(entry) = self.0.get_mut(name) {
            entry.failed = Some(now);
        }
    }

    /// Whether `host` is an IP address or a name that has been resolved.
    pub fn knows(&self, host: &str) -> bool {
        is_ip(host) || self.0.contains_key(host)
    }

    /// Whether `host` is a name that is unknown or has not been checked recently.
    pub fn needs_lookup(&self, host: &str, now: Millis) -> bool {
        let is_old = |entry: &Entry| now.since(entry.failed.unwrap_or(entry.confirmed)) > REFRESH;
        !is_ip(host) && self.0.get(host).is_none_or(is_old)
    }

    /// The IP address of a host, or the host itself if it has not been resolved.
    pub fn ip<'a>(&'a self, host: &'a str) -> &'a str {
        self.0.get(host).map_or(host, |entry| &entry.ips[0])
    }

    /// Whether both addresses resolve to the same endpoint. A name that no longer resolves equals
    /// only itself.
    pub fn is_same(&self, one: &Address, other: &Address) -> bool {
        let resolves = |host: &str| self.0.get(host).is_none_or(|entry| entry.failed.is_none());
        one.is_spelled_like(other)
            || (self.was_same(one, other) && resolves(&one.host) && resolves(&other.host))
    }

    /// Whether both addresses had the same endpoint when their names last resolved.
    pub fn was_same(&self, one: &Address, other: &Address) -> bool {
        let is_shared =
            |ip: &String| self.ips(other).iter().any(|other| other.eq_ignore_ascii_case(ip));
        one.port == other.port
            && (one.is_spelled_like(other) || self.ips(one).iter().any(is_shared))
    }

    fn ips<'a>(&'a self, address: &'a Address) -> &'a [String] {
        self.0.get(&address.host).map_or(std::slice::from_ref(&address.host), |entry| &entry.ips)
    }
}

/// A replica's name, `ip:port`. An IPv6 address is put in brackets.
pub(super) fn joined(ip: &str, port: u16) -> String {
    if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: &str) -> Address {
        Address::new(host, 6379)
    }

    #[test]
    fn a_name_and_its_address_are_the_same_endpoint() {
        let mut names = Names::default();
        let name = at("db-1");
        let ip = at("10.0.0.1");
        assert!(!names.is_same(&name, &ip) && !names.knows("db-1") && names.knows("10.0.0.1"));
        names.connected("db-1", "10.0.0.1", Millis(1));
        assert!(names.is_same(&name, &ip) && names.knows("db-1"));
        assert!(!names.is_same(&name, &Address::new("10.0.0.1", 6380)));
        names.resolved("db-1", vec!["::1".to_owned(), "10.0.0.1".to_owned()], Millis(2));
        assert!(names.is_same(&name, &at("::1")) && names.ip("db-1") == "10.0.0.1");
        names.connected("db-1", "10.0.0.2", Millis(3));
        assert!(!names.is_same(&name, &ip), "it has moved");
        assert_eq!(joined("::1", 1), "[::1]:1");
    }

    #[test]
    fn name_that_stops_resolving_keeps_its_address_until_another_name_takes_it() {
        for fails_first in [true, false] {
            let mut names = Names::default();
            names.connected("gone", "10.0.0.1", Millis(1));
            if fails_first {
                names.resolved("gone", Vec::new(), Millis(2));
                let name = at("gone");
                let ip = at("10.0.0.1");
                assert!(names.was_same(&name, &ip) && !names.is_same(&name, &ip));
            }
            names.connected("new", "10.0.0.1", Millis(3));
            names.resolved("gone", Vec::new(), Millis(4));
            assert!(!names.was_same(&at("gone"), &at("new")), "{fails_first}");
        }
    }

    #[test]
    fn cache_of_names_is_bounded() {
        let ips = vec!["10.0.0.1".to_owned()];
        let entry = Entry { ips, since: Millis(1), confirmed: Millis(1), failed: None };
        let mut names = Names((0..NAMES_MAX).map(|n| (format!("n{n}"), entry.clone())).collect());
        names.connected("one-more", "10.0.0.2", Millis(2));
        assert!(names.0.len() == NAMES_MAX && names.knows("one-more"));
    }
}
