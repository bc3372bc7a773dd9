//! The shard member state machine: its state, its entry points and its voting rule.
//!
//! Several threads of a node share the member under one lock. The control thread steps it, the
//! replication thread reports role changes, and the threads that serve replicas report their
//! acknowledgements. Callers read the log's end offset while they hold that lock, so the member
//! cannot acknowledge data that one of its votes did not take into account.

mod candidate;
mod confirmation;
mod follower;
mod handshake;
mod io;
mod leader;
mod logging;
mod report;
mod shutdown;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use self::candidate::{Candidacy, Rejection};
pub use self::confirmation::{Confirmation, ConfirmationState};
pub use self::follower::{PrimaryRejected, StaleTerm};
pub use self::handshake::HandshakeReply;
pub use self::io::{
    Environment, FailoverAuthority, Input, LeaderEligibility, MemberEvent, Output, Peer,
};
use self::leader::{Leadership, Link};
use self::logging::Logged;
pub use self::report::Report;
use self::shutdown::ShuttingDown;
use super::{CleanShutdown, HardState, Log, LogPosition, MembershipEntry, ShardMessage, Term};
use crate::base::epoch::ceiling;
use crate::base::{Millis, NodeId, Rng};

/// After voting or transferring leadership, a member does not campaign for this long, plus jitter.
const BACKOFF: Millis = Millis(1000);
const BACKOFF_JITTER: u64 = 500;

#[derive(Clone, Debug)]
enum State {
    /// The node has just started, or has voted and has not connected to a leader since.
    Idle,
    Candidate(Candidacy),
    Leader(Leadership),
    /// The node replicates from the leader of `term`. It is intact once it has reached `goal`.
    Follower {
        term: Term,
        goal: u64,
    },
}

/// One node's state machine in the shard protocol. It acts as voter, candidate, leader and
/// follower, and does no I/O.
#[derive(Clone, Debug)]
pub struct Member {
    me: NodeId,
    rng: Rng,
    environment: Environment,
    hard_state: HardState,
    /// The hard state that is known to be on disk.
    persisted: HardState,
    /// The clean-shutdown mark, kept here until the data is loaded. Loading may take long, and the
    /// mark is removed from the disk meanwhile because the node is running.
    clean_shutdown: Option<CleanShutdown>,
    /// The latest membership entry in the log. `None` if the origin of the data is unknown.
    entry: Option<MembershipEntry>,
    /// Whether the node is intact: it has everything that it ever acknowledged.
    is_intact: bool,
    state: State,
    /// The offset at which the data of the latest entry's term ends, if the log has continued
    /// outside any term.
    term_end: Option<u64>,
    /// The latest term that this process has led, provided that it has had all data of that term
    /// ever since.
    led: Option<Term>,
    /// The highest term number that this node has seen.
    seen: u64,
    /// The number of the term in the saved state when this process started.
    term_at_start: u64,
    /// The time of the latest step.
    now: Millis,
    /// The node does not campaign on its own before this time.
    backoff_until: Millis,
    /// The node has been leader since it got the slots, and knows of no more up-to-date node.
    keeps_leading: bool,
    /// The node has connected to a primary since it last started, owned the slots or left a shard.
    has_linked: bool,
    /// An operator or a sentinel has named a primary, and the node has not connected to it yet.
    is_primary_named: bool,
    /// Another member has transferred leadership to this node, and this node has not replicated
    /// from any primary since.
    has_pending_transfer: bool,
    /// On a primary: the members that replicate from it.
    links: BTreeMap<NodeId, Link>,
    shutdown: Option<ShuttingDown>,
    logged: Logged,
}

impl Member {
    /// Creates the member at startup from its persisted hard state.
    #[must_use]
    pub fn open(me: NodeId, mut hard_state: HardState, rng: Rng) -> Member {
        let persisted = hard_state.clone();
        let clean_shutdown = hard_state.clean_shutdown.take();
        let term_at_start = hard_state.voted_term.map_or(0, |voted_term| voted_term.number);
        Member {
            me,
            rng,
            environment: Environment::default(),
            seen: term_at_start,
            term_at_start,
            now: Millis::ZERO,
            hard_state,
            persisted,
            clean_shutdown,
            entry: None,
            is_intact: false,
            state: State::Idle,
            term_end: None,
            led: None,
            backoff_until: Millis::ZERO,
            keeps_leading: false,
            has_linked: false,
            is_primary_named: false,
            has_pending_transfer: false,
            links: BTreeMap::new(),
            shutdown: None,
            logged: Logged::default(),
        }
    }

    /// Whether this node may lead only with a quorum of shard votes.
    #[must_use]
    pub fn requires_quorum(&self) -> bool {
        self.hard_state.requires_quorum
    }

    /// Handles one input. Only [`drive`](super::drive) calls this.
    pub(super) fn step(&mut self, now: Millis, input: Input, log: &mut dyn Log) -> Output {
        let (end, mut output) = (log.end(), Output::default());
        let out = &mut output;
        self.now = now;
        self.recover(end);
        match input {
            Input::Tick(environment) => {
                self.environment = environment;
                self.tick(now, end, log, out);
            }
            Input::Received { from, message } => self.on_message(now, end, (from, message), out),
            Input::Campaign { is_forced } => self.on_campaign_request(now, end, is_forced, out),
            Input::ForceLead => self.force_lead(now, out),
            Input::LeftShard { me } => self.leave_shard(me, out),
            Input::Persisted(hard_state) => {
                self.persisted = hard_state;
                if matches!(self.state, State::Candidate(_)) {
                    self.campaign(now, end, out);
                }
            }
        }
        self.log_changes();
        Output {
            hard_state: self.hard_state.clone(),
            is_persisted: self.is_persisted(),
            eligibility: self.eligibility(),
            has_pending_transfer: self.has_pending_transfer,
            waiting_for: self.waiting_for(),
            ..output
        }
    }

    /// Handles a report from the node's replication, loading or shutdown code.
    pub fn on_event(&mut self, event: MemberEvent, log: &mut dyn Log) {
        match event {
            MemberEvent::Loaded(point) => self.on_loaded(point),
            MemberEvent::PrimaryNamed => self.is_primary_named = true,
            MemberEvent::ConnectingAsNonMember => self.follow_without_guarantee(),
            MemberEvent::PartialResync => self.term_end = None,
            MemberEvent::FullSync => self.on_full_sync(),
            MemberEvent::EntryReceived(entry) => {
                self.apply_entry(entry);
                self.log_changes();
            }
            MemberEvent::ReplicaConnected => self.append_entry(log),
            MemberEvent::Acknowledged { from, term, offset } => {
                self.on_acknowledged(from, term, offset)
            }
            MemberEvent::ShutdownStarted(replid) => self.begin_shutdown(replid, log.end()),
            MemberEvent::SnapshotSaved => self.on_snapshot_saved(),
            MemberEvent::AofSynced => self.on_aof_synced(),
            MemberEvent::ShutdownCancelled => self.shutdown = None,
        }
    }

    fn tick(&mut self, now: Millis, end: u64, log: &mut dyn Log, out: &mut Output) {
        let owns_slots = self.environment.owns_slots;
        match &self.state {
            State::Leader(_) if !owns_slots => self.state = State::Idle,
            State::Leader(_) => self.tick_leader(now, end, log, out),
            State::Candidate(_) => self.campaign(now, end, out),
            _ if !owns_slots || !self.environment.is_ready => {}
            _ if self.hard_state.requires_quorum => self.start_election(now, end, true, out),
            _ => self.bootstrap(now, end, out),
        }
        self.keeps_leading &= owns_slots;
        self.has_linked &= !owns_slots;
    }

    fn on_message(
        &mut self,
        now: Millis,
        end: u64,
        (from, message): (NodeId, ShardMessage),
        out: &mut Output,
    ) {
        if message.highest_term().is_some_and(|term| !self.is_plausible(term)) {
            return;
        }
        match message {
            ShardMessage::RequestVote { term, position, is_forced } if term.leader == from => {
                self.seen = self.seen.max(term.number);
                let message = match self.should_grant_vote(end, term, position, is_forced) {
                    true => {
                        self.grant_vote(now, term, out);
                        ShardMessage::VoteGranted { term }
                    }
                    false => ShardMessage::VoteRejected {
                        term,
                        voted_term: self.hard_state.voted_term,
                        position: self.log_position(end),
                        is_intact: self.is_intact,
                    },
                };
                out.messages.push((from, message));
            }
            ShardMessage::RequestVote { .. } => {}
            ShardMessage::VoteGranted { term } => self.on_vote(now, end, (from, term), out),
            ShardMessage::VoteRejected { term, voted_term, position, is_intact } => {
                self.seen = self.seen.max(voted_term.map_or(0, |voted_term| voted_term.number));
                self.confirm_vote(now, term, voted_term);
                self.on_rejection(now, (from, term), voted_term, Rejection { position, is_intact });
            }
            ShardMessage::TransferLeadership
                if self.entry.is_some() && !self.environment.owns_slots =>
            {
                (self.backoff_until, self.has_pending_transfer) = (now, true);
                out.start_failover = true;
            }
            ShardMessage::TransferLeadership => {}
        }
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
        let has_live_primary = self.environment.has_primary || self.environment.owns_slots;
        self.is_intact && position >= self.log_position(end) && (is_forced || !has_live_primary)
    }

    /// Votes in `term`. From now on the member does not acknowledge, lead or campaign in a lower
    /// term.
    fn grant_vote(&mut self, now: Millis, term: Term, out: &mut Output) {
        if self.hard_state.voted_term == Some(term) {
            return;
        }
        tracing::info!(candidate = %term.leader, term = term.number, "shard vote granted");
        self.hard_state.voted_term = Some(term);
        self.leave(out);
        self.back_off(now);
    }

    fn leave_shard(&mut self, me: NodeId, out: &mut Output) {
        self.leave(out);
        self.on_full_sync();
        self.links.clear();
        (self.me, self.hard_state.requires_quorum) = (me, false);
        (self.keeps_leading, self.has_linked) = (false, false);
    }

    /// Stops leading, campaigning or replicating.
    fn leave(&mut self, out: &mut Output) {
        if matches!(self.state, State::Follower { .. }) {
            out.role.disconnect = true;
        }
        self.state = State::Idle;
    }

    fn back_off(&mut self, now: Millis) {
        self.backoff_until = now + BACKOFF + Millis(self.rng.below(BACKOFF_JITTER));
    }

    /// This node's log position. `end` is the log's end offset.
    fn log_position(&self, end: u64) -> LogPosition {
        let term = self.entry.as_ref().map(|entry| entry.term);
        LogPosition { term, offset: self.term_end.unwrap_or(end) }
    }

    pub(super) fn eligibility(&self) -> LeaderEligibility {
        if !self.hard_state.requires_quorum {
            // The replica has not yet learned from a primary whether the guarantee is on.
            let is_new =
                self.environment.wanted > 0 && self.environment.is_replica && !self.has_linked;
            return if is_new {
                LeaderEligibility::Ineligible
            } else {
                LeaderEligibility::Unrestricted
            };
        }
        let leads = matches!(self.state, State::Leader(_));
        if leads || self.keeps_leading || self.is_elected() {
            LeaderEligibility::Eligible
        } else {
            LeaderEligibility::Ineligible
        }
    }

    /// Whether the persisted state has a vote in `term` or higher, and no clean-shutdown mark.
    fn has_persisted(&self, term: Term) -> bool {
        self.persisted.voted_term >= Some(term) && self.persisted.clean_shutdown.is_none()
    }

    /// A term above every term that this node has seen.
    fn next_term(&self) -> Term {
        let voted_term = self.hard_state.voted_term.map_or(0, |voted_term| voted_term.number);
        Term { number: self.seen.max(voted_term).saturating_add(1), leader: self.me }
    }

    /// Whether this member accepts a term from another member or from its primary.
    fn is_plausible(&self, term: Term) -> bool {
        term.number <= self.next_term().number.max(ceiling(self.term_at_start, self.now))
    }
}
