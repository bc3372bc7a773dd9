//! Operations that need the exclusive keyspace lock: flushing a database, and swapping two.

use std::collections::BTreeMap;

use super::{Garbage, LockedSlots};
use crate::base::Slot;
use crate::keyspace::keyspace::Place;
use crate::keyspace::slot_store::SlotStore;

impl LockedSlots<'_> {
    /// Empties a database and moves its tables to the garbage list. Returns the number of keys
    /// removed.
    ///
    /// # Panics
    /// Outside exclusive mode.
    pub fn flush(&mut self, db: u8) -> usize {
        assert!(self.is_exclusive(), "the exclusive keyspace lock is required");
        if !self.keyspace.is_allocated(db) {
            return 0;
        }
        self.keyspace.reset_queues();
        let mut keys = 0;
        for slot in Slot::all() {
            let place = Place { db, slot };
            let keyspace = self.keyspace;
            let take = |store: &mut SlotStore| {
                (store.bytes(), store.len(), keyspace.empty_slot(place, store))
            };
            let (bytes, count, table) = match self.held_mut(place) {
                Some(store) => take(store),
                None => keyspace.with_slot(place, take),
            };
            keys += count;
            if !table.is_empty() {
                self.garbage.push(Garbage::Table(table, bytes));
            }
        }
        keys
    }

    /// Swaps two databases. This unlocks all slots, so keys must be bound again.
    ///
    /// # Panics
    /// Outside exclusive mode, or if a database does not exist.
    pub fn swap(&mut self, one: u8, other: u8) {
        assert!(self.is_exclusive(), "the exclusive keyspace lock is required");
        self.unlock();
        self.index = Some(BTreeMap::new());
        self.keyspace.swap(one, other);
    }
}
