//! When the slots of a database need the sweep, so that it locks none that do not.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::base::{Millis, Slot};

/// Neighbouring slots that share a time: 2 KB for a database, which stay in every core's cache.
pub(super) const BLOCK: usize = 64;

/// For each block of slots a time before which none of them has anything to do.
///
/// Whoever lets go of a slot notes its time first. The sweep takes a block's time away and then
/// locks each of its slots, which notes theirs again: so a time that was not noted, since an
/// earlier one was there, is not lost.
pub(super) struct Agenda([AtomicU64; Slot::COUNT / BLOCK]);

impl Default for Agenda {
    fn default() -> Agenda {
        Agenda([const { AtomicU64::new(Millis::MAX.0) }; Slot::COUNT / BLOCK])
    }
}

impl Agenda {
    /// The slot has something to do when that time is over. Mostly that is known, and nothing is
    /// written.
    #[inline]
    pub(super) fn note(&self, slot: Slot, due: Millis) {
        let time = &self.0[slot.index() / BLOCK];
        if due.0 < time.load(Ordering::Relaxed) {
            time.fetch_min(due.0, Ordering::Relaxed);
        }
    }

    /// Whether the slot's block is due. Then the caller has to visit all its slots.
    pub(super) fn take(&self, slot: Slot, now: Millis) -> bool {
        let time = &self.0[slot.index() / BLOCK];
        let is_due = Millis(time.load(Ordering::Relaxed)).is_over(now);
        if is_due {
            time.store(Millis::MAX.0, Ordering::Relaxed);
        }
        is_due
    }

    /// All slots are to be visited.
    pub(super) fn fill(&self) {
        self.0.iter().for_each(|time| time.store(0, Ordering::Relaxed));
    }
}
