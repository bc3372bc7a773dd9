//! The length of a tick, the unit of the adaptive policies' logical time.
//!
//! A tick normally needs both accesses and insertions. So a scan ages the other keys little, and
//! time passes slowly in a cache that takes no new keys.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use crate::base::CachePadded;

/// A tick needs one access per this many keys, and insertions of `1 / LIMIT_PARTS` of the limit.
const KEYS_PER_ACCESS: u64 = 64;
pub(super) const LIMIT_PARTS: u64 = 4096;
/// Insertions of `1 / LIMIT_PARTS_ALONE` of the limit end a tick by themselves. Otherwise a few
/// large keys could fill the cache while they are all still protected from eviction as new keys.
const LIMIT_PARTS_ALONE: u64 = 16;
/// Accesses alone end a tick once there is one per key and at least this many in all, so that the
/// estimator sees reads.
const ACCESSES_ALONE_MIN: u64 = 1 << 16;

/// The progress of the current tick.
#[derive(Default)]
pub(super) struct Ticker {
    pub limit: AtomicU64,
    /// The number of keys at the start of the tick.
    pub keys: AtomicU64,
    pub is_due: AtomicBool,
    /// Accesses and inserted bytes.
    progress: CachePadded<(AtomicU64, AtomicU64)>,
}

impl Ticker {
    pub(super) fn add(&self, accesses: u64, bytes: u64) {
        let add = |sum: &AtomicU64, more| sum.fetch_add(more, Relaxed).saturating_add(more);
        let sums = &*self.progress;
        let accesses = add(&sums.0, accesses);
        let bytes = add(&sums.1, bytes);
        let keys = self.keys.load(Relaxed);
        let limit = self.limit.load(Relaxed);
        if (accesses >= keys / KEYS_PER_ACCESS && bytes >= limit / LIMIT_PARTS)
            || accesses >= keys.max(ACCESSES_ALONE_MIN)
            || bytes >= limit / LIMIT_PARTS_ALONE
        {
            self.is_due.store(true, Relaxed);
        }
    }

    /// Starts the next tick. Returns the accesses of the one that has ended.
    pub(super) fn restart(&self, keys: u64) -> u64 {
        let (accesses, bytes) = &*self.progress;
        self.keys.store(keys, Relaxed);
        bytes.store(0, Relaxed);
        let accesses = accesses.swap(0, Relaxed);
        self.is_due.store(false, Relaxed);
        accesses
    }
}
