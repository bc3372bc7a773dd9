//! The cells of a database. A cell is one slot's lock and table, in one cache line.
//!
//! A small database has cells only for the slots that have keys or are locked ([`sparse`]). When it
//! needs more than [`sparse::CELLS_MAX`], it moves to an array with a cell for every slot, which
//! takes 1 MB and needs no lookup. No thread waits for that move: a cell that is locked at the time
//! moves later. A busy database also moves there ([`activity`]). [`Cells::shrink`] frees the cells
//! that a database no longer needs.
//!
//! Removing a key frees no cell. So only [`needed_bytes`] counts toward `maxmemory`, and the
//! remainder ([`Cells::spare_bytes`]) is exempt until the database is shrunk.
#![expect(unsafe_code, reason = "the exclusive keyspace lock guards the freeing of cells")]

mod activity;
mod sparse;

use std::cell::UnsafeCell;
use std::ops::Range;
use std::ptr;
use std::sync::atomic::{AtomicPtr, AtomicUsize, Ordering};

use activity::Activity;
use parking_lot::{Mutex, MutexGuard};
use sparse::{Array, Sparse};

use super::slot_store::SlotStore;
use crate::base::{Rng, Slot};
use crate::types::compact::prefetch;

/// The array is freed when at most this many slots have keys. The distance to the size at which it
/// is allocated keeps a database from moving back and forth.
const OCCUPIED_MIN: usize = sparse::CELLS_MAX / 6 * 5;
/// A small database keeps this many spare cells, and one more for every four slots that have keys.
const SPARE_CELLS: usize = if cfg!(test) { 8 } else { 128 };

/// The memory that the cells of `occupied` slots take as a pool or as the array, whichever is less.
pub(super) fn needed_bytes(occupied: usize) -> usize {
    sparse::pool_bytes(occupied).min(size_of::<Array>())
}

/// A slot with its lock. It fills exactly one cache line, which avoids false sharing.
#[repr(align(64))]
#[derive(Default)]
struct Cell(Mutex<SlotStore>);

const _: () = assert!(size_of::<Cell>() == 64);

/// The cells of one database.
#[derive(Default)]
pub(super) struct Cells {
    /// The array that `sparse` owns, once every slot has moved there. Null until then.
    dense: AtomicPtr<Array>,
    sparse: UnsafeCell<Sparse>,
    /// A copy of [`Sparse::bytes`] that can be read without the keyspace lock.
    bytes: AtomicUsize,
    activity: Activity,
}

// SAFETY: `Sparse` is `Sync`. Only `shrink` mutates it, and its caller excludes all other access.
unsafe impl Sync for Cells {}

impl Cells {
    #[inline]
    fn dense(&self) -> Option<&Array> {
        // SAFETY: the pointer is null or refers to the array, which only `shrink` frees, after
        // clearing the pointer and while no reference exists.
        unsafe { self.dense.load(Ordering::Acquire).as_ref() }
    }

    #[inline]
    fn sparse(&self) -> &Sparse {
        // SAFETY: only `shrink` borrows it mutably, while no other reference exists.
        unsafe { &*self.sparse.get() }
    }

    /// Locks a slot, whether or not it has keys.
    #[inline(always)]
    pub(super) fn lock(&self, slot: Slot) -> MutexGuard<'_, SlotStore> {
        self.activity.count_lock();
        match self.dense() {
            Some(array) => array[slot.index()].0.lock(),
            None => self.lock_sparse(slot),
        }
    }

    #[inline(never)]
    fn lock_sparse(&self, slot: Slot) -> MutexGuard<'_, SlotStore> {
        let store = self.sparse().lock(slot);
        self.publish_growth();
        store
    }

    /// Moves the slots to the array although the pool has room.
    fn expand(&self) {
        self.sparse().expand();
        self.publish_growth();
    }

    #[inline]
    fn publish_growth(&self) {
        let sparse = self.sparse();
        let bytes = sparse.bytes();
        if bytes > self.bytes.load(Ordering::Relaxed) {
            self.bytes.fetch_max(bytes, Ordering::Relaxed);
        }
        if let Some(array) = sparse.continue_move() {
            self.dense.store(ptr::from_ref(array).cast_mut(), Ordering::Release);
        }
    }

    /// Locks a slot, unless that would wait or the slot has no cell.
    pub(super) fn try_lock(&self, slot: Slot) -> Option<MutexGuard<'_, SlotStore>> {
        match self.dense() {
            Some(array) => array[slot.index()].0.try_lock(),
            None => self.sparse().try_lock(slot),
        }
    }

    /// Locks a slot, whether or not it has keys, unless that would wait.
    pub(super) fn lock_if_free(&self, slot: Slot) -> Option<MutexGuard<'_, SlotStore>> {
        self.try_lock(slot).or_else(|| {
            let store = self.dense().is_none().then(|| self.sparse().lock_new(slot))?;
            self.bytes.fetch_max(self.sparse().bytes(), Ordering::Relaxed);
            store
        })
    }

    /// Prefetches a slot's cell in a large database. It needs no keyspace lock.
    #[inline]
    pub(super) fn prefetch(&self, slot: Slot) {
        let first = self.dense.load(Ordering::Relaxed).cast::<Cell>();
        if !first.is_null() {
            prefetch(first.wrapping_add(slot.index()));
        }
    }

    /// Prefetches a slot's cell, whether it is in the pool or in the array.
    pub(super) fn prefetch_any(&self, slot: Slot) {
        match self.dense() {
            Some(array) => prefetch(&raw const array[slot.index()]),
            None => self.sparse().prefetch(slot),
        }
    }

    /// Like [`Cells::try_lock`], but cheaper: it may return another slot. Only for prefetching.
    pub(super) fn peek(&self, slot: Slot) -> Option<MutexGuard<'_, SlotStore>> {
        match self.dense() {
            Some(array) => array[slot.index()].0.try_lock(),
            None => self.sparse().likely_cell(slot)?.try_lock(),
        }
    }

    /// The first of these slots that has a cell. Those before it were empty and unlocked.
    pub(super) fn next_in_use(&self, slots: Range<usize>) -> Option<Slot> {
        let mut slots = slots.map_while(|number| Slot::new(u16::try_from(number).ok()?));
        if self.dense().is_some() { slots.next() } else { self.sparse().first_in_use(slots) }
    }

    /// The number of cells that [`Cells::draw`] chooses from.
    pub(super) fn count(&self) -> usize {
        let sparse = self.sparse();
        if sparse.has_array() { Slot::COUNT } else { sparse.count() }
    }

    /// The slot of a uniformly random cell. It may be empty.
    pub(super) fn draw(&self, rng: &mut Rng) -> Option<Slot> {
        match self.count() {
            0 => None,
            Slot::COUNT => Slot::new(rng.index(Slot::COUNT) as u16),
            count => self.sparse().slot_of(rng.index(count)),
        }
    }

    /// Allows the reuse of a slot's cell. The caller has emptied the slot and holds its lock.
    #[inline]
    pub(super) fn emptied(&self, slot: Slot) {
        if self.dense().is_none() {
            self.sparse().offer(slot);
        }
    }

    /// The memory beyond what `occupied` slots and the permanent spare cells need. It needs no
    /// keyspace lock.
    pub(super) fn spare_bytes(&self, occupied: usize) -> usize {
        let kept = needed_bytes(occupied) + sparse::pool_bytes(SPARE_CELLS);
        self.bytes.load(Ordering::Relaxed).saturating_sub(kept)
    }

    /// Whether [`Cells::shrink`] would free enough, given the number of slots that have keys.
    pub(super) fn is_oversized(&self, occupied: usize) -> bool {
        let sparse = self.sparse();
        match sparse.has_array() {
            true => !self.needs_array(occupied) || sparse.count() > 0,
            false => sparse.count() > occupied + occupied / 4 + SPARE_CELLS,
        }
    }

    fn needs_array(&self, occupied: usize) -> bool {
        occupied > OCCUPIED_MIN || self.activity.keeps_array()
    }

    /// Frees the cells that are not needed. `occupied` lists all slots that have keys.
    ///
    /// # Safety
    /// No guard of a cell exists, and no other thread calls any method but [`Cells::prefetch`]
    /// and [`Cells::spare_bytes`] meanwhile.
    pub(super) unsafe fn shrink(&self, occupied: &[Slot]) {
        self.dense.store(ptr::null_mut(), Ordering::Release);
        // SAFETY: the caller guarantees that no other reference exists.
        let sparse = unsafe { &mut *self.sparse.get() };
        let old = std::mem::take(sparse);
        if old.has_array() && self.needs_array(occupied.len()) {
            *sparse = old.without_cells();
        } else {
            for &slot in occupied {
                *sparse.lock(slot) = std::mem::take(&mut *old.lock(slot));
            }
        }
        self.bytes.store(self.sparse().bytes(), Ordering::Relaxed);
        if let Some(array) = self.sparse().continue_move() {
            self.dense.store(ptr::from_ref(array).cast_mut(), Ordering::Release);
        }
    }
}

mod shrink;

pub use shrink::Shrinker;

#[cfg(test)]
mod tests;
