//! The voter's side of the shard protocol: the handling of shard messages, the voting rule, and the
//! replicas' handshakes, in which they report their votes.

use super::candidacy::Rejection;
use super::catch_up::Pause;
use super::{Member, Output, State};
use crate::base::{GroupId, Millis, NodeId};
use crate::shard::{
    Exit, Group, Groups, HandshakeReply, Identity, Log, LogPosition, MessageKind, ShardMessage,
    Term,
};

/// How long a leader lets a forced candidate proceed before it campaigns against that candidate.
const LEADER_BACKOFF: Millis = Millis(2000);
/// The leader asks an unknown node for its vote only while fewer nodes than this are queued for the
/// next tick.
const UNKNOWN_MAX: usize = 16;
/// Elections happen less than once per millisecond, so a real term stays below the Unix time in
/// milliseconds. A reported term is ignored if it exceeds both that time plus this slack and the
/// highest term seen.
const REPORTED_TERM_SLACK: u64 = 1 << 20;

impl Member {
    /// Whether a message of this group concerns this node. Without an active group, the transport
    /// passes on only requests from the node's own shard.
    fn accepts(&self, group: Option<GroupId>) -> bool {
        match self.hard_state.group.active() {
            Some(own) => group == Some(own),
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
            for kind in [self.report_end_of_group(&request), self.report_later_vote(&request)] {
                out.messages.extend(kind.map(|kind| (from, ShardMessage { group, kind })));
            }
            return;
        }
        let now = self.now;
        let end = log.end();
        match kind {
            MessageKind::RequestVote { term, position, is_forced } if term.leader == from => {
                self.see(Some(term), position);
                let kind = self.vote(end, (term, position, is_forced), group, out);
                out.messages.push((from, ShardMessage { group, kind }));
            }
            MessageKind::VoteGranted { term } => self.on_vote(end, from, term, out),
            MessageKind::VoteRejected { term, voted_term, position, is_intact } => {
                self.see(voted_term, position);
                let rejection = Rejection { voted_term, position, is_intact };
                self.confirm_vote(from, term, rejection, out);
                self.on_rejection(from, term, rejection);
            }
            MessageKind::Unbound { term } => self.on_unbound(from, term),
            MessageKind::TransferLeadership
                if self.entry.is_some() && !self.environment.is_primary =>
            {
                self.backoff_until = now;
                self.has_pending_transfer = true;
                out.start_failover = true;
            }
            // The candidate for which this leader was holding off has given up. If it now has
            // another primary, no handshake will report its vote, so the leader asks for it.
            MessageKind::TransferLeadership => {
                let is_astray = self.lists(from) && self.peer(from).is_none();
                if let State::Leader(leadership) = &mut self.state {
                    leadership.to_ask.extend(is_astray.then_some(from));
                    self.backoff_until = now;
                }
            }
            MessageKind::Pause { term } => {
                if let Some(position) = self.pause(term, end, out) {
                    let kind = MessageKind::Paused { term, position };
                    out.messages.push((from, ShardMessage { group, kind }));
                }
            }
            MessageKind::Paused { term, position } => {
                self.catch_up.iter_mut().for_each(|it| it.on_paused(from, term, position));
            }
            MessageKind::Leads { term } if term.leader == from => {
                self.on_announcement(term, group, end, out);
            }
            MessageKind::Leave { term, request, is_forced } => {
                self.on_leave_request(from, (term, request, is_forced), log);
            }
            MessageKind::Released { request } => self.released = Some(request),
            MessageKind::Gone { exit, voted_term } => self.on_member_gone(from, exit, voted_term),
            MessageKind::RequestVote { .. } | MessageKind::Leads { .. } | MessageKind::Probe => {}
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
    fn report_later_vote(&self, request: &ShardMessage) -> Option<MessageKind> {
        let MessageKind::RequestVote { term, position, .. } = request.kind else { return None };
        let groups = &self.hard_state.group;
        let voted_term = self.hard_state.voted_term;
        let may_return = groups.active().is_none() && groups.former(request.group).is_some();
        let applies = may_return && position.term.is_none() && voted_term > Some(term);
        let position = LogPosition::default();
        let is_intact = false;
        applies.then_some(MessageKind::VoteRejected { term, voted_term, position, is_intact })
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
        if fits && self.may_vote_for(end, term, position, is_forced) {
            if term.generation > 0 {
                self.hard_state.group.current.iter_mut().for_each(|group| group.is_active = true);
            }
            self.grant_vote(term, out);
            return MessageKind::VoteGranted { term };
        }
        if is_forced {
            self.on_forced_candidate_rejected(term, position);
        }
        // Never answer `Unbound` after a vote in a higher term: the leader needs to learn that
        // term.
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
            || self.is_newcomer
            || is_proposed && self.entry.as_ref().is_some_and(|entry| entry.lists.is_off())
    }

    /// Whether this member votes for the candidate.
    fn may_vote_for(&self, end: u64, term: Term, position: LogPosition, is_forced: bool) -> bool {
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
        // A primary without slots may learn only from the candidate's log that it was replaced.
        let may_lead = self.environment.is_primary && position.term <= self.hard_state.voted_term;
        let has_live_primary = self.environment.has_primary || may_lead;
        (self.is_intact || self.is_covered_by(term.leader, position))
            && position >= self.log_position(end)
            && (is_forced || !has_live_primary)
    }

    /// Whether the candidate has every committed write that this recovering member may have lost.
    /// All of them are from the member's voted term or earlier. So a log of a later term has them,
    /// and so does the leader of the voted term, if it is intact and was the last to write to its
    /// log.
    fn is_covered_by(&self, candidate: NodeId, position: LogPosition) -> bool {
        let voted_term = self.hard_state.voted_term;
        position.term > voted_term
            || position.offset == u64::MAX && voted_term.is_some_and(|it| it.leader == candidate)
    }

    /// Votes in `term`. From now on the member does not acknowledge, lead or campaign in a lower
    /// term.
    fn grant_vote(&mut self, term: Term, out: &mut Output) {
        if self.hard_state.voted_term == Some(term) {
            return;
        }
        tracing::info!(candidate = %term.leader, term = term.number, "shard vote granted");
        self.hard_state.voted_term = Some(term);
        self.stop(out);
        self.back_off();
    }
}

/// The pause for another member's catch-up.
impl Member {
    /// Handles a request to pause. Returns this node's log position, once it has stopped advancing.
    fn pause(&mut self, term: Term, end: u64, out: &mut Output) -> Option<LogPosition> {
        if !self.is_intact || self.hard_state.voted_term != Some(term) {
            return None;
        }
        let is_final = if self.environment.is_primary {
            !self.environment.is_ready // it has paused writes for a manual failover
        } else {
            if !self.pause.holds(term, self.now) && self.is_follower() {
                tracing::info!("pausing replication, so that a failover candidate can catch up");
                self.pause = Pause::begin(term, self.now);
                self.stop(out);
            }
            self.pause.has_settled(term, self.now)
        };
        is_final.then(|| self.log_position(end))
    }

    /// Records that this node has rejected a forced candidate. A paused member resumes. A leader
    /// that is merely ahead in its own term holds off its next campaign, since the other members
    /// may be electing the candidate.
    fn on_forced_candidate_rejected(&mut self, term: Term, position: LogPosition) {
        self.pause = Pause::default();
        if self.leader_term().is_some_and(|own| own < term && position.term == Some(own)) {
            self.backoff_until = self.now + LEADER_BACKOFF;
        }
    }
}

/// The primary's side of the handshake (`REPLCONF shard-member`).
///
/// The replica sends its node ID and the highest term in which it has voted. A higher term than the
/// leader's forces an election, and any client that may replicate can send any ID and term. So the
/// leader does not act on such a report from an untrusted client. It asks the named replica with a
/// shard message, which only the cluster bus or a sentinel delivers, and only to a node that it
/// knows.
impl Member {
    /// Handles a replica's handshake. A client `is_trusted` if it may change this node's role
    /// anyway. `end` is the log's end offset. Returns `None` while it is not known whether this
    /// node leads.
    pub fn on_handshake(
        &mut self,
        now: Millis,
        identity: Identity,
        is_trusted: bool,
        end: u64,
    ) -> Option<HandshakeReply> {
        let theirs = identity.group.and_then(Group::active);
        let own = &self.hard_state.group;
        // A node with the guarantee configured but no term yet cannot have the data of the
        // replica's group, so it answers like a node that has left that group.
        let is_new = self.environment.wanted > 0 && self.hard_state.voted_term.is_none();
        let exit = own.former(theirs).map(|former| former.exit);
        let exit = exit.or(theirs.filter(|_| is_new).map(|_| Exit::Left));
        let groups = Groups { own: own.current, exit };
        let vote = match theirs {
            Some(id) if Some(id) == own.id() => identity.voted_term,
            // A vote in another group says nothing about this one.
            Some(_) if self.hard_state.requires_quorum => None,
            _ => identity.voted_term.map(Term::without_generation),
        };
        if !self.admit(now, identity.id, vote, is_trusted) {
            return None;
        }
        let term = self.leader_term();
        // Unknown nodes must not keep a member out of a full table.
        for id in self.links.nodes_if_full() {
            if !self.knows(id) {
                self.links.remove(id);
            }
        }
        self.links.open(identity, term, end);
        let off = HandshakeReply::GuaranteeOff(self.hard_state.voted_term, groups);
        Some(term.map_or(off, |term| HandshakeReply::Leads(term, end, groups)))
    }

    /// Handles the vote that a replica reports. Returns whether the replica may connect.
    fn admit(&mut self, now: Millis, from: NodeId, vote: Option<Term>, is_trusted: bool) -> bool {
        let credible = self.credible(now, vote);
        let is_known = self.knows(from);
        let number = credible.map_or(0, |vote| vote.number);
        let State::Leader(leadership) = &mut self.state else {
            // Without a leader the report forces nothing: the next term is merely higher.
            self.seen.number = self.seen.number.max(number);
            // If this log has the entry that ended the guarantee, adopt the replica's vote, so that
            // the replica accepts this primary even if it has campaigned since. A node that has
            // merely lost its saved state lacks that entry, so replicas still refuse it.
            let has_ended = self.entry.as_ref().is_some_and(|entry| entry.lists.is_off());
            if has_ended && !self.hard_state.requires_quorum {
                self.hard_state.voted_term = self.hard_state.voted_term.max(credible);
            }
            return !self.hard_state.requires_quorum;
        };
        if vote <= Some(leadership.term) {
            return true;
        }
        // For a later generation, the leader needs the replica's log position too.
        if is_trusted && credible.is_some_and(|it| it.generation == leadership.term.generation) {
            self.seen.number = self.seen.number.max(number);
            leadership.stale_since.get_or_insert(now);
        } else if is_known || leadership.to_ask.len() < UNKNOWN_MAX {
            leadership.to_ask.insert(from);
        }
        false
    }

    /// The reported vote, unless its term is implausibly high.
    fn credible(&self, now: Millis, vote: Option<Term>) -> Option<Term> {
        let highest = self.seen.number.max(now.0.saturating_add(REPORTED_TERM_SLACK));
        vote.filter(|vote| vote.number <= highest)
    }

    /// Whether the cluster, the sentinels or the member list name this node as part of the shard.
    pub(super) fn knows(&self, id: NodeId) -> bool {
        self.peer(id).is_some() || self.environment.electable.contains(&id) || self.lists(id)
    }

    /// Asks replicas for the votes that clients have reported. The request names an empty log, so
    /// it wins no new vote: a replica that has voted in a higher term rejects it and names that
    /// term.
    pub(super) fn ask_for_reported_votes(&mut self, out: &mut Output) {
        let State::Leader(leadership) = &mut self.state else { return };
        let position = LogPosition { term: None, offset: 0 };
        let kind = MessageKind::RequestVote { term: leadership.term, position, is_forced: false };
        let nodes = std::mem::take(&mut leadership.to_ask);
        leadership.has_asked |= !nodes.is_empty();
        nodes.into_iter().for_each(|to| self.send(to, kind.clone(), out));
    }

    /// Makes a leader campaign again soon, if `term` is above its own in the same generation.
    pub(super) fn on_higher_term(&mut self, term: Term) {
        let State::Leader(leadership) = &mut self.state else { return };
        if term > leadership.term && term.generation == leadership.term.generation {
            self.seen.number = self.seen.number.max(term.number);
            leadership.stale_since.get_or_insert(self.now);
        }
    }

    /// Handles a replica's rejection of the leader's own `term`.
    fn confirm_vote(&mut self, from: NodeId, term: Term, rejection: Rejection, out: &mut Output) {
        let is_superseded = self.is_superseded();
        let State::Leader(leadership) = &mut self.state else { return };
        let Some(vote) = rejection.voted_term.filter(|vote| *vote > term) else { return };
        if !leadership.has_asked || leadership.term != term {
            return;
        }
        if is_superseded {
            tracing::warn!(node = %from, "this primary was replaced in a later shard generation");
            self.give_way(from, out);
        } else if vote.generation == term.generation {
            leadership.stale_since.get_or_insert(self.now);
        } else {
            leadership.voted_ahead.insert(from, rejection.is_intact);
            if !rejection.is_intact {
                self.replace_if_spare(from);
            }
        }
    }
}
