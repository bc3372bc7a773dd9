//! Access to a keyspace's slots by number, and iteration over those that are in use.
//!
//! A thread must hold a lane of the keyspace lock, or [`Keyspace::pin_cells`], while it accesses a
//! slot. [`super::Shrinker`] frees cells when no thread holds either.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::cells::Cells;
use super::keyspace::{Keyspace, Place};
use super::slot_store::SlotStore;
use crate::base::Slot;

/// The lock that protects cells for the threads that hold no lane.
#[derive(Default)]
pub(super) struct CellPins {
    lock: RwLock<()>,
    /// Whether a shrinker runs. A temporary keyspace has none, and needs no lanes.
    may_shrink: AtomicBool,
}

/// The lock of one slot.
#[derive(Clone, Copy)]
pub(super) struct SlotLock<'k> {
    cells: &'k Cells,
    slot: Slot,
}

impl<'k> SlotLock<'k> {
    #[inline(always)]
    pub(super) fn lock(self) -> MutexGuard<'k, SlotStore> {
        self.cells.lock(self.slot)
    }

    /// Locks the slot unless that would wait. It may also fail for an empty slot.
    pub(super) fn try_lock(self) -> Option<MutexGuard<'k, SlotStore>> {
        self.cells.try_lock(self.slot)
    }

    /// Locks the slot, even an empty one, unless that would wait.
    pub(super) fn lock_if_free(self) -> Option<MutexGuard<'k, SlotStore>> {
        self.cells.lock_if_free(self.slot)
    }
}

impl Keyspace {
    /// A slot's lock. Changes to its number of keys must be counted, so prefer
    /// [`Keyspace::with_slot`] or [`super::LockedSlots`].
    ///
    /// # Panics
    /// If there is no such database.
    #[inline(always)]
    #[must_use]
    pub(super) fn slot(&self, place: Place) -> SlotLock<'_> {
        debug_assert!(self.are_cells_protected(), "a slot is accessed without the keyspace lock");
        SlotLock { cells: &self.database(place.db).cells, slot: place.slot }
    }

    fn are_cells_protected(&self) -> bool {
        !self.pins.may_shrink.load(Ordering::Relaxed)
            || self.keyspace_lock().is_held()
            || self.pins.lock.is_locked()
    }

    /// Keeps all cells allocated, for a thread that may hold no lane of the keyspace lock.
    pub(super) fn pin_cells(&self) -> RwLockReadGuard<'_, ()> {
        self.pins.lock.read()
    }

    /// Like [`Keyspace::pin_cells`], unless that would wait.
    pub(super) fn try_pin_cells(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.pins.lock.try_read()
    }

    /// Records that a [`super::Shrinker`] runs, so that debug builds check every access to a slot.
    pub(super) fn expect_shrinking(&self) {
        if cfg!(debug_assertions) {
            self.pins.may_shrink.store(true, Ordering::Relaxed);
        }
    }

    /// Excludes [`Keyspace::pin_cells`], unless the cells are pinned now.
    pub(super) fn unpinned_cells(&self) -> Option<RwLockWriteGuard<'_, ()>> {
        self.pins.lock.try_write()
    }

    /// The first slot with keys whose number is at least `from`. It takes no lock, and does not see
    /// a batch's changes until the batch unlocks its slots.
    #[inline]
    #[must_use]
    pub fn next_occupied(&self, db: u8, from: usize) -> Option<Slot> {
        self.allocated(db)?.occupancy(false).next(from)
    }

    /// The slots with keys, ascending, by [`Keyspace::next_occupied`].
    pub(super) fn occupied(&self, db: u8) -> impl Iterator<Item = Slot> {
        self.allocated(db).into_iter().flat_map(|database| database.occupancy(false).iter())
    }

    /// The first of `slots` that may have keys or be locked. Skipping the slots before it has the
    /// same effect as locking each and finding it empty.
    pub(super) fn next_in_use(&self, db: u8, slots: Range<usize>) -> Option<Slot> {
        debug_assert!(self.are_cells_protected(), "a slot is accessed without the keyspace lock");
        self.allocated(db)?.cells.next_in_use(slots)
    }
}
