//! Fault injection, and healing at the end of a run.

use std::collections::BTreeSet;

use protocols::base::Millis;

use super::{Event, World};
use crate::cluster::faults::Faults;
use crate::shared::availability::LastingFaults;
use crate::shared::history::Key;
use crate::shared::{Deployment, Timing};

impl World {
    /// Injects random faults. Runs ten times a second.
    pub(super) fn inject_faults(&mut self) {
        self.schedule(Millis(100), Event::InjectFaults);
        self.check_exclusive_service();
        let faults = self.faults.clone();
        let tenth = |rate: f64| rate / 10.0;
        if self.rng.chance(tenth(faults.partition)) {
            let group: BTreeSet<usize> =
                (0..self.nodes.len()).filter(|_| self.rng.chance(0.4)).collect();
            self.note(format!("partition: {group:?}, one way: {}", faults.one_way));
            self.tally.partitions += 1;
            self.network.partition(self.nodes.len(), &group, faults.one_way);
            let span = 1 + self.rng.below(faults.partition_max.0 + 1);
            self.schedule(Millis(span), Event::HealPartition);
        }
        for node in self.running() {
            let mut up_to = |span: Millis| Millis(1 + self.rng.below(span.0 + 1));
            let downtime = up_to(faults.downtime_max);
            let pause = up_to(Millis(5000));
            let jump = up_to(faults.clock_jump_max).0.cast_signed();
            if self.rng.chance(tenth(faults.crash)) {
                self.crash_for(node, downtime);
                // Node 0 keeps its address. If all nodes moved at once, none could find another.
                if faults.address_changes && node != 0 {
                    self.change_address(node);
                }
            } else if self.rng.chance(tenth(faults.pause)) {
                self.pause(node, pause);
            } else if self.rng.chance(tenth(faults.disk_failure)) {
                self.note(format!("node {node} cannot write for {pause} ms"));
                self.nodes[node].disk_fails_until = self.now + pause;
            } else if self.rng.chance(tenth(faults.clock_jump)) {
                let jump = if self.rng.chance(0.5) { jump } else { -jump };
                self.note(format!("clock of node {node} jumps by {jump} ms"));
                self.nodes[node].clock_ahead += jump;
            }
        }
        if self.rng.chance(0.1) {
            for link in self.network.dead_links() {
                let [one, other] = self.network.ends_of(link);
                self.close(one.link);
                self.schedule(Millis(1), Event::Closed { end: other });
                self.schedule(Millis(1), Event::Closed { end: one });
            }
        }
    }

    /// Swaps the address of a stopped node with that of another stopped node, or gives it a new
    /// one.
    fn change_address(&mut self, node: usize) {
        let other = (1..self.nodes.len())
            .find(|other| *other != node && self.nodes[*other].machine.is_none());
        match other {
            Some(other) => {
                let ip = self.nodes[other].ip.clone();
                self.nodes[other].ip = std::mem::replace(&mut self.nodes[node].ip, ip);
            }
            None => self.nodes[node].ip = format!("10.0.{}.{}", self.tally.crashes, node + 1),
        }
        self.note(format!("node {node} is at {} now", self.nodes[node].ip));
    }

    /// Ends a partition whose time is up, unless the faults of some nodes are to last.
    pub(super) fn end_partition(&mut self) {
        if self.absent.is_empty() {
            self.network.heal_partition();
        }
    }

    /// Ends all faults: restarts stopped nodes, heals partitions and disks, and stops clock jumps.
    pub fn heal(&mut self) {
        self.note("healed".to_owned());
        self.faults = Faults::none();
        self.aim.budget = 0;
        self.plane.timing.stall = 0.0;
        self.plane.timing.fsync = Timing::QUICK.fsync; // MIGRATE needs four commits in time
        self.operator_moves_slots = false;
        self.migrations.is_on = false;
        self.network.heal_partition();
        for node in 0..self.nodes.len() {
            self.nodes[node].paused_until = Millis::ZERO;
            self.nodes[node].disk_fails_until = Millis::ZERO;
            self.start(node);
        }
    }
}

impl LastingFaults for World {
    const SERVES_WITHIN: Millis = Millis::from_secs(30);
    const DETECTED_WITHIN: Millis = Millis(2 * super::NODE_TIMEOUT.0);

    fn servers(&self) -> Vec<usize> {
        (0..self.nodes.len()).collect()
    }

    fn heal_all_but(&mut self, absent: BTreeSet<usize>) {
        self.absent.clone_from(&absent);
        self.heal();
        self.note(format!("absent: {absent:?}"));
        for &node in &absent {
            if self.is_up(node) && self.rng.chance(0.5) {
                self.crash(node);
            }
        }
        self.network.partition(self.nodes.len(), &absent, false);
    }

    fn run(&mut self, span: Millis) {
        World::run(self, span);
    }

    fn unserved(&self, since: Millis) -> Vec<Key> {
        self.plane.clients.unserved(since)
    }

    fn fail(&self, what: &str) -> ! {
        World::fail(self, what)
    }
}
