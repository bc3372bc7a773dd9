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
pub struct Pledge {
    pub to: NodeId,
    pub at: Millis,
}

impl Machine {
    /// Whether a node other than `claimant` holds an unexpired grant for the slots of `owner`.
    pub(super) fn is_pledged_elsewhere(&self, owner: &Node, claimant: NodeId) -> bool {
        let is_running = |pledge: Pledge| self.now.since(pledge.at) < self.lease_span();
        owner.pledge.is_some_and(|pledge| pledge.to != claimant && is_running(pledge))
    }

    /// Whether a PONG to `node` may count as a lease grant.
    pub(super) fn vouches_for(&self, node: &Node) -> bool {
        if node.has(NodeFlags::FAIL) {
            return false;
        }
        let has_word = node.is_voter() && !self.is_pledged_elsewhere(node, node.id);
        !node.claims_slots || (has_word && !self.is_unconfirmed())
    }

    /// Records the lease grant, if any, implied by the PONG just sent to `sender`.
    pub(super) fn note_answer(&mut self, sender: Option<NodeId>) {
        let Some(node) = sender.and_then(|id| self.table.get(id)) else { return };
        if node.is_voter() && self.vouches_for(node) {
            self.pledge(node.id, node.id);
        }
    }

    pub(super) fn pledge(&mut self, owner: NodeId, to: NodeId) {
        let at = self.now;
        if let Some(owner) = self.table.get_mut(owner) {
            owner.pledge = Some(Pledge { to, at });
        }
    }

    /// Moves the grant for the slots of `owner` to `heir`, which owns them now. The newer grant
    /// wins.
    pub(super) fn pass_pledge_on(&mut self, owner: NodeId, heir: NodeId) {
        let pledge = self.table.get(owner).and_then(|owner| owner.pledge);
        if let Some(heir) = self.table.get_mut(heir) {
            heir.pledge = heir.pledge.into_iter().chain(pledge).max_by_key(|pledge| pledge.at);
        }
    }

    /// Drops all grants to a primary that has become a replica and no longer relies on them.
    pub(super) fn release_pledges(&mut self, to: NodeId) {
        for node in self.table.iter_mut() {
            node.pledge.take_if(|pledge| pledge.to == to);
        }
    }

    /// Whether a gossip entry flags this node as FAIL, which means that its PONG grants no lease.
    pub(super) fn is_held_failed(&self, entry: &GossipEntry) -> bool {
        entry.node == self.my_id() && entry.flags.contains(NodeFlags::FAIL)
    }
}
