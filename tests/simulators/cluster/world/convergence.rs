//! Checks of the cluster's convergence and health.

use std::collections::{BTreeMap, BTreeSet};

use protocols::base::{NodeId, Slot, SlotSet};
use protocols::cluster::frame::NodeFlags;
use protocols::cluster::state::State;

use super::World;
use crate::cluster::checkers::serve_exclusively;

impl World {
    /// All running nodes have the same owner for every slot.
    pub fn agree(&self) -> bool {
        let owners = |node: usize| {
            let table = self.machine(node).table();
            table
                .iter()
                .filter(|node| node.slot_count > 0)
                .map(|node| (node.id, &node.slots))
                .collect()
        };
        let views: Vec<BTreeMap<NodeId, _>> = self.running().into_iter().map(owners).collect();
        views.array_windows().all(|[one, next]| one == next)
    }

    /// Whether the cluster has converged: all nodes run, serve, agree on slot owners, and know each
    /// other's addresses. Every slot has a live owner, no node is marked PFAIL or FAIL, and no two
    /// primaries share a config epoch.
    pub fn has_converged(&self) -> bool {
        let all_nodes = self.running();
        all_nodes.len() == self.nodes.len()
            && all_nodes.iter().all(|node| self.is_converged_at(*node))
            && self.agree()
    }

    fn is_converged_at(&self, node: usize) -> bool {
        let machine = self.machine(node);
        let table = machine.table();
        let unwell = NodeFlags::FAILING | NodeFlags::NOADDR | NodeFlags::HANDSHAKE;
        let ids: BTreeSet<NodeId> = table.iter().map(|node| node.id).collect();
        let live: BTreeSet<NodeId> = self.running().into_iter().map(|node| self.id(node)).collect();
        let primaries: Vec<_> =
            table.iter().filter(|node| node.is_voter()).map(|node| node.config_epoch).collect();
        let epochs: BTreeSet<_> = primaries.iter().collect();
        let voters = table.iter().filter(|node| node.is_voter());
        let served: usize = voters.map(|node| node.slot_count).sum();
        let is_there = |id: NodeId, ip: &str| {
            let found = self.running().into_iter().find(|node| self.id(*node) == id);
            found.is_some_and(|node| self.nodes[node].ip == ip)
        };
        machine.is_ok()
            && table.iter().all(|node| is_there(node.id, &node.gossip.address.ip))
            && ids == live
            && table.iter().all(|node| !node.has(unwell))
            && served == Slot::COUNT
            && epochs.len() == primaries.len()
    }

    /// Whether a node would accept a write to one of its own slots now.
    pub fn takes_writes(&self, node: usize) -> bool {
        let sim = &self.nodes[node];
        let (Some(machine), Some(view)) = (&sim.machine, &sim.view) else { return false };
        let has_lease = self.local_now(node) < machine.lease();
        let is_awake = sim.paused_until < self.now;
        view.state == State::Ok && view.my_primary.is_none() && has_lease && is_awake
    }

    /// Fails if two primaries accept writes to the same slot. Runs that move slots disable this
    /// check, because a slot may have two owners until the move has propagated. It is also skipped
    /// after a clock jump, which leases do not tolerate.
    pub(super) fn check_exclusive_service(&self) {
        if !self.serve_exclusively || self.nodes.iter().any(|node| node.clock_ahead != 0) {
            return;
        }
        let serving = self.running().into_iter().filter(|node| self.takes_writes(*node));
        let owned: Vec<(usize, SlotSet)> =
            serving.map(|node| (node, self.machine(node).table().me().slots.clone())).collect();
        if serve_exclusively(&owned).is_ok() {
            return;
        }
        // A promoted replica owns slots before it serves them, so check the views too.
        let served = |(node, slots): (usize, SlotSet)| {
            let view = self.nodes[node].view.as_ref().expect("it takes writes");
            (node, slots.iter().filter(|slot| view.is_mine(*slot)).collect())
        };
        let serving: Vec<(usize, SlotSet)> = owned.into_iter().map(served).collect();
        if let Err(violation) = serve_exclusively(&serving) {
            self.fail(&violation);
        }
    }

    /// A digest of everything that happened.
    pub fn fingerprint(&self) -> String {
        let texts = self.running().into_iter().map(|node| self.machine(node).saved_text());
        format!("{} {} {:?}", self.steps, self.event_count, texts.collect::<Vec<_>>())
    }
}
