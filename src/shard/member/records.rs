//! Records: entries of other protocols in the log of an active group.

use super::Member;
use crate::shard::{Log, Term};

impl Member {
    /// Appends a record, if this node leads an active group. Returns its term and the offset just
    /// after the record. The record is committed once the commit offset of that term reaches it.
    pub fn append_record(&mut self, text: &str, log: &mut dyn Log) -> Option<(Term, u64)> {
        let term = self.leader_term().filter(|_| self.active_group().is_some())?;
        Some((term, log.append_record(text)))
    }

    /// Applies a record from the primary's stream.
    pub(super) fn on_record(&mut self, text: &str) {
        tracing::debug!(member = %self.me, text, "shard record received");
    }
}
