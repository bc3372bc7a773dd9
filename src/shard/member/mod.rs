//! The shard member state machine: its state and its entry points.
//!
//! Several threads of a node share the member under one lock. The control thread steps it, the
//! replication thread reports role changes, and the threads that serve replicas report their
//! acknowledgements. Callers read the log's end offset while they hold that lock, so the member
//! cannot acknowledge data that one of its votes did not take into account.
//!
//! `voter`, `candidate`, `leader`, `follower`, `activation`, `departure` and `restart` have the
//! rules, and `report` explains their state.
//! `Links`, `Marks`, `CatchUp`, `Pause` and `Logged` keep their own state.

mod activation;
mod candidacy;
mod candidate;
mod catch_up;
mod departure;
mod fingerprint;
mod follower;
mod io;
mod leader;
mod leadership;
mod links;
mod logging;
mod marks;
mod report;
mod restart;
#[cfg(test)]
mod tests;
mod voter;

use self::candidacy::{Candidacy, Quorum};
use self::catch_up::{CatchUp, Pause};
pub use self::follower::{PrimaryRejected, StaleTerm};
pub use self::io::{
    Departure, Environment, FailoverAuthority, Input, LeaderEligibility, Leading, MemberEvent,
    Output, Peer, Reason,
};
use self::leadership::Leadership;
use self::links::Links;
use self::logging::Logged;
use self::marks::Marks;
pub use self::report::Report;
use super::slots::SlotLog;
use super::{Group, HardState, Log, LogPosition, MembershipEntry, MessageKind, ShardMessage, Term};
use crate::base::epoch::ceiling;
use crate::base::{GroupId, Millis, NodeId, Rng};

/// After voting or transferring leadership, a member does not campaign for this long, plus jitter.
const BACKOFF: Millis = Millis(1000);
const BACKOFF_JITTER: u64 = 500;

#[derive(Clone, Debug, Hash)]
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

/// A node's connection to a primary, since it last started or was a primary itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Upstream {
    Unlinked,
    /// The node has left a shard, and has not connected to its new primary yet. The link to its old
    /// primary may still be open. Such a node is not a follower.
    BetweenShards,
    /// The node has connected, and so knows whether its primary has the guarantee.
    Linked,
}

/// The highest values that a member has seen in other nodes' terms and logs.
#[derive(Clone, Copy, Debug, Default, Hash)]
struct Seen {
    number: u64,
    generation: u64,
    /// The highest generation in another node's log. Unlike a vote in a generation, a log entry
    /// proves that the lost members were replaced.
    log_generation: u64,
}

/// One node's state machine in the shard protocol. It acts as voter, candidate, leader and
/// follower, and does no I/O.
#[derive(Clone, Debug)]
pub struct Member {
    me: NodeId,
    rng: Rng,
    environment: Environment,
    /// The current hard state. It has a group or a mark only while `requires_quorum` is set.
    hard_state: HardState,
    /// The hard state that is known to be on disk.
    persisted: HardState,
    /// The latest membership entry in the log. `None` if the origin of the data is unknown.
    entry: Option<MembershipEntry>,
    /// Whether the node is intact: it has everything that it ever acknowledged. It then has an
    /// `entry`.
    is_intact: bool,
    /// This replica has joined a starting guarantee in this process, and has no entry of its
    /// leader's term yet. So it has acknowledged nothing in the group. It needed no shard votes
    /// before.
    is_newcomer: bool,
    /// The member's role. The term of a candidate or leader names this node. A leader is intact,
    /// has voted in its term and in no later one, and its `entry` is of that term.
    state: State,
    /// The offset at which the data of the latest entry's term ends, if the log has continued
    /// outside any term.
    term_end: Option<u64>,
    seen: Seen,
    /// The number of the term in the saved state when this process started.
    term_at_start: u64,
    /// The time of the latest step.
    now: Millis,
    /// The node does not campaign on its own before this time.
    backoff_until: Millis,
    catch_up: Option<CatchUp>,
    pause: Pause,
    /// The node has been leader since it became a primary, and knows of no more up-to-date node.
    keeps_leading: bool,
    upstream: Upstream,
    /// See [`MemberEvent::Connecting`].
    is_barred: bool,
    /// An operator or a sentinel has named a primary, and the node has not connected to it yet.
    is_primary_named: bool,
    /// Another member has transferred leadership to this node, and this node has not replicated
    /// from any primary since.
    has_pending_transfer: bool,
    /// This replica has refused its primary, which is outside its active group.
    has_foreign_primary: bool,
    /// The node has left its group as a primary. Its waiting writes must not count as committed.
    holds_commit: bool,
    /// The latest request to leave that was granted.
    released: Option<u64>,
    /// See [`Output::ended_by`].
    ended_by: Option<NodeId>,
    /// The term of an empty restart in which this process has voted for itself, until it has won.
    restart_term: Option<Term>,
    probed_at: Millis,
    links: Links,
    marks: Marks,
    slots: SlotLog,
    logged: Logged,
}

impl Member {
    /// Creates the member at startup from its persisted hard state.
    #[must_use]
    pub fn open(me: NodeId, hard_state: HardState, rng: Rng) -> Member {
        let persisted = hard_state.clone();
        let term_at_start = hard_state.voted_term.map_or(0, |voted_term| voted_term.number);
        Member {
            me,
            rng,
            environment: Environment::default(),
            seen: Seen { number: term_at_start, ..Seen::default() },
            term_at_start,
            now: Millis::ZERO,
            hard_state,
            persisted,
            entry: None,
            is_intact: false,
            is_newcomer: false,
            state: State::Idle,
            term_end: None,
            backoff_until: Millis::ZERO,
            catch_up: None,
            pause: Pause::default(),
            keeps_leading: false,
            upstream: Upstream::Unlinked,
            is_barred: false,
            is_primary_named: false,
            has_pending_transfer: false,
            has_foreign_primary: false,
            holds_commit: false,
            released: None,
            ended_by: None,
            restart_term: None,
            probed_at: Millis::ZERO,
            links: Links::default(),
            marks: Marks::default(),
            slots: SlotLog::default(),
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
        let end = log.end();
        let mut output = Output::default();
        let out = &mut output;
        if now < self.now {
            self.rewind(now);
        }
        self.now = now;
        self.recover(end);
        match input {
            Input::Tick(environment) => {
                self.environment = environment;
                self.tick(end, log, out);
            }
            Input::Received { from, message } => self.on_message(from, message, log, out),
            Input::Campaign { is_forced } => self.on_campaign_request(end, is_forced, out),
            Input::ForceLead => self.force_lead(out),
            Input::DiscardData { group, term } => self.discard_data(group, term, out),
            Input::RestartEmpty { term, voters, absent } => {
                self.restart_empty(term, voters, &absent, out);
            }
            Input::AppendSlots { term, ticket, entry } => {
                self.append_slots((term, ticket), &entry, log)
            }
            Input::Forget(id) => self.declare_lost(id),
            Input::LeftShard { me } => self.leave_shard(me, out),
            Input::Persisted(hard_state) => {
                self.persisted = hard_state;
                if matches!(self.state, State::Candidate(_)) {
                    self.campaign(end, out);
                }
            }
        }
        self.advance_catch_up(log.end(), out);
        self.with_marks(log.end(), Marks::update);
        self.assert_invariants(&out.messages);
        self.log_changes();
        let report = self.report();
        let departure = self.environment.departure;
        let problem = report.as_ref().and_then(|report| report.problem.as_ref());
        self.logged.log_problem(now, problem, self.environment.is_cluster);
        Output {
            hard_state: self.hard_state.clone(),
            is_persisted: self.is_persisted(),
            eligibility: self.eligibility(),
            has_pending_transfer: self.has_pending_transfer,
            waiting_for: self.waiting_for(),
            report,
            leading: self.leadership(),
            slots: Some(self.slot_status()),
            active_group: self.active_group(),
            released: departure.filter(|_| self.is_released()).map(|it| it.request),
            ended_by: self.ended_by,
            pending_restart: self.pending_restart(),
            ..output
        }
    }

    /// Handles a report from the node's replication, loading or shutdown code.
    pub fn on_event(&mut self, event: MemberEvent, log: &mut dyn Log) {
        match event {
            MemberEvent::Loaded(point) => self.on_loaded(point),
            MemberEvent::Restored(stored, file) => self.on_restored(stored, file),
            MemberEvent::PrimaryNamed => self.is_primary_named = true,
            MemberEvent::Connecting { is_barred } => self.is_barred = is_barred,
            MemberEvent::PartialResync => self.on_partial_resync(),
            MemberEvent::FullSync => self.begin_full_sync(),
            MemberEvent::FullSyncLoaded(state) => self.end_full_sync(state),
            MemberEvent::EntryReceived(entry) => {
                self.apply_entry(entry);
                self.log_changes();
            }
            MemberEvent::RecordReceived(text) => self.on_record(&text),
            MemberEvent::ReplicaConnected => {
                self.repeat_slot_state(log);
                self.append_entry(log);
                self.repeat_last_entry(log);
            }
            MemberEvent::Acknowledged { from, term, offset } => {
                self.links.acknowledge(from, term, offset);
            }
            MemberEvent::Fsynced(offset) => self.marks.on_fsynced(offset),
            MemberEvent::FsyncRelaxed => self.marks.on_fsync_relaxed(),
            MemberEvent::ShutdownStarted => {
                self.recover(log.end());
                self.with_marks(log.end(), |marks, log, _, _| marks.begin_shutdown(log));
            }
            MemberEvent::DataSaved => self.marks.on_data_saved(),
            MemberEvent::ShutdownCancelled => self.marks.cancel_shutdown(),
        }
        self.with_marks(log.end(), Marks::update);
        self.assert_invariants(&[]);
    }

    /// In debug builds, checks the invariants documented on the fields, and that the hard state
    /// covers every vote among `messages`.
    fn assert_invariants(&self, messages: &[(NodeId, ShardMessage)]) {
        if !cfg!(debug_assertions) {
            return;
        }
        let HardState { voted_term, requires_quorum, mark, group } = &self.hard_state;
        assert!(*requires_quorum || group.current.is_none() && mark.is_none(), "{self:?}");
        assert!(!self.is_intact || self.entry.is_some(), "{self:?}");
        assert!(!self.is_newcomer || *requires_quorum, "{self:?}");
        assert!(!self.has_foreign_primary || group.active().is_some(), "{self:?}");
        match &self.state {
            State::Idle => {}
            State::Follower { .. } => assert_ne!(self.upstream, Upstream::BetweenShards),
            State::Candidate(candidacy) => {
                assert_eq!(candidacy.term.leader, self.me);
                assert!(candidacy.quorum == Quorum::Election || candidacy.lists.is_some());
                assert!(candidacy.quorum != Quorum::All || candidacy.term.generation > 0);
            }
            State::Leader(Leadership { term, .. }) => {
                assert!(term.leader == self.me && self.is_intact && *requires_quorum, "{self:?}");
                assert_eq!(*voted_term, Some(*term));
                assert_eq!(self.entry.as_ref().map(|entry| entry.term), Some(*term));
            }
        }
        for (_, message) in messages {
            if let MessageKind::VoteGranted { term } = message.kind {
                assert!(*voted_term >= Some(term), "{self:?}");
            }
        }
    }

    fn tick(&mut self, end: u64, log: &mut dyn Log, out: &mut Output) {
        let is_primary = self.environment.is_primary;
        self.prune_lost();
        self.request_release(out);
        self.ask_whether_group_ended(out);
        match &self.state {
            State::Leader(_) if !is_primary => self.state = State::Idle,
            State::Leader(_) => self.tick_leader(end, log, out),
            State::Candidate(_) => self.campaign(end, out),
            _ if !is_primary || !self.environment.is_ready => {}
            _ if self.hard_state.requires_quorum => self.start_election(end, true, out),
            _ => self.bootstrap(end, out),
        }
        self.keeps_leading &= is_primary;
        if is_primary {
            self.upstream = Upstream::Unlinked;
            self.has_foreign_primary = false;
            self.holds_commit = false;
        }
    }

    /// Handles a backward clock jump: clamps timestamps to `now`, and shortens deadlines to match.
    fn rewind(&mut self, now: Millis) {
        self.backoff_until = self.backoff_until.since(self.now.since(now));
        let clamp = |time: &mut Millis| *time = (*time).min(now);
        clamp(&mut self.probed_at);
        match &mut self.state {
            State::Candidate(candidacy) => candidacy.times().for_each(clamp),
            State::Leader(leadership) => leadership.times().for_each(clamp),
            State::Idle | State::Follower { .. } => {}
        }
    }

    /// Sends a request in the name of this node's group.
    fn send(&self, to: NodeId, kind: MessageKind, out: &mut Output) {
        out.messages.push((to, ShardMessage { group: self.hard_state.group.id(), kind }));
    }

    /// The group's ID, if the group is active in this node's log and the guarantee is neither
    /// starting nor ending.
    #[must_use]
    pub fn active_group(&self) -> Option<GroupId> {
        let MembershipEntry { lists, group, .. } = self.entry.as_ref()?;
        let id = group.and_then(Group::active).filter(|id| self.hard_state.group.id() == Some(*id));
        id.filter(|_| lists.all().all(|list| !list.members.is_empty()))
    }

    /// Whether an entry can be part of the log of this node's group. After a node has left a group,
    /// its files hold that group's log until a full sync replaces them.
    fn is_own(&self, entry: &MembershipEntry) -> bool {
        let id = entry.group.map(|group| group.id);
        match (self.hard_state.group.active(), entry.group.and_then(Group::active)) {
            (None, None) => self.hard_state.group.former(id).is_none(),
            _ => id == self.hard_state.group.id(),
        }
    }

    fn is_follower(&self) -> bool {
        matches!(self.state, State::Follower { .. })
    }

    fn peer(&self, id: NodeId) -> Option<&Peer> {
        self.environment.peers.iter().find(|peer| peer.id == id)
    }

    fn has_failed(&self, id: NodeId) -> bool {
        self.peer(id).is_some_and(|peer| peer.has_failed)
    }

    /// Stops leading, campaigning or replicating.
    fn stop(&mut self, out: &mut Output) {
        out.role.disconnect |= self.is_follower();
        self.state = State::Idle;
    }

    fn back_off(&mut self) {
        self.backoff_until = self.now + BACKOFF + Millis(self.rng.below(BACKOFF_JITTER));
    }

    /// This node's log position. `end` is the log's end offset.
    fn log_position(&self, end: u64) -> LogPosition {
        let term = self.entry.as_ref().map(|entry| entry.term);
        LogPosition { term, offset: self.term_end.unwrap_or(end) }
    }

    pub(super) fn eligibility(&self) -> LeaderEligibility {
        // The replica has not yet learned from a primary whether the guarantee is on.
        let Environment { wanted, is_replica, .. } = self.environment;
        let is_new = wanted > 0 && is_replica && self.upstream != Upstream::Linked;
        let leads = self.leader_term().is_some() || self.keeps_leading;
        match self.hard_state.requires_quorum {
            false if !is_new => LeaderEligibility::Unrestricted,
            true if leads || self.is_elected() => LeaderEligibility::Eligible,
            _ => LeaderEligibility::Ineligible,
        }
    }

    /// Whether the persisted state has a vote in `term` or higher, and no clean-shutdown mark. A
    /// withdrawn vote does not count, since a save with a lower one is under way.
    fn has_persisted(&self, term: Term) -> bool {
        (Some(term)..=self.hard_state.voted_term).contains(&self.persisted.voted_term)
            && self.persisted.mark.as_ref().is_none_or(|mark| !self.marks.is_spent(mark))
    }

    /// A term number above every one that this node has seen.
    fn next_number(&self) -> u64 {
        let voted_term = self.hard_state.voted_term.map_or(0, |voted_term| voted_term.number);
        self.seen.number.max(voted_term).saturating_add(1)
    }

    /// Whether this member accepts a term from another member or from its primary. Each generation
    /// raises the term number, so a valid generation never exceeds that number.
    fn is_plausible(&self, term: Term) -> bool {
        term.generation <= term.number
            && term.number <= self.next_number().max(ceiling(self.term_at_start, self.now))
    }
}
