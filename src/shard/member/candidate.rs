//! The candidate's side of a shard election: requesting and counting votes.

use std::collections::{BTreeMap, BTreeSet};

use super::candidacy::{Candidacy, Quorum, Rejection};
use super::catch_up::CatchUp;
use super::{Environment, Member, Output, State, Upstream};
use crate::base::{Millis, NodeId};
use crate::shard::{Exit, JointMembership, LogPosition, Membership, MessageKind, Term};

/// Interval at which the vote request is repeated to members that have not granted it.
const REQUEST_INTERVAL: Millis = Millis(200);
/// After a rejection that names a higher term, the candidate waits this long, plus jitter, before
/// it campaigns in a new term.
const RETRY_DELAY: Millis = Millis(50);
const RETRY_JITTER: u64 = 250;
/// How long a candidate that has found a more up-to-date member waits for the remaining replies
/// before it transfers leadership.
const TRANSFER_AFTER: Millis = Millis(300);
/// Replaces `TRANSFER_AFTER` for a candidate that has caught up with the paused members. It waits
/// longer because their votes can elect it even though the leader's log is ahead.
const TRANSFER_AFTER_CATCH_UP: Millis = Millis(1000);
/// A replica ends its campaign if the cluster has not repeated its request for this long.
const CAMPAIGN_TIMEOUT: Millis = Millis(1000);
/// Under sentinels, a candidate relies on an earlier term or on unused votes for at most this long.
pub(super) const SENTINEL_TIMEOUT: Millis = Millis(3000);
/// Under sentinels, how long a replica may take to be promoted after GIVE-UP-DATA.
const FORCED_LEAD_TIMEOUT: Millis = Millis(5000);
/// Sentinels accept a forced primary only while its term is the latest. A forced primary therefore
/// skips this many terms, because the other members keep campaigning until the sentinels have
/// noticed it.
const FORCED_TERM_LEAD: u64 = 8;

impl Member {
    /// Whether this node is a candidate that has enough votes and has persisted its term.
    pub(super) fn is_elected(&self) -> bool {
        let State::Candidate(candidacy) = &self.state else { return false };
        self.has_persisted(candidacy.term) && candidacy.has_quorum()
    }

    pub(super) fn on_campaign_request(&mut self, end: u64, is_forced: bool, out: &mut Output) {
        if self.is_newcomer {
            return self.withdraw_from_start(out);
        }
        // Sentinels ask a primary to campaign only if it may have been replaced. So stop reporting
        // it as eligible merely because it led an earlier term.
        self.keeps_leading = false;
        let is_bootstrap = matches!(&self.state, State::Leader(leadership) if leadership.is_first);
        let is_starting = is_bootstrap && self.commit_offset().is_none();
        // A recovering replica leaves the campaign to the others until one finds it more up to
        // date. Its vote for itself would keep it from voting for a primary that returns intact.
        let defers = !self.is_intact && !self.has_pending_transfer && !self.environment.is_primary;
        let may_start = self.own_lists().is_some() && !defers;
        if is_forced && may_start && self.start_catch_up() {
            return;
        }
        match &mut self.state {
            // Do not campaign before the guarantee's first entry is committed. If no other node has
            // that entry, no member could vote for this node in a later term.
            _ if is_starting => {}
            State::Candidate(candidacy) => {
                candidacy.requested_at = self.now;
                candidacy.is_forced |= is_forced;
                self.campaign(end, out);
            }
            _ if may_start => self.start_election(end, is_forced, out),
            _ => {}
        }
    }

    /// Starts an election, unless this node is backing off in favour of another candidate.
    pub(super) fn start_election(&mut self, end: u64, is_forced: bool, out: &mut Output) {
        if self.now < self.backoff_until {
            return;
        }
        // If the saved state requires a quorum but the last membership entry in the log turned the
        // guarantee off, this node has missed the entry that turned it on again.
        let is_past = |lists: &JointMembership| lists.is_off() && self.hard_state.requires_quorum;
        let lists = self.entry.as_ref().map(|it| it.lists.clone()).filter(|it| !is_past(it));
        // A candidate stays in the generation of its log. If it knows of a later one, it only looks
        // for a node that has that log.
        let generation = self.log_generation();
        let is_current = !self.is_superseded() && self.hard_state.generation() <= generation;
        let lists = lists.filter(|_| is_current);
        if lists.is_some() {
            tracing::info!(term = self.next_number(), "starting a shard election");
        }
        self.stop(out);
        let candidacy = self.new_candidacy(generation, lists);
        self.state = State::Candidate(Candidacy { is_forced, ..candidacy });
        self.campaign(end, out);
    }

    /// Takes a new term, and returns the state of a forced election in it.
    pub(super) fn new_candidacy(
        &mut self,
        generation: u64,
        lists: Option<JointMembership>,
    ) -> Candidacy {
        let previous_generation = self.hard_state.generation();
        let term = Term { generation, number: self.next_number(), leader: self.me };
        // A node that does not know the members only looks for a more up-to-date node. It cannot
        // win, and it must remain able to replicate from an existing leader, so it does not vote
        // for itself.
        if lists.is_some() {
            self.hard_state.voted_term = Some(term);
        }
        self.hard_state.requires_quorum = true;
        self.is_newcomer = false;
        Candidacy {
            term,
            lists,
            quorum: Quorum::Election,
            previous_generation,
            is_forced: true,
            has_caught_up: false,
            votes: self.is_intact.then_some(self.me).into_iter().collect(),
            rejections: BTreeMap::new(),
            unbound: BTreeSet::new(),
            started_at: self.now,
            requested_at: self.now,
            asked_at: None,
            retry_at: None,
        }
    }

    /// Becomes a candidate with new member lists, which needs no votes or those of all members.
    pub(super) fn nominate(&mut self, generation: u64, lists: JointMembership, quorum: Quorum) {
        let candidacy = self.new_candidacy(generation, Some(lists));
        self.state = State::Candidate(Candidacy { quorum, ..candidacy });
    }

    /// Turns the durability guarantee on, if enough replicas have caught up.
    pub(super) fn bootstrap(&mut self, end: u64, out: &mut Output) {
        let list = self.working_list(&Membership::default());
        // Under sentinels, wait until the end of the previous guarantee is saved: the relay detects
        // a new guarantee by comparing the hard state with the saved one.
        let is_end_unsaved = !self.environment.is_cluster && self.persisted.requires_quorum;
        if list.members.is_empty() || is_end_unsaved || self.marks.is_shutting_down() {
            return;
        }
        let lists = match self.environment.electable.is_empty() {
            true => JointMembership { current: list, next: None },
            false => JointMembership { current: Membership::default(), next: Some(list) },
        };
        self.keeps_leading = true;
        self.stop(out);
        self.nominate(self.hard_state.generation(), lists, Quorum::None);
        self.hard_state.group.current = self.propose_group();
        self.campaign(end, out);
    }

    /// Forced failover with data loss: this node leads with its own data, whatever the other
    /// members have. That ends the group. The guarantee then starts again in a new one.
    pub(super) fn force_lead(&mut self, out: &mut Output) {
        if let Some(term) = self.environment.reported_term.filter(|it| self.is_plausible(*it)) {
            self.seen.number = self.seen.number.max(term.number.saturating_add(FORCED_TERM_LEAD));
        }
        self.stop(out);
        self.nominate(self.hard_state.generation(), JointMembership::default(), Quorum::None);
        out.start_failover |= !self.environment.is_primary;
    }

    /// Takes the next step of the campaign: lead, give up, retry, transfer leadership or request
    /// votes.
    pub(super) fn campaign(&mut self, end: u64, out: &mut Output) {
        let is_primary = self.environment.is_primary;
        self.expire_forced_lead();
        if !self.environment.is_cluster {
            self.expire_eligibility();
            self.leave_ended_group(end, out);
        }
        if self.is_elected() {
            out.role.promote |= is_primary;
            return;
        }
        let mine = self.position_for_votes(end);
        let State::Candidate(candidacy) = &mut self.state else { return };
        if !is_primary && self.now.since(candidacy.requested_at) > CAMPAIGN_TIMEOUT {
            self.state = State::Idle;
            return;
        }
        let is_forced = candidacy.is_forced || is_primary;
        if candidacy.retry_at.is_some_and(|retry_at| self.now >= retry_at) {
            return self.start_election(end, is_forced, out);
        }
        if candidacy.quorum == Quorum::None || self.start_generation(end, out) {
            return;
        }
        if self.transfer_leadership(mine, out) {
            return;
        }
        let missing = self.missing_voters();
        let State::Candidate(candidacy) = &mut self.state else { return };
        if candidacy.asked_at.is_none_or(|asked_at| self.now.since(asked_at) >= REQUEST_INTERVAL) {
            candidacy.asked_at = Some(self.now);
            let kind = MessageKind::RequestVote { term: candidacy.term, position: mine, is_forced };
            missing.into_iter().for_each(|to| self.send(to, kind.clone(), out));
        }
    }

    /// Ends a replica's GIVE-UP-DATA that has led to no promotion in time. The other members may
    /// return and acknowledge writes, which a late promotion would erase.
    fn expire_forced_lead(&mut self) {
        let State::Candidate(candidacy) = &self.state else { return };
        let timeout = self.environment.failover_timeout.unwrap_or(FORCED_LEAD_TIMEOUT);
        let is_late = self.now.since(candidacy.started_at) > timeout;
        if candidacy.quorum == Quorum::None && !self.environment.is_primary && is_late {
            tracing::warn!("GIVE-UP-DATA has expired, because this node was not promoted in time");
            self.state = State::Idle;
        }
    }

    /// Stops telling the sentinels that this candidate may lead, after `SENTINEL_TIMEOUT`. The
    /// members may be in a later group by now, where none would reject this node.
    fn expire_eligibility(&mut self) {
        let State::Candidate(candidacy) = &self.state else { return };
        if candidacy.quorum == Quorum::None {
            return;
        }
        self.keeps_leading &= self.now.since(candidacy.started_at) <= SENTINEL_TIMEOUT;
        if !self.environment.is_primary && self.now.since(candidacy.requested_at) > SENTINEL_TIMEOUT
        {
            self.state = State::Idle;
        }
    }

    /// The log position to send in a vote request. Replicas keep replicating while the request is
    /// in flight, so they may be past the offset that it names. But all their data of a term came
    /// from that term's leader. If this node was that leader and is intact, no member has a
    /// committed write of the term that it lacks, and the request names the maximum offset.
    pub(super) fn position_for_votes(&self, end: u64) -> LogPosition {
        let position = self.log_position(end);
        let has_all = self.is_intact && position.term.is_some_and(|term| term.leader == self.me);
        if has_all { LogPosition { offset: u64::MAX, ..position } } else { position }
    }

    /// The nodes that have not voted for this candidate.
    pub(super) fn missing_voters(&self) -> BTreeSet<NodeId> {
        let State::Candidate(candidacy) = &self.state else { return BTreeSet::new() };
        let mut missing = match &candidacy.lists {
            Some(lists) => lists.members(),
            None => self.environment.peers.iter().map(|peer| peer.id).collect(),
        };
        missing.retain(|id| *id != self.me && !candidacy.votes.contains(id));
        missing
    }

    /// Transfers leadership to the most up-to-date node, if that is another node. Returns whether
    /// it did.
    fn transfer_leadership(&mut self, mine: LogPosition, out: &mut Output) -> bool {
        let State::Candidate(candidacy) = &self.state else { return false };
        let rejections = &candidacy.rejections;
        let best = rejections.iter().max_by_key(|(_, rejection)| rejection.position);
        // Offsets of logs without a known term cannot be compared.
        let is_ahead = |position: LogPosition| position > mine && position.term.is_some();
        let best = best.filter(|(_, rejection)| is_ahead(rejection.position));
        let Some((&to, _)) = best else { return false };
        let is_silent = |id: &&NodeId| !rejections.contains_key(*id) && !self.has_failed(**id);
        let all_replied = self.missing_voters().iter().find(is_silent).is_none();
        let wait = if candidacy.has_caught_up { TRANSFER_AFTER_CATCH_UP } else { TRANSFER_AFTER };
        if !all_replied && self.now.since(candidacy.started_at) < wait {
            return false;
        }
        if candidacy.quorum == Quorum::All {
            // Withdraw this node's vote in the new generation, which only it has counted. That vote
            // would outrank the more up-to-date node, which as a replica cannot start a generation.
            let generation = candidacy.previous_generation;
            self.hard_state.voted_term = Some(Term { generation, ..candidacy.term });
        }
        self.give_way(to, out);
        true
    }

    /// Stops leading or campaigning, and asks a more up-to-date node to take over.
    pub(super) fn give_way(&mut self, to: NodeId, out: &mut Output) {
        self.send(to, MessageKind::TransferLeadership, out);
        self.keeps_leading = false;
        self.state = State::Idle;
        self.back_off();
    }

    /// Handles a granted vote.
    pub(super) fn on_vote(&mut self, end: u64, from: NodeId, term: Term, out: &mut Output) {
        if let State::Candidate(candidacy) = &mut self.state
            && candidacy.term == term
        {
            candidacy.rejections.remove(&from);
            candidacy.votes.insert(from);
            self.campaign(end, out);
        }
    }

    /// Handles the reply of a node without the guarantee. If no other node of the shard has it,
    /// this primary crashed before any of them had learned of the guarantee, so the guarantee is
    /// started again.
    pub(super) fn on_unbound(&mut self, from: NodeId, term: Term) {
        let State::Candidate(candidacy) = &mut self.state else { return };
        if candidacy.term != term || candidacy.lists.is_some() {
            return;
        }
        candidacy.unbound.insert(from);
        candidacy.rejections.insert(from, Rejection::default());
        let Environment { peers, electable, allows_group, .. } = &self.environment;
        let mut others = peers.iter().map(|peer| &peer.id).chain(electable);
        let was_starting = self.hard_state.group.current.is_some_and(|group| !group.is_active);
        if was_starting && *allows_group && others.all(|id| candidacy.unbound.contains(id)) {
            tracing::info!("the durability guarantee had not started before the restart");
            self.state = State::Idle;
            self.exit_group(Exit::Ended);
        }
    }

    /// Handles a rejected vote request.
    pub(super) fn on_rejection(&mut self, from: NodeId, term: Term, rejection: Rejection) {
        let wait = RETRY_DELAY + Millis(self.rng.below(RETRY_JITTER));
        if let State::Candidate(candidacy) = &mut self.state
            && candidacy.term == term
            && !candidacy.votes.contains(&from)
        {
            candidacy.rejections.insert(from, rejection);
            if rejection.voted_term > Some(term) && !candidacy.is_fenced_by(&rejection) {
                candidacy.retry_at.get_or_insert(self.now + wait);
            }
        }
    }
}

/// The catch-up before a forced election.
impl Member {
    /// Starts a catch-up, if this node may campaign and a live leader may be taking writes.
    /// Returns whether a catch-up is under way.
    fn start_catch_up(&mut self) -> bool {
        let (State::Follower { term, .. }, Some(entry)) = (&self.state, &self.entry) else {
            return false;
        };
        let term = *term;
        let lists = &entry.lists;
        let mut replicas = lists.members();
        replicas.retain(|id| *id != term.leader && !self.has_failed(*id));
        let is_useful = self.environment.has_primary
            && !lists.is_off()
            && !lists.has_quorum(&BTreeSet::from([self.me]))
            && lists.has_quorum(&replicas);
        let may_start = self.now >= self.backoff_until;
        // Skip the catch-up after a leadership transfer: this node is then the most up to date.
        if is_useful && may_start && !self.has_pending_transfer {
            self.catch_up.get_or_insert(CatchUp::new(term, self.now));
        }
        self.catch_up.is_some()
    }

    /// Takes the next step of a catch-up: give up, campaign, or ask the members to pause.
    pub(super) fn advance_catch_up(&mut self, end: u64, out: &mut Output) {
        let Some(mut catch_up) = self.catch_up.take() else { return };
        let now = self.now;
        let is_current = !self.environment.is_primary
            && matches!(self.state, State::Follower { term, .. } if catch_up.is_current(term, now));
        let Some(lists) = self.own_lists().filter(|_| is_current) else { return };
        let reached = catch_up.reached(self.log_position(end));
        let voters = reached.chain(self.is_intact.then_some(self.me)).collect();
        let has_caught_up = lists.has_quorum(&voters);
        if has_caught_up || catch_up.has_timed_out(now) {
            self.start_election(end, true, out);
            if let State::Candidate(candidacy) = &mut self.state {
                candidacy.has_caught_up = has_caught_up;
            }
            return;
        }
        if let Some(request) = catch_up.next_request(now) {
            let others = lists.members().into_iter().filter(|id| *id != self.me);
            others.for_each(|to| self.send(to, request.clone(), out));
        }
        self.catch_up = Some(catch_up);
    }

    /// The member lists of the latest entry, if that entry is of this node's group. A node that has
    /// just left a group may still have received one of its entries.
    fn own_lists(&self) -> Option<&JointMembership> {
        let entry = self.entry.as_ref()?;
        (self.upstream != Upstream::BetweenShards && self.is_own(entry)).then_some(&entry.lists)
    }
}
