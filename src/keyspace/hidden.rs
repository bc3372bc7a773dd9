//! Hidden slots: those of an unfinished import, whose keys clients must not see or count.
//!
//! Only a cluster node hides slots, and it has one database.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::occupancy::Occupancy;
use super::slot_store::SlotStore;
use crate::base::{Slot, SlotSet};

/// The set of hidden slots, with key counts that can be read without the slots' locks.
#[derive(Default)]
pub(super) struct HiddenSlots {
    slots: Occupancy,
    is_any: AtomicBool,
    /// For each slot, the last recorded counts: keys in the upper half, keys with an expiry in the
    /// lower. Allocated when the first slot is hidden.
    counts: OnceLock<Box<[AtomicU64]>>,
}

impl HiddenSlots {
    /// Hides exactly these slots from now on.
    pub(super) fn replace(&self, slots: &SlotSet) {
        if slots.is_empty() && !self.is_any.load(Ordering::Relaxed) {
            return;
        }
        let counts = self.counts.get_or_init(|| Slot::all().map(|_| AtomicU64::new(0)).collect());
        for slot in Slot::all().filter(|slot| slots.contains(*slot) != self.slots.contains(*slot)) {
            counts[slot.index()].store(0, Ordering::Relaxed);
            self.slots.set(slot, slots.contains(slot));
        }
        self.is_any.store(!slots.is_empty(), Ordering::Release);
    }

    #[inline]
    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.is_any.load(Ordering::Relaxed) && self.slots.contains(slot)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Slot> {
        self.is_any.load(Ordering::Acquire).then(|| self.slots.iter()).into_iter().flatten()
    }

    /// Records the counts of a hidden slot. The caller holds its lock.
    #[cold]
    pub(super) fn record(&self, slot: Slot, store: &SlotStore) {
        if let Some(counts) = self.counts.get() {
            let packed = (store.len() as u64) << 32 | store.expires() as u64;
            counts[slot.index()].store(packed, Ordering::Relaxed);
        }
    }

    /// (keys, keys with an expiry) of a hidden slot, as last recorded.
    pub(super) fn counts(&self, slot: Slot) -> (usize, usize) {
        let packed = self.counts.get().map_or(0, |all| all[slot.index()].load(Ordering::Relaxed));
        ((packed >> 32) as usize, packed as u32 as usize)
    }
}
