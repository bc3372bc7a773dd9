//! The databases that a sample reads, and the choice of one in proportion to its number of keys.

use super::sampler::Draw;
use super::shares::{Evictable, keep_exposed};
use crate::keyspace::entry::EntryRef;
use crate::keyspace::kept::{Categories, Category};
use crate::keyspace::keyspace::Keyspace;

/// The keys are counted again after this many draws for each database that had keys, so that a
/// draw costs about the same with any number of databases.
const DRAWS_PER_DATABASE: usize = 16;
/// Counting reads a cache line of each thread, so the interval is at least this many draws per
/// thread.
const DRAWS_PER_THREAD: usize = 4;
/// A database's standing is decided again once it has shrunk by `1 / SHRINKAGE` of `maxmemory`. A
/// number of draws is no bound for that, because values can be large, and clients delete them too.
const SHRINKAGE: u64 = 512;

/// A sample of a database that has mostly kept or spared keys is at most this many times as large.
pub(super) const DILUTION_MAX: usize = 16;

/// The recent key counts of the exposed databases.
#[derive(Default)]
pub(super) struct DatabaseWeights {
    /// The exposed databases in ascending order.
    exposed: Vec<Exposed>,
    /// The buffer of a count.
    evictable: Vec<Evictable>,
    draws_left: usize,
    /// The index of the next database in turn.
    next: usize,
}

/// The keys of one database that may be evicted now.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Selection {
    categories: Categories,
    /// The size from which a list is large.
    large: u64,
    /// The database also has a kept queue.
    pub is_beside_queue: bool,
}

impl Selection {
    /// The key's category, if it is selected.
    #[inline]
    pub(super) fn category_of(self, entry: EntryRef<'_>) -> Option<Category> {
        Some(Category::of(entry, self.large)).filter(|it| self.categories.contains(*it))
    }
}

struct Exposed {
    db: u8,
    selection: Selection,
    /// Its keys for each selected one, if it has any others, and otherwise zero.
    dilution: usize,
    /// The sum of its key count and the counts before it.
    sum: u64,
    /// The size below which the count is outdated.
    floor: u64,
}

impl DatabaseWeights {
    /// Counts the keys if that is due after `draws` further draws. Returns whether the set of
    /// exposed databases has changed.
    pub(super) fn advance(&mut self, draw: &Draw<'_>, draws: usize) -> bool {
        let has_changed = self.draws_left == 0 && self.count(draw);
        self.draws_left = self.draws_left.saturating_sub(draws);
        has_changed
    }

    /// The database of a random eligible key. It may have been emptied since it was counted.
    pub(super) fn draw(&self, draw: &mut Draw<'_>) -> Option<u8> {
        let total = self.exposed.last()?.sum;
        let point = if self.exposed.len() > 1 { draw.rng.below(total) } else { 0 };
        self.exposed.get(self.exposed.partition_point(|it| it.sum <= point)).map(|it| it.db)
    }

    /// The next exposed database in turn.
    pub(super) fn next_in_turn(&mut self) -> Option<u8> {
        self.next = if self.next < self.exposed.len() { self.next + 1 } else { 1 };
        self.exposed.get(self.next - 1).map(|it| it.db)
    }

    /// The number of exposed databases.
    pub(super) fn databases(&self) -> usize {
        self.exposed.len()
    }

    /// The number of their eligible keys when they were counted.
    pub(super) fn keys(&self) -> usize {
        self.exposed.last().map_or(0, |it| it.sum as usize)
    }

    #[inline]
    fn find(&self, db: u8) -> Option<&Exposed> {
        self.exposed.binary_search_by_key(&db, |it| it.db).ok().map(|at| &self.exposed[at])
    }

    /// Whether a database is exposed, and has not shrunk much since that was decided.
    #[inline]
    pub(super) fn is_still_exposed(&self, keyspace: &Keyspace, db: u8) -> bool {
        self.find(db).is_some_and(|it| keyspace.rough_bytes(db) >= it.floor)
    }

    #[inline]
    pub(super) fn selection(&self, db: u8) -> Option<Selection> {
        self.find(db).map(|it| it.selection)
    }

    /// If only some keys of a database are selected: those, and the factor by which a sample must
    /// be larger.
    #[inline]
    pub(super) fn filter(&self, db: u8) -> Option<(Selection, usize)> {
        self.find(db).filter(|it| it.dilution > 0).map(|it| (it.selection, it.dilution))
    }

    /// Counts the keys now. Returns whether the exposed databases or categories have changed.
    pub(super) fn count(&mut self, draw: &Draw<'_>) -> bool {
        let Draw { keyspace, sharing, .. } = *draw;
        sharing.list_evictable(keyspace, draw.expiring, &mut self.evictable);
        let threads = keyspace.keyspace_lock().threads();
        self.draws_left = self.evictable.len() * DRAWS_PER_DATABASE.max(threads * DRAWS_PER_THREAD);
        keep_exposed(&mut self.evictable);
        let large = sharing.kept_rules().large();
        let before = self.exposed.len();
        let mut has_changed = false;
        let mut sum = 0;
        for (index, groups) in self.evictable.chunk_by(|one, next| one.db == next.db).enumerate() {
            let Evictable { db, is_beside_queue, .. } = groups[0];
            let categories =
                groups.iter().fold(Categories::NONE, |all, it| all.union(it.categories));
            let selection = Selection { categories, large, is_beside_queue };
            let keys: u64 = groups.iter().map(|it| it.size.keys).sum();
            let counts = keyspace.counts(db);
            let all = if draw.is_expiring(db) { counts.1 } else { counts.0 } as u64;
            let is_filtered = sharing.is_adaptive && keyspace.has_categories(db) && all > keys;
            let dilution = if is_filtered { DILUTION_MAX.min((all / keys) as usize) } else { 0 };
            let floor = keyspace.rough_bytes(db).saturating_sub(sharing.maxmemory / SHRINKAGE);
            has_changed |= index >= before
                || (self.exposed[index].db, self.exposed[index].selection) != (db, selection);
            sum += keys;
            self.exposed.push(Exposed { db, selection, dilution, sum, floor });
        }
        self.exposed.drain(..before);
        has_changed || self.exposed.len() != before
    }

    /// Makes the next draw count the keys.
    pub(super) fn expire(&mut self) {
        self.draws_left = 0;
    }
}
