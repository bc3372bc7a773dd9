//! Lease grants: the voter's side of other primaries' leases, see [`super::lease`].
//!
//! A PONG to a primary, or a vote for a replica, lets that node accept writes for a while. Until
//! the grant expires, this node grants no other node a lease for the same slots. It still answers
//! such a node's pings, but adds a gossip entry that flags the receiver as FAIL. The receiver does
//! not count that PONG as a grant.

use super::flags::NodeFlags;
use super::frame::GossipEntry;
use super::machine::Machine;
use super::node::Node;
use crate::base::{Millis, NodeId};

/// A lease that this node granted for a primary's slots: the recipient and the time of the grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseGrant {
    pub to: NodeId,
    pub at: Millis,
}

impl Machine {
    /// Whether a node other than `claimant` holds an unexpired grant for the slots of `owner`.
    pub(super) fn is_leased_to_other(&self, owner: &Node, claimant: NodeId) -> bool {
        let is_running =
            |lease_grant: LeaseGrant| self.now.since(lease_grant.at) < self.lease_duration();
        owner
            .lease_grant
            .is_some_and(|lease_grant| lease_grant.to != claimant && is_running(lease_grant))
    }

    /// Whether a PONG to `node` may count as a lease grant.
    pub(super) fn grants_lease_to(&self, node: &Node) -> bool {
        if node.has(NodeFlags::FAIL) {
            return false;
        }
        let is_eligible = node.is_voter() && !self.is_leased_to_other(node, node.id);
        !node.claims_slots || (is_eligible && !self.is_unconfirmed())
    }

    /// Records the lease grant, if any, implied by the PONG just sent to `sender`.
    pub(super) fn record_pong_sent(&mut self, sender: Option<NodeId>) {
        let Some(node) = sender.and_then(|id| self.table.get(id)) else { return };
        if node.is_voter() && self.grants_lease_to(node) {
            self.grant_lease(node.id, node.id);
        }
    }

    pub(super) fn grant_lease(&mut self, owner: NodeId, to: NodeId) {
        let at = self.now;
        if let Some(owner) = self.table.get_mut(owner) {
            owner.lease_grant = Some(LeaseGrant { to, at });
        }
    }

    /// Moves the grant for the slots of `owner` to their new primary. The newer grant wins.
    /// wins.
    pub(super) fn transfer_lease_grant(&mut self, owner: NodeId, new_primary: NodeId) {
        let lease_grant = self.table.get(owner).and_then(|owner| owner.lease_grant);
        if let Some(new_primary) = self.table.get_mut(new_primary) {
            new_primary.lease_grant = new_primary
                .lease_grant
                .into_iter()
                .chain(lease_grant)
                .max_by_key(|lease_grant| lease_grant.at);
        }
    }

    /// Drops all grants to a primary that has become a replica and no longer relies on them.
    pub(super) fn release_lease_grants(&mut self, to: NodeId) {
        for node in self.table.iter_mut() {
            node.lease_grant.take_if(|lease_grant| lease_grant.to == to);
        }
    }

    /// Whether a gossip entry flags this node as FAIL, which means that its PONG grants no lease.
    pub(super) fn denies_lease(&self, entry: &GossipEntry) -> bool {
        entry.node == self.my_id() && entry.flags.contains(NodeFlags::FAIL)
    }
}
