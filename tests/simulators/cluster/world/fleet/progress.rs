//! The autopilot's progress checkers, which apply after the faults have ended.

use protocols::base::{Millis, Slot};
use protocols::cluster::autopilot::State;

use super::{Fleet, Hazards};
use crate::shared::{Deployment, POLL, Timing};

/// The time within which a healed fleet must have its shape.
const SETTLES_WITHIN: Millis = Millis::from_secs(90);
/// A fleet that has lost a shard must be `blocked` for this long.
const BLOCKED_FOR: Millis = Millis::from_secs(5);

/// The time after which an operator attends to a fleet that is `blocked` without a loss.
const OPERATOR_AFTER: Millis = Millis::from_secs(40);

/// An operator's action without which a fleet would not have reached its shape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Help {
    StrayKeysDeleted { node: usize },
    EmptyNodeStarted,
}

impl Help {
    /// Why the autopilot could not do without it.
    pub fn cause(self) -> &'static str {
        match self {
            Help::StrayKeysDeleted { .. } => "stray keys, which may be the last copy",
            Help::EmptyNodeStarted => "no node is left for a lost shard",
        }
    }
}

impl Fleet {
    /// Fails if the operator has to repeat an action: each node's stray keys are deleted once, and
    /// each shard gets one empty node.
    pub fn record_help(&mut self, help: Help) {
        self.world.note(format!("operator: {help:?}"));
        let limit = if help == Help::EmptyNodeStarted { usize::from(self.shape.shards) } else { 1 };
        if self.help.iter().filter(|it| **it == help).count() >= limit {
            self.fail(&format!("the operator's help has no lasting effect: {}", help.cause()));
        }
        self.help.push(help);
    }

    /// Ends the faults. Returns true once the fleet has its shape, and false if it has lost a shard
    /// and says so. `help` then lists what an operator has done for that.
    pub fn settle(&mut self) -> bool {
        self.help.clear();
        self.world.heal();
        self.hazards = Hazards::default();
        self.world.plane.timing = Timing::QUICK;
        let healed_at = self.world.now;
        let mut unblocked_at = self.world.now;
        while let Some(flaw) = self.flaw() {
            let loss = self.is_blocked().then(|| self.loss()).flatten();
            match loss {
                Some(loss) if self.world.now.since(unblocked_at) > BLOCKED_FOR => {
                    self.world.note(format!("fleet: blocked, {loss}"));
                    self.count(&format!("blocked, {loss}"));
                    return false;
                }
                Some(_) => {}
                None if self.world.now.since(healed_at) > OPERATOR_AFTER
                    && self.lacks_empty_node() =>
                {
                    self.record_help(Help::EmptyNodeStarted);
                    self.count("empty node started");
                    self.add();
                }
                None if self.is_blocked() && self.world.now.since(healed_at) > OPERATOR_AFTER => {
                    unblocked_at = self.world.now;
                    self.delete_stray_keys();
                }
                None => unblocked_at = self.world.now,
            }
            if self.world.now.since(healed_at) > SETTLES_WITHIN {
                let verdict = self.coordinator.map(|it| it.0).filter(|it| self.world.is_up(*it));
                let verdict = verdict.map(|it| self.status(it).local.verdict.reason());
                self.fail(&format!("no progress: {flaw}; loss: {:?}; {verdict:?}", self.loss()));
            }
            self.run(Millis(200));
        }
        self.smallest_shard = self.shape.shard_size();
        true
    }

    /// Fills a primary's disk. Fails unless a replica takes over and all nodes report the disk.
    pub fn check_full_disk(&mut self, primary: usize) {
        self.set_disk_full(primary, true);
        let since = self.world.now;
        while self.owners().contains(&primary) || !self.is_blocked() {
            if self.world.now.since(since) > SETTLES_WITHIN {
                self.fail("a primary with a full disk stays, or the nodes do not report the disk");
            }
            self.run(Millis(200));
        }
        self.set_disk_full(primary, false);
    }

    /// Whether some choice of a kept node in each shard would put fewer primaries into the fullest
    /// zone.
    fn could_spread(&self, kept: &[usize]) -> bool {
        let zone = |node: usize| self.instances[node].name % self.setup.zones;
        let fullest = |zones: &[usize]| {
            zones.iter().map(|one| zones.iter().filter(|other| *other == one).count()).max()
        };
        let mut choices = vec![Vec::new()];
        for owner in self.owners() {
            let mut nodes = self.world.replicas_of(owner);
            nodes.retain(|node| kept.contains(node));
            nodes.push(owner);
            let extend = |start: &Vec<usize>| -> Vec<Vec<usize>> {
                nodes.iter().map(|node| [&start[..], &[zone(*node)]].concat()).collect()
            };
            choices = choices.iter().flat_map(extend).collect();
        }
        let present = fullest(&Vec::from_iter(self.owners().into_iter().map(zone)));
        choices.iter().any(|zones| fullest(zones) < present)
    }

    /// In a sharded cache, spreading may wait for longer than a run lasts.
    fn may_delay_spreading(&self) -> bool {
        self.present()
            .into_iter()
            .all(|node| self.world.nodes[node].settings.deployment.gives_up_shards())
    }

    fn reports(&self, node: usize, state: State) -> bool {
        let instance = &self.instances[node];
        instance.driver.verdict(instance.shape).is_some_and(|it| it.state == state)
    }

    /// Whether a cache has lost a shard while it shrinks, so that its other shards need all nodes.
    fn lacks_empty_node(&self) -> bool {
        let world = &self.world;
        let owners = self.owners();
        let sizes =
            owners.iter().map(|it| self.shape.shard_size().min(1 + world.replicas_of(*it).len()));
        world.running().into_iter().any(|it| self.reason(it).contains("no empty node can take"))
            && owners.iter().map(|it| world.slot_count(*it)).sum::<usize>() < Slot::COUNT
            && sizes.sum::<usize>() == self.present().len()
    }

    fn is_blocked(&self) -> bool {
        self.present()
            .into_iter()
            .all(|it| self.world.is_up(it) && self.reports(it, State::Blocked))
    }

    /// How the cluster differs from its desired shape, if it does.
    pub fn flaw(&self) -> Option<&'static str> {
        let world = &self.world;
        let nodes = self.present();
        let owners = self.owners();
        let kept = self.kept();
        let share = Slot::COUNT / usize::from(self.shape.shards);
        let is_complete = |owner: &usize| {
            let replicas = world.replicas_of(*owner).into_iter().filter(|it| kept.contains(it));
            kept.contains(owner) && replicas.count() == usize::from(self.shape.replicas)
        };
        let is_connected = |node: &usize| {
            let ip_of = |id| world.find(id).map(|it| &world.nodes[it].ip);
            let mut others = self.status(*node).others.into_iter();
            others.all(|it| it.is_connected && !it.is_failing && ip_of(it.id) == Some(&it.ip))
        };
        let functions = |node| self.status(node).local.functions;
        let is_weak = |node: &usize| match world.stored(*node) {
            store if self.setup.acks > 0 && self.serves_slots(*node) => store.problem().is_some(),
            _ if self.status(*node).membership.is_some_and(|it| it.lacks_quorum) => true,
            store => store.upstream.is_some() && !store.link.iter().any(|link| link.is_up()),
        };
        Some(if !world.knows_all() || !world.agree() || !nodes.iter().all(is_connected) {
            "the tables differ, or have a lost node"
        } else if owners.len() != usize::from(self.shape.shards) || !owners.iter().all(is_complete)
        {
            "the shards have the wrong nodes"
        } else if owners.iter().map(|it| world.slot_count(*it)).sum::<usize>() != Slot::COUNT
            || owners.iter().any(|it| world.slot_count(*it).abs_diff(share) * 50 > share)
        {
            "the slots are uneven"
        } else if nodes.iter().any(is_weak) {
            "a shard is not healthy"
        } else if self.could_spread(&kept) && !self.may_delay_spreading() {
            "the primaries are not spread over the zones"
        } else if owners.iter().any(|it| functions(*it) != functions(owners[0])) {
            "a shard lacks the functions"
        } else if !self.commands.is_empty() || !owners.iter().all(|it| world.takes_writes(*it)) {
            "a command is on its way, or a primary does not serve"
        } else if nodes.iter().any(|it| world.stored(*it).is_shutting_down) {
            "a node shuts down"
        } else if nodes.iter().any(|it| world.machine(*it).is_in_manual_failover()) {
            "a manual failover is running"
        } else if !nodes.iter().all(|node| self.instances[*node].driver.is_asleep()) {
            "a poll from before may be open"
        } else if !nodes.iter().all(|node| self.reports(*node, State::Ok)) {
            "a node does not report ok"
        } else {
            return None;
        })
    }

    /// Fails if a node sends a command in its next rounds, or if a key is not served.
    pub fn check_rest(&mut self) {
        let sent = self.sent;
        let since = self.world.now;
        self.world.plane.clients.rate = 1.0;
        self.instances.iter_mut().for_each(|instance| instance.driver.rounds = 0);
        while self.present().into_iter().any(|node| self.instances[node].driver.rounds < 3)
            || !self.world.plane.clients.unserved(since).is_empty()
        {
            self.instances.iter_mut().for_each(|instance| instance.driver.wake());
            self.run(Millis(30 * POLL.0));
            if self.sent > sent {
                self.fail("a cluster in its desired shape gets a command");
            }
            if self.world.now.since(since) > Millis::from_secs(10) {
                self.fail("a cluster in its desired shape does not serve all keys");
            }
        }
    }
}
