//! How a member follows, and what it acknowledges.

use super::{Member, Part};
use crate::base::NodeId;
use crate::shard::{Record, Term};

/// A node that wants to be followed leads a lower term than this one has followed or given its word
/// to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node has voted in a higher term, or the primary's term is implausible")]
pub struct Overtaken;

impl Member {
    /// What a primary is told when this node asks to follow it; `None` if nothing is promised nor,
    /// as `is_wanted` says, is to be.
    #[must_use]
    pub fn introduces_itself(&self, is_wanted: bool) -> Option<(NodeId, Option<Term>)> {
        (is_wanted || self.notes.is_bound).then_some((self.me, self.notes.word))
    }

    /// Somebody has said whom to follow, whatever that one promises.
    pub fn is_sent_to_follow(&mut self) {
        self.is_sent = true;
    }

    /// Whether to follow a primary that promises nothing and knows of no term above `word`. One
    /// that has never heard of what was promised here has lost its data with its notes.
    #[must_use]
    pub fn trusts(&self, word: Option<Term>) -> bool {
        !self.notes.is_bound || self.is_sent || word >= self.notes.word
    }

    /// A primary is about to be followed. `led`: its term, and how far its log goes; `None` if it
    /// promises nothing. Wait for [`Member::is_noted`] then.
    ///
    /// # Errors
    /// [`Overtaken`]: it may not be followed.
    pub fn follow(&mut self, led: Option<(Term, u64)>) -> Result<(), Overtaken> {
        let Some((term, goal)) = led else {
            self.notes.is_bound = false;
            (self.record, self.is_whole) = (None, false);
            (self.part, self.has_linked, self.is_sent) = (Part::Idle, true, false);
            return Ok(());
        };
        if Some(term) < self.notes.word || !self.is_plausible(term) {
            return Err(Overtaken);
        }
        self.notes.word = Some(term);
        self.notes.is_bound = true;
        self.seen = self.seen.max(term.number);
        self.part = Part::Follows { term, goal };
        (self.has_linked, self.goes_on, self.is_called) = (true, false, false);
        self.is_sent = false;
        Ok(())
    }

    /// Whether what a restart may not forget is on the disk.
    #[must_use]
    pub fn is_noted(&self) -> bool {
        self.noted == self.notes
    }

    /// The primary's stream goes on where the data here end.
    pub fn resumed(&mut self) {
        self.tip = None;
    }

    /// The data here are about to be replaced by those of the primary.
    pub fn starts_over(&mut self) {
        // It may have begun to stand while they were on their way, with words for the old ones.
        if matches!(self.part, Part::Stands(_)) {
            self.part = Part::Idle;
        }
        (self.record, self.is_whole, self.tip) = (None, false, None);
        self.led = None;
    }

    /// A record has come with the primary's stream.
    pub fn take(&mut self, record: Record) {
        if !self.is_plausible(record.term) {
            return;
        }
        self.seen = self.seen.max(record.term.number);
        // Who catches up gets the end of an earlier promise, too.
        let is_past = matches!(self.part, Part::Follows { term, .. } if record.term < term);
        if record.lists.are_off() && !is_past {
            self.notes.is_bound = false;
        }
        self.record = Some(record);
    }

    /// Whether this node acknowledges what it has, which goes up to `end`.
    ///
    /// # Errors
    /// [`Overtaken`]: it follows that primary no longer.
    pub fn acknowledges(&mut self, end: u64) -> Result<bool, Overtaken> {
        self.recover(end);
        if self.may_acknowledge() { Ok(self.retired.is_none()) } else { Err(Overtaken) }
    }

    fn may_acknowledge(&self) -> bool {
        let Part::Follows { term, .. } = self.part else {
            // A primary that begins to promise something has to be asked for its term.
            let is_off = |record: &Record| record.lists.are_off();
            return !self.notes.is_bound && self.record.as_ref().is_none_or(is_off);
        };
        // What a later term has written is acknowledged on a link that was opened in it.
        let is_of_term = self.record.as_ref().is_none_or(|record| record.term <= term);
        is_of_term && self.has_noted(term)
    }

    /// Who has lost something has it again when it has got to where its primary was.
    pub(super) fn recover(&mut self, end: u64) {
        if let Part::Follows { goal, .. } = self.part {
            self.is_whole |= end >= goal && self.record.is_some();
        }
    }
}
