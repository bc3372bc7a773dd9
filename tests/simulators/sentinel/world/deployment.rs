//! Faults of deployments: changing addresses, servers that lose their data, and sentinels with a
//! wrong or stale configuration.

use protocols::base::Millis;

use super::{Event, World, group_name};
use crate::sentinel::checkers::{Checkers, Demotion};
use crate::sentinel::hosts::Naming;
use crate::sentinel::server::Place;

/// The number of old configuration files kept for the `stale_file` fault.
const OLD_FILES_MAX: usize = 8;

impl World {
    /// The file that an operator writes, with the server number `primary` of each group.
    pub fn first_file(&self, place: usize, primary: usize) -> Vec<String> {
        let mut lines = Vec::new();
        if self.shape.naming != Naming::Addresses {
            lines.push("sentinel resolve-hostnames yes".to_owned());
        }
        if self.shape.naming == Naming::Announced {
            lines.push("sentinel announce-hostnames yes".to_owned());
            lines.push(format!("sentinel announce-ip {}", self.hosts.host(place)));
        }
        for group in 0..self.shape.groups {
            let name = group_name(group);
            let host = self.hosts.host(self.members(group).start + primary);
            lines.extend([
                format!("sentinel monitor {name} {host} 6379 {}", self.shape.quorum),
                format!("sentinel down-after-milliseconds {name} 2000"),
                format!("sentinel failover-timeout {name} {}", self.shape.failover_timeout),
            ]);
        }
        lines
    }

    pub(super) fn saved(&mut self, place: usize, lines: Vec<String>) {
        self.saves += 1;
        // With `Naming::Resolved`, sentinels may save different hosts for one server: a name or an
        // IP.
        if self.shape.naming != Naming::Resolved {
            self.checkers.saved(&lines);
        }
        if place == self.sentinels()[0] {
            self.old_files.truncate(OLD_FILES_MAX - 1);
            self.old_files.push(lines);
        }
    }

    /// Checks a REPLICAOF that a sentinel sends to `server`.
    pub(super) fn check_demotion(&self, server: Place, host: &str) {
        let Some(target) = self.hosts.place(host).map(|place| self.server(place)) else { return };
        let members = self.members(self.group_of(server));
        let copies = members.filter(|place| self.server(*place).dataset.empty_since.is_none());
        let demotion = Demotion {
            has_only_copy: copies.eq([server]),
            target_empty_for: target.dataset.empty_since.map(|since| self.now.since(since)),
            is_target_elected: target.is_elected,
        };
        Checkers::demoted(server, demotion);
    }

    pub(super) fn break_deployment(&mut self) {
        let faults = self.faults.clone();
        let first = self.sentinels()[0];
        if faults.readdress > 0.0 && self.rng.chance(faults.readdress) {
            self.readdress();
        }
        if faults.wipe > 0.0 && self.rng.chance(faults.wipe) {
            let victim = self.rng.index(first);
            let is_reinstalled = self.rng.chance(0.5);
            self.crash_for_a_while(victim);
            self.wipe(victim, is_reinstalled);
        }
        if faults.stale_file > 0.0 && self.rng.chance(faults.stale_file) {
            let old = self.rng.index(OLD_FILES_MAX + 4);
            let primary = self.rng.index(self.shape.servers);
            let file = self.old_files.get(old).cloned();
            self.crash_for_a_while(first);
            self.replace_file(first, file.unwrap_or_else(|| self.first_file(first, primary)));
        }
        if faults.remonitor > 0.0 && self.rng.chance(faults.remonitor) {
            let server = self.rng.index(first);
            self.remonitor(first, server);
        }
    }

    fn crash_for_a_while(&mut self, place: usize) {
        self.crash(place);
        let back = self.now + Millis(self.rng.below(6000));
        self.at(back, Event::Restart(place));
        self.log.push((self.now, place, format!("down until {back}")));
    }

    /// Restarts two machines with each other's addresses. A replica that is configured with an
    /// address would replicate from any server there, so only names are swapped across groups.
    fn readdress(&mut self) {
        let one = self.rng.index(self.nodes.len());
        let others = match self.shape.naming {
            Naming::Announced => 0..self.nodes.len(),
            _ if self.sentinels().contains(&one) => self.sentinels()[0]..self.nodes.len(),
            _ => self.members(self.group_of(one)),
        };
        let other = others.start + self.rng.index(others.len());
        self.crash_for_a_while(one);
        self.crash_for_a_while(other);
        self.hosts.swap(one, other);
        if self.shape.naming == Naming::Announced && self.rng.chance(0.5) {
            self.hosts.renumber(other);
        }
        self.log.push((self.now, one, format!("takes the address of {other}")));
    }

    /// Deletes the data of a server that is down. A reinstalled server starts as a primary.
    pub fn wipe(&mut self, place: Place, is_reinstalled: bool) {
        let now = self.now;
        self.server_mut(place).wipe(now, is_reinstalled);
        self.log.push((now, place, format!("wiped, reinstalled: {is_reinstalled}")));
    }

    /// Replaces the file of a sentinel that is down.
    pub fn replace_file(&mut self, place: usize, file: Vec<String>) {
        self.log.push((self.now, place, format!("gets the file {file:?}")));
        *self.disk(place) = file;
        self.checkers.forgot(place);
    }

    /// Has a sentinel remove the group of `server`, and monitor that server as its primary.
    pub fn remonitor(&mut self, place: usize, server: Place) {
        let name = group_name(self.group_of(server));
        let host = self.hosts.host(server);
        let quorum = self.shape.quorum;
        let timeout = self.shape.failover_timeout;
        for command in [
            format!("remove {name}"),
            format!("monitor {name} {host} 6379 {quorum}"),
            format!("set {name} down-after-milliseconds 2000 failover-timeout {timeout}"),
        ] {
            self.ask(place, &command.split(' ').collect::<Vec<_>>());
            self.run(Millis(20)); // for the lookup of the name
        }
    }

    /// Clients write a key to every primary.
    pub fn write_keys(&mut self) {
        for place in self.servers() {
            let server = self.server_mut(place);
            server.dataset.empty_since.take_if(|_| server.follows.is_none());
        }
    }
}
