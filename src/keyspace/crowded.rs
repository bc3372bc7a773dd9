//! Crowded slots, which hold far more keys than the mean because many keys share a hash tag.
//!
//! A uniform sample of slots would miss most of those keys. So RANDOMKEY and the estimate of the
//! mean TTL visit the crowded slots, and sample only the others.
//!
//! A database has no such set until its first use. From then on, a thread that adds keys to a slot
//! updates the set, and a reader removes the slots that have shrunk. A reader rebuilds the set when
//! the mean has moved too far.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::keyspace::{Keyspace, Place};
use super::occupancy::Occupancy;
use crate::base::Slot;

/// The limit is at least twice the mean plus this number. Keys without a hash tag then crowd fewer
/// than one slot in ten thousand.
const MARGIN: usize = 6;

/// A set that includes every slot of a database with more keys than a limit.
#[derive(Default)]
pub(super) struct CrowdedSlots {
    limit: AtomicUsize,
    pub slots: Occupancy,
}

impl CrowdedSlots {
    /// The most keys that a slot outside the set has.
    pub(super) fn limit(&self) -> usize {
        self.limit.load(Ordering::Relaxed)
    }

    /// Adds or removes a slot that has `len` keys. The caller holds the slot's lock.
    pub(super) fn update(&self, slot: Slot, len: usize) {
        let is_crowded = len > self.limit();
        if is_crowded != self.slots.contains(slot) {
            self.slots.set(slot, is_crowded);
        }
    }
}

impl Keyspace {
    /// The crowded slots of a database whose occupied slots have `mean` keys. It waits for no lock.
    /// O(1), except for a rebuild, which is O(occupied slots).
    pub(super) fn crowded_slots(&self, db: u8, mean: usize) -> &CrowdedSlots {
        let crowded: &CrowdedSlots = self.database(db).crowded.get_or_init(Box::default);
        let least = 2 * mean + MARGIN;
        if !(least..=2 * least).contains(&crowded.limit()) {
            // The extra quarter lets the database grow before the next rebuild.
            crowded.limit.store(least + least / 4, Ordering::Relaxed);
            for slot in self.occupied(db) {
                match self.slot(Place { db, slot }).try_lock() {
                    Some(store) => crowded.update(slot, store.len()),
                    None => crowded.slots.set(slot, true),
                }
            }
        }
        crowded
    }
}
