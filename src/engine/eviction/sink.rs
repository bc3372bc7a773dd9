//! The receiver of evicted keys: it notifies observers, and logs the deletions in batches.

use crate::commands::observers;
use crate::config::Settings;
use crate::keyspace::evict::EvictionSink;
use crate::keyspace::{Garbage, Place};
use crate::replication::Journal;
use crate::state::Server;
use crate::state::lazyfree::HeldGarbage;

/// The evictions of one round.
pub(super) struct Sink<'a> {
    pub server: &'a Server,
    pub settings: &'a Settings,
    pub journal: &'a mut Journal,
    pub garbage: HeldGarbage<'a>,
    /// The number of evicted keys.
    pub count: usize,
}

impl EvictionSink for Sink<'_> {
    fn evicting(&mut self, place: Place, key: &[u8]) {
        self.count += 1;
        observers::evicted(self.server, self.settings, (place, key), self.journal);
    }

    fn unlocking(&mut self) {
        if !self.journal.is_empty() {
            self.server.log.append(self.journal);
            self.journal.clear();
        }
    }

    fn garbage(&mut self, value: Garbage) {
        self.garbage.push(value);
    }
}
