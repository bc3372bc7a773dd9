//! The counters of each database. They stay with the database's number when SWAPDB swaps its keys.

use super::stats::{Counter, Stats};
use crate::keyspace::Counters;

/// One thread's counters for one database.
#[derive(Debug, Default)]
pub struct DatabaseCounters {
    pub hits: Counter,
    pub misses: Counter,
    pub evicted_keys: Counter,
    pub expired_keys: Counter,
    /// The commands that got OOM, from the database's limit or from `maxmemory`.
    pub rejected_writes: Counter,
    /// The evicted keys without a TTL, while the database had a queue.
    pub evicted_beside_queue: Counter,
    /// The keys that were evicted while the database was whole.
    pub evicted_while_whole: Counter,
}

/// A selection of one counter.
pub type DatabaseCounter = fn(&DatabaseCounters) -> &Counter;

impl DatabaseCounters {
    /// Adds what a batch's lookups have counted.
    #[inline]
    pub fn add(&self, counters: &Counters) {
        self.hits.add(counters.hits);
        self.misses.add(counters.misses);
        self.expired_keys.add(counters.expired);
    }
}

/// One thread's counters for each database number.
#[derive(Debug)]
pub struct ByDatabase([DatabaseCounters; 1 << u8::BITS]);

impl Default for ByDatabase {
    fn default() -> ByDatabase {
        ByDatabase(std::array::from_fn(|_| DatabaseCounters::default()))
    }
}

impl ByDatabase {
    #[inline]
    #[must_use]
    pub fn of(&self, db: u8) -> &DatabaseCounters {
        &self.0[usize::from(db)]
    }

    /// Resets one counter of each database.
    pub fn reset(&self, counter: DatabaseCounter) {
        self.0.iter().for_each(|counters| counter(counters).reset());
    }
}

impl Stats {
    /// A counter of one database, summed over all threads.
    #[must_use]
    pub fn of_database(&self, db: u8, counter: DatabaseCounter) -> u64 {
        self.sum(|worker| counter(worker.by_database.of(db)))
    }
}
