//! Records: entries of other protocols in the log of an active group. They hold the slot state.

use std::sync::Arc;

use super::Member;
use crate::shard::slots::{SlotEntry, SlotState, SlotStatus};
use crate::shard::{Log, Term};

impl Member {
    /// Appends a record, if this node leads an active group. Returns its term and the offset just
    /// after the record. The record is committed once the commit offset of that term reaches it.
    pub fn append_record(&mut self, text: &str, log: &mut dyn Log) -> Option<(Term, u64)> {
        Some((self.active_term()?, log.append_record(text)))
    }

    /// The term in which this node leads an active group.
    fn active_term(&self) -> Option<Term> {
        self.leader_term().filter(|_| self.active_group().is_some())
    }

    /// Applies a record from the primary's stream.
    pub(super) fn on_record(&mut self, text: &str) {
        match text.parse() {
            Ok(entry) if self.version >= 2 => self.slots.apply(&entry),
            Ok(_) => {}
            Err(_) => tracing::warn!("cannot parse a shard record: written by a later version"),
        }
    }

    /// The slot state at the end of the log, if the active group has one.
    #[must_use]
    pub fn slot_state(&self) -> Option<&Arc<SlotState>> {
        self.slots.state().filter(|state| Some(state.group) == self.active_group())
    }

    /// Appends a slot entry, unless this node has stopped leading in `term`.
    pub(super) fn append_slots(
        &mut self,
        (term, ticket): (Term, u64),
        entry: &SlotEntry,
        log: &mut dyn Log,
    ) {
        let may_append = self.active_term() == Some(term);
        let appended = may_append.then(|| (term, log.append_record(&entry.to_string())));
        self.slots.on_request(ticket, entry, appended);
    }

    /// Appends the whole slot state for a replica that may not have seen the earlier entries.
    pub(super) fn repeat_slot_state(&mut self, log: &mut dyn Log) {
        if let Some(state) = self.slot_state().filter(|_| self.active_term().is_some()) {
            log.append_record(&SlotEntry::State(Box::new(SlotState::clone(state))).to_string());
        }
    }

    /// Returns whether a slot entry has been committed since the last call or step. The host should
    /// then step the member at once, because clients may be waiting for the entry.
    pub fn commit_slots(&mut self) -> bool {
        self.slots.has_uncommitted()
            && (self.leader_term().zip(self.commit_offset()))
                .is_some_and(|(term, offset)| self.slots.commit(term, offset))
    }

    pub(super) fn slot_status(&mut self) -> SlotStatus {
        self.commit_slots();
        let mut lists = self.entry.iter().flat_map(|entry| entry.lists.all());
        let is_guaranteed =
            self.leader_term().is_some() && lists.all(|list| !list.members.is_empty());
        self.slots.status(self.active_group(), self.active_term(), is_guaranteed)
    }
}
