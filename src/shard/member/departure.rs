//! The ways out of a group: a replica asks its leader to release it, a primary dissolves the group,
//! and the remaining members replace those that are lost.
//!
//! Leaving is always safe: to the old group, it looks like a restart without data. A node still
//! waits to be released first, so that the group no longer depends on that node's data.

use std::collections::BTreeSet;

use super::candidacy::{Quorum, Rejection};
use super::candidate::SENTINEL_TIMEOUT;
use super::leadership::Leaver;
use super::links::Links;
use super::{Departure, Member, Output, Reason, State, Upstream};
use crate::base::{Millis, NodeId};
use crate::shard::group::LOST_MAX;
use crate::shard::{
    Exit, FormerGroup, Group, HardState, JointMembership, Log, LogPosition, Membership,
    MessageKind, ShardMessage, Term,
};

/// A leader forgets a request to leave that has not been repeated for this long.
const REQUEST_TIMEOUT: Millis = Millis(2000);
/// The interval between probes of a node that may have left the group.
const PROBE_INTERVAL: Millis = Millis(300);

impl Member {
    /// Leaves the shard at once. `me` is the node's ID from now on.
    pub(super) fn leave_shard(&mut self, me: NodeId, out: &mut Output) {
        self.holds_commit = self.hard_state.requires_quorum && self.environment.is_primary;
        self.stop(out);
        // Only a new handshake makes the node electable again, even if its primary stays the same.
        out.role.disconnect |= self.environment.is_replica && self.environment.wanted > 0;
        self.exit_group(Exit::Left);
        self.forget_log();
        self.links = Links::default();
        self.me = me;
        self.environment.departure = None;
        self.upstream = Upstream::BetweenShards;
        self.environment.primary = None;
        self.keeps_leading = false;
        self.has_pending_transfer = false;
        out.has_left = true;
    }

    /// Ends this node's part in its group, and with it the need for a quorum. Under sentinels the
    /// node records even a group that was only proposed here, because nothing else would tell a
    /// deposed primary of the end.
    pub(super) fn exit_group(&mut self, exit: Exit) {
        if let Some(group) = self.hard_state.group.active() {
            tracing::info!(%group, %exit, "no longer part of the shard's group");
        } else if exit == Exit::Ended && !self.environment.is_cluster {
            self.end_proposed_group();
        }
        self.hard_state.leave(exit);
        self.is_newcomer = false;
        self.seen.generation = 0;
        self.seen.log_generation = 0;
        self.has_foreign_primary = false;
        self.ended_by = None;
    }

    /// Records the end of a group that is only proposed here. A deposed primary may have activated
    /// it, and refuses every other group until it learns of the end.
    pub(super) fn end_proposed_group(&mut self) {
        let HardState { group, voted_term, .. } = &mut self.hard_state;
        if let Some(Group { id, .. }) = group.current.take_if(|it| !it.is_active) {
            group.remember(FormerGroup { id, exit: Exit::Ended, voted_term: *voted_term });
        }
    }

    /// Handles the entry that ends the guarantee.
    pub(super) fn end_group(&mut self) {
        self.exit_group(Exit::Ended);
        // Stop any campaign that began just before the entry: its member lists no longer apply.
        if !self.is_follower() {
            self.state = State::Idle;
        }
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
            // Without a group, the primary cannot release a member.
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
        if self.has_foreign_primary {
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

    /// The leader's periodic work: it releases the replicas that may leave, and probes the members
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
        // A former member cannot rejoin while its last vote in this group is above the leader's
        // term, so the leader campaigns in a higher term.
        let has_asked = matches!(&self.state, State::Leader(it) if it.has_asked);
        if let Some(vote) = voted_term.filter(|_| has_asked && self.peer(from).is_some()) {
            self.on_higher_term(vote.without_generation());
        }
        // Ignore the reported end if this log has a later term, whose leader continued the group.
        let has_ended = exit == Exit::Ended && self.log_position(0).term <= voted_term;
        let may_end = self.hard_state.group.active().is_some() || !self.environment.is_cluster;
        if has_ended && may_end && self.leader_term().is_none() {
            self.ended_by = Some(from);
            if let State::Candidate(candidacy) = &mut self.state {
                candidacy.unbound.insert(from);
            }
        }
    }

    /// Under sentinels: tells a member that its group has ended. A candidate is not told once a new
    /// guarantee has started, because the reply would let it lead without votes. In a cluster, the
    /// transport replies.
    pub(super) fn report_end_of_group(&mut self, request: &ShardMessage) -> Option<MessageKind> {
        let FormerGroup { exit, voted_term, .. } = self.hard_state.group.former(request.group)?;
        match request.kind {
            _ if exit != Exit::Ended || self.environment.is_cluster => return None,
            MessageKind::RequestVote { term, .. } if !self.hard_state.requires_quorum => {
                self.seen.number = self.seen.number.max(term.number);
            }
            MessageKind::Probe => {}
            _ => return None,
        }
        Some(MessageKind::Gone { exit, voted_term })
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
            self.start_election(end, true, out);
        } else if has_ended && self.missing_voters().iter().all(has_replied) {
            self.force_lead(out); // its term has only the entry that ends the guarantee
        }
    }
}

/// The replacement of lost members, which starts a new generation.
///
/// A joint change needs the write quorum of the old list. If lost members make that impossible, the
/// primary campaigns in a higher generation and needs the vote of every remaining member. Every old
/// write quorum includes one of them, so the old generation never commits again. A lost member that
/// returns campaigns only in the generation of its own log, so its terms stay below those of the
/// new generation.
impl Member {
    /// Whether a member list of this node's log names `id`.
    #[must_use]
    pub fn lists(&self, id: NodeId) -> bool {
        self.entry.as_ref().is_some_and(|it| it.lists.all().any(|list| list.members.contains(&id)))
    }

    /// Records that a member will not return. A node that does not know the members yet keeps the
    /// declaration until it does.
    pub(super) fn declare_lost(&mut self, id: NodeId) {
        let may_be_member = self.entry.is_none() || self.lists(id);
        let applies = self.hard_state.requires_quorum && id != self.me;
        let lost = &mut self.hard_state.group.lost;
        if applies && may_be_member && lost.len() < LOST_MAX && lost.insert(id) {
            tracing::info!(member = %id, "shard member declared lost");
            // Only a further acknowledgement shows that the member has returned.
            self.links.await_progress(id);
        }
    }

    /// On a leader: declares a member lost that has voted in a later generation and has no data, as
    /// after an empty restart that was not finished. It can neither follow this leader nor vote for
    /// it, so it can return only after a generation without it.
    ///
    /// The members that replicate in this term must be a write quorum. They are then part of every
    /// election quorum, so no later generation has begun. If a second member has voted, the
    /// autopilot finishes the restart instead.
    pub(super) fn replace_if_spare(&mut self, id: NodeId) {
        let (State::Leader(leadership), Some(entry)) = (&self.state, &self.entry) else { return };
        let mut absent = entry.lists.members();
        let ahead = absent.iter().filter(|it| leadership.voted_ahead.contains_key(it)).count();
        absent.retain(|it| {
            let follows = self.links.has_caught_up(*it) && !leadership.voted_ahead.contains_key(it);
            *it != self.me && !follows
        });
        if ahead == 1 && entry.lists.can_commit_without(&absent) {
            self.declare_lost(id);
        }
    }

    /// Drops the declarations of nodes that are no longer members. They may join again.
    pub(super) fn prune_lost(&mut self) {
        if let Some(entry) = self.entry.as_ref().filter(|_| !self.hard_state.group.lost.is_empty())
        {
            let members = entry.lists.members();
            self.hard_state.group.lost.retain(|id| members.contains(id));
        }
    }

    /// On a leader that has too few members left to replace the lost ones: withdraws the
    /// declarations of those that have returned.
    pub(super) fn readmit_returned(&mut self) {
        if self.needs_replacement() && self.remaining_members().is_none() {
            let has_returned = |id: &NodeId| {
                self.peer(*id).is_some_and(|peer| !peer.has_failed) && self.links.has_caught_up(*id)
            };
            let lost = self.hard_state.group.lost.iter().copied();
            self.hard_state.group.lost = lost.filter(|id| !has_returned(id)).collect();
        }
    }

    /// Whether the members that are not lost are too few for a commit.
    pub(super) fn needs_replacement(&self) -> bool {
        let lost = &self.hard_state.group.lost;
        let lists = self.entry.as_ref().map(|entry| &entry.lists);
        !lost.is_empty()
            && lists.is_some_and(|it| it.starting().is_none() && !it.can_commit_without(lost))
    }

    /// This node and the members that are not lost, if they are an election quorum.
    pub(super) fn remaining_members(&self) -> Option<BTreeSet<NodeId>> {
        let lists = &self.entry.as_ref()?.lists;
        let mut remaining = &lists.members() - &self.hard_state.group.lost;
        remaining.insert(self.me);
        lists.has_quorum(&remaining).then_some(remaining)
    }

    /// The remaining members that are not known to be connected and intact.
    pub(super) fn unready_members(&self, remaining: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let is_ready = |id: &NodeId| match &self.state {
            State::Leader(leadership) => {
                let is_intact = leadership.voted_ahead.get(id).copied();
                is_intact.unwrap_or_else(|| self.links.has_caught_up(*id)) && !self.has_failed(*id)
            }
            State::Candidate(candidacy) => {
                let can_vote = |it: &Rejection| {
                    it.is_intact || it.voted_term.is_some_and(|term| term.leader == self.me)
                };
                candidacy.votes.contains(id) || candidacy.rejections.get(id).is_some_and(can_vote)
            }
            _ => false,
        };
        remaining.iter().filter(|id| **id != self.me && !is_ready(id)).copied().collect()
    }

    /// The generation of this node's log.
    pub(super) fn log_generation(&self) -> u64 {
        self.entry.as_ref().map_or(0, |entry| entry.term.generation)
    }

    /// Whether another node's log is of a later generation, so that this node can never lead again
    /// with the log that it has.
    pub(super) fn is_superseded(&self) -> bool {
        self.seen.log_generation > self.log_generation()
    }

    /// Whether a new generation is due: to replace members, or because an earlier attempt has left
    /// votes that are higher than any term of this generation.
    fn needs_generation(&self, mine: LogPosition) -> bool {
        match &self.state {
            State::Leader(leadership) => {
                self.needs_replacement() || !leadership.voted_ahead.is_empty()
            }
            State::Candidate(candidacy) => {
                let lost = &self.hard_state.group.lost;
                let has_lost_voter = candidacy.quorum == Quorum::All
                    && candidacy.lists.as_ref().is_some_and(|it| !it.members().is_disjoint(lost));
                let is_outbid = self.hard_state.generation() > candidacy.term.generation
                    || candidacy.rejections.values().any(|it| candidacy.is_fenced_by(it));
                (has_lost_voter || is_outbid)
                    && candidacy.rejections.values().all(|it| it.position <= mine)
            }
            _ => false,
        }
    }

    /// Campaigns in a new generation, if one is due and every remaining member can vote. Returns
    /// whether it did.
    pub(super) fn start_generation(&mut self, end: u64, out: &mut Output) -> bool {
        let may_start = self.hard_state.group.active().is_some()
            && self.environment.is_primary
            && self.environment.reaches_majority
            && self.is_intact
            && !self.is_superseded();
        if !may_start || !self.needs_generation(self.position_for_votes(end)) {
            return false;
        }
        let remaining = self.remaining_members();
        let Some(members) = remaining.filter(|it| self.unready_members(it).is_empty()) else {
            return false;
        };
        let generation = self.seen.generation.max(self.hard_state.generation()).saturating_add(1);
        tracing::warn!(generation, members = members.len(), "starting a new shard generation");
        // Two overlapping replacements cannot both commit, since each needs all of its members.
        let current = Membership { needed: members.len() - 1, members };
        self.stop(out);
        self.nominate(generation, JointMembership { current, next: None }, Quorum::All);
        self.campaign(end, out);
        true
    }
}
