//! Operations that need the exclusive keyspace lock: flushing a database, and swapping two.

use std::collections::BTreeMap;

use super::{Garbage, LockedSlots};
use crate::base::Slot;
use crate::keyspace::counts::Growth;
use crate::keyspace::entry::EntryRef;
use crate::keyspace::keyspace::{Keyspace, Place};
use crate::keyspace::slot_store::SlotStore;

/// A flush frees up to this many bytes itself, which is cheaper than waking the background thread.
const FREED_AT_ONCE_MAX: u64 = 16 * 1024;
/// A flush empties this many slots at a time.
const WINDOW: usize = 64;

impl LockedSlots<'_> {
    /// Empties a database and moves most of its tables to the garbage list. Returns the number
    /// of keys removed.
    ///
    /// # Panics
    /// Outside exclusive mode.
    pub fn flush(&mut self, db: u8) -> usize {
        assert!(self.is_exclusive(), "the exclusive keyspace lock is required");
        let keyspace = self.keyspace;
        let mut garbage = std::mem::take(&mut self.garbage);
        let mut keys = 0;
        let mut freed = 0;
        let mut from = 0;
        let occupied = keyspace.allocated(db).map_or(0, |database| database.slot_count(false));
        garbage.reserve(occupied);
        let mut empty = |place: Place, store: &mut SlotStore| {
            let bytes = store.bytes();
            keys += store.len();
            freed += bytes;
            let table = keyspace.empty_slot(place, store);
            if freed > FREED_AT_ONCE_MAX && !table.is_empty() {
                garbage.push(Garbage::Table(table, bytes));
            }
        };
        let mut unlocked = Vec::with_capacity(occupied);
        if self.slot_count() == 0 {
            unlocked.extend(keyspace.occupied(db));
            from = Slot::COUNT;
        }
        while let Some(slot) = self.next_slot(db, from) {
            from = slot.index() + 1;
            match self.held_mut(Place { db, slot }) {
                Some(store) => empty(Place { db, slot }, store),
                None => unlocked.push(slot),
            }
        }
        unlocked.chunks(WINDOW).for_each(|slots| empty_slots(keyspace, db, slots, &mut empty));
        self.garbage = garbage;
        keyspace.allocated(db).inspect(|database| database.categories.clear());
        if keys > 0 {
            self.keyspace.reset_queues();
            self.keyspace.adaptive().flushed(db);
        }
        keys
    }

    /// Like [`LockedSlots::flush`], but leaves the keys that `keeps` selects. It visits every key,
    /// and deletes all keys of hidden slots.
    ///
    /// # Panics
    /// Outside exclusive mode, or if a slot is locked.
    pub fn flush_except(&mut self, db: u8, keeps: impl Fn(Slot, EntryRef<'_>) -> bool) {
        assert!(self.is_exclusive() && self.slot_count() == 0, "it needs the whole keyspace");
        let keyspace = self.keyspace;
        let (hasher, categorizer) = (keyspace.hasher(), keyspace.categorizer(db));
        for place in keyspace.occupied(db).map(|slot| Place { db, slot }) {
            keyspace.with_slot(place, |store| {
                let mut hashes = Vec::new();
                if !keyspace.is_hidden(place) || keyspace.hidden_slots().is_foreign(place) {
                    store.table().each(|it| {
                        hashes.extend(keeps(place.slot, it).then(|| keyspace.hash(it.key())))
                    });
                }
                if hashes.len() == store.len() {
                    return;
                }
                let take = |hash: u64| {
                    keyspace.before_change(place, store, hash);
                    let spot = store.locate_hash(hash, hasher)?;
                    Some((hash, store.remove_at(hash, spot, hasher, categorizer)))
                };
                let kept: Vec<_> = hashes.into_iter().filter_map(take).collect();
                let bytes = store.bytes();
                self.garbage.push(Garbage::Table(keyspace.flush_locked_slot(place, store), bytes));
                for (hash, entry) in kept {
                    store.insert(hash, entry, hasher, categorizer);
                }
            });
        }
        keyspace.reset_queues();
        keyspace.adaptive().flushed(db);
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

/// Locks ascending slots and passes each to `empty`. The database's counts and bitmaps are updated
/// once for all, because their atomic operations cost more than emptying a slot.
fn empty_slots(
    keyspace: &Keyspace,
    db: u8,
    slots: &[Slot],
    empty: &mut impl FnMut(Place, &mut SlotStore),
) {
    let database = keyspace.database(db);
    slots.iter().for_each(|slot| database.cells.prefetch_any(*slot));
    let places = slots.iter().map(|&slot| Place { db, slot });
    let mut stores: Vec<_> = places.map(|place| (place, keyspace.slot(place).lock())).collect();
    let mut keys = 0;
    let mut expires = 0;
    let mut bytes = 0;
    for (place, store) in &mut stores {
        let subexpiry = store.subexpiry();
        keys += store.len() as i64;
        expires += store.expires() as i64;
        bytes += store.bytes() as i64;
        empty(*place, store);
        keyspace.note_changes(*place, (0, 0, subexpiry), store);
    }
    keyspace.accounting().add_external(database.vacate(slots) - bytes);
    keyspace.count(db, Growth { keys: -keys, expires: -expires, bytes: -bytes });
}
