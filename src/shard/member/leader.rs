//! The leader's side of the shard protocol: the commit offset and membership changes.

use std::collections::BTreeSet;

use super::{FailoverAuthority, Member, Output, State};
use crate::base::{Millis, NodeId};
use crate::shard::{JointMembership, Log, Membership, MembershipEntry, Term};

/// How long a leader waits to be replaced, after a replica has voted in a higher term, before it
/// campaigns again.
const STALE_TERM_GRACE: Millis = Millis(500);

/// A leader's state for its term.
#[derive(Clone, Debug)]
pub(super) struct Leadership {
    pub term: Term,
    /// The offset just after the membership entry that started the term, or that turned the
    /// guarantee on in this term.
    first_entry_end: Option<u64>,
    /// The offset just after the latest membership entry.
    last_entry_end: Option<u64>,
    /// When the leader learned that a replica has voted in a higher term.
    pub stale_since: Option<Millis>,
    /// The guarantee was off before this term.
    pub is_first: bool,
    /// Replicas in whose name a client has reported a vote in a higher term. The next tick asks
    /// them.
    pub to_ask: BTreeSet<NodeId>,
    /// The leader has asked a replica for its vote since the election.
    pub has_asked: bool,
}

/// The leader's record of a member that replicates from it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    /// The term that the replica was given in the handshake.
    term: Option<Term>,
    /// The log's end at the handshake. The replica has caught up once it has acknowledged this
    /// offset.
    goal: u64,
    pub acknowledged: u64,
}

impl Link {
    pub(super) fn new(term: Option<Term>, goal: u64) -> Link {
        Link { term, goal, acknowledged: 0 }
    }

    fn is_caught_up(&self) -> bool {
        self.acknowledged >= self.goal
    }
}

impl Member {
    /// Records that the node has become a primary, and starts its term if it has won the election.
    /// Call it while no write is running; `end` is the log's end at the promotion.
    ///
    /// If earlier acknowledgements stop counting, `prepare` runs first. Its argument says whether a
    /// term starts, whose membership entry must be the first under a new replication ID.
    pub fn promote(
        &mut self,
        was_replica: bool,
        end: u64,
        log: &mut dyn Log,
        prepare: impl FnOnce(bool),
    ) {
        if self.start_term() {
            prepare(true);
            self.append_entry(log);
        } else if was_replica && self.hard_state.requires_quorum {
            prepare(false);
            // The node lacks shard votes, so whatever it appends belongs to no term.
            if !matches!(self.state, State::Leader(_)) {
                self.term_end.get_or_insert(end);
            }
        }
    }

    /// Becomes the leader. Returns false if the node lacks votes or already leads.
    fn start_term(&mut self) -> bool {
        let State::Candidate(candidacy) = &self.state else { return false };
        let Some(lists) = candidacy.lists.clone().filter(|_| self.is_elected()) else {
            return false;
        };
        let (term, is_first) = (candidacy.term, candidacy.needs_no_votes);
        if is_first {
            tracing::info!(term = term.number, "shard term started without an election");
        } else {
            tracing::info!(term = term.number, votes = candidacy.votes.len(), "shard election won");
        }
        self.state = State::Leader(Leadership {
            term,
            first_entry_end: None,
            last_entry_end: None,
            stale_since: None,
            is_first,
            to_ask: BTreeSet::new(),
            has_asked: false,
        });
        (self.is_intact, self.keeps_leading, self.term_end) = (true, true, None);
        self.led = Some(term);
        self.has_pending_transfer = false;
        self.links.clear();
        self.entry = Some(MembershipEntry { term, lists });
        true
    }

    /// Appends the latest membership entry to the log, if this node leads.
    pub(super) fn append_entry(&mut self, log: &mut dyn Log) {
        let (State::Leader(leadership), Some(entry)) = (&mut self.state, &self.entry) else {
            return;
        };
        let end = log.append(entry);
        leadership.first_entry_end.get_or_insert(end);
        leadership.last_entry_end = Some(end);
        if entry.lists.is_off() {
            // From now on, the node that the cluster elects needs no shard votes.
            self.hard_state.requires_quorum = false;
            self.state = State::Idle;
        }
    }

    pub(super) fn on_acknowledged(&mut self, from: NodeId, term: Option<Term>, offset: u64) {
        if let Some(link) = self.links.get_mut(&from).filter(|link| link.term == term) {
            link.acknowledged = link.acknowledged.max(offset);
        }
    }

    /// The commit offset: writes up to it may be acknowledged. `None` means that the offset does
    /// not advance.
    #[must_use]
    pub fn commit_offset(&self) -> Option<u64> {
        if !self.hard_state.requires_quorum {
            return Some(u64::MAX);
        }
        if self.shutdown.is_some() {
            return None; // a write acknowledged now might miss the final save
        }
        let (State::Leader(leadership), Some(entry)) = (&self.state, &self.entry) else {
            return None;
        };
        let has = |id: &NodeId| self.links.get(id).map_or(0, |link| link.acknowledged);
        let quorum_offset = entry.lists.acknowledged(self.me, has);
        leadership
            .first_entry_end
            .filter(|first_entry_end| quorum_offset >= *first_entry_end)
            .map(|_| quorum_offset)
    }

    /// The term that this node leads, if any.
    #[must_use]
    pub fn leader_term(&self) -> Option<Term> {
        let State::Leader(leadership) = &self.state else { return None };
        Some(leadership.term)
    }

    /// The leader's periodic work. It campaigns again if a replica has voted in a higher term, and
    /// otherwise changes the membership, one change at a time.
    pub(super) fn tick_leader(
        &mut self,
        now: Millis,
        end: u64,
        log: &mut dyn Log,
        out: &mut Output,
    ) {
        self.ask_for_reported_votes(out);
        let State::Leader(leadership) = &self.state else { return };
        if leadership.stale_since.is_some_and(|since| now.since(since) >= STALE_TERM_GRACE) {
            return self.start_election(now, end, true, out);
        }
        let Some(MembershipEntry { term, lists: before }) = &self.entry else { return };
        let is_committed = leadership
            .last_entry_end
            .is_some_and(|last_entry_end| self.commit_offset() >= Some(last_entry_end));
        let (term, is_starting) = (*term, before.starting().is_some());
        let Some(lists) = self.next_lists(before, is_committed) else { return };
        if let State::Leader(leadership) = &mut self.state {
            leadership.last_entry_end = None;
            // A new leader that lacks this entry may abandon turning the guarantee on, so nothing
            // is committed before the entry is.
            leadership.first_entry_end.take_if(|_| is_starting);
        }
        self.entry = Some(MembershipEntry { term, lists });
        self.append_entry(log);
    }

    /// The member lists that should follow `lists`, if a change is due. `is_committed` says whether
    /// the entry with `lists` is committed.
    fn next_lists(&self, lists: &JointMembership, is_committed: bool) -> Option<JointMembership> {
        let alone = |list: &Membership| JointMembership { current: list.clone(), next: None };
        if let Some(first) = lists.starting() {
            if is_committed && self.pending_replicas().is_empty() {
                return Some(alone(first));
            }
            // The guarantee does not hold yet, so an outdated first list is dropped, and the leader
            // starts again with another.
            let wanted = self.wanted_list(first);
            let fits = wanted.needed == first.needed && wanted.members.is_superset(&first.members);
            return (!fits).then(JointMembership::default);
        }
        if !is_committed {
            return None;
        }
        if let Some(next) = &lists.next {
            return Some(alone(next));
        }
        let next = self.wanted_list(&lists.current);
        (next != lists.current)
            .then(|| JointMembership { current: lists.current.clone(), next: Some(next) })
    }

    /// The replicas that must still acknowledge before the guarantee starts. A replica without an
    /// entry of this term could be elected without shard votes.
    pub(super) fn pending_replicas(&self) -> Vec<NodeId> {
        let (State::Leader(leadership), Some(entry)) = (&self.state, &self.entry) else {
            return Vec::new();
        };
        let Some(first_entry_end) = entry.lists.starting().and(leadership.first_entry_end) else {
            return Vec::new();
        };
        let knows =
            |id: &NodeId| self.links.get(id).is_some_and(|it| it.acknowledged >= first_entry_end);
        self.environment.electable.iter().copied().filter(|id| !knows(id)).collect()
    }

    /// The member list that the shard should have: the present members and the replicas that have
    /// caught up. Failed nodes are removed, unless too few members would remain.
    pub(super) fn wanted_list(&self, present: &Membership) -> Membership {
        let wanted = self.environment.wanted;
        if wanted == 0 || self.environment.authority == FailoverAuthority::IgnoresVotes {
            return Membership::default();
        }
        let counts = |id: &NodeId| {
            present.members.contains(id) || self.links.get(id).is_some_and(Link::is_caught_up)
        };
        let here =
            self.environment.peers.iter().filter(|peer| !peer.has_failed).map(|peer| peer.id);
        let mut members: BTreeSet<NodeId> = here.filter(counts).collect();
        members.insert(self.me);
        if members.len() > wanted {
            return Membership { members, needed: wanted };
        }
        if present.members.is_empty() {
            return Membership::default();
        }
        members.extend(&present.members);
        let needed = if members.len() > wanted { wanted } else { present.needed };
        Membership { members, needed }
    }
}
