//! How a member comes to lead: it asks the others for their word.

use std::collections::{BTreeMap, BTreeSet};

use super::{Action, Member, Part};
use crate::base::{Millis, NodeId};
use crate::shard::{Letter, List, Lists, Rank, Term};

/// Who has not answered is asked again after so long.
const ASK_AGAIN: Millis = Millis(200);
/// After a refusal for the sake of a higher term, a higher one is tried after this and a random
/// moment.
const TRY_AGAIN: Millis = Millis(50);
const TRY_AGAIN_JITTER: u64 = 250;
/// Who has less than another waits so long for the answers of all before it hands over.
const HAND_OVER_AFTER: Millis = Millis(300);
/// A replica stands for as long as the cluster wants it to.
const WANTED_FOR: Millis = Millis(1000);

/// An attempt to lead.
#[derive(Clone, Debug)]
pub(super) struct Candidacy {
    pub term: Term,
    /// What the record of the term will say; `None` if this node does not know who counts. It can
    /// only find out then who has more.
    pub lists: Option<Lists>,
    /// It takes no words: nothing was promised before, or what was is given up.
    pub is_free: bool,
    is_called: bool,
    pub words: BTreeSet<NodeId>,
    pub refusals: BTreeMap<NodeId, Refusal>,
    began: Millis,
    /// When the cluster last wanted it.
    wanted: Millis,
    asked: Option<Millis>,
    /// Another has a higher word: when to stand again.
    again: Option<Millis>,
}

/// What somebody has who does not give its word.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refusal {
    pub rank: Rank,
    pub is_whole: bool,
}

impl Candidacy {
    /// It need not be a member itself: one that has just been taken off the list may have most,
    /// and then nobody else gets its word.
    pub fn has_enough(&self) -> bool {
        let by_words = |lists: &Lists| lists.are_off() || lists.have_words(&self.words);
        self.lists.as_ref().is_some_and(|lists| self.is_free || by_words(lists))
    }
}

impl Member {
    /// Whether this node stands and has all that it takes, also on its disk.
    #[must_use]
    pub fn is_elected(&self) -> bool {
        let Part::Stands(candidacy) = &self.part else { return false };
        self.has_noted(candidacy.term) && candidacy.has_enough()
    }

    pub(super) fn called_to_stand(
        &mut self,
        now: Millis,
        end: u64,
        is_called: bool,
        out: &mut Vec<Action>,
    ) {
        let founds = matches!(&self.part, Part::Leads(leadership) if leadership.is_first);
        let begins = founds && self.kept().is_none();
        match &mut self.part {
            // Nobody may have what it has begun, and then nobody could give it a word for more.
            _ if begins => {}
            Part::Stands(candidacy) => {
                candidacy.wanted = now;
                candidacy.is_called |= is_called;
                self.pursue(now, end, out);
            }
            _ if self.record.is_some() => self.stand(now, end, is_called, out),
            _ => {}
        }
    }

    /// Begins an attempt, unless it is others' turn.
    pub(super) fn stand(&mut self, now: Millis, end: u64, is_called: bool, out: &mut Vec<Action>) {
        if now < self.quiet_until {
            return;
        }
        // Who is bound although its data say that a promise has ended lacks the start of the next.
        let is_past = |lists: &Lists| lists.are_off() && self.notes.is_bound;
        let lists = self.record.as_ref().map(|it| it.lists.clone()).filter(|it| !is_past(it));
        self.begin(now, lists, false, out);
        if let Part::Stands(candidacy) = &mut self.part {
            candidacy.is_called = is_called;
        }
        self.pursue(now, end, out);
    }

    fn begin(&mut self, now: Millis, lists: Option<Lists>, is_free: bool, out: &mut Vec<Action>) {
        self.leave(out);
        let term = self.next_term();
        // Who does not know who counts only asks who has more: nobody gives it a word, and it has
        // to be free to follow whoever leads already.
        if lists.is_some() {
            self.notes.word = Some(term);
        }
        self.notes.is_bound = true;
        self.part = Part::Stands(Candidacy {
            term,
            lists,
            is_free,
            is_called: true,
            words: self.is_whole.then_some(self.me).into_iter().collect(),
            refusals: BTreeMap::new(),
            began: now,
            wanted: now,
            asked: None,
            again: None,
        });
    }

    /// The shard promises nothing yet, but enough replicas are in step: it can from now on.
    pub(super) fn found(&mut self, now: Millis, end: u64, out: &mut Vec<Action>) {
        let list = self.wanted_list(&List::default());
        if list.members.is_empty() {
            return;
        }
        let lists = match self.facts.electable.is_empty() {
            true => Lists { now: list, next: None },
            false => Lists { now: List::default(), next: Some(list) },
        };
        self.goes_on = true;
        self.begin(now, Some(lists), true, out);
        self.pursue(now, end, out);
    }

    /// Leads with what is here, whatever others have. What counts then begins anew.
    pub(super) fn give_up(&mut self, now: Millis, out: &mut Vec<Action>) {
        self.begin(now, Some(Lists::default()), true, out);
        if !self.facts.owns {
            out.push(Action::Seek);
        }
    }

    /// Takes the next step of an attempt.
    pub(super) fn pursue(&mut self, now: Millis, end: u64, out: &mut Vec<Action>) {
        let owns = self.facts.owns;
        if self.is_elected() {
            out.extend(owns.then_some(Action::Lead));
            return;
        }
        let mine = self.rank_for_words(end);
        let Part::Stands(candidacy) = &mut self.part else { return };
        if !owns && now.since(candidacy.wanted) > WANTED_FOR {
            self.part = Part::Idle;
            return;
        }
        let is_called = candidacy.is_called || owns;
        if candidacy.again.is_some_and(|again| now >= again) {
            return self.stand(now, end, is_called, out);
        }
        if candidacy.is_free {
            return;
        }
        let missing = self.missing_words();
        if self.hand_over(now, mine, &missing, out) {
            return;
        }
        let Part::Stands(candidacy) = &mut self.part else { return };
        if candidacy.asked.is_none_or(|asked| now.since(asked) >= ASK_AGAIN) {
            candidacy.asked = Some(now);
            let letter = Letter::Stand { term: candidacy.term, rank: mine, is_called };
            out.extend(missing.into_iter().map(|to| Action::Tell { to, letter: letter.clone() }));
        }
    }

    /// How far the data are, for others to compare theirs with when they get to read it. Replicas
    /// go on copying meanwhile, but what they have of a term came from who led it: if that is still
    /// here, no other has more of it.
    fn rank_for_words(&self, end: u64) -> Rank {
        let rank = self.rank(end);
        let has_all = self.is_whole && self.led.is_some() && self.led == rank.term;
        if has_all { Rank { offset: u64::MAX, ..rank } } else { rank }
    }

    /// Those whose words this candidate has not.
    pub(super) fn missing_words(&self) -> BTreeSet<NodeId> {
        let Part::Stands(candidacy) = &self.part else { return BTreeSet::new() };
        let mut asked = match &candidacy.lists {
            Some(lists) => lists.members(),
            None => self.facts.peers.iter().map(|peer| peer.id).collect(),
        };
        asked.retain(|id| *id != self.me && !candidacy.words.contains(id));
        asked
    }

    /// Has whoever has most take over, if that is not this node; whether it has.
    fn hand_over(
        &mut self,
        now: Millis,
        mine: Rank,
        missing: &BTreeSet<NodeId>,
        out: &mut Vec<Action>,
    ) -> bool {
        let Part::Stands(candidacy) = &self.part else { return false };
        let refusals = &candidacy.refusals;
        let best = refusals.iter().max_by_key(|(_, refusal)| refusal.rank);
        // Where nobody knows what the data are, length says nothing.
        let is_ahead = |rank: Rank| rank > mine && rank.term.is_some();
        let best = best.filter(|(_, refusal)| is_ahead(refusal.rank));
        let Some((&to, _)) = best else { return false };
        let has_failed =
            |id: &NodeId| self.facts.peers.iter().any(|peer| peer.id == *id && peer.has_failed);
        let is_silent = |id: &&NodeId| !refusals.contains_key(*id) && !has_failed(id);
        let all_answered = missing.iter().find(is_silent).is_none();
        if !all_answered && now.since(candidacy.began) < HAND_OVER_AFTER {
            return false;
        }
        out.push(Action::Tell { to, letter: Letter::TakeOver });
        self.goes_on = false;
        self.part = Part::Idle;
        self.keep_quiet(now);
        true
    }

    /// A member has given its word for a term.
    pub(super) fn has_word(
        &mut self,
        now: Millis,
        end: u64,
        (from, term): (NodeId, Term),
        out: &mut Vec<Action>,
    ) {
        if let Part::Stands(candidacy) = &mut self.part
            && candidacy.term == term
        {
            candidacy.refusals.remove(&from);
            candidacy.words.insert(from);
            self.pursue(now, end, out);
        }
    }

    /// A member does not give its word.
    pub(super) fn refused(
        &mut self,
        now: Millis,
        (from, term): (NodeId, Term),
        word: Option<Term>,
        refusal: Refusal,
    ) {
        let wait = TRY_AGAIN + Millis(self.rng.below(TRY_AGAIN_JITTER));
        if let Part::Stands(candidacy) = &mut self.part
            && candidacy.term == term
            && !candidacy.words.contains(&from)
        {
            candidacy.refusals.insert(from, refusal);
            if word > Some(term) {
                candidacy.again.get_or_insert(now + wait);
            }
        }
    }
}
