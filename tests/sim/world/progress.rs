//! The progress checker: after the faults have ended, every shard must serve again. The operator
//! does only what the manual asks for, and gives up data only if a shard has lost its quorum.

use redpoll::base::Millis;
use redpoll::cluster::Admin;
use redpoll::cluster::admin::Failover;
use redpoll::cluster::flags::NodeFlags;
use redpoll::shard::VERSION;

use super::World;
use crate::shared::Deployment;
use crate::shared::store::has_lost_quorum;

/// The time within which a healed cluster must be settled.
const SETTLES_WITHIN: Millis = Millis::from_secs(40);
/// The time after which the operator looks for shards that have lost their quorum.
const GIVES_UP_AFTER: Millis = Millis::from_secs(6);
const MIGRATION_ATTEMPTS: usize = 10;
const REPAIR_EVERY: Millis = Millis(500);
/// A replica without a primary is told to take over at one repair in this many.
const TAKEOVER_EVERY: usize = 8;

impl World {
    /// The nodes that the operator has not taken away.
    fn present(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| !self.nodes[*node].is_retired).collect()
    }

    fn knows(&self, node: usize, other: usize) -> bool {
        self.machine(node).table().get(self.stored(other).me).is_some_and(|it| !it.is_handshake())
    }

    /// Whether all nodes run, know each other and no other node, and agree on the slots' owners.
    pub(super) fn knows_all(&self) -> bool {
        let present = self.present();
        let knows_all = |node: &usize| {
            self.is_up(*node)
                && self.machine(*node).table().node_count() == present.len()
                && present.iter().all(|other| self.knows(*node, *other))
        };
        present.iter().all(knows_all) && self.agree()
    }

    /// What keeps the cluster from being settled, if anything does.
    pub fn unsettled(&self) -> Option<String> {
        if !self.knows_all() {
            return Some("the nodes disagree".to_owned());
        }
        if self.has_open_slots() {
            return Some("a slot is open".to_owned());
        }
        self.running().into_iter().find_map(|node| {
            let (machine, store) = (self.machine(node), self.stored(node));
            let me = machine.table().me();
            let problem = if machine.jobs().iter().any(|job| !job.stage.is_over()) {
                "migrates slots"
            } else if me.is_replica() != store.upstream.is_some() {
                "changes its role"
            } else {
                store.problem().filter(|_| machine.table().primary_of(me).slot_count > 0)?
            };
            Some(format!("node {node} {problem}"))
        })
    }

    /// Ends the faults. Fails unless the cluster settles and then serves every key.
    pub fn heal_and_check_progress(&mut self) {
        self.heal();
        for node in 0..self.nodes.len() {
            self.set_wanted(node, self.keeps_data);
            self.install(node, VERSION);
        }
        self.await_service();
        if self.tally.migrations > 0 && self.tally.losses_accepted == 0 {
            self.check_migration_progress();
        }
    }

    /// Moves a slot to the shard that has the fewest, which may be empty or drained.
    fn check_migration_progress(&mut self) {
        for _ in 0..MIGRATION_ATTEMPTS {
            let mut primaries = self.primaries();
            primaries.retain(|node| self.replicas_of(*node).len() >= self.keeps_data);
            let slots = |world: &World, node: usize| world.machine(node).table().me().slot_count;
            primaries.sort_by_key(|node| slots(self, *node));
            let [target, .., source] = primaries[..] else { return };
            let before = slots(self, target);
            self.migrate(source, target, false);
            self.run(Millis(200));
            self.await_service();
            if slots(self, target) > before {
                return;
            }
            self.run(REPAIR_EVERY);
            self.give_up_lost();
        }
        self.fail("no progress: slots do not move between two healthy shards");
    }

    fn await_service(&mut self) {
        let (mut healed_at, mut served_since) = (self.now, self.now);
        let mut given_up = 0;
        self.plane.clients.rate = 1.0;
        loop {
            let unserved = self.plane.clients.unserved(served_since);
            let problem = match self.unsettled() {
                None if unserved.is_empty() => return,
                None => format!("the keys {unserved:?} are not served"),
                Some(problem) => {
                    served_since = self.now;
                    problem
                }
            };
            if self.now.since(healed_at) > SETTLES_WITHIN {
                self.fail(&format!("no progress: {problem}"));
            }
            if self.now.since(healed_at) > GIVES_UP_AFTER && given_up < 3 && self.give_up_lost() {
                (healed_at, given_up) = (self.now, given_up + 1);
            }
            self.repair();
            self.run(REPAIR_EVERY);
        }
    }

    /// Takes one step towards a cluster without lost or idle nodes, and with enough replicas.
    pub fn repair(&mut self) {
        for node in self.running() {
            for other in 0..self.nodes.len() {
                if !self.is_up(node) {
                    break;
                }
                let is_listed = self.stored(node).upstream.is_none()
                    && self.stored(node).member.lists(self.stored(other).me);
                match (self.nodes[other].is_retired, self.knows(node, other)) {
                    (true, is_known) if is_known || is_listed => self.forget_lost(node, other),
                    (false, false) if self.is_up(other) => self.meet(node, other),
                    _ => {}
                }
            }
        }
        let (owners, others): (Vec<usize>, Vec<usize>) = (self.primaries().into_iter())
            .partition(|node| self.machine(*node).table().me().slot_count > 0);
        let Some(&poorest) = owners.iter().min_by_key(|it| self.replicas_of(**it).len()) else {
            return;
        };
        let is_short = self.replicas_of(poorest).len() < self.stored(poorest).wanted.max(1);
        let is_idle = |node: &usize| {
            self.replicas_of(*node).is_empty() && self.stored(*node).data.keys.is_empty()
        };
        if let Some(idle) = others.into_iter().find(is_idle) {
            self.order(idle, &Admin::Replicate(self.id(poorest).to_string()));
        } else if is_short && self.knows_all() {
            self.join(poorest);
        }
    }

    /// Makes a node forget a lost machine, once that has neither slots nor this node as a replica.
    fn forget_lost(&mut self, node: usize, lost: usize) {
        let (id, table) = (self.stored(lost).me, self.machine(node).table());
        let Some(entry) = table.get(id) else {
            // Version 1 does not record a FORGET, so the upgraded primary asks for another.
            self.order(node, &Admin::Forget(id.to_string()));
            return;
        };
        if table.me().primary != Some(id) {
            if entry.slot_count == 0 {
                self.order(node, &Admin::Forget(id.to_string()));
            }
        } else if entry.has(NodeFlags::FAILING) && self.rng.index(TAKEOVER_EVERY) == 0 {
            // The remaining primaries may be too few for a failover election.
            self.order(node, &Admin::Failover(Failover::Takeover));
        }
    }

    /// Runs GIVE-UP-DATA in each shard that has no quorum of nodes which must be intact. Returns
    /// whether there was such a shard.
    fn give_up_lost(&mut self) -> bool {
        let mut has_given_up = false;
        for primary in 0..self.nodes.len() {
            let mut shard = self.replicas_of(primary);
            shard.extend(self.primaries().contains(&primary).then_some(primary));
            let stores: Vec<_> = shard.iter().map(|node| self.stored(*node)).collect();
            if has_lost_quorum(&stores) {
                has_given_up |= self.give_up(*shard.last().expect("it has a node"));
            }
        }
        has_given_up
    }

    /// Runs GIVE-UP-DATA on a node. Returns whether the node accepted it.
    pub fn give_up(&mut self, node: usize) -> bool {
        let is_accepted = self.order(node, &Admin::GiveUpData);
        if is_accepted {
            self.accept_loss();
            self.reach(node, "operator: GiveUpData");
        }
        is_accepted
    }
}
