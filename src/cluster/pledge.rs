//! For whom this node vouches: its side of the leases of others, see [`super::lease`].
//!
//! An answer to a primary's ping, and a vote for a replica, let that node take writes for a while.
//! For as long this node gives neither to anybody else who wants the same slots. It answers pings
//! all the same, but says in its gossip that it holds the receiver for failed: such an answer
//! counts for nothing.

use super::flags::NodeFlags;
use super::frame::GossipEntry;
use super::machine::Machine;
use super::node::Node;
use crate::base::{Millis, NodeId};

/// Who may take writes to a primary's slots by this node's word, and when that was given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pledge {
    pub to: NodeId,
    pub at: Millis,
}

impl Machine {
    /// Whether another than `claimant` may still take writes to the slots of `owner`.
    pub(super) fn is_pledged_elsewhere(&self, owner: &Node, claimant: NodeId) -> bool {
        let is_running = |pledge: Pledge| self.now.since(pledge.at) < self.lease_span();
        owner.pledge.is_some_and(|pledge| pledge.to != claimant && is_running(pledge))
    }

    /// Whether an answer to this node's ping may count.
    pub(super) fn vouches_for(&self, node: &Node) -> bool {
        if node.has(NodeFlags::FAIL) {
            return false;
        }
        let has_word = node.is_voter() && !self.is_pledged_elsewhere(node, node.id);
        !node.claims_slots || (has_word && !self.is_unconfirmed())
    }

    /// A ping of `sender` has been answered.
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

    /// `heir` has the slots of `owner` now, and with them what was said about these.
    pub(super) fn pass_pledge_on(&mut self, owner: NodeId, heir: NodeId) {
        let pledge = self.table.get(owner).and_then(|owner| owner.pledge);
        if let Some(heir) = self.table.get_mut(heir) {
            heir.pledge = heir.pledge.into_iter().chain(pledge).max_by_key(|pledge| pledge.at);
        }
    }

    /// A primary has become a replica: it relies on nobody any more.
    pub(super) fn release_pledges(&mut self, to: NodeId) {
        for node in self.table.iter_mut() {
            node.pledge.take_if(|pledge| pledge.to == to);
        }
    }

    /// Whether a node that answers says that this one must not rely on it.
    pub(super) fn is_held_failed(&self, entry: &GossipEntry) -> bool {
        entry.node == self.my_id() && entry.flags.contains(NodeFlags::FAIL)
    }
}
