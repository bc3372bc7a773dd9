//! Operations that need the exclusive keyspace lock: flushing a database, and swapping two.

use std::collections::BTreeMap;

use super::{Garbage, LockedSlots};
use crate::keyspace::keyspace::Place;
use crate::keyspace::read_ahead::ReadAhead;
use crate::keyspace::slot_store::SlotStore;

/// A flush frees up to this many bytes itself, which is cheaper than waking the background thread.
const FREED_AT_ONCE_MAX: u64 = 16 * 1024;

impl LockedSlots<'_> {
    /// Empties a database and moves most of its tables to the garbage list. Returns the number
    /// of keys removed.
    ///
    /// # Panics
    /// Outside exclusive mode.
    pub fn flush(&mut self, db: u8) -> usize {
        assert!(self.is_exclusive(), "the exclusive keyspace lock is required");
        let (mut keys, mut freed, mut from) = (0, 0, 0);
        let mut ahead = ReadAhead::new(self.keyspace, db, usize::MAX);
        while let Some(slot) = self.next_slot(db, from) {
            ahead.before(slot);
            from = slot.index() + 1;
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
            freed += bytes;
            if freed > FREED_AT_ONCE_MAX && !table.is_empty() {
                self.garbage.push(Garbage::Table(table, bytes));
            }
        }
        if keys > 0 {
            self.keyspace.reset_queues();
            self.keyspace.adaptive().flushed(db);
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
