//! Moves of this node to another shard, while the durability guarantee is in use.
//!
//! A member leaves its group in the same save of `nodes.conf` that names its new primary, and only
//! after the group has released it ([`crate::shard::Departure`]). Gossip may prompt a move, but the
//! node stays until its group has ended. Only CLUSTER RESET leaves at once.

use tracing::{info, warn};

use super::{Bridge, KEY, PendingMove};
use crate::base::{Millis, NodeId};
use crate::cluster::context::Context;
use crate::cluster::error::AdminError;
use crate::cluster::frame::NodeFlags;
use crate::cluster::ownership::ByLog;
use crate::cluster::topology::Node;
use crate::shard::{Departure, Exit, Reason, Report};

/// How long CLUSTER REPLICATE and replica migration wait for the release.
const RELEASE_TIMEOUT: Millis = Millis(5000);
/// For how many cron runs two nodes replicate each other before one stops. Stale gossip can show
/// such a cycle for a moment.
const CYCLE_RUNS_MAX: u32 = 20;

impl Bridge {
    /// Starts a move to another shard, which waits until this shard releases this node. An
    /// operator's move takes precedence over automatic ones.
    pub fn await_release(
        &mut self,
        cx: &mut Context,
        log: &ByLog,
        target: Option<NodeId>,
        reason: Reason,
    ) {
        match &mut self.pending_move {
            Some(pending) if pending.reason == reason => pending.target = target,
            Some(pending) if pending.reason == Reason::Operator => {}
            _ => {
                let primary = target.map(tracing::field::display);
                info!(primary, "waiting for this shard to release this node");
                let request = cx.rng.below(u64::MAX);
                let since = cx.now;
                self.pending_move = Some(PendingMove { target, reason, request, since });
                self.tick_member_now(cx, log);
            }
        }
    }

    /// Leaves the group at once. The next save must not pair the new role with the old group, so
    /// the member's outputs are ignored until it has left too.
    pub fn leave_group(&mut self, cx: &mut Context) {
        let member = cx.standing.member_mut(KEY);
        member.hard_state.leave(Exit::Left);
        member.leading = None;
        member.active_group = None;
        self.is_leaving = true;
    }

    /// The pending move, as the member needs to know it.
    pub(super) fn departure(&self, cx: &Context, log: &ByLog) -> Option<Departure> {
        let PendingMove { reason, request, .. } = self.pending_move?;
        let primary = cx.table.me().primary;
        (primary.is_some() || is_drained(cx, log)).then_some(Departure { request, reason, primary })
    }

    /// Drops the pending move, if there is one.
    pub fn cancel_move(&mut self) {
        if self.pending_move.take().is_some_and(|it| it.reason == Reason::Operator) {
            warn!("CLUSTER REPLICATE failed: the shard has not released this node");
            self.move_result = Some(Err(AdminError::NotReleased));
        }
    }

    pub fn is_departing(&self) -> bool {
        self.pending_move.is_some_and(|pending| pending.reason == Reason::Operator)
    }

    pub fn take_departure(&mut self) -> Option<Result<(), AdminError>> {
        self.move_result.take()
    }

    /// Whether this replica's primary has gone to another shard, and has left the group behind.
    pub fn is_abandoned_by(&self, cx: &Context, primary: &Node) -> bool {
        let is_old = |pending: PendingMove| cx.now.since(pending.since) > cx.settings.node_timeout;
        primary.is_replica()
            && self.pending_move.is_some_and(|it| it.reason == Reason::Gossip && is_old(it))
    }

    /// Whether this replica's shard could release it for a replica migration.
    pub fn may_migrate_replica(&self, cx: &Context) -> bool {
        let can_shrink = |it: &Report| it.group.is_some() && it.members.len() > 2 * it.needed + 1;
        let is_needed = cx.is_shard_member(cx.my_id())
            && cx.shard_hard_state().requires_quorum
            && !cx.member().report.as_ref().is_some_and(can_shrink);
        // A replica that has just arrived is not a member yet, but is about to become one.
        let remaining = cx.table.replicas_of(cx.table.served_by()).count();
        let is_spare = remaining > 2 * cx.settings.deployment.acks as usize;
        self.pending_move.is_none() && !is_needed && is_spare
    }

    /// Whether this node must postpone reacting to its primary's new shard ID, because the member
    /// has not yet reported whether its log has slots.
    fn awaits_log(&self, cx: &Context) -> bool {
        cx.shard_hard_state().group.active().is_some() && !self.knows_logged_slots
    }

    /// Whether this node leaves its group because it replicates from `primary`, which has a new
    /// shard ID. If that primary has slots, it may have joined another shard and been promoted
    /// there, and this node has none of that shard's data. A member stays if its own log has slots.
    pub fn leaves_with(&self, cx: &Context, primary: &Node) -> bool {
        let me = cx.table.me();
        let hard_state = cx.shard_hard_state();
        let has_moved = me.primary == Some(primary.id) && me.shard != primary.shard;
        let is_drained = hard_state.group.active().is_some()
            && cx.slot_state().is_none_or(|state| state.is_drained());
        let may_leave = !self.awaits_log(cx) && (is_drained || !hard_state.requires_quorum);
        has_moved && primary.is_voter() && may_leave && cx.settings.deployment.acks > 0
    }

    /// Copies a primary's shard ID to its replicas, in case this node learned of them first.
    pub fn share_shard(&self, cx: &mut Context, primary: NodeId) {
        // A member of a group does not move with a primary that has gone to another shard.
        let stays = cx.shard_hard_state().group.active().is_some()
            && (self.awaits_log(cx) || cx.table.get(primary).is_some_and(Node::is_replica));
        if cx.table.share_shard_id(primary, stays) {
            cx.save();
        }
    }

    /// Records that the member has reported its slots. Returns this node's primary if its shard ID
    /// must be checked again, because it may have changed before the member had loaded its log.
    pub fn on_slot_status(&mut self, cx: &Context) -> Option<NodeId> {
        let is_due = self.awaits_log(cx);
        self.knows_logged_slots = cx.dataset.is_loaded;
        cx.table.me().primary.filter(|_| is_due)
    }

    /// Returns the pending move if the member has been released, with the target's current primary.
    /// Drops the move if it has timed out or is no longer wanted.
    pub fn take_released_move(&mut self, cx: &Context, log: &ByLog) -> Option<PendingMove> {
        let pending @ PendingMove { target, reason, request, since } = self.pending_move?;
        let me = cx.table.me();
        let primary = cx.table.primary_of(cx.table.me());
        let resolve = |id| cx.table.get(id).map(|node| cx.table.primary_of(node).id);
        let new_primary = target.and_then(resolve).filter(|id| *id != me.id);
        let is_possible = if target.is_some() { new_primary.is_some() } else { me.is_replica() };
        let is_wanted = match reason {
            Reason::Gossip => primary.slot_count == 0,
            Reason::Operator | Reason::Migration => {
                let is_needed = me.is_replica() && primary.has(NodeFlags::FAILING);
                cx.now.since(since) < RELEASE_TIMEOUT && !(reason == Reason::Migration && is_needed)
            }
        };
        let is_released =
            cx.member().released == Some(request) && self.departure(cx, log).is_some();
        if !is_wanted || !is_possible {
            self.cancel_move();
        } else if is_released {
            self.pending_move = None;
            self.move_result = (reason == Reason::Operator).then_some(Ok(()));
            return Some(PendingMove { target: new_primary, ..pending });
        }
        None
    }

    /// Whether this node must become a primary again, because it and its primary replicate from
    /// each other. That happens if one yields to a slot claim and the other to a `Leads` message.
    /// The node with the lower ID breaks the cycle.
    pub fn must_break_cycle(&mut self, cx: &Context) -> bool {
        let me = cx.my_id();
        let primary = cx.table.primary_of(cx.table.me());
        let is_cycle = primary.primary == Some(me) && cx.shard_hard_state().requires_quorum;
        let is_mine = is_cycle && me < primary.id;
        self.cycle_runs = if is_mine { self.cycle_runs + 1 } else { 0 };
        let is_due = self.cycle_runs > CYCLE_RUNS_MAX;
        if is_due {
            warn!("this node and its primary replicate each other: becoming a primary");
        }
        is_due
    }
}

/// Whether this primary has nothing that its group must keep, and so may dissolve it.
fn is_drained(cx: &Context, log: &ByLog) -> bool {
    cx.table.me().slot_count == 0
        && cx.table.open().importing.is_empty()
        && cx.table.open().arriving.is_empty()
        && cx.slot_state().is_none_or(|state| state.is_drained())
        && !log.is_needed_by_sources(cx)
}

/// The primary that a former member has now, if the group was dissolved while this node was away.
pub fn primary_of_former_member(cx: &Context) -> Option<NodeId> {
    let mine = cx.table.primary_of(cx.table.me());
    let theirs = cx.table.primary_of(cx.table.get(cx.member().ended_by?)?);
    (mine.slot_count == 0 && theirs.id != mine.id && !theirs.is_me()).then_some(theirs.id)
}

/// Whether this node may switch to `leader`, another primary of its group. If this node or its
/// primary has slots that no log records, slot claims normally decide that instead.
pub fn may_follow(cx: &Context, leader: NodeId) -> bool {
    let mine = cx.table.primary_of(cx.table.me());
    let is_primary = cx.table.get(leader).is_some_and(Node::is_primary);
    let is_bound = cx.shard_hard_state().requires_quorum;
    // The primary may have failed before this replica could join its group.
    let is_orphan = mine.has(NodeFlags::FAILING);
    // A new leader does not claim the slots that its log has released.
    let is_replaced = is_orphan && cx.table.get(leader).is_some_and(Node::is_voter);
    let has_slots = mine.slot_count > 0 && !cx.keeps_slots_in_log() && !is_replaced;
    (is_bound || is_orphan) && is_primary && mine.id != leader && !has_slots
}

/// Whether this node may leave its shard only after a release.
pub fn needs_release(cx: &Context, reason: Reason) -> bool {
    let hard_state = cx.shard_hard_state();
    // A shard without a group cannot release a node, but can refuse a replica migration.
    match reason {
        Reason::Gossip => hard_state.group.active().is_some(),
        Reason::Operator => hard_state.group.current.is_some(),
        Reason::Migration => hard_state.requires_quorum,
    }
}
