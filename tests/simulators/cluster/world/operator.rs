//! The simulated operator: it creates the cluster and moves slots, with the steps of redis-cli.

use std::collections::BTreeSet;

use protocols::base::{Millis, Slot};
use protocols::cluster::admin::{AdminContext, SetSlot};
use protocols::cluster::{Admin, AdminError, LocalKeys};
use protocols::resp::Value;

use super::{Event, World};

/// The slots of a node's keys.
struct KeySlots(Vec<Slot>);

impl LocalKeys for KeySlots {
    fn count_in_slot(&self, slot: Slot) -> u64 {
        self.0.iter().filter(|other| **other == slot).count() as u64
    }
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl World {
    /// Runs a CLUSTER subcommand on a node, without waiting for any save.
    pub fn submit(&mut self, node: usize, command: &Admin) -> Result<Value, AdminError> {
        self.submit_for_save(node, command).0
    }

    /// Runs a CLUSTER subcommand. Returns its result, and the save that the reply waits for.
    fn submit_for_save(
        &mut self,
        node: usize,
        command: &Admin,
    ) -> (Result<Value, AdminError>, Option<u64>) {
        self.note(format!("node {node} receives {command:?}"));
        let now = self.local_now(node);
        let _span = self.span(node);
        let keys = KeySlots(self.routed_keys(node));
        let machine = self.nodes[node].machine.as_mut().expect("the node runs");
        let mut actions = Vec::new();
        let cx = AdminContext { keys: &keys, tls: false };
        let answer = machine.admin(now, command, cx, &mut actions);
        let awaited = machine.awaited_save();
        self.hash.add((answer.as_ref().err().map(AdminError::to_string), awaited));
        if let Err(error) = &answer {
            self.note(format!("node {node} replies: {error}"));
        }
        self.perform(node, actions);
        self.step_member(node);
        (answer, awaited)
    }

    /// Runs a CLUSTER subcommand on a node, and waits for the reply.
    pub fn admin(&mut self, node: usize, command: &Admin) -> Result<Value, AdminError> {
        let incarnation = self.nodes[node].incarnation;
        let failed = self.tally.saves_failed;
        let (answer, awaited) = self.submit_for_save(node, command);
        let waits = |world: &World| {
            let it = &world.nodes[node];
            it.incarnation == incarnation && it.machine.is_some() && awaited > Some(it.saved)
        };
        while waits(self) {
            self.run(Millis(1));
        }
        if awaited.is_some() && self.tally.saves_failed > failed {
            return Err(AdminError::UnknownNode("its disk".to_owned())); // any error stops redis-cli
        }
        answer
    }

    /// Creates a cluster as redis-cli does, and waits until it is ready.
    pub fn create_cluster(&mut self) {
        let primaries = self.shape.primaries;
        for primary in 0..primaries {
            let first = Slot::COUNT * primary / primaries;
            let last = Slot::COUNT * (primary + 1) / primaries;
            let slots = Slot::all().skip(first).take(last - first).collect();
            self.admin(primary, &Admin::AddSlots(slots)).expect("free slots");
        }
        for node in 0..self.nodes.len() {
            let epoch = node as u64 + 1;
            self.admin(node, &Admin::SetConfigEpoch(epoch)).expect("a fresh node");
        }
        for node in 1..self.nodes.len() {
            let ip = self.nodes[0].ip.clone();
            let meet = Admin::Meet { ip, port: 6379, bus_port: 16379 };
            self.admin(node, &meet).expect("a valid address");
        }
        let count = self.nodes.len();
        self.run_until("all nodes have met", Millis::from_secs(60), |world| {
            let knows_all = |node| world.machine(node).table().node_count() == count;
            world.running().into_iter().all(knows_all) && world.agree()
        });
        for replica in primaries..count {
            let primary = self.id((replica - primaries) % primaries).to_string();
            self.admin(replica, &Admin::Replicate(primary)).expect("an empty node");
        }
        self.run_until("the cluster is ready", Millis::from_secs(60), World::has_converged);
    }

    /// Runs SETSLOT on a primary, after delivering it to the primary's replicas.
    pub fn set_slot(&mut self, node: usize, slot: Slot, action: SetSlot) {
        let primary = Some(self.id(node));
        let replicas: Vec<usize> = self.running();
        for replica in replicas {
            if self.nodes[replica].following == primary {
                let command = Admin::ReplicatedSetSlot(slot, action.clone());
                self.admin(replica, &command).expect("a replicated SETSLOT never fails");
            }
        }
        self.admin(node, &Admin::SetSlot(slot, action)).expect("allowed");
    }

    /// Moves a slot as redis-cli does, if the cluster is healthy and every node has the latest
    /// epoch.
    ///
    /// The second condition reflects a limit of the Redis Cluster protocol: a finished move bumps
    /// the epoch without consensus, so moves on both sides of a partition can take the same one.
    pub(super) fn operate(&mut self) {
        self.schedule(Millis(1000), Event::Operator);
        let all_nodes = self.running();
        let epochs: BTreeSet<_> =
            all_nodes.iter().map(|node| self.machine(*node).current_epoch()).collect();
        if !self.operator_moves_slots || epochs.len() != 1 || !self.has_converged() {
            return;
        }
        let slot = Slot::all().nth(self.rng.index(Slot::COUNT)).expect("in range");
        let table = self.machine(all_nodes[0]).table();
        let Some(owner) = table.owner_id(slot) else { return };
        let Some(source) = all_nodes.iter().copied().find(|node| self.id(*node) == owner) else {
            return;
        };
        let target = all_nodes[self.rng.index(all_nodes.len())];
        if target == source {
            return;
        }
        let (from, to) = (owner.to_string(), self.id(target).to_string());
        let mut order = vec![
            (target, SetSlot::Importing(from)),
            (source, SetSlot::Migrating(to.clone())),
            (target, SetSlot::Node(to.clone())),
            (source, SetSlot::Node(to.clone())),
        ];
        let others = all_nodes.into_iter().filter(|node| ![source, target].contains(node));
        order.extend(others.map(|node| (node, SetSlot::Node(to.clone()))));
        for (node, action) in order {
            // A node that crashes during the command does not reply.
            let is_sent = self.nodes[node].machine.is_some()
                && self.admin(node, &Admin::SetSlot(slot, action)).is_ok()
                && self.nodes[node].machine.is_some();
            if !is_sent {
                return; // redis-cli gives up here too; a later check finds the open slot
            }
        }
        self.tally.slots_moved += 1;
    }
}
