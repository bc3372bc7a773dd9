//! Host names and addresses of the simulated machines.

use crate::sentinel::server::Place;

/// How servers and sentinels refer to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Naming {
    Addresses,
    /// Servers are configured by name, and sentinels announce the addresses of these names.
    Resolved,
    /// Names everywhere: `announce-hostnames yes`.
    Announced,
}

/// The address of each machine. Its name never changes.
#[derive(Clone, Debug)]
pub struct Hosts {
    pub naming: Naming,
    ips: Vec<String>,
    assigned: usize,
}

fn ip(number: usize) -> String {
    format!("10.0.{}.{}", number / 250, number % 250 + 1)
}

impl Hosts {
    pub fn new(naming: Naming, machines: usize) -> Hosts {
        Hosts { naming, ips: (0..machines).map(ip).collect(), assigned: machines }
    }

    pub fn ip(&self, place: Place) -> String {
        self.ips[place].clone()
    }

    /// The host under which a machine is configured and announces itself.
    pub fn host(&self, place: Place) -> String {
        match self.naming {
            Naming::Addresses => self.ip(place),
            Naming::Resolved | Naming::Announced => format!("node-{place}"),
        }
    }

    /// The machine that a name or an address currently resolves to.
    pub fn place(&self, host: &str) -> Option<Place> {
        match ["node-", "alias-", "10.1.0."].iter().find_map(|prefix| host.strip_prefix(prefix)) {
            Some(number) => number.parse().ok(),
            None => self.ips.iter().position(|ip| ip == host),
        }
    }

    /// The address at which `host` is reached. `alias-N` is a second interface of machine N.
    pub fn ip_of(&self, host: &str, place: Place) -> String {
        if host.starts_with("alias-") { format!("10.1.0.{place}") } else { self.ip(place) }
    }

    pub fn swap(&mut self, one: Place, other: Place) {
        self.ips.swap(one, other);
    }

    /// Gives a machine an address that has never been used.
    pub fn renumber(&mut self, place: Place) {
        self.ips[place] = ip(self.assigned);
        self.assigned += 1;
    }
}
