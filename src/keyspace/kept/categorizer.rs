//! The recording of each entry's creation, resizing and removal in its database's category counts.

use super::category::{Categories, Category, Footprint, Size, Sizes};
use super::names::is_string_job;
use crate::keyspace::entry::EntryRef;
use crate::keyspace::keyspace::Keyspace;
use crate::keyspace::table::Table;

/// One database's receiver of changes. The caller holds the lock of the changed entry's slot.
#[derive(Clone, Copy)]
pub struct Categorizer<'k> {
    keyspace: &'k Keyspace,
    db: u8,
}

impl Categorizer<'_> {
    #[inline(always)]
    pub(in crate::keyspace) fn added(self, entry: EntryRef<'_>, footprint: Footprint) {
        self.keyspace.newcomers.note(entry.lru(), 0, footprint.bytes);
        if !footprint.form.is_text() || is_string_job(entry.key()) {
            self.record(entry.key(), None, Some(footprint));
        }
    }

    #[inline(always)]
    pub(in crate::keyspace) fn removed(self, entry: EntryRef<'_>) {
        if !entry.form().is_text() || is_string_job(entry.key()) {
            self.record(entry.key(), Some(Footprint::of(entry)), None);
        }
    }

    /// Records a change of an entry, which now has this name and this LRU metadata.
    #[inline(never)]
    pub(in crate::keyspace) fn changed(
        self,
        (name, lru): (&[u8], u32),
        old: Footprint,
        new: Footprint,
    ) {
        self.keyspace.newcomers.note(lru, old.bytes, new.bytes);
        self.record(name, Some(old), Some(new));
    }

    /// Records the removal of a whole table.
    pub(in crate::keyspace) fn removed_all(self, table: &Table) {
        if self.keyspace.database(self.db).categories.is_used() {
            table.each(|entry| self.removed(entry));
        }
    }

    #[inline(never)]
    fn record(self, name: &[u8], old: Option<Footprint>, new: Option<Footprint>) {
        let category = |it: Footprint| Category::by_form(name, it.form);
        let bytes = |it: Option<Footprint>| it.map_or(0, |it| it.bytes as u64);
        let to = new.map_or(Category::Other, category);
        if old.map(|it| it.form) == new.map(|it| it.form) {
            return self.resize(to, bytes(old), bytes(new));
        }
        self.resize(old.map_or(Category::Other, category), bytes(old), 0);
        self.resize(to, 0, bytes(new));
    }

    #[inline]
    fn resize(self, category: Category, old: u64, new: u64) {
        if category == Category::Other {
            return;
        }
        let counts = &self.keyspace.database(self.db).categories;
        counts.resize(category, old, new);
        if new > old && Categories::QUEUES.contains(category) {
            counts.note_growth(new - old, &self.keyspace.queue_growth);
        }
    }
}

impl Keyspace {
    #[inline(always)]
    pub(in crate::keyspace) fn categorizer(&self, db: u8) -> Categorizer<'_> {
        Categorizer { keyspace: self, db }
    }

    /// A number that rises whenever jobs and queues have grown by some kilobytes.
    #[inline]
    #[must_use]
    pub fn queue_growth(&self) -> u64 {
        self.queue_growth.total()
    }

    /// Asserts that the counts of each category equal a walk over all keys.
    #[cfg(test)]
    pub fn check_categories(&self, large: u64) {
        for db in self.allocated_numbers() {
            let mut walked = Sizes::default();
            let mut add = |entry: EntryRef<'_>| {
                walked[Category::of(entry, large)] +=
                    Size { keys: 1, bytes: entry.total_bytes() as u64 };
            };
            for slot in self.occupied(db) {
                self.slot(crate::keyspace::Place { db, slot }).lock().table().each(&mut add);
            }
            walked[Category::Other] = Size::default();
            assert_eq!(self.database(db).categories.sizes(large), walked, "database {db}");
        }
    }

    /// Whether a database has ever had a key that is not of [`Category::Other`].
    #[inline]
    pub(in crate::keyspace) fn has_categories(&self, db: u8) -> bool {
        self.allocated(db).is_some_and(|database| database.categories.is_used())
    }

    /// The number of a database's keys, without those of some categories that ignore the size.
    pub(in crate::keyspace) fn keys_except(&self, db: u8, categories: Categories) -> u64 {
        let sizes = self.sizes(db, u64::MAX);
        sizes.sum(Categories::ALL).without(sizes.sum(categories)).keys
    }

    /// The size of each category in a database. It takes no lock.
    pub(super) fn sizes(&self, db: u8, large: u64) -> Sizes {
        let Some(database) = self.allocated(db) else { return Sizes::default() };
        let mut sizes = database.categories.sizes(large);
        let all = Size { keys: database.counts().0 as u64, bytes: database.key_counts.bytes() };
        sizes[Category::Other] = all.without(sizes.sum(Categories::ALL));
        sizes
    }
}
