//! Detection of small databases that are busy enough to justify the 1 MB array of cells.
//!
//! A pool with thousands of cells adds two cache misses to a request, and its cells cannot be
//! prefetched. Each thread therefore samples its slot locks, and the background thread moves a few
//! databases with many samples to the array until they are idle again.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use super::sparse::CELLS_MAX;
use crate::keyspace::keyspace::Keyspace;

/// A thread samples one in this many of its slot locks. It is prime, so that the samples do not
/// always hit the same step of a repeated sequence.
pub(super) const LOCKS_PER_SAMPLE: u32 = if cfg!(test) { 61 } else { 4093 };
/// A database with this many samples is busy: about 160,000 locks a second, or a burst of 200,000.
/// Loading a small database takes far fewer.
pub(super) const BUSY_SAMPLES: u32 = 48;
/// Each tick discards `1 / DECAY` of the samples, rounded up.
const DECAY: u32 = 16;
/// With fewer occupied slots, a database keeps its pool, which fits in the CPU cache. A busy
/// database returns to the pool at half as many, for example after a flush.
pub(super) const OCCUPIED_MIN: usize = if cfg!(test) { 16 } else { 1024 };
/// The number of small databases that may have an array. Under `maxmemory` it is one, because the
/// array is exempt from the limit.
pub(super) const ARRAYS_MAX: usize = 4;

thread_local! {
    static UNTIL_SAMPLE: Cell<u32> = const { Cell::new(LOCKS_PER_SAMPLE) };
}

/// How often a database's slots were locked recently. It has its own cache lines, because every
/// request reads the fields around it.
#[repr(align(128))]
#[derive(Default)]
pub(super) struct Activity {
    samples: AtomicU32,
    keeps_array: AtomicBool,
}

impl Activity {
    #[inline(always)]
    pub(super) fn count_lock(&self) {
        match UNTIL_SAMPLE.get().wrapping_sub(1) {
            0 => self.sample(),
            remaining => UNTIL_SAMPLE.set(remaining),
        }
    }

    #[cold]
    fn sample(&self) {
        UNTIL_SAMPLE.set(LOCKS_PER_SAMPLE);
        self.samples.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether the database keeps the array because it is busy.
    pub(super) fn keeps_array(&self) -> bool {
        self.keeps_array.load(Ordering::Relaxed)
    }

    /// Ages the samples by one tick. Returns whether the database should have the array.
    fn tick(&self, occupied: usize) -> bool {
        let samples = self.samples.load(Ordering::Relaxed);
        self.samples.fetch_sub(samples.div_ceil(DECAY), Ordering::Relaxed);
        let (samples_min, occupied_min) = match self.keeps_array() {
            true => (1, OCCUPIED_MIN / 2),
            false => (BUSY_SAMPLES, OCCUPIED_MIN),
        };
        samples >= samples_min && (occupied_min..=CELLS_MAX).contains(&occupied)
    }
}

/// Moves the busy small databases to the array, and releases the idle ones for shrinking.
pub(super) fn expand_busy(keyspace: &Keyspace) {
    let mut arrays = if keyspace.accounting().is_on() { 1 } else { ARRAYS_MAX };
    // Those that have an array come first, so that busy databases do not displace each other.
    let mut databases: Vec<_> = keyspace.allocated_databases().collect();
    databases.sort_by_key(|database| !database.cells.activity.keeps_array());
    for database in databases {
        let activity = &database.cells.activity;
        let keeps_array = activity.tick(database.slot_count(false)) && arrays > 0;
        activity.keeps_array.store(keeps_array, Ordering::Relaxed);
        if keeps_array {
            arrays -= 1;
            let _pin = keyspace.pin_cells();
            database.cells.expand();
        }
    }
}
