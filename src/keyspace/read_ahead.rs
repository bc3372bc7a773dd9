//! Prefetching for iterations over a database with few keys per slot.
//!
//! Visiting such a slot takes three dependent cache misses: its cell, its bucket and its entries.
//! An iteration overlaps the misses of the next slots, as a batch does for its keys.

use smallvec::SmallVec;

use super::keyspace::{Keyspace, Place};
use super::table::Table;
use crate::base::Slot;

/// The number of slots that are prefetched together.
const WINDOW: usize = 32;
/// The key counts at which prefetching pays off. A smaller database stays in the CPU cache, and the
/// slots of a larger one have many buckets.
const KEYS: std::ops::Range<usize> = if cfg!(test) { 8 } else { 1024 }..16 * Slot::COUNT;

/// The state of one iteration's prefetching.
pub(super) struct ReadAhead<'k> {
    keyspace: &'k Keyspace,
    db: u8,
    window: usize,
    /// The number of the first slot that has not been prefetched.
    end: usize,
}

impl<'k> ReadAhead<'k> {
    /// Creates the state for an iteration that stops after about `count` keys.
    pub(super) fn new(keyspace: &'k Keyspace, db: u8, count: usize) -> ReadAhead<'k> {
        let keys = keyspace.allocated(db).map_or(0, |database| database.counts().0);
        let window = WINDOW.min(count / (keys / Slot::COUNT + 1));
        let end = if KEYS.contains(&keys) && window > 1 { 0 } else { Slot::COUNT };
        ReadAhead { keyspace, db, window, end }
    }

    /// Prefetches the next slots when needed. Call it before each slot, in ascending order. It
    /// never waits for a lock.
    #[inline]
    pub(super) fn before(&mut self, slot: Slot) {
        if slot.index() >= self.end {
            self.prefetch_from(slot);
        }
    }

    fn prefetch_from(&mut self, first: Slot) {
        let database = self.keyspace.database(self.db);
        let next = |slot: &Slot| database.occupancy(false).next(slot.index() + 1);
        let slots: SmallVec<Slot, WINDOW> =
            std::iter::successors(Some(first), next).take(self.window).collect();
        self.end = slots.last().map_or(Slot::COUNT, |slot| slot.index() + 1);
        let cells = &database.cells;
        slots.iter().for_each(|slot| cells.prefetch_any(*slot));
        let stores: SmallVec<_, WINDOW> = slots.iter().filter_map(|it| cells.peek(*it)).collect();
        Table::prefetch_starts(stores.iter().map(|store| store.table()));
    }
}

/// Calls `each` for the table of every visible slot with keys. It keeps several slots locked at
/// once, from prefetching to reading, so the thread must hold the exclusive keyspace lock and no
/// slot.
pub(super) fn each_table(keyspace: &Keyspace, db: u8, mut each: impl FnMut(&Table)) {
    let Some(database) = keyspace.allocated(db) else { return };
    let mut slots =
        database.occupancy(false).iter().filter(|&slot| !keyspace.is_hidden(Place { db, slot }));
    let mut window = Vec::with_capacity(WINDOW);
    let mut stores = Vec::with_capacity(WINDOW);
    let is_cached = database.counts().0 < KEYS.start;
    if is_cached {
        return slots.for_each(|slot| each(database.cells.lock(slot).table()));
    }
    loop {
        stores.extend(window.drain(..).map(|slot| database.cells.lock(slot)));
        Table::prefetch_starts(stores.iter().map(|store| store.table()));
        window.extend(slots.by_ref().take(WINDOW).inspect(|it| database.cells.prefetch_any(*it)));
        stores.iter().for_each(|store| each(store.table()));
        stores.clear();
        if window.is_empty() {
            return;
        }
    }
}
