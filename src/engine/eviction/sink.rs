//! The receiver of evicted keys: it notifies observers, and logs the deletions in batches.

use crate::base::Millis;
use crate::commands::observers;
use crate::config::Settings;
use crate::keyspace::evict::EvictionSink;
use crate::keyspace::{Garbage, Place};
use crate::replication::Journal;
use crate::state::lazyfree::HeldGarbage;
use crate::state::{Server, WorkerStats};

/// The least time between two warnings about evicted keys that may be jobs.
const WARNING_INTERVAL: Millis = Millis(3_600_000);

/// The evictions of one round.
pub(super) struct Sink<'a> {
    pub server: &'a Server,
    pub settings: &'a Settings,
    pub stats: &'a WorkerStats,
    pub journal: &'a mut Journal,
    pub garbage: HeldGarbage<'a>,
    /// The number of evicted keys.
    pub count: usize,
    /// The database of an evicted key without a TTL, if it has a queue.
    pub beside_queue: Option<u8>,
}

impl EvictionSink for Sink<'_> {
    fn evicting(&mut self, place: Place, key: &[u8]) {
        self.count += 1;
        self.stats.by_database.of(place.db).evicted_keys.add(1);
        if self.server.keyspace.hidden_slots().is_whole(place.db) {
            self.stats.by_database.of(place.db).evicted_while_whole.add(1);
        }
        observers::evicted(self.server, self.settings, (place, key), self.journal);
    }

    fn evicting_beside_queue(&mut self, place: Place) {
        self.stats.by_database.of(place.db).evicted_beside_queue.add(1);
        self.beside_queue = Some(place.db);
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

/// Warns that a database has lost a key that its queue may need. The log names no key.
#[cold]
pub(super) fn warn_of_possible_job(server: &Server, db: u8, monotonic_now: Millis) {
    if server.stats.evicted_queue_log.admit_once_in(WARNING_INTERVAL, monotonic_now).is_some() {
        tracing::warn!(
            db,
            "evicted a key without a TTL from a database that has a queue. If such keys are jobs, \
             give the cache another database, or, if every cached key has a TTL, set \
             maxmemory-databases {db} policy=volatile"
        );
    }
}
