//! The key counts of a database, sharded by thread so that writers share no cache line.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use crate::base::CachePadded;

/// Threads share a shard only if there are more of them than this.
const SHARDS: usize = 128;

thread_local! {
    static OWN_SHARD: Cell<usize> = const { Cell::new(0) };
}

/// Makes the calling thread update the shard that belongs to its lane of the keyspace lock.
#[inline]
pub(super) fn use_shard_of(lane: usize) {
    OWN_SHARD.set(lane % SHARDS);
}

/// The changes that one thread has made. They are negative if it deletes what others have added.
#[derive(Default)]
struct Shard {
    keys: AtomicI64,
    expires: AtomicI64,
    subexpiry: AtomicI64,
}

/// The numbers of keys, of keys with an expiry, and of collections with expiring elements. A shard
/// is allocated when it is first updated.
pub(super) struct KeyCounts {
    shards: [OnceLock<Box<CachePadded<Shard>>>; SHARDS],
    /// No shard from this index on is allocated.
    end: AtomicUsize,
}

impl Default for KeyCounts {
    fn default() -> KeyCounts {
        KeyCounts { shards: [const { OnceLock::new() }; SHARDS], end: AtomicUsize::new(0) }
    }
}

impl KeyCounts {
    #[inline]
    fn own_shard(&self) -> &Shard {
        let index = OWN_SHARD.get();
        self.shards[index].get_or_init(|| {
            self.end.fetch_max(index + 1, Ordering::Relaxed);
            Box::default()
        })
    }

    fn used_shards(&self) -> impl Iterator<Item = &Shard> {
        let used = &self.shards[..self.end.load(Ordering::Relaxed)];
        used.iter().filter_map(OnceLock::get).map(|shard| -> &Shard { shard })
    }

    pub(super) fn add_subexpiry(&self, change: i64) {
        self.own_shard().subexpiry.fetch_add(change, Ordering::Relaxed);
    }

    /// The number of collections with expiring elements. Exact when no thread is writing.
    pub(super) fn subexpiry(&self) -> usize {
        let counts = self.used_shards().map(|shard| shard.subexpiry.load(Ordering::Relaxed));
        usize::try_from(counts.sum::<i64>()).unwrap_or(0)
    }

    #[inline]
    pub(super) fn add(&self, keys: i64, expires: i64) {
        let shard = self.own_shard();
        if keys != 0 {
            shard.keys.fetch_add(keys, Ordering::Relaxed);
        }
        if expires != 0 {
            shard.expires.fetch_add(expires, Ordering::Relaxed);
        }
    }

    /// (keys, keys with an expiry). Exact when no thread is writing.
    pub(super) fn sum(&self) -> (usize, usize) {
        let (mut keys, mut expires) = (0, 0);
        for shard in self.used_shards() {
            keys += shard.keys.load(Ordering::Relaxed);
            expires += shard.expires.load(Ordering::Relaxed);
        }
        (usize::try_from(keys).unwrap_or(0), usize::try_from(expires).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::lock::KeyspaceLock;

    #[test]
    fn each_lane_updates_its_own_shard_and_the_sum_covers_all() {
        let (counts, lock) = (KeyCounts::default(), KeyspaceLock::new(SHARDS + 2));
        for (lane, keys, expires) in [(5, 10, 4), (SHARDS - 1, -3, -1), (SHARDS + 1, 1, 0)] {
            let _guard = lock.enter(lane, false);
            counts.add(keys, expires);
        }
        assert_eq!(counts.sum(), (8, 3));
        let used = (0..SHARDS).filter(|index| counts.shards[*index].get().is_some());
        assert_eq!(used.collect::<Vec<_>>(), [1, 5, SHARDS - 1]);
    }
}
