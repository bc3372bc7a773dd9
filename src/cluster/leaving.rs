//! Moves of this node to another shard, while the durability guarantee is in use.
//!
//! A member leaves its group in the same save of `nodes.conf` that names its new primary, and only
//! after the group has released it ([`crate::shard::Departure`]). Gossip may prompt a move, but the
//! node stays until its group has ended. Only CLUSTER RESET leaves at once.

use tracing::{info, warn};

use super::admin::AdminError;
use super::bus_link::LinkId;
use super::flags::NodeFlags;
use super::frame::{Body, Frame};
use super::io::Action;
use super::machine::Machine;
use super::node::Node;
use crate::base::{Millis, NodeId, ReplId};
use crate::shard::{self, Departure, Exit, HardState, MessageKind, Reason, Report, ShardMessage};

/// How long CLUSTER REPLICATE and replica migration wait for the release.
const RELEASE_TIMEOUT: Millis = Millis(5000);

/// For how many cron runs two nodes replicate each other before one stops. Stale gossip can show
/// such a cycle for a moment.
const CYCLE_RUNS_MAX: u32 = 20;

/// A move that waits for the group's release.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingMove {
    /// The new primary. With `None`, this node becomes the primary of a new shard.
    target: Option<NodeId>,
    reason: Reason,
    request: u64,
    since: Millis,
}

impl Machine {
    /// Makes this node a replica of `primary`, because gossip says so. A member of a group waits if
    /// that is a node of another shard.
    pub(super) fn become_replica_of(&mut self, primary: NodeId) {
        self.move_to(primary, Reason::Gossip);
    }

    /// Makes this node a replica of `target`: at once, or when its group has released it.
    pub(super) fn move_to(&mut self, target: NodeId, reason: Reason) {
        let hard_state = self.shard_hard_state();
        // Version 1 has no way to release a node, but the member can refuse a migration.
        let must_wait = match reason {
            Reason::Gossip => hard_state.group.active().is_some(),
            Reason::Operator => hard_state.group.current.is_some(),
            Reason::Migration => hard_state.requires_quorum,
        };
        if self.shares_shard(self.my_id(), target) {
            self.switch_primary(target);
        } else if must_wait {
            self.await_release(Some(target), reason);
        } else {
            self.leave_for(target);
        }
    }

    /// Starts a move. An operator's move replaces any other, and is replaced by none.
    pub(super) fn await_release(&mut self, target: Option<NodeId>, reason: Reason) {
        match &mut self.bridge.pending_move {
            Some(pending) if pending.reason == reason => pending.target = target,
            Some(pending) if pending.reason == Reason::Operator => {}
            _ => {
                let primary = target.map(tracing::field::display);
                info!(primary, "waiting for this shard to release this node");
                let (request, since) = (self.rng.below(u64::MAX), self.now);
                self.bridge.pending_move = Some(PendingMove { target, reason, request, since });
                self.tick_member_now();
            }
        }
    }

    fn leave_for(&mut self, target: NodeId) {
        self.leave_any_group();
        self.switch_primary(target);
    }

    /// Makes this replica the empty primary of a new shard.
    pub(super) fn leave_for_own_shard(&mut self) {
        info!("reconfiguring this replica as an empty primary");
        self.leave_any_group();
        self.table.me_mut().shard = Some(ReplId::random(&mut self.rng));
        self.stop_replicating();
        self.outbox.push(Action::DropAllKeys);
        self.table.me_mut().flags -= NodeFlags::MIGRATE_TO;
        self.end_manual_failover();
        self.end_takeover_wait();
        self.forget_open_slots();
        self.tick_member_now();
        self.send_pongs(|_| true);
    }

    fn leave_any_group(&mut self) {
        if self.settings.replicas_to_ack > 0 || *self.shard_hard_state() != HardState::default() {
            self.leave_group();
        }
    }

    /// Handles a new shard ID of this replica's primary. If that primary has slots, it may have
    /// joined another shard and been promoted there, and this node has none of that shard's data.
    /// A member stays if its own log has slots.
    pub(super) fn leave_with_primary(&mut self) {
        let hard_state = self.shard_hard_state();
        let is_drained = hard_state.group.active().is_some()
            && self.slot_state().is_none_or(|state| state.is_drained());
        if self.settings.replicas_to_ack > 0
            && self.table.primary_of(self.table.me()).is_voter()
            && (is_drained || !hard_state.requires_quorum)
        {
            self.leave_group();
            self.tick_member_now();
        }
    }

    /// Leaves the group at once. The next save must not pair the new role with the old group, so
    /// the member's outputs are ignored until it has left too.
    pub(super) fn leave_group(&mut self) {
        self.bridge.output.hard_state.leave(Exit::Left);
        (self.bridge.output.leading, self.bridge.output.active_group) = (None, None);
        self.forget_slot_state();
        self.bridge.is_leaving = true;
        self.outbox.push(Action::Member(shard::Input::LeftShard { me: self.my_id() }));
    }

    /// Whether this primary has nothing that its group must keep, and so may dissolve it.
    pub(super) fn is_drained(&self) -> bool {
        self.table.me().slot_count == 0
            && self.table.importing.is_empty()
            && self.table.arriving.is_empty()
            && self.slot_state().is_none_or(|state| state.is_drained())
            && !self.is_needed_by_sources()
    }

    /// The pending move, as the member needs to know it.
    pub(super) fn departure(&self) -> Option<Departure> {
        let PendingMove { reason, request, .. } = self.bridge.pending_move?;
        let primary = self.table.me().primary;
        (primary.is_some() || self.is_drained()).then_some(Departure { request, reason, primary })
    }

    /// Completes the pending move if the member has been released, and drops it if it has timed out
    /// or is no longer wanted.
    pub(super) fn review_move(&mut self) {
        let Some(PendingMove { target, reason, request, since }) = self.bridge.pending_move else {
            return;
        };
        let (me, primary) = (self.table.me(), self.table.primary_of(self.table.me()));
        let resolve = |id| self.table.get(id).map(|node| self.table.primary_of(node).id);
        let new_primary = target.and_then(resolve).filter(|id| *id != me.id);
        let is_possible = if target.is_some() { new_primary.is_some() } else { me.is_replica() };
        let is_wanted = match reason {
            Reason::Gossip => primary.slot_count == 0,
            Reason::Operator | Reason::Migration => {
                let is_needed = me.is_replica() && primary.has(NodeFlags::FAILING);
                self.now.since(since) < RELEASE_TIMEOUT
                    && !(reason == Reason::Migration && is_needed)
            }
        };
        let is_released =
            self.bridge.output.released == Some(request) && self.departure().is_some();
        if !is_wanted || !is_possible {
            self.cancel_move();
        } else if is_released {
            self.bridge.pending_move = None;
            self.bridge.move_result = (reason == Reason::Operator).then_some(Ok(()));
            match new_primary {
                Some(primary) => self.leave_for(primary),
                None => self.leave_for_own_shard(),
            }
            self.save_durably();
        }
    }

    /// Drops the pending move, if there is one.
    pub(super) fn cancel_move(&mut self) {
        if self.bridge.pending_move.take().is_some_and(|it| it.reason == Reason::Operator) {
            warn!("CLUSTER REPLICATE failed: the shard has not released this node");
            self.bridge.move_result = Some(Err(AdminError::NotReleased));
        }
    }

    /// Whether a CLUSTER REPLICATE is waiting. The driver then defers its reply until
    /// [`Machine::take_departure`] has the result.
    #[must_use]
    pub fn is_departing(&self) -> bool {
        self.bridge.pending_move.is_some_and(|pending| pending.reason == Reason::Operator)
    }

    /// The result of the CLUSTER REPLICATE that was waiting, once it has ended.
    pub fn take_departure(&mut self) -> Option<Result<(), AdminError>> {
        self.bridge.move_result.take()
    }

    /// Whether this replica's primary has gone to another shard, and has left the group behind.
    pub(super) fn is_abandoned_by(&self, primary: &Node) -> bool {
        let is_old =
            |pending: PendingMove| self.now.since(pending.since) > self.settings.node_timeout;
        primary.is_replica()
            && self.bridge.pending_move.is_some_and(|it| it.reason == Reason::Gossip && is_old(it))
    }

    /// Goes where a former member has gone, if the group was dissolved while this node was away.
    pub(super) fn follow_former_member(&mut self, member: NodeId) {
        let mine = self.table.primary_of(self.table.me());
        let Some(theirs) = self.table.get(member).map(|node| self.table.primary_of(node)) else {
            return;
        };
        if mine.slot_count == 0 && theirs.id != mine.id && !theirs.is_me() {
            self.leave_for(theirs.id);
        }
    }

    /// Whether this replica's shard could release it for a replica migration.
    pub(super) fn may_migrate_replica(&self) -> bool {
        let can_shrink = |it: &Report| it.group.is_some() && it.members.len() > 2 * it.needed + 1;
        let is_needed = self.is_shard_member(self.my_id())
            && self.shard_hard_state().requires_quorum
            && !self.bridge.output.report.as_ref().is_some_and(can_shrink);
        self.bridge.pending_move.is_none() && !is_needed
    }

    /// Answers a request of a group that this node has left. After CLUSTER RESET it does not know
    /// the sender, so the reply takes the request's link.
    pub(super) fn answer_as_former_member(
        &mut self,
        link: LinkId,
        sender: Option<NodeId>,
        message: &ShardMessage,
    ) {
        let output = &self.bridge.output;
        let (groups, me) = (&output.hard_state.group, self.table.me());
        // This node has no record of a group that was only proposed when it ended here, or that it
        // left long ago. A probe from another shard shows that a member list still names it.
        let shard = sender.and_then(|id| self.table.get(id)?.shard);
        let has_moved = message.kind == MessageKind::Probe
            && message.group.is_some_and(|group| Some(group) != groups.id())
            && shard.zip(me.shard).is_some_and(|(theirs, own)| theirs != own);
        let kind = match groups.former(message.group) {
            Some(former) => MessageKind::Gone { exit: former.exit, voted_term: former.voted_term },
            None if has_moved => MessageKind::Gone { exit: Exit::Left, voted_term: None },
            None => return,
        };
        // The sender repeats its request, so a reply need not wait for the save.
        if message.kind.is_reply() || !output.is_persisted || self.bridge.is_leaving {
            return;
        }
        let body = Body::ShardMessage(ShardMessage { group: message.group, kind });
        let frame = Frame { header: self.header(), body }.encode();
        self.outbox.push(Action::Send { link, frame });
    }

    /// On a leader: tells the nodes of its shard that have another primary, without slots, that
    /// this node leads. No claim of slots would tell them. It also tells a member that has slots,
    /// which may still lead an earlier term or generation. A leader without slots tells any such
    /// node of its shard.
    pub(super) fn announce_leadership(&mut self) {
        let Some(leading) = self.bridge.output.leading else { return };
        let (me, output) = (self.table.me(), &self.bridge.output);
        let is_astray = |node: &&Node| {
            let primary = self.table.primary_of(node);
            let is_of_shard = node.shard == me.shard || self.is_shard_member(node.id);
            let has_group = output.hard_state.group.active().is_some();
            let is_rival = node.is_voter()
                && (me.slot_count == 0 || self.is_shard_member(node.id))
                && has_group;
            is_of_shard && (is_rival || !primary.is_me() && primary.slot_count == 0)
        };
        let astray: Vec<NodeId> = self.table.iter().filter(is_astray).map(|node| node.id).collect();
        let kind = MessageKind::Leads { term: leading.term };
        let message = ShardMessage { group: output.hard_state.group.id(), kind };
        astray.into_iter().for_each(|to| self.send_shard_message(to, message.clone()));
    }

    /// Two primaries of a group can each give way to the other, one to a slot claim and one to an
    /// announcement. The node with the lower ID then becomes a primary again, and campaigns.
    pub(super) fn break_replication_cycle(&mut self) {
        let (me, primary) = (self.my_id(), self.table.primary_of(self.table.me()));
        let is_cycle = primary.primary == Some(me) && self.shard_hard_state().requires_quorum;
        let is_mine = is_cycle && me < primary.id;
        self.bridge.cycle_runs = if is_mine { self.bridge.cycle_runs + 1 } else { 0 };
        if self.bridge.cycle_runs > CYCLE_RUNS_MAX {
            warn!("this node and its primary replicate each other: becoming a primary");
            self.take_over();
        }
    }

    /// Replicates from another primary of this node's group, unless gossip decides that
    /// through the slots of this node's own.
    pub(super) fn follow_leader(&mut self, leader: NodeId) {
        let mine = self.table.primary_of(self.table.me());
        let is_primary = self.table.get(leader).is_some_and(Node::is_primary);
        let is_bound = self.shard_hard_state().requires_quorum;
        // The primary may have failed before this replica could join its group.
        let is_orphan = mine.has(NodeFlags::FAILING);
        // A new leader does not claim the slots that its log has released.
        let is_replaced = is_orphan && self.table.get(leader).is_some_and(Node::is_voter);
        let has_slots = mine.slot_count > 0 && !self.keeps_slots_in_log() && !is_replaced;
        if (is_bound || is_orphan) && is_primary && mine.id != leader && !has_slots {
            self.switch_primary(leader);
        }
    }
}
