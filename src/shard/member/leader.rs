//! The leader's side of the shard protocol: the commit offset and membership changes.

use std::collections::BTreeSet;

use super::{Action, FailoverAuthority, Member, State};
use crate::base::{Millis, NodeId};
use crate::shard::{JointMembership, Membership, MembershipEntry, Term};

/// How long a leader waits to be replaced, after a replica has voted in a higher term, before it
/// campaigns again.
const STALE_TERM_GRACE: Millis = Millis(500);

/// A leader's state for its term.
#[derive(Clone, Debug)]
pub(super) struct Leadership {
    pub term: Term,
    /// The offset just after the membership entry that started the term, or that turned the
    /// guarantee on in this term.
    begins: Option<u64>,
    /// The offset just after the latest membership entry.
    listed: Option<u64>,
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
    /// Starts the term that this node has won. Call it when the node owns the slots and no write is
    /// running. The returned entry must be the first under the new replication ID; append it, then
    /// call [`Member::on_entry_appended`]. Returns `None` if the node lacks votes or already leads.
    pub fn lead(&mut self) -> Option<MembershipEntry> {
        if !self.is_elected() {
            return None;
        }
        let State::Candidate(candidacy) = &self.state else { return None };
        let record = MembershipEntry { term: candidacy.term, lists: candidacy.lists.clone()? };
        let term = record.term;
        let is_first = candidacy.needs_no_votes;
        self.state = State::Leader(Leadership {
            term,
            begins: None,
            listed: None,
            stale_since: None,
            is_first,
            to_ask: BTreeSet::new(),
            has_asked: false,
        });
        (self.is_intact, self.keeps_leading, self.term_end) = (true, true, None);
        self.led = Some(term);
        self.has_pending_transfer = false;
        self.links.clear();
        self.record = Some(record.clone());
        Some(record)
    }

    /// Records that the latest membership entry has been appended. `end` is the offset just after
    /// it.
    pub fn on_entry_appended(&mut self, end: u64) {
        let State::Leader(leadership) = &mut self.state else { return };
        leadership.begins.get_or_insert(end);
        leadership.listed = Some(end);
        if self.record.as_ref().is_some_and(|record| record.lists.is_off()) {
            // From now on, the node that the cluster elects needs no shard votes.
            self.hard_state.requires_quorum = false;
            self.state = State::Idle;
        }
    }

    /// Records that the cluster has made this node a primary without shard votes. Whatever is
    /// appended after `end` belongs to no term.
    pub fn on_promoted_without_votes(&mut self, end: u64) {
        if self.hard_state.requires_quorum && !matches!(self.state, State::Leader(_)) {
            self.term_end.get_or_insert(end);
        }
    }

    /// Records a member's acknowledgement of `offset`, received on a link that was opened in
    /// `term`.
    pub fn acknowledged(&mut self, from: NodeId, term: Option<Term>, offset: u64) {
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
        let (State::Leader(leadership), Some(record)) = (&self.state, &self.record) else {
            return None;
        };
        let has = |id: &NodeId| self.links.get(id).map_or(0, |link| link.acknowledged);
        let quorum_offset = record.lists.acknowledged(self.me, has);
        leadership.begins.filter(|begins| quorum_offset >= *begins).map(|_| quorum_offset)
    }

    /// The membership entry to append when a member has connected. `None` unless this node leads.
    #[must_use]
    pub fn leader_entry(&self) -> Option<&MembershipEntry> {
        self.record.as_ref().filter(|_| matches!(self.state, State::Leader(_)))
    }

    /// The leader's periodic work. It campaigns again if a replica has voted in a higher term, and
    /// otherwise changes the membership, one change at a time.
    pub(super) fn tick_leader(&mut self, now: Millis, end: u64, out: &mut Vec<Action>) {
        self.ask_for_reported_votes(out);
        let State::Leader(leadership) = &self.state else { return };
        if leadership.stale_since.is_some_and(|since| now.since(since) >= STALE_TERM_GRACE) {
            return self.start_election(now, end, true, out);
        }
        let Some(MembershipEntry { term, lists: before }) = &self.record else { return };
        let is_settled =
            leadership.listed.is_some_and(|listed| self.commit_offset() >= Some(listed));
        let (term, begins) = (*term, before.starting().is_some());
        let Some(lists) = self.next_lists(before, is_settled) else { return };
        if let State::Leader(leadership) = &mut self.state {
            leadership.listed = None;
            // A new leader that lacks this entry may abandon turning the guarantee on, so nothing
            // is committed before the entry is.
            leadership.begins.take_if(|_| begins);
        }
        let record = MembershipEntry { term, lists };
        self.record = Some(record.clone());
        out.push(Action::Write(record));
    }

    /// The member lists that should follow `lists`, if a change is due. `is_settled` says whether
    /// the entry with `lists` is committed.
    fn next_lists(&self, lists: &JointMembership, is_settled: bool) -> Option<JointMembership> {
        let alone = |list: &Membership| JointMembership { current: list.clone(), next: None };
        if let Some(first) = lists.starting() {
            if is_settled && self.awaited().is_empty() {
                return Some(alone(first));
            }
            // The guarantee does not hold yet, so an outdated first list is dropped, and the leader
            // starts again with another.
            let wanted = self.wanted_list(first);
            let fits = wanted.needed == first.needed && wanted.members.is_superset(&first.members);
            return (!fits).then(JointMembership::default);
        }
        if !is_settled {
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
    pub(super) fn awaited(&self) -> Vec<NodeId> {
        let (State::Leader(leadership), Some(record)) = (&self.state, &self.record) else {
            return Vec::new();
        };
        let Some(begins) = record.lists.starting().and(leadership.begins) else {
            return Vec::new();
        };
        let knows = |id: &NodeId| self.links.get(id).is_some_and(|it| it.acknowledged >= begins);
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
