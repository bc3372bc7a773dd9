//! A defragmentation pass over the keyspace, in short steps under one slot's lock at a time.
//!
//! A pass offers every entry, value, overflow node and bucket array to a [`Defrag`], and shrinks
//! sparse tables. Only the table's word points to an entry: eviction pools, queues and cursors hold
//! names or hashes, and replies and snapshots hold copies or counted references. A move therefore
//! needs only the slot's lock, and a snapshot need not capture anything before it.
//!
//! The keyspace may change freely between steps. A pass can then miss some keys, which costs only
//! memory until the next pass.

use parking_lot::MutexGuard;

use super::entry::EntryMut;
use super::kept::{Categorizer, Footprint};
use super::keyspace::{Keyspace, Place};
use super::slot_store::SlotStore;
use super::table::Table;
use crate::base::KeyHasher;
use crate::types::{Defrag, Kind};

/// The number of buckets by which one call of `resize` advances, and its cost in budget units.
const RESIZE_BUCKETS: usize = 16;
const RESIZE_UNITS: usize = 8 * RESIZE_BUCKETS;

/// The position of a defragmentation pass.
#[derive(Debug, Default)]
pub struct DefragPass {
    db: usize,
    /// The index of the current slot, or of the first one that the pass may visit next.
    slot: usize,
    within: SlotProgress,
}

/// The position of a pass within one slot.
#[derive(Debug, Default)]
struct SlotProgress {
    /// The start of the next bucket, in hash space.
    position: u64,
    has_visited_all: bool,
    /// The collections that need further steps, as (hash of the key, cursor).
    unfinished: Vec<(u64, u64)>,
}

/// The result of [`DefragPass::step`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DefragStep {
    /// The keys of which some allocation was moved, and those of which none was.
    pub key_hits: u64,
    pub key_misses: u64,
    /// The next slot is reserved. One skipped slot pins many slabs, so the pass waits there until
    /// the reservation ends or the caller calls [`DefragPass::skip_slot`].
    pub is_blocked: bool,
    pub is_finished: bool,
}

impl DefragPass {
    /// Continues the pass until the budget of `defrag` is spent. It makes progress unless it is
    /// blocked. The caller must hold its lane, and no slot lock.
    pub fn step(&mut self, keyspace: &Keyspace, defrag: &mut Defrag) -> DefragStep {
        let mut step = DefragStep::default();
        loop {
            let Some(place) = self.next_place(keyspace) else {
                return DefragStep { is_finished: true, ..step };
            };
            if keyspace.is_reserved(place) {
                return DefragStep { is_blocked: true, ..step };
            }
            defrag.spend(2);
            if self.within.visit(keyspace, place, defrag, &mut step) {
                self.skip_slot();
            }
            if defrag.is_exhausted() {
                return step;
            }
        }
    }

    /// Leaves the current slot.
    pub fn skip_slot(&mut self) {
        self.go_to(self.db, self.slot + 1);
    }

    /// Skips to the next slot that has keys, which may be the current one.
    fn next_place(&mut self, keyspace: &Keyspace) -> Option<Place> {
        while self.db < keyspace.databases() {
            let db = self.db as u8;
            let Some(slot) = keyspace.next_occupied(db, self.slot) else {
                self.go_to(self.db + 1, 0);
                continue;
            };
            if slot.index() != self.slot {
                self.go_to(self.db, slot.index());
            }
            return Some(Place { db, slot });
        }
        None
    }

    fn go_to(&mut self, db: usize, slot: usize) {
        *self = DefragPass { db, slot, within: SlotProgress::default() };
    }
}

impl SlotProgress {
    /// Works on a slot under its lock. Returns whether the slot is finished.
    fn visit(
        &mut self,
        keyspace: &Keyspace,
        place: Place,
        defrag: &mut Defrag,
        step: &mut DefragStep,
    ) -> bool {
        let mut store = keyspace.slot(place).lock();
        let counts = store.counts();
        let bytes = store.bytes();
        let is_finished = loop {
            if self.position == 0
                && !self.has_visited_all
                && resize(&mut store, keyspace.hasher(), defrag)
            {
                defrag.spend(RESIZE_UNITS);
            } else {
                let context = (keyspace.hasher(), keyspace.categorizer(place.db));
                store.rearrange(|table| self.advance(table, context, defrag, step));
            }
            let is_finished = self.has_visited_all && self.unfinished.is_empty();
            if is_finished || defrag.is_exhausted() {
                break is_finished;
            }
        };
        keyspace.note_changes(place, counts, &store);
        if keyspace.accounting().is_on() {
            keyspace.count_bytes(place.db, store.bytes() as i64 - bytes as i64);
        }
        // A slot may need many steps in a row, which must not starve a waiting command.
        MutexGuard::unlock_fair(store);
        is_finished
    }

    /// Continues an unfinished collection, or else visits the next bucket. Returns the change in
    /// the entries' size.
    fn advance(
        &mut self,
        table: &mut Table,
        (hasher, categorizer): (&KeyHasher, Categorizer<'_>),
        defrag: &mut Defrag,
        step: &mut DefragStep,
    ) -> i64 {
        let mut grown = 0;
        defrag.spend(1);
        if let Some((hash, cursor)) = self.unfinished.pop() {
            if let Some(spot) = table.locate_hash(hash, hasher) {
                let next =
                    offer(&mut table.at_mut(hash, spot), cursor, defrag, (categorizer, &mut grown));
                self.unfinished.extend((next != 0).then_some((hash, next)));
            }
            return grown;
        }
        let next = table.defragment_bucket(self.position, defrag, |mut entry, defrag| {
            let hits = defrag.hits;
            let next = offer(&mut entry, 0, defrag, (categorizer, &mut grown));
            if next != 0 {
                self.unfinished.push((hasher.hash(entry.view().key()), next));
            }
            step.key_hits += u64::from(defrag.hits > hits);
            step.key_misses += u64::from(defrag.hits == hits);
        });
        self.position = next.unwrap_or(0);
        self.has_visited_all = next.is_none();
        grown
    }
}

/// Shrinks a sparse table, or advances its resize. Returns whether the resize is unfinished.
fn resize(store: &mut SlotStore, hasher: &KeyHasher, defrag: &mut Defrag) -> bool {
    store.rearrange(|table| {
        table.shrink_to_fit(hasher, defrag);
        0
    });
    store.table().has_steps_left() && store.step(RESIZE_BUCKETS, hasher)
}

/// Defragments one entry from `cursor`, adds its change in size to `grown`, and returns the next
/// cursor.
fn offer(
    entry: &mut EntryMut<'_>,
    cursor: u64,
    defrag: &mut Defrag,
    (categorizer, grown): (Categorizer<'_>, &mut i64),
) -> u64 {
    if entry.view().kind() == Kind::String {
        return entry.defragment(cursor, defrag);
    }
    let old = Footprint::of(entry.view());
    let next = entry.defragment(cursor, defrag);
    let (view, new) = (entry.view(), Footprint::of(entry.view()));
    if new != old {
        *grown += new.bytes as i64 - old.bytes as i64;
        categorizer.changed((view.key(), view.lru()), old, new);
    }
    next
}

#[cfg(test)]
mod tests;
