//! Hidden slots: those of an unfinished import, whose keys clients must not see or count.
//!
//! Only a cluster node hides slots, and it has one database.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use parking_lot::Mutex;

use super::occupancy::Occupancy;
use super::slot_store::SlotStore;
use crate::base::{Slot, SlotSet};

/// The set of hidden slots, with key counts that can be read without the slots' locks.
#[derive(Default)]
pub struct HiddenSlots {
    slots: Occupancy,
    is_any: AtomicBool,
    /// For each slot, the last recorded [`SlotStore::counts`]. Allocated when the first slot is
    /// hidden.
    counts: OnceLock<Box<[[AtomicU32; 3]]>>,
    /// The hashes of the keys that were evicted from hidden slots. The import's later changes to
    /// such a key must not be applied, because they would build on a missing value.
    evicted: Mutex<BTreeSet<(Slot, u64)>>,
}

impl HiddenSlots {
    /// Hides exactly these slots from now on.
    pub(super) fn replace(&self, slots: &SlotSet) {
        if slots.is_empty() && !self.is_any.load(Ordering::Relaxed) {
            return;
        }
        let has_shown_any = self.iter().any(|slot| !slots.contains(slot));
        let counts = self.counts.get_or_init(|| Slot::all().map(|_| Default::default()).collect());
        for slot in Slot::all().filter(|slot| slots.contains(*slot) != self.slots.contains(*slot)) {
            counts[slot.index()].iter().for_each(|count| count.store(0, Ordering::Relaxed));
            self.slots.set(slot, slots.contains(slot));
        }
        self.is_any.store(!slots.is_empty(), Ordering::Release);
        let mut evicted = self.evicted.lock();
        if slots.is_empty() {
            evicted.clear();
        } else if has_shown_any {
            evicted.retain(|(slot, _)| slots.contains(*slot));
        }
    }

    /// Records whether a key is missing because it was evicted, if its slot is hidden. The caller
    /// holds the slot's lock.
    #[inline]
    pub fn set_evicted(&self, slot: Slot, hash: u64, is_evicted: bool) {
        if self.contains(slot) {
            let mut evicted = self.evicted.lock();
            match is_evicted {
                true => evicted.insert((slot, hash)),
                false => evicted.remove(&(slot, hash)),
            };
        }
    }

    /// Whether a key with a hash in this range was evicted from a hidden slot.
    pub fn was_evicted(&self, slot: Slot, hashes: RangeInclusive<u64>) -> bool {
        self.evicted.lock().range((slot, *hashes.start())..=(slot, *hashes.end())).next().is_some()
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
            let values = [store.len() as u32, store.expires() as u32, store.subexpiry()];
            for (count, value) in counts[slot.index()].iter().zip(values) {
                count.store(value, Ordering::Relaxed);
            }
        }
    }

    /// (keys, keys with an expiry) of a hidden slot, as last recorded.
    pub(super) fn counts(&self, slot: Slot) -> (usize, usize) {
        (self.recorded(slot, 0), self.recorded(slot, 1))
    }

    /// The number of a hidden slot's collections with expiring elements, as last recorded.
    pub(super) fn subexpiry(&self, slot: Slot) -> usize {
        self.recorded(slot, 2)
    }

    fn recorded(&self, slot: Slot, index: usize) -> usize {
        self.counts.get().map_or(0, |all| all[slot.index()][index].load(Ordering::Relaxed) as usize)
    }
}
