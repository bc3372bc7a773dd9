//! Leaving a group: a replica asks its leader to release it, and a primary dissolves the group.
//!
//! The step of leaving itself is always safe. To the old group it is a restart without data. The
//! wait before it makes sure that the group does not depend on that data.

use super::candidate::SENTINEL_TIMEOUT;
use super::{Departure, Member, Output, Reason, State};
use crate::base::{Millis, NodeId};
use crate::shard::{Exit, FormerGroup, Group, HardState, Log, MessageKind, ShardMessage, Term};

/// A leader forgets a request to leave that has not been repeated for this long.
const REQUEST_TIMEOUT: Millis = Millis(2000);
/// The interval between probes of a node that may have left the group.
const PROBE_INTERVAL: Millis = Millis(300);

/// A leader's record of a replica that wants to leave.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leaver {
    request: u64,
    /// An operator moves the replica.
    pub is_forced: bool,
    repeated_at: Millis,
    /// The offset just after an entry that the leader appended when the request arrived. Its commit
    /// shows that no later term had won by then.
    confirmed_at: u64,
}

impl Leaver {
    pub(super) fn rewind(&mut self, now: Millis) {
        self.repeated_at = self.repeated_at.min(now);
    }
}

impl Member {
    /// Leaves the shard at once. `me` is the node's ID from now on.
    pub(super) fn leave_shard(&mut self, me: NodeId, out: &mut Output) {
        self.holds_commit = self.hard_state.requires_quorum && self.environment.is_primary;
        self.stop(out);
        // Only a new handshake makes the node electable again, even if its primary stays the same.
        out.role.disconnect |= self.environment.is_replica && self.environment.wanted > 0;
        self.exit_group(Exit::Left);
        self.on_full_sync();
        self.links.clear();
        (self.me, self.environment.departure) = (me, None);
        (self.is_between_shards, self.environment.primary) = (true, None);
        (self.keeps_leading, self.has_linked, self.has_pending_transfer) = (false, false, false);
        out.has_left = true;
    }

    /// Ends this node's part in its group, and with it the need for a quorum.
    pub(super) fn exit_group(&mut self, exit: Exit) {
        if let Some(group) = self.hard_state.group.active() {
            tracing::info!(%group, %exit, "no longer part of the shard's group");
        }
        self.hard_state.leave(exit);
        (self.seen.generation, self.seen.log_generation) = (0, 0);
        (self.has_foreign_primary, self.ended_by) = (false, None);
    }

    /// Handles the entry that ends the guarantee. Under sentinels the node records even a group
    /// that was only proposed, because nothing else would tell a deposed primary of the end.
    pub(super) fn end_group(&mut self) {
        let HardState { group, voted_term, .. } = &mut self.hard_state;
        if let Some(Group { id, is_active: false }) = group.current
            && !self.environment.is_cluster
        {
            group.remember(FormerGroup { id, exit: Exit::Ended, voted_term: *voted_term });
        }
        self.exit_group(Exit::Ended);
    }

    /// Whether the node may now leave as the cluster wants it to.
    pub(super) fn is_released(&self) -> bool {
        let Some(Departure { reason, request, primary }) = self.environment.departure else {
            return false;
        };
        let has_no_part = primary.is_some() && self.environment.is_ready && !self.is_intact;
        let has_ended = !self.hard_state.requires_quorum || self.ended_by.is_some();
        if has_ended || self.released == Some(request) {
            return true;
        }
        match (reason, self.hard_state.group.id()) {
            (Reason::Gossip, _) => self.hard_state.group.active().is_none(),
            // A version 1 primary cannot release a member.
            (Reason::Operator, group) => group.is_none() || has_no_part || self.has_foreign_primary,
            (Reason::Migration, None) => self.is_intact && !self.lists(self.me),
            (Reason::Migration, Some(_)) => false,
        }
    }

    /// Whether this leader is to dissolve its group, so that it can join another.
    pub(super) fn is_dissolving(&self) -> bool {
        self.environment.departure.is_some_and(|departure| departure.primary.is_none())
    }

    /// On a replica that wants to leave: repeats its request to its primary.
    pub(super) fn request_release(&mut self, out: &mut Output) {
        let Some(Departure { reason, request, primary: Some(to) }) = self.environment.departure
        else {
            return;
        };
        if self.hard_state.group.current.is_none() {
            return;
        }
        let is_forced = reason == Reason::Operator;
        match self.state {
            State::Follower { term, .. } if reason != Reason::Gossip => {
                self.send(to, MessageKind::Leave { term, request, is_forced }, out);
            }
            _ => {}
        }
        self.probe([to], out);
    }

    /// On a replica that refuses its primary: asks the other nodes whether the group has ended. A
    /// primary that was never a member cannot report that.
    pub(super) fn ask_whether_group_ended(&mut self, out: &mut Output) {
        if self.has_foreign_primary && self.environment.is_cluster {
            let mut nodes = self.entry.as_ref().map(|it| it.lists.members()).unwrap_or_default();
            nodes.extend(self.environment.peers.iter().map(|peer| peer.id));
            nodes.remove(&self.me);
            self.probe(nodes, out);
        }
    }

    /// Asks these nodes whether they have left, unless this node has just asked.
    fn probe(&mut self, nodes: impl IntoIterator<Item = NodeId>, out: &mut Output) {
        if self.now.since(self.probed_at) >= PROBE_INTERVAL {
            self.probed_at = self.now;
            nodes.into_iter().for_each(|to| self.send(to, MessageKind::Probe, out));
        }
    }

    /// Handles a replica's request to leave.
    pub(super) fn on_leave_request(
        &mut self,
        from: NodeId,
        (term, request, is_forced): (Term, u64, bool),
        log: &mut dyn Log,
    ) {
        let State::Leader(leadership) = &self.state else { return };
        if leadership.term != term || !self.knows(from) {
            return;
        }
        let known = leadership.leavers.get(&from).filter(|leaver| leaver.request == request);
        let confirmed_at = known.map(|leaver| leaver.confirmed_at).unwrap_or_else(|| {
            self.append_entry(log);
            log.end()
        });
        if let State::Leader(leadership) = &mut self.state {
            let leaver = Leaver { request, is_forced, repeated_at: self.now, confirmed_at };
            leadership.leavers.insert(from, leaver);
        }
    }

    /// The leader's periodic part: it releases the replicas that may leave, and probes the members
    /// that the cluster no longer counts as part of the shard.
    pub(super) fn release_leavers(&mut self, out: &mut Output) {
        let now = self.now;
        let State::Leader(leadership) = &mut self.state else { return };
        leadership.leavers.retain(|_, leaver| now.since(leaver.repeated_at) < REQUEST_TIMEOUT);
        let (State::Leader(leadership), Some(entry)) = (&self.state, &self.entry) else { return };
        let lists = &entry.lists;
        if !leadership.leavers.is_empty() && self.is_entry_committed() {
            let is_settled =
                lists.next.is_none() && self.wanted_list(&lists.current) == lists.current;
            for (&id, leaver) in &leadership.leavers {
                let is_confirmed = self.quorum_offset() >= Some(leaver.confirmed_at);
                if is_confirmed && (!self.lists(id) || leaver.is_forced && is_settled) {
                    self.send(id, MessageKind::Released { request: leaver.request }, out);
                }
            }
        }
        let mut absent = &lists.members() - &self.hard_state.group.lost;
        absent.retain(|id| *id != self.me && self.peer(*id).is_none());
        if !absent.is_empty() && self.hard_state.group.current.is_some() {
            self.probe(absent, out);
        }
    }

    /// Handles the reply of a node that is no longer in the group.
    pub(super) fn on_member_gone(&mut self, from: NodeId, exit: Exit, voted_term: Option<Term>) {
        // The node has no log of this group any more, so it can neither lead nor be part of a
        // competing replacement. A late reply from a node that has returned is ignored.
        if self.peer(from).is_none() && self.lists(from) {
            self.declare_lost(from);
        }
        // A node of the shard cannot return while its last vote here is above the leader's term.
        let has_asked = matches!(&self.state, State::Leader(it) if it.has_asked);
        if let Some(vote) = voted_term.filter(|_| has_asked && self.peer(from).is_some()) {
            self.on_higher_term(vote.without_generation());
        }
        // A later leader may have carried on with the group.
        let has_ended = exit == Exit::Ended && self.log_position(0).term <= voted_term;
        let may_end = self.hard_state.group.active().is_some() || !self.environment.is_cluster;
        if has_ended && may_end && self.leader_term().is_none() {
            self.ended_by = Some(from);
            if let State::Candidate(candidacy) = &mut self.state {
                candidacy.unbound.insert(from);
            }
        }
    }

    /// Under sentinels: tells a candidate that its group has ended, unless a new guarantee has
    /// started. In a cluster, the transport sends this reply.
    pub(super) fn report_end_of_group(
        &mut self,
        to: NodeId,
        request: &ShardMessage,
        out: &mut Output,
    ) {
        let MessageKind::RequestVote { term, .. } = request.kind else { return };
        let former = self.hard_state.group.former(request.group);
        if let Some(FormerGroup { exit: Exit::Ended, voted_term, .. }) = former
            && !self.environment.is_cluster
            && !self.hard_state.requires_quorum
        {
            self.seen.number = self.seen.number.max(term.number);
            let kind = MessageKind::Gone { exit: Exit::Ended, voted_term };
            out.messages.push((to, ShardMessage { group: request.group, kind }));
        }
    }

    /// Under sentinels: ends the guarantee on a primary that has missed the end of its group. It
    /// waits for every member's reply, because a silent one may be in a later group.
    pub(super) fn leave_ended_group(&mut self, end: u64, out: &mut Output) {
        let State::Candidate(candidacy) = &self.state else { return };
        if !self.environment.is_primary || candidacy.has_quorum() {
            return;
        }
        let mine = self.position_for_votes(end);
        let has_replied = |id: &NodeId| {
            candidacy.unbound.contains(id)
                || candidacy.votes.contains(id)
                || candidacy.rejections.get(id).is_some_and(|it| it.position <= mine)
        };
        let has_ended = self.ended_by.is_some_and(|id| candidacy.unbound.contains(&id));
        if has_ended && self.now.since(candidacy.started_at) > SENTINEL_TIMEOUT {
            // A member may have joined a later group since its reply, so all must reply again.
            self.start_election(self.now, end, true, out);
        } else if has_ended && self.missing_voters().iter().all(has_replied) {
            self.force_lead(self.now, out); // its term has only the entry that ends the guarantee
        }
    }
}
