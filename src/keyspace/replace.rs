//! Atomic replacement of the dataset with one that was loaded into a temporary keyspace.

use super::access::Garbage;
use super::keyspace::{Keyspace, Place};
use super::lock::KeyspaceGuard;

impl Keyspace {
    /// Creates a temporary keyspace with the same number of databases and the same hash function.
    /// Its keyspace lock is unused, so only the threads that fill it may access it.
    #[must_use]
    pub fn new_temporary(&self) -> Keyspace {
        let mut other = Keyspace::new(self.databases(), self.hasher().clone(), 1);
        other.compressor = std::sync::Arc::clone(&self.compressor);
        other.set_lru_mode(self.lru_mode());
        other
    }

    /// Replaces all data with that of `other`, which [`Keyspace::new_temporary`] created. Returns
    /// the old tables for the caller to free. A snapshot in progress continues with the old data.
    ///
    /// # Panics
    /// Unless `guard` is exclusive.
    #[must_use]
    pub fn replace(&self, guard: &KeyspaceGuard<'_>, other: Keyspace) -> Vec<Garbage> {
        assert!(
            matches!(guard, KeyspaceGuard::Exclusive(_)),
            "the exclusive keyspace lock is required"
        );
        let mut garbage = Vec::new();
        for db in 0..=(self.databases() - 1) as u8 {
            for place in self.occupied(db).map(|slot| Place { db, slot }) {
                let (table, bytes) = self.with_slot(place, |store| {
                    let bytes = store.bytes();
                    (self.empty_slot(place, store), bytes)
                });
                if !table.is_empty() {
                    garbage.push(Garbage::Table(table, bytes));
                }
            }
            for place in other.occupied(db).map(|slot| Place { db, slot }) {
                let new = std::mem::take(&mut *other.slot(place).lock());
                let epoch = self.snapshot_epoch();
                self.with_slot(place, |store| store.replace(new, epoch));
            }
            self.allocated(db).inspect(|database| database.categories.clear());
            if let Some(loaded) = other.allocated(db) {
                self.database(db).categories.add_all(&loaded.categories);
            }
        }
        self.queue_growth.add(other.queue_growth());
        self.reset_queues();
        self.adaptive().restart();
        garbage
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{KeyHasher, Millis, Rng, Slot};
    use crate::keyspace::{Key, Lifetime, LockedSlots, NewStr};

    fn put(keyspace: &Keyspace, db: u8, name: &str, value: &str) {
        let bytes = name.as_bytes();
        let mut keys = [Key::new(bytes, keyspace.hash(bytes), Slot::of(bytes))];
        let mut locked = LockedSlots::lock(keyspace, db, &mut keys, Millis(1));
        let [key] = keys;
        locked.set_string(&key, NewStr::Bytes(value.as_bytes()), Lifetime::Forever);
        locked.release();
    }

    fn has(keyspace: &Keyspace, db: u8, name: &str) -> bool {
        let bytes = name.as_bytes();
        let place = Place { db, slot: Slot::of(bytes) };
        keyspace.is_allocated(db)
            && keyspace.slot(place).lock().find(keyspace.hash(bytes), bytes).is_some()
    }

    #[test]
    fn everything_is_replaced_and_counted() {
        let keyspace = Keyspace::new(4, KeyHasher::seeded(&mut Rng::from_seed(1)), 1);
        keyspace.accounting().set_on(true);
        for index in 0..100 {
            put(&keyspace, 0, &format!("old{index}"), "value");
            put(&keyspace, 1, &format!("gone{index}"), "value");
        }
        let before = keyspace.accounting().used();
        let other = keyspace.new_temporary();
        for index in 0..50 {
            put(&other, 0, &format!("new{index}"), "value");
            put(&other, 2, &format!("more{index}"), "value");
        }
        let garbage = keyspace.replace(&keyspace.keyspace_lock().exclusive(), other);
        assert_eq!([0, 1, 2, 3].map(|db| keyspace.counts(db).0), [50, 0, 50, 0]);
        assert!(has(&keyspace, 0, "new7") && has(&keyspace, 2, "more7"));
        assert!(!has(&keyspace, 0, "old7") && !has(&keyspace, 1, "gone7"));
        assert!(!garbage.is_empty());
        let after = keyspace.accounting().used();
        assert!(after < before, "{after} of {before} bytes");
        put(&keyspace, 0, "new7", "other");
        assert_eq!(keyspace.counts(0).0, 50);
    }
}
