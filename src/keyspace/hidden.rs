//! Hidden keys, which clients must not see or count: those of an unfinished import, and those that
//! a move of their database has left on a node that does not own them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::keyspace::Place;
use super::occupancy::Occupancy;
use super::slot_store::SlotStore;
use crate::base::{DatabaseSet, Places, Slot, SlotSet};

/// The hidden places, with key counts that can be read without the slots' locks.
#[derive(Default)]
pub struct HiddenSlots {
    /// The routing slots that are hidden in every database.
    arriving: Occupancy,
    /// The routing slots that are hidden in `foreign_databases`.
    foreign: Occupancy,
    foreign_databases: Databases,
    whole: Databases,
    is_any: AtomicBool,
    /// The last recorded counts of the hidden slots that have keys.
    counts: Mutex<BTreeMap<Place, HiddenCounts>>,
    /// The hashes of the keys that were evicted from hidden slots. The import's later changes to
    /// such a key must not be applied, because they would build on a missing value.
    evicted: Mutex<BTreeSet<(Place, u64)>>,
}

/// A set of databases that threads read without a lock.
struct Databases([AtomicBool; 256]);

/// The numbers of hidden keys.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HiddenCounts {
    pub keys: usize,
    /// The keys with an expiry.
    pub expires: usize,
    /// The collections with expiring elements.
    pub subexpiry: usize,
}

impl Default for Databases {
    fn default() -> Databases {
        Databases([const { AtomicBool::new(false) }; 256])
    }
}

impl Databases {
    #[inline]
    fn contains(&self, db: u8) -> bool {
        self.0[usize::from(db)].load(Ordering::Relaxed)
    }

    fn replace(&self, set: DatabaseSet) {
        for db in (0..=u8::MAX).filter(|db| set.contains(*db) != self.contains(*db)) {
            self.0[usize::from(db)].store(set.contains(db), Ordering::Relaxed);
        }
    }
}

fn replace_slots(known: &Occupancy, slots: &SlotSet) {
    for slot in Slot::all().filter(|slot| slots.contains(*slot) != known.contains(*slot)) {
        known.set(slot, slots.contains(slot));
    }
}

impl HiddenSlots {
    /// Hides exactly the `arriving` routing slots and the `foreign` places from now on.
    pub(super) fn replace(&self, arriving: &SlotSet, foreign: &Places) {
        self.whole.replace(foreign.whole);
        let is_any = !(arriving.is_empty() && foreign.databases.is_empty());
        if !is_any && !self.is_any.load(Ordering::Relaxed) {
            return;
        }
        let mut counts = self.counts.lock();
        replace_slots(&self.arriving, arriving);
        replace_slots(&self.foreign, &foreign.slots);
        self.foreign_databases.replace(foreign.databases);
        self.is_any.store(is_any, Ordering::Release);
        counts.retain(|place, _| self.contains(*place));
        drop(counts);
        self.evicted.lock().retain(|(place, _)| self.contains(*place));
    }

    /// Records whether a key is missing because it was evicted, if its slot is hidden. The caller
    /// holds the slot's lock.
    #[inline]
    pub fn set_evicted(&self, place: Place, hash: u64, is_evicted: bool) {
        if self.contains(place) {
            let mut evicted = self.evicted.lock();
            match is_evicted {
                true => evicted.insert((place, hash)),
                false => evicted.remove(&(place, hash)),
            };
        }
    }

    /// Whether a key with a hash in this range was evicted from a hidden slot.
    pub fn was_evicted(&self, place: Place, hashes: RangeInclusive<u64>) -> bool {
        let range = (place, *hashes.start())..=(place, *hashes.end());
        self.evicted.lock().range(range).next().is_some()
    }

    /// Whether a hidden key of this database was evicted.
    pub fn has_evicted(&self, db: u8) -> bool {
        self.evicted.lock().iter().any(|(place, _)| place.db == db)
    }

    /// Forgets the evictions in places whose import begins.
    pub fn forget_evicted(&self, places: &Places) {
        self.evicted.lock().retain(|(place, _)| !places.contains(place.db, place.slot));
    }

    #[inline]
    pub(super) fn contains(&self, place: Place) -> bool {
        self.is_any.load(Ordering::Relaxed)
            && (self.arriving.contains(self.routing_slot(place)) || self.is_foreign(place))
    }

    #[inline]
    pub(super) fn is_any(&self) -> bool {
        self.is_any.load(Ordering::Acquire)
    }

    /// Whether a move of its database has brought or left the keys of a place.
    pub(super) fn is_foreign(&self, place: Place) -> bool {
        self.foreign_databases.contains(place.db) && self.foreign.contains(self.routing_slot(place))
    }

    /// Whether a database is moving, or has keys here that its last move has left.
    pub fn has_foreign_keys(&self) -> bool {
        (0..=u8::MAX).any(|db| self.foreign_databases.contains(db))
    }

    #[inline]
    pub fn is_whole(&self, db: u8) -> bool {
        self.whole.contains(db)
    }

    fn routing_slot(&self, place: Place) -> Slot {
        if self.is_whole(place.db) { Slot::HOME } else { place.slot }
    }

    /// Records the counts of a hidden slot. The caller holds its lock.
    #[cold]
    pub(super) fn record(&self, place: Place, store: &SlotStore) {
        let mut counts = self.counts.lock();
        // The slot may have been shown since the caller looked.
        if store.is_empty() || !self.contains(place) {
            counts.remove(&place);
            return;
        }
        let subexpiry = store.subexpiry() as usize;
        let current = HiddenCounts { keys: store.len(), expires: store.expires(), subexpiry };
        counts.insert(place, current);
    }

    /// The counts of a database's hidden slots together, as last recorded.
    pub(super) fn counts(&self, db: u8) -> HiddenCounts {
        let mut sum = HiddenCounts::default();
        if self.is_any() {
            for (_, counts) in self.counts.lock().iter().filter(|(place, _)| place.db == db) {
                sum.keys += counts.keys;
                sum.expires += counts.expires;
                sum.subexpiry += counts.subexpiry;
            }
        }
        sum
    }
}
