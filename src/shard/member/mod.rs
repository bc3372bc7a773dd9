//! One member of a shard: what it knows, and how it judges others.
//!
//! Several threads of a node share it under one lock: the one that runs the cluster steps it, the
//! one that owns the role follows and leads, those that serve replicas tell what these have. What
//! it is told of the log's end is read under that lock, so that nothing is acknowledged behind the
//! back of a word.

mod candidate;
mod follower;
mod greeting;
mod leader;
mod report;
mod retired;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use self::candidate::{Candidacy, Refusal};
pub use self::follower::Overtaken;
pub use self::greeting::Greeting;
use self::leader::{Leadership, Link};
pub use self::report::Report;
use self::retired::Retired;
use super::{Letter, Notes, Rank, Record, Sealed, Term};
use crate::base::epoch::ceiling;
use crate::base::{Millis, NodeId, Rng};

/// Who has given its word, or has handed over, leaves others so much time, and a random moment.
const QUIET: Millis = Millis(1000);
const QUIET_JITTER: u64 = 500;

/// Another node of the shard that can be a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    pub id: NodeId,
    pub has_failed: bool,
}

/// Those who say where clients go: a cluster's primaries, or a group's sentinels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Arbiters {
    /// They have nobody lead without the members' words.
    #[default]
    Ask,
    /// They will, but may not all know yet that something is promised.
    Learn,
    /// One of them may have anybody lead: nothing can be promised.
    Ignore,
}

/// What the cluster, or the sentinels, and the settings say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// This node has the shard's slots.
    pub owns: bool,
    pub is_replica: bool,
    /// It is a replica whose primary has not failed.
    pub has_primary: bool,
    /// Its data are loaded.
    pub is_ready: bool,
    /// `min-replicas-to-ack`.
    pub wanted: usize,
    pub peers: Vec<Peer>,
    /// Nodes that cannot be members and that the cluster may elect all the same.
    pub strangers: Vec<NodeId>,
    /// Replicas that are elected by votes alone for as long as they have not heard of a promise,
    /// failed ones too. Sentinels know better, and elect none such.
    pub electable: Vec<NodeId>,
    pub arbiters: Arbiters,
}

/// What happened.
#[derive(Clone, Debug)]
pub enum Input {
    /// Time passed.
    Tick(Facts),
    Heard {
        from: NodeId,
        letter: Letter,
    },
    /// The cluster would have this replica lead; said again for as long as it would.
    /// `is_called`: although its primary is well.
    Stand {
        is_called: bool,
    },
    /// An operator has this node lead with what it has.
    GiveUp,
    /// This node is of no shard any more, and has that name from now on.
    Departed {
        me: NodeId,
    },
    /// These are on the disk.
    Noted(Notes),
}

/// What is to be done, in order. No letter leaves before the present [`Member::notes`] are on the
/// disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Tell {
        to: NodeId,
        letter: Letter,
    },
    /// To be appended to the log at once, before anybody else has the member; then
    /// [`Member::wrote`].
    Write(Record),
    /// This node has the slots and enough words: as soon as nobody writes, [`Member::lead`].
    Lead,
    /// The link to the primary ends.
    Unlink,
    /// The cluster is to elect this replica, whatever it thinks of the primary.
    Seek,
}

/// Whether this node may lead the shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consent {
    /// Nothing is promised: the cluster alone decides.
    #[default]
    Free,
    Given,
    Missing,
}

#[derive(Clone, Debug)]
enum Part {
    /// It has just started, or has given its word and heard of no leader since.
    Idle,
    Stands(Candidacy),
    Leads(Leadership),
    /// It is whole when it has got to `goal`.
    Follows {
        term: Term,
        goal: u64,
    },
}

/// See the head of this file.
#[derive(Clone, Debug)]
pub struct Member {
    me: NodeId,
    rng: Rng,
    facts: Facts,
    notes: Notes,
    /// What of them is on the disk.
    noted: Notes,
    /// What it had when it was shut down, until its data are loaded. That may take long, and
    /// meanwhile the disk is told that it runs.
    sealed: Option<Sealed>,
    /// The latest record in the data; `None` if nobody knows what they are.
    record: Option<Record>,
    /// It has all that it ever acknowledged.
    is_whole: bool,
    part: Part,
    /// Up to where the data are those of the record's term, if the log has gone on without one.
    tip: Option<u64>,
    /// The latest term that this process has led, if the data have had all of it since.
    led: Option<Term>,
    /// The highest number of a term that was heard of.
    seen: u64,
    /// The number of the term in the saved state when this process started.
    term_at_start: u64,
    /// The time of the latest step.
    now: Millis,
    /// Until then it does not stand by itself.
    quiet_until: Millis,
    /// It has led since it has the slots, and nobody is known to have more.
    goes_on: bool,
    /// It has followed somebody since it started, had the slots or left a shard.
    has_linked: bool,
    /// An operator, or a sentinel, has said whom to follow, and it has not yet.
    is_sent: bool,
    /// Another has wanted it to lead, and nobody has been followed since.
    is_called: bool,
    /// On a primary: who copies it.
    links: BTreeMap<NodeId, Link>,
    retired: Option<Retired>,
}

impl Member {
    /// A member that has just started.
    #[must_use]
    pub fn open(me: NodeId, mut notes: Notes, rng: Rng) -> Member {
        let noted = notes.clone();
        let sealed = notes.sealed.take();
        let term_at_start = notes.word.map_or(0, |word| word.number);
        Member {
            me,
            rng,
            facts: Facts::default(),
            seen: term_at_start,
            term_at_start,
            now: Millis::ZERO,
            notes,
            noted,
            sealed,
            record: None,
            is_whole: false,
            part: Part::Idle,
            tip: None,
            led: None,
            quiet_until: Millis::ZERO,
            goes_on: false,
            has_linked: false,
            is_sent: false,
            is_called: false,
            links: BTreeMap::new(),
            retired: None,
        }
    }

    /// What has to be on the disk before anything that follows from it.
    #[must_use]
    pub fn notes(&self) -> &Notes {
        &self.notes
    }

    /// Takes one input. `end`: how far the log goes.
    pub fn step(&mut self, now: Millis, end: u64, input: Input, out: &mut Vec<Action>) {
        self.now = now;
        self.recover(end);
        match input {
            Input::Tick(facts) => {
                self.facts = facts;
                self.tend(now, end, out);
            }
            Input::Heard { from, letter } => self.hear(now, end, (from, letter), out),
            Input::Stand { is_called } => self.called_to_stand(now, end, is_called, out),
            Input::GiveUp => self.give_up(now, out),
            Input::Departed { me } => self.depart(me, out),
            Input::Noted(notes) => {
                self.noted = notes;
                if matches!(self.part, Part::Stands(_)) {
                    self.pursue(now, end, out);
                }
            }
        }
    }

    fn tend(&mut self, now: Millis, end: u64, out: &mut Vec<Action>) {
        let owns = self.facts.owns;
        match &self.part {
            Part::Leads(_) if !owns => self.part = Part::Idle,
            Part::Leads(_) => self.govern(now, end, out),
            Part::Stands(_) => self.pursue(now, end, out),
            _ if !owns || !self.facts.is_ready => {}
            _ if self.notes.is_bound => self.stand(now, end, true, out),
            _ => self.found(now, end, out),
        }
        self.goes_on &= owns;
        self.has_linked &= !owns;
    }

    fn hear(
        &mut self,
        now: Millis,
        end: u64,
        (from, letter): (NodeId, Letter),
        out: &mut Vec<Action>,
    ) {
        if letter.highest_term().is_some_and(|term| !self.is_plausible(term)) {
            return;
        }
        match letter {
            Letter::Stand { term, rank, is_called } if term.leader == from => {
                self.seen = self.seen.max(term.number);
                let letter = match self.judge(end, term, rank, is_called) {
                    true => {
                        self.give_word(now, term, out);
                        Letter::Word { term }
                    }
                    false => Letter::No {
                        term,
                        word: self.notes.word,
                        rank: self.rank(end),
                        is_whole: self.is_whole,
                    },
                };
                out.push(Action::Tell { to: from, letter });
            }
            Letter::Stand { .. } => {}
            Letter::Word { term } => self.has_word(now, end, (from, term), out),
            Letter::No { term, word, rank, is_whole } => {
                self.seen = self.seen.max(word.map_or(0, |word| word.number));
                self.confirm_vote(now, term, word);
                self.refused(now, (from, term), word, Refusal { rank, is_whole });
            }
            Letter::TakeOver if self.record.is_some() && !self.facts.owns => {
                (self.quiet_until, self.is_called) = (now, true);
                out.push(Action::Seek);
            }
            Letter::TakeOver => {}
        }
    }

    /// Whether a candidate gets this member's word.
    fn judge(&self, end: u64, term: Term, rank: Rank, is_called: bool) -> bool {
        if Some(term) <= self.notes.word {
            return self.notes.word == Some(term); // it has it already, and asks again
        }
        let keeps_to_primary = self.facts.has_primary || self.facts.owns;
        self.is_whole && rank >= self.rank(end) && (is_called || !keeps_to_primary)
    }

    /// From now on it acknowledges nothing below `term`, nor leads or stands there.
    fn give_word(&mut self, now: Millis, term: Term, out: &mut Vec<Action>) {
        if self.notes.word == Some(term) {
            return;
        }
        self.notes.word = Some(term);
        self.leave(out);
        self.keep_quiet(now);
    }

    fn depart(&mut self, me: NodeId, out: &mut Vec<Action>) {
        self.leave(out);
        self.starts_over();
        self.links.clear();
        (self.me, self.notes.is_bound) = (me, false);
        (self.goes_on, self.has_linked) = (false, false);
    }

    /// Ends whatever this node was part of.
    fn leave(&mut self, out: &mut Vec<Action>) {
        if matches!(self.part, Part::Follows { .. }) {
            out.push(Action::Unlink);
        }
        self.part = Part::Idle;
    }

    fn keep_quiet(&mut self, now: Millis) {
        self.quiet_until = now + QUIET + Millis(self.rng.below(QUIET_JITTER));
    }

    /// How far the data are.
    #[must_use]
    pub fn rank(&self, end: u64) -> Rank {
        let term = self.record.as_ref().map(|record| record.term);
        Rank { term, offset: self.tip.unwrap_or(end) }
    }

    #[must_use]
    pub fn consent(&self) -> Consent {
        if !self.notes.is_bound {
            // Nobody has told it yet whether there is anybody to ask.
            let is_new = self.facts.wanted > 0 && self.facts.is_replica && !self.has_linked;
            return if is_new { Consent::Missing } else { Consent::Free };
        }
        let leads = matches!(self.part, Part::Leads(_));
        if leads || self.goes_on || self.is_elected() { Consent::Given } else { Consent::Missing }
    }

    /// Whether the disk knows that this node takes part in `term`, and that it runs.
    fn has_noted(&self, term: Term) -> bool {
        self.noted.word >= Some(term) && self.noted.sealed.is_none()
    }

    /// Whether another member still wants this one to lead.
    #[must_use]
    pub fn is_called(&self) -> bool {
        self.is_called
    }

    /// The next term that nobody has used.
    fn next_term(&self) -> Term {
        let word = self.notes.word.map_or(0, |word| word.number);
        Term { number: self.seen.max(word).saturating_add(1), leader: self.me }
    }

    /// Whether this member accepts a term from another member or from its primary.
    fn is_plausible(&self, term: Term) -> bool {
        term.number <= self.next_term().number.max(ceiling(self.term_at_start, self.now))
    }
}
