//! The expiry schedule of a database, which lets active expiry skip slots without locking them.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::base::{Millis, Slot};

/// The number of adjacent slots that share one due time. The schedule of a database then takes 2
/// KB, which stays in every core's cache.
pub(super) const BLOCK: usize = 64;

/// For each block of slots, a time before which none of them needs active expiry.
///
/// A thread records a slot's due time before it unlocks the slot. The sweeper clears a block's time
/// and then locks each of its slots, which records their times again. So a time that was not
/// stored, because the block had an earlier one, is not lost.
pub(super) struct ExpirySchedule([AtomicU64; Slot::COUNT / BLOCK]);

impl Default for ExpirySchedule {
    fn default() -> ExpirySchedule {
        ExpirySchedule([const { AtomicU64::new(Millis::MAX.0) }; Slot::COUNT / BLOCK])
    }
}

impl ExpirySchedule {
    /// Records that the slot needs a visit after `due`. Usually the block has an earlier time, and
    /// nothing is written.
    #[inline]
    pub(super) fn note(&self, slot: Slot, due: Millis) {
        let time = &self.0[slot.index() / BLOCK];
        if due.0 < time.load(Ordering::Relaxed) {
            time.fetch_min(due.0, Ordering::Relaxed);
        }
    }

    /// Whether the slot's block is due. If so, its time is cleared, and the caller must visit all
    /// its slots.
    pub(super) fn take(&self, slot: Slot, now: Millis) -> bool {
        let time = &self.0[slot.index() / BLOCK];
        let is_due = Millis(time.load(Ordering::Relaxed)).is_over(now);
        if is_due {
            time.store(Millis::MAX.0, Ordering::Relaxed);
        }
        is_due
    }

    /// Whether any block is due.
    pub(super) fn is_due(&self, now: Millis) -> bool {
        self.0.iter().any(|time| Millis(time.load(Ordering::Relaxed)).is_over(now))
    }

    /// Marks all slots as due.
    pub(super) fn fill(&self) {
        self.0.iter().for_each(|time| time.store(0, Ordering::Relaxed));
    }
}
