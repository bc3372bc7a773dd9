//! One numbered database: 16384 slots, each with its lock, and the key counts.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::cells::{Cells, needed_bytes};
use super::counts::KeyCounts;
use super::crowded::CrowdedSlots;
use super::kept::CategoryCounts;
use super::occupancy::Occupancy;
use super::schedule::ExpirySchedule;
use crate::base::{Rng, Slot};

/// The number of random cells that are tried before a slot is drawn from the occupancy bitmap
/// instead. It is enough if one cell in four has keys.
const DRAWS: usize = 8;

/// The number of slots that have keys, and the number that have keys with an expiry. The counters
/// have their own cache lines, because every request reads the fields around them.
#[repr(align(128))]
#[derive(Default)]
struct SlotCounts([AtomicUsize; 2]);

/// The slots of one database, with its key counts and expiry schedule.
#[derive(Default)]
pub(super) struct Database {
    pub cells: Cells,
    pub key_counts: KeyCounts,
    pub categories: CategoryCounts,
    /// The slots that have keys. `expiring` is those that have keys with an expiry.
    occupied: Occupancy,
    expiring: Occupancy,
    slot_counts: SlotCounts,
    pub schedule: ExpirySchedule,
    pub crowded: OnceLock<Box<CrowdedSlots>>,
}

impl Database {
    /// Records whether a slot has keys, and keys with an expiry. The caller holds the slot's lock.
    /// Returns the change in the memory that the database needs for cells.
    pub(super) fn occupy(&self, slot: Slot, keys: bool, expires: bool) -> i64 {
        let counts = self.set_bit(slot, false, keys);
        self.set_bit(slot, true, expires);
        if !keys {
            self.cells.emptied(slot);
        }
        counts.map_or(0, |(old, new)| needed_bytes(new) as i64 - needed_bytes(old) as i64)
    }

    /// Like [`Database::occupy`], for ascending slots that are all empty now.
    pub(super) fn vacate(&self, slots: &[Slot]) -> i64 {
        slots.iter().for_each(|slot| self.cells.emptied(*slot));
        let [occupied, expiring] = &self.slot_counts.0;
        expiring.fetch_sub(self.expiring.remove_all(slots), Ordering::Relaxed);
        let removed = self.occupied.remove_all(slots);
        let old = occupied.fetch_sub(removed, Ordering::Relaxed);
        needed_bytes(old - removed) as i64 - needed_bytes(old) as i64
    }

    /// Sets a slot's bit in one bitmap. Returns the old and new number of slots if the bit changed.
    fn set_bit(&self, slot: Slot, expiring: bool, on: bool) -> Option<(usize, usize)> {
        let slots = self.occupancy(expiring);
        let count = &self.slot_counts.0[usize::from(expiring)];
        if slots.contains(slot) == on {
            return None;
        }
        slots.set(slot, on);
        Some(if on {
            let old = count.fetch_add(1, Ordering::Relaxed);
            (old, old + 1)
        } else {
            let old = count.fetch_sub(1, Ordering::Relaxed);
            (old, old - 1)
        })
    }

    /// The number of slots that have keys or, with `expiring`, keys with an expiry.
    pub(super) fn slot_count(&self, expiring: bool) -> usize {
        self.slot_counts.0[usize::from(expiring)].load(Ordering::Relaxed)
    }

    /// The memory of the cells that no key needs.
    pub(super) fn spare_bytes(&self) -> usize {
        self.cells.spare_bytes(self.slot_count(false))
    }

    /// A uniformly random slot that has keys or, with `expiring`, keys with an expiry.
    pub(super) fn random_slot(&self, expiring: bool, rng: &mut Rng) -> Option<Slot> {
        if self.slot_count(expiring) == 0 {
            return None;
        }
        let slots = self.occupancy(expiring);
        let drawn = (0..DRAWS).find_map(|_| self.cells.draw(rng).filter(|it| slots.contains(*it)));
        drawn.or_else(|| slots.random(self.slot_count(expiring), rng))
    }

    /// Whether the database has far more cells than it needs.
    pub(super) fn is_oversized(&self) -> bool {
        self.cells.is_oversized(self.slot_count(false))
    }

    /// The slots that have keys or, with `expiring`, keys with an expiry.
    pub(super) fn occupancy(&self, expiring: bool) -> &Occupancy {
        if expiring { &self.expiring } else { &self.occupied }
    }

    /// (keys, keys with an expiry). Exact when no thread is writing.
    pub(super) fn counts(&self) -> (usize, usize) {
        self.key_counts.sum()
    }
}
