//! The choice of a database in proportion to its number of keys.

use crate::base::Rng;
use crate::keyspace::keyspace::Keyspace;

/// The keys are counted again after this many draws for each database that had keys, so that a
/// draw costs about the same with any number of databases.
const DRAWS_PER_DATABASE: usize = 16;
/// Counting reads a cache line of each thread, so the interval is at least this many draws per
/// thread.
const DRAWS_PER_THREAD: usize = 4;

/// The recent key counts of the databases that have keys.
#[derive(Default)]
pub(super) struct DatabaseWeights {
    /// Each database with the sum of its count and the counts before it.
    sums: Vec<(u8, u64)>,
    draws_left: usize,
}

impl DatabaseWeights {
    /// The database of a random key or, with `expiring`, of a random key with an expiry. The
    /// database may have been emptied since it was counted.
    pub(super) fn draw(
        &mut self,
        keyspace: &Keyspace,
        expiring: bool,
        rng: &mut Rng,
    ) -> Option<u8> {
        if self.draws_left == 0 {
            self.count(keyspace, expiring);
        }
        self.draws_left = self.draws_left.saturating_sub(1);
        let &(_, total) = self.sums.last()?;
        let point = if self.sums.len() > 1 { rng.below(total) } else { 0 };
        self.sums.get(self.sums.partition_point(|(_, sum)| *sum <= point)).map(|(db, _)| *db)
    }

    /// The number of databases that had keys when they were counted.
    pub(super) fn databases(&self) -> usize {
        self.sums.len()
    }

    /// The number of keys when they were counted.
    pub(super) fn keys(&self) -> usize {
        self.sums.last().map_or(0, |(_, sum)| *sum as usize)
    }

    fn count(&mut self, keyspace: &Keyspace, expiring: bool) {
        self.sums.clear();
        let mut sum = 0;
        for db in keyspace.database_numbers() {
            let (keys, expires) = keyspace.counts(db);
            let count = if expiring { expires } else { keys };
            if count > 0 {
                sum += count as u64;
                self.sums.push((db, sum));
            }
        }
        let threads = keyspace.keyspace_lock().threads();
        self.draws_left = self.sums.len() * DRAWS_PER_DATABASE.max(threads * DRAWS_PER_THREAD);
    }
}
