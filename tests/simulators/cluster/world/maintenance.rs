//! An operator who changes a cluster's nodes, slots and settings while faults happen.
//!
//! Like the cluster tool, the operator keeps no state: each step starts from what the nodes report.
//! A command that fails is therefore simply tried again later.

use protocols::base::{Millis, SlotSet};
use protocols::cluster::migration::command::{Block, Command};
use protocols::cluster::nodes_conf::ranges;
use protocols::cluster::{Admin, Input};

use super::data::{SLOTS, slot_of};
use super::{SimNode, World};
use crate::cluster::disk::Disk;
use crate::shared::aim::variant;
use crate::shared::files::Persistence;
use crate::shared::store::RoleOrder;
use crate::shared::{Deployment, pick};

/// The operator adds no node to a cluster of this size, unless a shard needs one.
const NODES_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// A new node joins the cluster, and later a shard.
    AddNode,
    /// CLUSTER REPLICATE makes a replica change its shard.
    MoveReplica,
    /// A replica is reset and stopped, as `del-node` does it.
    RemoveReplica,
    /// A machine is lost. It is later forgotten and replaced.
    LoseMachine,
    /// A machine that was presumed lost starts again.
    ReturnMachine,
    /// An atomic migration of one slot.
    MoveSlot,
    /// An atomic migration of all slots of a shard.
    Drain,
    CancelMigrations,
    /// A key-by-key migration of one slot.
    MoveKeys,
    /// `min-replicas-to-ack` is set to 0 on every node, or back.
    ToggleGuarantee,
    /// `min-replicas-to-ack` is set to 0 in one shard, or back. At 0, the shard moves slots as a
    /// Valkey shard does.
    ToggleShard,
    /// `min-replicas-to-ack` is set to 1 or 2 on one node.
    ChangeAcks,
    ChangeFsync,
    /// CLUSTER FAILOVER GIVE-UP-DATA, whether or not the shard needs it.
    GiveUpData,
}

impl World {
    /// Creates shards of these sizes. The first `with_slots` of them get the slots that have keys.
    pub fn create_shards(&mut self, sizes: &[usize], with_slots: usize) {
        let count = sizes.iter().sum();
        for node in 0..count {
            self.add_node();
            let mine = (0..SLOTS).filter(|key| usize::from(*key) % with_slots == node);
            let slots: Vec<_> = mine.map(slot_of).collect();
            if !slots.is_empty() {
                self.admin(node, &Admin::AddSlots(slots)).expect("free slots");
            }
            self.admin(node, &Admin::SetConfigEpoch(node as u64 + 1)).expect("a fresh node");
        }
        (0..count).for_each(|node| (0..node).for_each(|other| self.meet(node, other)));
        self.run_until("all nodes have met", Millis::from_secs(20), |it| {
            it.knows_all() && it.agree()
        });
        let primaries = sizes.iter().enumerate().flat_map(|(primary, n)| vec![primary; n - 1]);
        for (replica, primary) in (sizes.len()..).zip(primaries) {
            let command = Admin::Replicate(self.id(primary).to_string());
            self.admin(replica, &command).expect("an empty node");
        }
    }

    pub fn meet(&mut self, node: usize, other: usize) {
        let ip = self.nodes[other].ip.clone();
        self.order(node, &Admin::Meet { ip, port: 6379, bus_port: 16379 });
    }

    /// Sends a command to a node, unless it is down or paused. Returns whether the node accepted
    /// it.
    pub(super) fn order(&mut self, node: usize, command: &Admin) -> bool {
        self.is_awake(node) && self.submit(node, command).is_ok()
    }

    /// The running nodes that consider themselves primaries.
    pub fn primaries(&self) -> Vec<usize> {
        let mut nodes = self.running();
        nodes.retain(|node| self.machine(*node).table().me().is_primary());
        nodes
    }

    /// The running nodes that consider themselves replicas of a node.
    pub fn replicas_of(&self, primary: usize) -> Vec<usize> {
        let mut nodes = self.running();
        let id = self.stored(primary).me;
        nodes.retain(|node| self.machine(*node).table().me().primary == Some(id));
        nodes
    }

    /// Performs a task at random nodes, if their state allows it.
    pub fn maintain(&mut self, task: Task) {
        let running = self.running();
        let primaries = self.primaries();
        if primaries.is_empty() {
            return;
        }
        let node = pick(&mut self.rng, &running);
        let primary = pick(&mut self.rng, &primaries);
        let is_replica = !primaries.contains(&node);
        let is_done = match task {
            Task::AddNode => self.nodes.len() < NODES_MAX && self.join(primary),
            Task::MoveReplica => {
                // Do not move what may be the last copy of a lost primary's data, unless the node
                // is an intact member, which refuses such a move by itself.
                let store = self.stored(node);
                let is_needed = !(store.member.requires_quorum() && store.must_be_intact)
                    && store.upstream.is_some_and(|primary| self.nodes[primary].is_retired);
                let command = Admin::Replicate(self.id(primary).to_string());
                is_replica && !is_needed && self.order(node, &command)
            }
            Task::RemoveReplica => is_replica && self.remove(node),
            Task::LoseMachine => self.retire(node),
            Task::ReturnMachine => self.return_machine(),
            Task::MoveSlot | Task::Drain => {
                let source = pick(&mut self.rng, &primaries);
                self.migrate(source, primary, task == Task::Drain)
            }
            Task::MoveKeys => {
                let source = pick(&mut self.rng, &primaries);
                self.open_slot(source, primary)
            }
            Task::CancelMigrations => {
                self.order(primary, &Admin::Migration(Command::Cancel(Vec::new())))
            }
            Task::ToggleGuarantee => self.toggle_guarantee((0..self.nodes.len()).collect()),
            Task::ToggleShard => self.toggle_guarantee(self.shard_of(primary)),
            Task::ChangeAcks => {
                let is_on = self.stored(node).wanted > 0;
                let wanted = 1 + self.rng.index(2);
                self.set_wanted(node, if is_on { wanted } else { 0 });
                is_on
            }
            Task::ChangeFsync => {
                let wanted = pick(&mut self.rng, &[Persistence::Everysec, Persistence::Always]);
                self.is_awake(node) && self.store(node).set_fsync(wanted)
            }
            Task::GiveUpData => {
                // The old group may still commit, so no later write is certain to survive.
                if self.give_up(node) {
                    self.plane.is_checked = false;
                }
                false
            }
        };
        if is_done {
            self.reach(node, &format!("operator: {}", variant(&task)));
        }
    }

    /// Starts a node with the settings of `member`, and lets it meet that node.
    pub(super) fn join(&mut self, member: usize) -> bool {
        let node = self.add_node();
        let persistence = self.stored(member).file.persistence;
        self.store(node).configure(persistence);
        self.set_wanted(node, self.stored(member).wanted);
        self.meet(node, member);
        true
    }

    /// Whether the operator may take a node away for good. The manual forbids two members to forget
    /// each other, so the previous replacement must be complete.
    fn may_retire(&self, node: usize) -> bool {
        let is_first = self.tally.machines_lost == 0;
        let has_copy = |it: &usize| self.stored(*it).link.as_ref().is_some_and(|link| link.is_up());
        (is_first || self.unsettled().is_none())
            && (self.stored(node).upstream.is_some() || self.replicas_of(node).iter().any(has_copy))
            && self.may_lose_data(node)
    }

    pub(super) fn retire(&mut self, node: usize) -> bool {
        let may_retire = self.may_retire(node);
        if may_retire {
            self.crash(node);
            self.nodes[node].is_retired = true;
            self.tally.machines_lost += 1;
        }
        may_retire
    }

    fn remove(&mut self, node: usize) -> bool {
        if !self.may_retire(node) || !self.order(node, &Admin::Reset { hard: false }) {
            return false;
        }
        self.crash(node);
        self.nodes[node].is_retired = true;
        self.nodes[node].disk = Disk::default();
        self.tally.machines_lost += 1;
        true
    }

    fn return_machine(&mut self) -> bool {
        let has_files = |node: &SimNode| node.is_retired && node.disk.durable_epochs() != (0, 0);
        let Some(node) = self.nodes.iter().rposition(has_files) else { return false };
        self.nodes[node].is_retired = false;
        self.start(node);
        true
    }

    pub fn migrate(&mut self, source: usize, target: usize, drains: bool) -> bool {
        let mine: Vec<_> = self.machine(source).table().me().slots.iter().collect();
        if mine.is_empty() || source == target {
            return false;
        }
        let slots: SlotSet =
            if drains { mine } else { vec![pick(&mut self.rng, &mine)] }.into_iter().collect();
        if let Some(log) = self.machine(target).slot_state().cloned() {
            let returning = slots.without(&log.owned);
            self.plane.taken_without_log.retain(|at, id| *id != log.id || !returning.contains(*at));
        }
        let target = self.id(target).to_string();
        let block = Block { ranges: ranges(&slots), slots, target, name: None };
        let is_begun = self.order(source, &Admin::Migration(Command::Migrate(vec![block])));
        self.tally.migrations += u64::from(is_begun);
        self.forget_if_unprotected();
        is_begun
    }

    fn toggle_guarantee(&mut self, nodes: Vec<usize>) -> bool {
        let wanted = if self.stored(nodes[0]).wanted == 0 { self.keeps_data } else { 0 };
        if wanted == 0 {
            self.accept_loss(&nodes);
        }
        nodes.into_iter().for_each(|node| self.set_wanted(node, wanted));
        true
    }

    /// Ends the check of the history if slots move after the guarantee was given up once. They may
    /// then have two owners until the operator has repaired them.
    pub(super) fn forget_if_unprotected(&mut self) {
        if self.tally.losses_accepted > 0 {
            self.plane.is_checked = false;
            self.plane.clients.history.forget();
        }
    }

    /// Makes the checkers forget the past, because the operator has given up the guarantee on these
    /// nodes.
    pub fn accept_loss(&mut self, nodes: &[usize]) {
        self.plane.unprotected.extend(nodes);
        self.plane.clients.history.forget();
        self.plane.is_checked &= self.tally.migrations == 0 && self.plane.opened.is_empty();
        self.tally.losses_accepted += 1;
    }

    /// Sets `min-replicas-to-ack` in a node's configuration file, and in its process if it runs.
    pub fn set_wanted(&mut self, node: usize, wanted: usize) {
        let before = std::mem::replace(&mut self.store(node).wanted, wanted);
        self.nodes[node].settings.deployment.acks = wanted as u32;
        if before != wanted && self.is_up(node) {
            if (before == 0) != (wanted == 0) {
                self.order_role(node, RoleOrder::Reconnect);
            }
            self.step(node, Input::Settings(Box::new(self.nodes[node].settings.clone())));
        }
    }
}
