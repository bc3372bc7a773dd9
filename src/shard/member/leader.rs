//! How a member leads: what it may answer, and who counts.

use std::collections::BTreeSet;

use super::{Action, Arbiters, Member, Part};
use crate::base::{Millis, NodeId};
use crate::shard::{List, Lists, Record, Term};

/// A replica has given its word elsewhere: so long the leader waits to be replaced before it asks
/// for a term of its own.
const OVERTAKEN_FOR: Millis = Millis(500);

/// What a leader knows of its term.
#[derive(Clone, Debug)]
pub(super) struct Leadership {
    pub term: Term,
    /// Where the log went on after the record that began the term, or the promise in it.
    begins: Option<u64>,
    /// The same of the latest record.
    listed: Option<u64>,
    /// Since when a replica is known to have given its word elsewhere.
    pub overtaken: Option<Millis>,
    /// Nothing was promised before.
    pub is_first: bool,
    /// Replicas in whose name a client has reported a vote in a higher term. The next tick asks
    /// them.
    pub to_ask: BTreeSet<NodeId>,
    /// The leader has asked a replica for its vote since the election.
    pub has_asked: bool,
}

/// A member that copies this node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    /// As it was told.
    term: Option<Term>,
    /// Where the log ended then: it is in step when it has got there.
    goal: u64,
    pub acknowledged: u64,
}

impl Link {
    pub(super) fn new(term: Option<Term>, goal: u64) -> Link {
        Link { term, goal, acknowledged: 0 }
    }

    fn is_in_step(&self) -> bool {
        self.acknowledged >= self.goal
    }
}

impl Member {
    /// The term that this node, which has the slots, is to begin now that nobody writes: what it
    /// returns is the first that goes into the new history, then comes [`Member::wrote`]. `None`
    /// if it has not the words for it, or leads already.
    pub fn lead(&mut self) -> Option<Record> {
        if !self.is_elected() {
            return None;
        }
        let Part::Stands(candidacy) = &self.part else { return None };
        let record = Record { term: candidacy.term, lists: candidacy.lists.clone()? };
        let term = record.term;
        let is_first = candidacy.is_free;
        self.part = Part::Leads(Leadership {
            term,
            begins: None,
            listed: None,
            overtaken: None,
            is_first,
            to_ask: BTreeSet::new(),
            has_asked: false,
        });
        (self.is_whole, self.goes_on, self.tip) = (true, true, None);
        self.led = Some(term);
        self.is_called = false;
        self.links.clear();
        self.record = Some(record.clone());
        Some(record)
    }

    /// The latest record is in the log, which goes up to `end`.
    pub fn wrote(&mut self, end: u64) {
        let Part::Leads(leadership) = &mut self.part else { return };
        leadership.begins.get_or_insert(end);
        leadership.listed = Some(end);
        if self.record.as_ref().is_some_and(|record| record.lists.are_off()) {
            // Whoever the cluster elects leads from now on.
            self.notes.is_bound = false;
            self.part = Part::Idle;
        }
    }

    /// The cluster has made this node a primary without the words for it: what its log, which goes
    /// up to `end`, gets from now on belongs to no term.
    pub fn goes_on_alone(&mut self, end: u64) {
        if self.notes.is_bound && !matches!(self.part, Part::Leads(_)) {
            self.tip.get_or_insert(end);
        }
    }

    /// A member has everything up to `offset`, on a link for which it was told `term`.
    pub fn acknowledged(&mut self, from: NodeId, term: Option<Term>, offset: u64) {
        if let Some(link) = self.links.get_mut(&from).filter(|link| link.term == term) {
            link.acknowledged = link.acknowledged.max(offset);
        }
    }

    /// Up to where this node may answer writes; `None`: no further than before.
    #[must_use]
    pub fn kept(&self) -> Option<u64> {
        if !self.notes.is_bound {
            return Some(u64::MAX);
        }
        if self.retired.is_some() {
            return None; // what is answered now might not be saved here
        }
        let (Part::Leads(leadership), Some(record)) = (&self.part, &self.record) else {
            return None;
        };
        let has = |id: &NodeId| self.links.get(id).map_or(0, |link| link.acknowledged);
        let everybody = record.lists.acknowledged(self.me, has);
        leadership.begins.filter(|begins| everybody >= *begins).map(|_| everybody)
    }

    /// The record that a member has to get which has just been linked.
    #[must_use]
    pub fn introduction(&self) -> Option<&Record> {
        self.record.as_ref().filter(|_| matches!(self.part, Part::Leads(_)))
    }

    /// Stands again if others have turned away; changes who counts, one change at a time.
    pub(super) fn govern(&mut self, now: Millis, end: u64, out: &mut Vec<Action>) {
        self.ask_for_reported_votes(out);
        let Part::Leads(leadership) = &self.part else { return };
        if leadership.overtaken.is_some_and(|since| now.since(since) >= OVERTAKEN_FOR) {
            return self.stand(now, end, true, out);
        }
        let Some(Record { term, lists: before }) = &self.record else { return };
        let is_settled = leadership.listed.is_some_and(|listed| self.kept() >= Some(listed));
        let (term, begins) = (*term, before.beginning().is_some());
        let Some(lists) = self.next_lists(before, is_settled) else { return };
        if let Part::Leads(leadership) = &mut self.part {
            leadership.listed = None;
            // A successor that lacks this record may give the beginning up.
            leadership.begins.take_if(|_| begins);
        }
        let record = Record { term, lists };
        self.record = Some(record.clone());
        out.push(Action::Write(record));
    }

    /// What follows `lists`, if anything does now. `is_settled`: they are acknowledged.
    fn next_lists(&self, lists: &Lists, is_settled: bool) -> Option<Lists> {
        let alone = |list: &List| Lists { now: list.clone(), next: None };
        if let Some(first) = lists.beginning() {
            if is_settled && self.awaited().is_empty() {
                return Some(alone(first));
            }
            // Nothing is promised yet, so a list that does not fit is dropped, and another begun.
            let wanted = self.wanted_list(first);
            let fits = wanted.needed == first.needed && wanted.members.is_superset(&first.members);
            return (!fits).then(Lists::default);
        }
        if !is_settled {
            return None;
        }
        if let Some(next) = &lists.next {
            return Some(alone(next));
        }
        let next = self.wanted_list(&lists.now);
        (next != lists.now).then(|| Lists { now: lists.now.clone(), next: Some(next) })
    }

    /// Whom the beginning of a promise waits for: who has no record of this term may be elected
    /// without anybody's word.
    pub(super) fn awaited(&self) -> Vec<NodeId> {
        let (Part::Leads(leadership), Some(record)) = (&self.part, &self.record) else {
            return Vec::new();
        };
        let Some(begins) = record.lists.beginning().and(leadership.begins) else {
            return Vec::new();
        };
        let knows = |id: &NodeId| self.links.get(id).is_some_and(|it| it.acknowledged >= begins);
        self.facts.electable.iter().copied().filter(|id| !knows(id)).collect()
    }

    /// Who should count: whoever is here and has everything. Who has failed counts no more, unless
    /// too few are left.
    pub(super) fn wanted_list(&self, present: &List) -> List {
        let wanted = self.facts.wanted;
        if wanted == 0 || self.facts.arbiters == Arbiters::Ignore {
            return List::default();
        }
        let counts = |id: &NodeId| {
            present.members.contains(id) || self.links.get(id).is_some_and(Link::is_in_step)
        };
        let here = self.facts.peers.iter().filter(|peer| !peer.has_failed).map(|peer| peer.id);
        let mut members: BTreeSet<NodeId> = here.filter(counts).collect();
        members.insert(self.me);
        if members.len() > wanted {
            return List { members, needed: wanted };
        }
        if present.members.is_empty() {
            return List::default();
        }
        members.extend(&present.members);
        let needed = if members.len() > wanted { wanted } else { present.needed };
        List { members, needed }
    }
}
