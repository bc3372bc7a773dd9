//! Fault injection, and healing at the end of a run.

use std::collections::BTreeSet;

use protocols::base::Millis;

use super::{Event, Kind, World};
use crate::sentinel::faults::Faults;
use crate::shared::availability::LastingFaults;
use crate::shared::history::Key;
use crate::shared::pick;

impl World {
    pub(super) fn break_something(&mut self) {
        let faults = self.faults.clone();
        let victim = self.rng.index(self.nodes.len());
        if self.rng.chance(faults.silence)
            && let Some(number) = self.connections.keys().copied().nth(self.rng.index(30))
        {
            self.connections.get_mut(&number).expect("listed").is_silent = true;
        }
        if self.rng.chance(faults.partition) {
            let group: BTreeSet<usize> =
                (0..self.nodes.len()).filter(|_| self.rng.chance(0.4)).collect();
            let one_way = self.rng.chance(0.2);
            self.partition(&group, one_way);
        } else if self.rng.chance(faults.heal_partition) {
            self.cut.clear();
        }
        if self.rng.chance(faults.pause) {
            let span = Millis(self.rng.below(8000));
            self.pause(victim, span);
        }
        if self.rng.chance(faults.crash) {
            self.crash(victim);
            let back = self.now + Millis(self.rng.below(15_000));
            self.at(back, Event::Restart(victim));
        }
        if self.rng.chance(faults.clock_jump) {
            self.nodes[victim].clock_offset += self.rng.below(200_000) as i64 - 100_000;
        }
        if self.rng.chance(faults.operator) && self.sentinels().contains(&victim) {
            let next = self.epoch_of(victim) + 1;
            self.checkers.forced(next);
            self.ask(victim, &["failover", "m"]);
        }
        self.break_deployment();
    }

    pub fn epoch_of(&self, place: usize) -> u64 {
        let Kind::Sentinel { machine: Some(machine), .. } = &self.nodes[place].kind else {
            return 0;
        };
        machine.current_epoch().0
    }

    pub fn partition(&mut self, group: &BTreeSet<usize>, one_way: bool) {
        self.cut.clear();
        for from in 0..self.nodes.len() {
            for to in 0..self.nodes.len() {
                let leaves = group.contains(&from) && !group.contains(&to);
                let enters = !group.contains(&from) && group.contains(&to);
                if leaves || (enters && !one_way) {
                    self.cut.insert((from, to));
                }
            }
        }
    }

    pub fn heal_partition(&mut self) {
        self.cut.clear();
    }

    pub fn pause(&mut self, place: usize, span: Millis) {
        // Never shorten a pause: new events would overtake those that wait for its original end.
        self.nodes[place].paused_until = self.nodes[place].paused_until.max(self.now + span);
    }

    /// Kills a process and closes its connections.
    pub fn crash(&mut self, place: usize) {
        let node = &mut self.nodes[place];
        if !node.is_up {
            return;
        }
        node.is_up = false;
        node.incarnation += 1;
        node.paused_until = Millis::ZERO;
        match &mut node.kind {
            Kind::Sentinel { machine, .. } => *machine = None,
            Kind::Server(server) => server.data.iter_mut().for_each(|data| data.store.crash()),
        }
        self.connections.retain(|_, connection| connection.from != place);
        let lost: Vec<u64> = self
            .connections
            .iter()
            .filter(|(_, connection)| connection.to == place && connection.is_open)
            .map(|(number, _)| *number)
            .collect();
        for number in lost {
            self.close_from_there(number);
        }
    }

    /// Closes a connection at its remote end. The sentinel that opened it notices if it is
    /// reachable.
    pub(super) fn close_from_there(&mut self, number: u64) {
        let connection = &self.connections[&number];
        if !connection.is_silent && !self.cut.contains(&(connection.to, connection.from)) {
            let at = self.arrival(number, 1);
            self.at(at, Event::Closed(number));
        }
    }

    pub fn restart(&mut self, place: usize) {
        if self.nodes[place].is_up || self.absent.contains(&place) {
            return;
        }
        self.nodes[place].is_up = true;
        let now = self.now;
        match &mut self.nodes[place].kind {
            Kind::Server(server) => server.restart(now, &self.hosts, &mut self.rng),
            Kind::Sentinel { .. } => self.start_sentinel(place),
        }
    }

    /// Ends all faults: restarts stopped processes and heals partitions. Pauses run out.
    pub fn heal(&mut self) {
        self.faults = Faults::none();
        self.cut.clear();
        for place in 0..self.nodes.len() {
            self.restart(place);
        }
    }
}

impl LastingFaults for World {
    const SERVES_WITHIN: Millis = Millis::from_secs(90);
    const DETECTED_WITHIN: Millis = Millis::from_secs(6);

    fn servers(&self) -> Vec<usize> {
        World::servers(self)
    }

    fn heal_all_but(&mut self, mut absent: BTreeSet<usize>) {
        if !absent.is_empty() && self.rng.chance(0.5) {
            let sentinels = self.sentinels();
            absent.insert(pick(&mut self.rng, &sentinels));
        }
        self.absent.clone_from(&absent);
        self.heal();
        self.aim.budget = 0;
        self.timing.stall = 0.0;
        for place in World::servers(self) {
            self.data(place).disk_fails_until = Millis::ZERO;
        }
        for &place in &absent {
            self.note(place, "absent".to_owned());
            if self.rng.chance(0.5) {
                self.crash(place);
            }
        }
        self.partition(&absent, false);
    }

    fn run(&mut self, span: Millis) {
        World::run(self, span);
    }

    fn unserved(&self, since: Millis) -> Vec<Key> {
        self.clients.unserved(since)
    }

    fn fail(&self, what: &str) -> ! {
        panic!("{what}")
    }
}
