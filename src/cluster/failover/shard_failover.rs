//! Failover by shard votes alone, for a replica that reaches no majority
//! of the primaries.
//!
//! With the durability guarantee, shard votes protect the data, and failover votes only route
//! clients. The replica therefore marks its primary as FAIL by itself, and takes over once it has
//! the shard votes. A member that still reaches the primary refuses its vote.

use tracing::warn;

use crate::base::{Millis, NodeId, Slot};
use crate::cluster::context::Context;
use crate::cluster::frame::NodeFlags;
use crate::cluster::gossip::{Bus, failure, lease_grant};
use crate::cluster::settings::CRON_PERIOD;
use crate::cluster::topology::Node;

/// The reason why a replica does not replace its primary without failover votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Obstacle {
    #[error("this shard has no durability guarantee (min-replicas-to-ack)")]
    NoGuarantee,
    /// A takeover adds a voter to its side of a partition. Both sides could then have a majority,
    /// and a shard without the guarantee would have two primaries.
    #[error("node {0} has no durability guarantee (min-replicas-to-ack)")]
    UnprotectedNode(NodeId),
    /// An isolated replica would raise the term, and interrupt a working primary when it returns.
    #[error("this node reaches no majority of its shard's members")]
    Isolated,
}

/// A replica's detection of its primary's failure, without reports from the other primaries.
#[derive(Clone, Debug, Default)]
pub struct ShardFailover {
    /// The obstacle that was last logged during this outage.
    logged: Option<Obstacle>,
    /// The remaining wait after this node was isolated. It may reach a member before it reaches its
    /// primary, because an attempt to connect can take the node timeout.
    rejoin_wait: Millis,
}

impl ShardFailover {
    /// Handles a member's unforced vote request. Such a candidate reaches a majority of its list,
    /// so this replica is not isolated, although its own list may be too old to show that. It marks
    /// its silent primary as FAIL, or it would refuse the vote for good. It need not wait first,
    /// because the candidate has already raised the term.
    pub fn on_vote_request(cx: &mut Context) {
        let is_isolated = obstacle(cx) == Some(Obstacle::Isolated);
        if let Some(primary) = failing_primary(cx).filter(|_| is_isolated) {
            failure::fail_without_quorum(cx, primary);
        }
    }

    /// Marks the primary as FAIL if shard votes alone may replace it, or logs the obstacle. The
    /// cron calls this.
    pub fn tick(&mut self, cx: &mut Context, bus: &mut Bus) {
        let primary = failing_primary(cx);
        if primary.is_some() || is_primary_late(cx) {
            ping_members(cx, bus);
        }
        let obstacle = primary.and_then(|_| obstacle(cx));
        let is_new = std::mem::replace(&mut self.logged, obstacle) != obstacle;
        self.rejoin_wait = match (primary, obstacle) {
            (None, _) => Millis::ZERO,
            (_, Some(Obstacle::Isolated)) => cx.settings.node_timeout + cx.settings.half_timeout(),
            _ => self.rejoin_wait.since(CRON_PERIOD),
        };
        let Some(primary) = primary else { return };
        match obstacle {
            Some(reason) if is_new => warn!(%primary, %reason, "no failover by shard votes"),
            None if self.rejoin_wait == Millis::ZERO => failure::fail_without_quorum(cx, primary),
            _ => {}
        }
    }
}

/// Whether this replica needs only its shard votes to replace its primary. The reason for the
/// failover does not matter: a primary that answers may still be unable to lead.
pub(super) fn applies(cx: &Context) -> bool {
    lacks_voters(cx) && obstacle(cx).is_none()
}

/// Whether this member has yet to reach the only primary, while another member reports that it
/// does. Links return one by one after a partition, so that primary probably leads a quorum.
pub(super) fn has_unreached_leader(cx: &Context, primary: NodeId) -> bool {
    let has_followed = cx.shard_hard_state().is_latest_vote_for(primary);
    let reaches_it =
        |it: &Node| !it.is_me() && cx.is_shard_member(it.id) && failure::is_healthy(cx, it);
    lease_grant::is_granted_by_members(cx)
        && cx.table.get(primary).is_some_and(Node::is_voter)
        && !has_followed
        && cx.table.replicas_of(primary).any(reaches_it)
}

fn watched_primary(cx: &Context) -> Option<&Node> {
    cx.table.get(cx.table.me().primary?)
}

/// The primary, if it has timed out and too few voters are left for an ordinary election.
fn failing_primary(cx: &Context) -> Option<NodeId> {
    let has_failed = |node: &&Node| node.has(NodeFlags::PFAIL) || failure::needs_failover(cx, node);
    let primary = watched_primary(cx).filter(has_failed)?;
    lacks_voters(cx).then_some(primary.id)
}

fn lacks_voters(cx: &Context) -> bool {
    let reachable = cx.table.iter().filter(|it| it.is_voter() && !it.has(NodeFlags::FAILING));
    reachable.count() < cx.table.majority()
}

fn is_primary_late(cx: &Context) -> bool {
    let pinged = watched_primary(cx).and_then(|primary| primary.gossip.ping_sent);
    pinged.is_some_and(|at| cx.now.since(at) > cx.settings.half_timeout())
}

fn obstacle(cx: &Context) -> Option<Obstacle> {
    if cx.is_guarantee_off() || !cx.shard_hard_state().requires_quorum {
        return Some(Obstacle::NoGuarantee);
    }
    if let Some(node) = unprotected_node(cx) {
        return Some(Obstacle::UnprotectedNode(node.id));
    }
    // Judge by recent frames, not by PFAIL: an isolated replica may mark its primary as PFAIL
    // before it marks the other members.
    let is_reached = |it: &&Node| {
        it.is_me() || cx.now.since(it.gossip.data_received) <= cx.settings.half_timeout()
    };
    let reaches_most = |list: &[NodeId]| {
        2 * list.iter().filter_map(|id| cx.table.get(*id)).filter(is_reached).count() > list.len()
    };
    // While one member replaces another, a majority of each list can be half of their union.
    let reaches_current = cx.member().report.as_ref().is_some_and(|it| reaches_most(&it.members));
    let listed: Vec<NodeId> = members(cx).collect();
    (!reaches_current && !reaches_most(&listed)).then_some(Obstacle::Isolated)
}

/// A node without the guarantee whose shard may have slots. The table cannot rule that out, because
/// it may have missed a migration, but [the log can](owns_all_slots).
fn unprotected_node(cx: &Context) -> Option<&Node> {
    let is_only_shard = owns_all_slots(cx);
    let may_have_slots = |it: &&Node| !is_only_shard || cx.table.primary_of(it).is_voter();
    let is_unprotected =
        |it: &&Node| it.gossip.has_sent_heartbeat && !it.has(NodeFlags::SHARD_MESSAGES);
    cx.table.iter().filter(is_unprotected).find(may_have_slots)
}

/// Whether this shard's log has all slots, and has opened none. A slot leaves only after the shard
/// has committed that, and an elected candidate has every committed entry. The candidate asks again
/// once it has its votes, so no other shard has a slot when it takes over.
fn owns_all_slots(cx: &Context) -> bool {
    cx.slot_state().is_some_and(|state| state.owned.len() == Slot::COUNT && state.open.is_empty())
}

fn members(cx: &Context) -> impl Iterator<Item = NodeId> {
    cx.member().report.iter().flat_map(|report| &report.listed).copied()
}

/// Pings the members often enough that those which answer count as reached.
fn ping_members(cx: &mut Context, bus: &mut Bus) {
    let interval = Millis(cx.settings.half_timeout().0 / 4);
    let is_due = |it: &Node| {
        it.gossip.ping_sent.is_none() && cx.now.since(it.gossip.data_received) > interval
    };
    let due: Vec<NodeId> = members(cx).filter(|id| cx.table.get(*id).is_some_and(is_due)).collect();
    due.into_iter().for_each(|id| bus.ping(cx, id));
}
