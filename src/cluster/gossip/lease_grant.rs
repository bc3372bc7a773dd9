//! Lease grants: the voter's side of other primaries' leases, see `failover::lease`.
//!
//! A PONG to a primary, or a vote for a replica, lets that node accept writes for a while. Until
//! the grant expires, this node grants no other node a lease for the same slots. It still answers
//! such a node's pings, but adds a gossip entry that flags the receiver as FAIL. The receiver does
//! not count that PONG as a grant.

use super::KEY;
use super::failure::has_announced_own_failure;
use super::send::gossip_entry;
use crate::base::{Millis, NodeId};
use crate::cluster::context::Context;
use crate::cluster::frame::{GossipEntry, Header, NodeFlags};
use crate::cluster::topology::{LeaseGrant, Node};

/// Whether a node other than `claimant` holds an unexpired grant for the slots of `owner`.
pub fn is_leased_to_other(cx: &Context, owner: &Node, claimant: NodeId) -> bool {
    let other = owner.gossip.lease_grant.filter(|grant| grant.to != claimant);
    other.is_some_and(|grant| cx.now.since(grant.at) < cx.settings.lease_duration())
}

/// Whether the cluster has one shard, whose members grant the primary's lease.
pub fn is_granted_by_members(cx: &Context) -> bool {
    cx.table.size() == 1 && !cx.is_guarantee_off()
}

/// Whether this member must not help to replace the only primary, unless the failover is forced. A
/// primary that has announced its own FAIL does not rely on a lease.
pub fn binds_member(cx: &Context) -> bool {
    let has_lease = |primary: &Node| {
        is_leased_to_other(cx, primary, cx.my_id()) && !has_announced_own_failure(cx, primary)
    };
    // A shard without slots replaces its own primary whatever the other shard's lease is.
    let is_own = |node: &&Node| node.is_voter() && !node.is_me() && cx.is_shard_member(node.id);
    is_granted_by_members(cx) && cx.table.iter().filter(is_own).any(has_lease)
}

/// Whether a PONG to `node` may count as a lease grant.
pub(super) fn grants_lease_to(cx: &Context, node: &Node) -> bool {
    if node.has(NodeFlags::FAIL) || (node.gossip.claims_slots && cx.ignores_placement(node)) {
        return false;
    }
    let is_free = match is_granted_by_members(cx) {
        // A vote stays valid, so its candidate may win at any time. A winner has waited for the
        // previous lease already, or was forced.
        true => cx.shard_hard_state().is_latest_vote_for(node.id),
        false => !is_leased_to_other(cx, node, node.id),
    };
    let is_eligible = node.is_voter() && is_free;
    !node.gossip.claims_slots || (is_eligible && !cx.is_unconfirmed())
}

/// The gossip entry that denies a lease to an unknown sender whose slots have a newer owner. That
/// sender is a primary that the cluster has replaced and then forgotten. In a cache, any other
/// owner counts: it may have taken the slots without knowing the sender's epoch.
pub(super) fn denial_for_unknown_node(cx: &Context, header: &Header) -> Option<GossipEntry> {
    let is_successor = |node: &Node| {
        (node.config_epoch > header.config_epoch || cx.settings.deployment.gives_up_shards())
            && !node.slots.intersection(&header.slots).is_empty()
    };
    let is_unknown_primary = header.primary.is_none() && cx.table.get(header.sender).is_none();
    let flags = NodeFlags::FAIL | NodeFlags::NOADDR;
    (is_unknown_primary && cx.table.iter().any(is_successor))
        .then(|| gossip_entry(&Node::new(header.sender, flags, cx.now)))
}

/// Records the lease grant, if any, implied by the PONG just sent to `sender`.
pub(super) fn record_pong_sent(cx: &mut Context, sender: Option<NodeId>) {
    let Some(node) = sender.and_then(|id| cx.table.get(id)) else { return };
    if node.is_voter() && grants_lease_to(cx, node) {
        grant_lease(cx, node.id, node.id);
    }
}

pub fn grant_lease(cx: &mut Context, owner: NodeId, to: NodeId) {
    let at = cx.now;
    if let Some(owner) = cx.table.gossip_mut(owner, KEY) {
        owner.lease_grant = Some(LeaseGrant { to, at });
    }
}

/// Moves the grant for the slots of `owner` to their new primary. The newer grant wins.
pub fn transfer_lease_grant(cx: &mut Context, owner: NodeId, new_primary: NodeId) {
    let lease_grant = cx.table.get(owner).and_then(|owner| owner.gossip.lease_grant);
    if let Some(new_primary) = cx.table.gossip_mut(new_primary, KEY) {
        let grants = new_primary.lease_grant.into_iter().chain(lease_grant);
        new_primary.lease_grant = grants.max_by_key(|grant| grant.at);
    }
}

/// Drops all grants to a primary that has become a replica and no longer relies on them.
pub fn release_lease_grants(cx: &mut Context, to: NodeId) {
    for node in cx.table.all_gossip_mut(KEY) {
        node.lease_grant.take_if(|lease_grant| lease_grant.to == to);
    }
}

/// Records that `voter` has granted this node a lease, in answer to a request sent at `asked`.
pub fn record_received_grant(cx: &mut Context, voter: NodeId, asked: Millis) {
    if let Some(voter) = cx.table.gossip_mut(voter, KEY) {
        voter.lease_granted_at = voter.lease_granted_at.max(asked);
    }
}

/// Forgets the grants that this node has received, and those that unanswered pings would bring.
pub fn forget_received_grants(cx: &mut Context) {
    for node in cx.table.all_gossip_mut(KEY) {
        node.lease_granted_at = Millis::ZERO;
        node.unanswered.fill(Millis::ZERO);
    }
}

/// Whether a gossip entry flags this node as FAIL, so that the PONG carrying it grants no lease.
pub(super) fn denies_lease(cx: &Context, entry: &GossipEntry) -> bool {
    entry.node == cx.my_id() && entry.flags.contains(NodeFlags::FAIL)
}
