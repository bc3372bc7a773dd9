//! The shard member state machine: its state, inputs, actions and voting rule.
//!
//! Several threads of a node share the member under one lock. The control thread steps it, the
//! replication thread reports role changes, and the threads that serve replicas report their
//! acknowledgements. Callers read the log's end offset while they hold that lock, so the member
//! cannot acknowledge data that one of its votes did not take into account.

mod candidate;
mod follower;
mod handshake;
mod leader;
mod report;
mod shutdown;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use self::candidate::{Candidacy, Rejection};
pub use self::follower::StaleTerm;
pub use self::handshake::HandshakeReply;
use self::leader::{Leadership, Link};
pub use self::report::Report;
use self::shutdown::ShuttingDown;
use super::{CleanShutdown, HardState, LogPosition, MembershipEntry, ShardMessage, Term};
use crate::base::epoch::ceiling;
use crate::base::{Millis, NodeId, Rng};

/// After voting or transferring leadership, a member does not campaign for this long, plus jitter.
const BACKOFF: Millis = Millis(1000);
const BACKOFF_JITTER: u64 = 500;

/// Another node of the shard that can be a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    pub id: NodeId,
    pub has_failed: bool,
}

/// The failover authority (a cluster's primaries or a group's sentinels, which decide where clients
/// go), by how it treats shard votes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FailoverAuthority {
    /// It promotes a node only after that node has won the shard votes.
    #[default]
    RequiresVotes,
    /// It will do so, but some sentinels may not know yet that the guarantee is on.
    Learning,
    /// A part of it may promote any replica, so the guarantee cannot hold.
    IgnoresVotes,
}

/// The member's environment, according to the settings and to the cluster or the sentinels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Environment {
    /// This node owns the shard's slots.
    pub owns: bool,
    pub is_replica: bool,
    /// This node is a replica whose primary has not failed.
    pub has_primary: bool,
    /// This node has loaded its data.
    pub is_ready: bool,
    /// `min-replicas-to-ack`.
    pub wanted: usize,
    pub peers: Vec<Peer>,
    /// Replicas that cannot be members but that the cluster may still elect.
    pub non_members: Vec<NodeId>,
    /// Replicas, including failed ones, that failover votes alone can elect until they learn that
    /// the guarantee is on. Sentinels track the guarantee themselves and never promote such a
    /// replica.
    pub electable: Vec<NodeId>,
    pub authority: FailoverAuthority,
}

/// An event for [`Member::step`].
#[derive(Clone, Debug)]
pub enum Input {
    /// The periodic tick, with the current environment.
    Tick(Environment),
    Received {
        from: NodeId,
        letter: ShardMessage,
    },
    /// The cluster wants this replica to campaign, and repeats the input for as long as it does.
    /// `is_called` is set if the primary has not failed.
    Campaign {
        is_called: bool,
    },
    /// An operator forces this node to lead with the data that it has (`GIVE-UP-DATA`).
    ForceLead,
    /// This node has left its shard. `me` is its node ID from now on.
    LeftShard {
        me: NodeId,
    },
    /// This hard state has been persisted.
    Persisted(HardState),
}

/// An effect that the driver performs, in order. The driver must not send a message before the
/// current [`Member::hard_state`] have been persisted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Send {
        to: NodeId,
        letter: ShardMessage,
    },
    /// Append this entry to the log before releasing the member's lock, then call
    /// [`Member::on_entry_appended`].
    Write(MembershipEntry),
    /// This node owns the slots and has won the election. Call [`Member::lead`] as soon as no write
    /// is running.
    Lead,
    /// Close the link to the primary.
    Unlink,
    /// Start a cluster failover for this replica, even if the primary has not failed.
    StartFailover,
}

/// Whether this node may lead the shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaderEligibility {
    /// The guarantee is off, so the cluster alone decides.
    #[default]
    Unrestricted,
    Eligible,
    Ineligible,
}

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
    sealed: Option<CleanShutdown>,
    /// The latest membership entry in the log. `None` if the origin of the data is unknown.
    record: Option<MembershipEntry>,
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
}

impl Member {
    /// Creates the member at startup from its persisted hard state.
    #[must_use]
    pub fn open(me: NodeId, mut hard_state: HardState, rng: Rng) -> Member {
        let persisted = hard_state.clone();
        let sealed = hard_state.clean_shutdown.take();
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
            sealed,
            record: None,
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
        }
    }

    /// The hard state. It must be persisted before any action that depends on it.
    #[must_use]
    pub fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    /// Handles one input and appends the resulting actions to `out`. `end` is the log's end offset.
    pub fn step(&mut self, now: Millis, end: u64, input: Input, out: &mut Vec<Action>) {
        self.now = now;
        self.recover(end);
        match input {
            Input::Tick(environment) => {
                self.environment = environment;
                self.tick(now, end, out);
            }
            Input::Received { from, letter: message } => {
                self.on_message(now, end, (from, message), out)
            }
            Input::Campaign { is_called } => self.on_campaign_request(now, end, is_called, out),
            Input::ForceLead => self.give_up(now, out),
            Input::LeftShard { me } => self.depart(me, out),
            Input::Persisted(hard_state) => {
                self.persisted = hard_state;
                if matches!(self.state, State::Candidate(_)) {
                    self.campaign(now, end, out);
                }
            }
        }
    }

    fn tick(&mut self, now: Millis, end: u64, out: &mut Vec<Action>) {
        let owns = self.environment.owns;
        match &self.state {
            State::Leader(_) if !owns => self.state = State::Idle,
            State::Leader(_) => self.tick_leader(now, end, out),
            State::Candidate(_) => self.campaign(now, end, out),
            _ if !owns || !self.environment.is_ready => {}
            _ if self.hard_state.requires_quorum => self.start_election(now, end, true, out),
            _ => self.bootstrap(now, end, out),
        }
        self.keeps_leading &= owns;
        self.has_linked &= !owns;
    }

    fn on_message(
        &mut self,
        now: Millis,
        end: u64,
        (from, message): (NodeId, ShardMessage),
        out: &mut Vec<Action>,
    ) {
        if message.highest_term().is_some_and(|term| !self.is_plausible(term)) {
            return;
        }
        match message {
            ShardMessage::RequestVote { term, position: rank, is_called }
                if term.leader == from =>
            {
                self.seen = self.seen.max(term.number);
                let message = match self.should_grant_vote(end, term, rank, is_called) {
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
                out.push(Action::Send { to: from, letter: message });
            }
            ShardMessage::RequestVote { .. } => {}
            ShardMessage::VoteGranted { term } => self.on_vote(now, end, (from, term), out),
            ShardMessage::VoteRejected { term, voted_term, position: rank, is_intact } => {
                self.seen = self.seen.max(voted_term.map_or(0, |voted_term| voted_term.number));
                self.confirm_vote(now, term, voted_term);
                self.on_rejection(now, (from, term), voted_term, Rejection { rank, is_intact });
            }
            ShardMessage::TransferLeadership if self.record.is_some() && !self.environment.owns => {
                (self.backoff_until, self.has_pending_transfer) = (now, true);
                out.push(Action::StartFailover);
            }
            ShardMessage::TransferLeadership => {}
        }
    }

    /// Whether this member votes for the candidate.
    fn should_grant_vote(&self, end: u64, term: Term, rank: LogPosition, is_called: bool) -> bool {
        if Some(term) <= self.hard_state.voted_term {
            return self.hard_state.voted_term == Some(term); // a repeat of a granted request
        }
        let has_live_primary = self.environment.has_primary || self.environment.owns;
        self.is_intact && rank >= self.log_position(end) && (is_called || !has_live_primary)
    }

    /// Votes in `term`. From now on the member does not acknowledge, lead or campaign in a lower
    /// term.
    fn grant_vote(&mut self, now: Millis, term: Term, out: &mut Vec<Action>) {
        if self.hard_state.voted_term == Some(term) {
            return;
        }
        self.hard_state.voted_term = Some(term);
        self.leave(out);
        self.back_off(now);
    }

    fn depart(&mut self, me: NodeId, out: &mut Vec<Action>) {
        self.leave(out);
        self.on_full_sync();
        self.links.clear();
        (self.me, self.hard_state.requires_quorum) = (me, false);
        (self.keeps_leading, self.has_linked) = (false, false);
    }

    /// Stops leading, campaigning or replicating.
    fn leave(&mut self, out: &mut Vec<Action>) {
        if matches!(self.state, State::Follower { .. }) {
            out.push(Action::Unlink);
        }
        self.state = State::Idle;
    }

    fn back_off(&mut self, now: Millis) {
        self.backoff_until = now + BACKOFF + Millis(self.rng.below(BACKOFF_JITTER));
    }

    /// This node's log position. `end` is the log's end offset.
    #[must_use]
    pub fn log_position(&self, end: u64) -> LogPosition {
        let term = self.record.as_ref().map(|record| record.term);
        LogPosition { term, offset: self.term_end.unwrap_or(end) }
    }

    #[must_use]
    pub fn eligibility(&self) -> LeaderEligibility {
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

    /// Whether a leadership transfer to this node is pending.
    #[must_use]
    pub fn has_pending_transfer(&self) -> bool {
        self.has_pending_transfer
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
