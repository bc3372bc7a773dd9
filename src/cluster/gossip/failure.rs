//! Failure detection: from PFAIL (one node's suspicion) to FAIL (the majority's verdict), and back.
//!
//! A primary with slots gossips its PFAIL flags in heartbeats, and receivers store them as failure
//! reports. A node that has unexpired reports from a majority of those primaries marks the node as
//! FAIL and broadcasts a FAIL message.

use tracing::{debug, info, warn};

use super::{Bus, KEY};
use crate::base::{Millis, NodeId};
use crate::cluster::context::Context;
use crate::cluster::frame::{Body, Contents, NodeFlags};
use crate::cluster::topology::Node;

impl Bus {
    /// Promotes a node's PFAIL flag to FAIL if at least `majority` voters report it as failing.
    pub(super) fn try_fail(&mut self, cx: &mut Context, id: NodeId, majority: usize) {
        let Some(node) = cx.table.get(id) else { return };
        if !node.has(NodeFlags::PFAIL) || node.has(NodeFlags::FAIL) {
            return;
        }
        let mine = usize::from(cx.table.me().is_voter());
        if node.gossip.failure_reports.len() + mine < majority {
            return; // the common case, which needs no scan for expired reports
        }
        let reports = live_reports(cx, id) + mine;
        if reports < majority {
            return;
        }
        let addr = cx.table.addr(id);
        warn!(node = %id, %addr, reports, "marking node as failing (FAIL): quorum reached");
        mark_failed(cx, id);
        // In a large cluster a replica broadcasts only its own primary's failure. After a mass
        // failure, all replicas detect all failures at once. If each broadcast each one, 250
        // failures among 2,000 nodes would take a hundred million frames.
        let is_concerned = cx.table.me().primary.is_none_or(|primary| primary == id);
        if is_concerned || !cx.table.is_large() {
            self.broadcast(cx, Body::Fail(id));
        }
    }

    /// Repeats an old FAIL message about `id` to a voter that only suspects that node. The voter
    /// has missed the broadcast, and gossip leaves out a failed node without slots, so it would
    /// never get enough reports.
    pub(super) fn repeat_failure(&mut self, cx: &mut Context, id: NodeId, voter: NodeId) {
        let has_failed_long_ago = |node: &Node| {
            node.has(NodeFlags::FAIL)
                && cx.now.since(node.gossip.failed_at) > cx.settings.twice_timeout()
        };
        let is_due = |node: &Node| node.slot_count == 0 && has_failed_long_ago(node);
        if cx.table.me().is_voter() && cx.table.get(id).is_some_and(is_due) {
            self.send_to(cx, voter, Body::Fail(id));
        }
    }

    /// Marks this replica's primary as FAIL without failure reports, if another node has its
    /// address and it has timed out. Redis voters never report a node without an address, but they
    /// accept a FAIL message. A replica that reaches no majority may itself be partitioned, and
    /// waits.
    pub(super) fn fail_displaced_primary(&mut self, cx: &mut Context, id: NodeId) {
        let has_timed_out = cx.table.get(id).is_some_and(|node| node.has(NodeFlags::PFAIL));
        if cx.table.me().primary != Some(id) || !has_timed_out {
            return;
        }
        let is_reachable = |node: &&Node| node.is_voter() && !node.has(NodeFlags::FAILING);
        if cx.table.iter().filter(is_reachable).count() >= cx.table.majority() {
            let addr = cx.table.addr(id);
            warn!(node = %id, %addr, "marking node as failing (FAIL): its address was reused");
            mark_failed(cx, id);
            self.broadcast(cx, Body::Fail(id));
        }
    }
}

/// Whether `id` is this replica's primary and does not serve, because most voters cannot reach it.
/// Only a node of a sharded cache acts on that.
fn is_cut_off_primary(cx: &mut Context, id: NodeId) -> bool {
    cx.settings.deployment.replaces_cut_off_primary()
        && cx.table.me().primary == Some(id)
        && cx.table.get(id).is_some_and(|node| !is_healthy(cx, node))
        && live_reports(cx, id) >= cx.table.majority()
}

/// Marks a cut-off primary as FAIL, although this replica reaches it. The voters send their FAIL
/// message only once, and the replica ignores it if the primary's last heartbeat was still healthy.
pub(super) fn fail_cut_off_primary(cx: &mut Context, id: NodeId) {
    let is_unmarked = cx.table.get(id).is_some_and(|node| !node.has(NodeFlags::FAILING));
    if is_unmarked && is_cut_off_primary(cx, id) {
        let addr = cx.table.addr(id);
        warn!(node = %id, %addr, "marking node as failing (FAIL): most primaries cannot reach it");
        mark_failed(cx, id);
    }
}

/// Discounts the time in which this process was paused or its clock jumped forward. Peers'
/// frames from that time are still unread, so the peers were not silent. Without this, a node
/// that was starved or stopped for longer than the node timeout would mark the nodes it had
/// just pinged as PFAIL, and conclude that it is in a minority.
pub fn discount_pause(cx: &mut Context, now: Millis) {
    let missed = now.since(cx.now);
    if missed <= cx.settings.half_timeout() {
        return;
    }
    debug!(missed_ms = missed.0, "process was paused or clock jumped forward");
    for node in cx.table.all_gossip_mut(KEY) {
        for time in [Some(&mut node.data_received), node.ping_sent.as_mut()] {
            time.into_iter().for_each(|time| *time = (*time + missed).min(now));
        }
    }
}

pub(super) fn report_failure(cx: &mut Context, id: NodeId, reporter: NodeId) {
    let now = cx.now;
    let is_by_primary = cx.table.get(id).is_some_and(|node| node.primary == Some(reporter));
    let Some(node) = cx.table.gossip_mut(id, KEY) else { return };
    let is_new = node.failure_reports.insert(reporter, now).is_none();
    // Only the link between a replica and its primary seems broken, so this node's flags will not
    // change. A new view wakes the autopilot.
    if is_new && is_by_primary && node.ping_sent.is_none() && cx.settings.has_autopilot {
        cx.refresh_view();
    }
}

/// Drops a node's expired failure reports and counts the rest.
pub fn live_reports(cx: &mut Context, id: NodeId) -> usize {
    let now = cx.now;
    let validity = cx.settings.twice_timeout();
    let Some(node) = cx.table.gossip_mut(id, KEY) else { return 0 };
    node.drop_old_reports(now, validity);
    node.failure_reports.len()
}

/// Handles a FAIL message from `sender` about the node `id`.
pub fn on_fail_message(cx: &mut Context, sender: NodeId, id: NodeId) {
    let now = cx.now;
    if let Some(node) = cx.table.gossip_mut(id, KEY).filter(|_| sender == id) {
        node.own_fail_at = Some(now);
    }
    let Some(node) = cx.table.get(id) else { return };
    if node.is_me() || node.has(NodeFlags::FAIL) || node.is_handshake() {
        return;
    }
    if sender == id && !may_have_successor(cx, node) {
        return;
    }
    if sender != id && is_healthy(cx, node) {
        debug!(node = %id, by = %sender, "ignoring FAIL message about a reachable node");
        return;
    }
    let addr = cx.table.addr(id);
    info!(node = %id, %addr, by = %sender, "FAIL message received: marking node as failing");
    mark_failed(cx, id);
}

/// Promotes a node's PFAIL flag to FAIL on this node alone, without failure reports or a broadcast.
pub fn fail_without_quorum(cx: &mut Context, id: NodeId) {
    if cx.table.get(id).is_some_and(|node| node.has(NodeFlags::PFAIL)) {
        let addr = cx.table.addr(id);
        warn!(node = %id, %addr, "marking node as failing (FAIL), for a failover by shard votes");
        mark_failed(cx, id);
    }
}

fn mark_failed(cx: &mut Context, id: NodeId) {
    let now = cx.now;
    let Some(node) = cx.table.gossip_mut(id, KEY) else { return };
    node.flags -= NodeFlags::PFAIL;
    node.flags |= NodeFlags::FAIL;
    node.failed_at = now;
    cx.save();
    cx.refresh_state();
}

/// Clears FAIL on a node that answers again. A primary with slots keeps the flag for a while if
/// this node has voted for its replica, which may be about to replace it, and while it is cut off.
pub(super) fn clear_failure(cx: &mut Context, id: NodeId) {
    if is_cut_off_primary(cx, id) {
        return;
    }
    let now = cx.now;
    let timeout = cx.settings.twice_timeout();
    let Some(node) = cx.table.get(id) else { return };
    // If this node has not voted for a replica since the failure, it will not do so while it
    // answers the primary's pings, unless the primary has no data and asks to be replaced.
    let has_voted = node.failover.voted_at.is_some_and(|at| at >= node.gossip.failed_at);
    let may_be_replaced =
        has_voted || (has_announced_own_failure(cx, node) && may_have_successor(cx, node));
    if may_be_replaced && node.is_voter() && now.since(node.gossip.failed_at) <= timeout {
        return;
    }
    let Some(node) = cx.table.gossip_mut(id, KEY) else { return };
    node.flags -= NodeFlags::FAIL;
    let addr = cx.table.addr(id);
    info!(node = %id, %addr, "clearing FAIL state: node is reachable again");
    cx.save();
    cx.refresh_state();
}

/// Clears FAIL on a primary that announced its own failure and has now been replaced. If the flag
/// stayed until its next PONG and it were promoted before that, its slots would count as lost.
pub fn clear_announced_failure(cx: &mut Context, id: NodeId) {
    let Some(node) = cx.table.gossip_mut(id, KEY) else { return };
    if node.own_fail_at.take().is_some() {
        node.flags -= NodeFlags::FAIL;
    }
}

/// Whether a primary should be replaced. A primary that resumes after a pause stays marked FAIL
/// for a while, but a majority may already have granted it a new lease.
pub fn needs_failover(cx: &Context, primary: &Node) -> bool {
    primary.has(NodeFlags::FAIL) && !is_healthy(cx, primary)
}

/// Whether a node reported cluster state ok within the last half of the node timeout.
pub fn is_healthy(cx: &Context, node: &Node) -> bool {
    node.gossip.healthy_at.is_some_and(|at| cx.now.since(at) < cx.settings.half_timeout())
}

/// Whether the primary recently announced its own FAIL, because it restarted without its latest
/// data.
pub fn has_announced_own_failure(cx: &Context, primary: &Node) -> bool {
    let timeout = cx.settings.twice_timeout();
    primary.gossip.own_fail_at.is_some_and(|at| cx.now.since(at) <= timeout)
}

/// Whether a replica may take over from a primary that has restarted without data. In a cache only
/// one with data does, and without such a replica a FAIL flag would only prolong the outage. A
/// candidate that this node has not heard from sends a FAIL message of its own.
fn may_have_successor(cx: &Context, primary: &Node) -> bool {
    let has_data = |node: &Node| {
        // A replica that has deleted its outdated keys has no offset, but may have kept its queues.
        let has_any =
            node.gossip.replication_offset > 0 || node.gossip.contents == Contents::Functions;
        has_any && (node.is_me() || node.gossip.outbound.is_some())
    };
    !cx.settings.deployment.prefers_miss_to_wait() || cx.table.replicas_of(primary.id).any(has_data)
}
