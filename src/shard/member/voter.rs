//! The receipt of shard messages, and the voting rule.

use super::candidate::Rejection;
use super::{Member, Output};
use crate::base::{GroupId, Millis, NodeId};
use crate::shard::{Log, LogPosition, MessageKind, ShardMessage, Term};

impl Member {
    /// Whether a message of this group concerns this node. Without an active group, the transport
    /// passes on only requests from the node's own shard.
    fn accepts(&self, group: Option<GroupId>) -> bool {
        match self.hard_state.group.active() {
            Some(own) => group == Some(own),
            None if self.version < 2 => group.is_none(),
            None => self.hard_state.group.former(group).is_none(),
        }
    }

    pub(super) fn on_message(
        &mut self,
        from: NodeId,
        message: ShardMessage,
        log: &mut dyn Log,
        out: &mut Output,
    ) {
        let ShardMessage { group, kind } = message;
        if kind.terms().any(|term| !self.is_plausible(term)) {
            return;
        }
        if !self.accepts(group) {
            let request = ShardMessage { group, kind };
            self.report_end_of_group(from, &request, out);
            return self.report_later_vote(from, &request, out);
        }
        let (now, end) = (self.now, log.end());
        match kind {
            MessageKind::RequestVote { term, position, is_forced } if term.leader == from => {
                self.see(Some(term), position);
                let kind = self.vote(end, (term, position, is_forced), group, out);
                out.messages.push((from, ShardMessage { group, kind }));
            }
            MessageKind::VoteGranted { term } => self.on_vote(now, end, (from, term), out),
            MessageKind::VoteRejected { term, voted_term, position, is_intact } => {
                self.see(voted_term, position);
                let rejection = Rejection { voted_term, position, is_intact };
                self.confirm_vote((from, term), rejection, out);
                self.on_rejection(now, (from, term), rejection);
            }
            MessageKind::Unbound { term } => self.on_unbound(from, term),
            MessageKind::TransferLeadership
                if self.entry.is_some() && !self.environment.is_primary =>
            {
                (self.backoff_until, self.has_pending_transfer) = (now, true);
                out.start_failover = true;
            }
            // The candidate for which this leader was holding off has given up.
            MessageKind::TransferLeadership if self.leader_term().is_some() => {
                self.backoff_until = now;
            }
            MessageKind::Pause { term } => {
                if let Some(position) = self.pause(term, end, out) {
                    let kind = MessageKind::Paused { term, position };
                    out.messages.push((from, ShardMessage { group, kind }));
                }
            }
            MessageKind::Paused { term, position } => self.on_paused(from, term, position),
            MessageKind::Leads { term } if term.leader == from => {
                self.on_announcement(term, group, end, out);
            }
            MessageKind::Leave { term, request, is_forced } => {
                self.on_leave_request(from, (term, request, is_forced), log);
            }
            MessageKind::Released { request } => self.released = Some(request),
            MessageKind::Gone { exit, voted_term } => self.on_member_gone(from, exit, voted_term),
            MessageKind::RequestVote { .. }
            | MessageKind::TransferLeadership
            | MessageKind::Leads { .. }
            | MessageKind::Probe => {}
        }
    }

    /// Handles another node's announcement that it leads `term`.
    fn on_announcement(&mut self, term: Term, group: Option<GroupId>, end: u64, out: &mut Output) {
        // Gossip may have sent this node back to a failed primary after it had reached the
        // leader's term.
        let is_orphan = self.environment.is_replica && !self.environment.has_primary;
        // A restart may have lost the save that made this primary a replica.
        let is_unelected = self.environment.is_primary && !self.keeps_leading && !self.is_elected();
        let order = Some(term).cmp(&self.log_position(end).term);
        let follows = order.is_gt() || order.is_eq() && (is_orphan || is_unelected);
        out.follow = follows.then_some(term.leader);
        if group.is_some() && group == self.hard_state.group.active() {
            self.on_higher_term(term);
        }
    }

    /// Answers the leader of a former group, which asks for the vote that this node has reported in
    /// a handshake. The node may have cast it since it left, so the reply `gone` does not name it.
    fn report_later_vote(&self, to: NodeId, request: &ShardMessage, out: &mut Output) {
        let MessageKind::RequestVote { term, position, .. } = request.kind else { return };
        let (groups, voted_term) = (&self.hard_state.group, self.hard_state.voted_term);
        let may_return = groups.active().is_none() && groups.former(request.group).is_some();
        if may_return && position.term.is_none() && voted_term > Some(term) {
            let position = LogPosition { term: None, offset: 0 };
            let kind = MessageKind::VoteRejected { term, voted_term, position, is_intact: false };
            out.messages.push((to, ShardMessage { group: request.group, kind }));
        }
    }

    /// Records another node's term and log position.
    fn see(&mut self, term: Option<Term>, position: LogPosition) {
        self.seen.number = self.seen.number.max(term.map_or(0, |term| term.number));
        if self.hard_state.group.current.is_some() {
            let generation = |term: Option<Term>| term.map_or(0, |term| term.generation);
            self.seen.generation = self.seen.generation.max(generation(term));
            self.seen.log_generation = self.seen.log_generation.max(generation(position.term));
        }
    }

    /// Decides on a vote request, and returns the reply.
    fn vote(
        &mut self,
        end: u64,
        (term, position, is_forced): (Term, LogPosition, bool),
        group: Option<GroupId>,
        out: &mut Output,
    ) -> MessageKind {
        // Only a group has generations, and a vote in one must be saved with that group.
        let fits = term.generation == 0 || group.is_some() && group == self.hard_state.group.id();
        if fits && self.should_grant_vote(end, term, position, is_forced) {
            if term.generation > 0 {
                self.hard_state.group.current.iter_mut().for_each(|group| group.is_active = true);
            }
            self.grant_vote(self.now, term, out);
            return MessageKind::VoteGranted { term };
        }
        if is_forced {
            self.on_forced_candidate_rejected(term, position);
        }
        // A leader that asks for a reported vote needs the full rejection.
        let is_probe = position.term.is_none() && self.hard_state.voted_term < Some(term);
        if group.is_some() && is_probe && self.is_unbound() {
            return MessageKind::Unbound { term };
        }
        MessageKind::VoteRejected {
            term,
            voted_term: self.hard_state.voted_term,
            position: self.log_position(end),
            is_intact: self.is_intact,
        }
    }

    /// Whether this node has seen no entry of a guarantee, although it may have been told of one.
    fn is_unbound(&self) -> bool {
        let is_proposed = self.hard_state.group.current.is_some_and(|group| !group.is_active);
        !self.hard_state.requires_quorum
            || is_proposed && self.entry.as_ref().is_some_and(|entry| entry.lists.is_off())
    }

    /// Whether this member votes for the candidate.
    fn should_grant_vote(
        &self,
        end: u64,
        term: Term,
        position: LogPosition,
        is_forced: bool,
    ) -> bool {
        if Some(term) <= self.hard_state.voted_term {
            return self.hard_state.voted_term == Some(term); // a repeat of a granted request
        }
        // A member helps to start each generation at most once.
        let starts_generation = position.term.is_none_or(|it| it.generation < term.generation);
        if starts_generation
            && term.generation > 0
            && term.generation <= self.hard_state.generation()
        {
            return false;
        }
        let has_live_primary = self.environment.has_primary || self.environment.is_primary;
        (self.is_intact || self.is_covered_by(term.leader, position))
            && position >= self.log_position(end)
            && (is_forced || !has_live_primary)
    }

    /// Whether the candidate has every committed write that this recovering member may have lost.
    /// All of them are of its voted term or earlier. So a log of a later term has them, and so has
    /// the node of that term, if it is intact and was the last to write to its log.
    fn is_covered_by(&self, candidate: NodeId, position: LogPosition) -> bool {
        let voted_term = self.hard_state.voted_term;
        position.term > voted_term
            || position.offset == u64::MAX && voted_term.is_some_and(|it| it.leader == candidate)
    }

    /// Votes in `term`. From now on the member does not acknowledge, lead or campaign in a lower
    /// term.
    fn grant_vote(&mut self, now: Millis, term: Term, out: &mut Output) {
        if self.hard_state.voted_term == Some(term) {
            return;
        }
        tracing::info!(candidate = %term.leader, term = term.number, "shard vote granted");
        self.hard_state.voted_term = Some(term);
        self.stop(out);
        self.back_off(now);
    }
}
