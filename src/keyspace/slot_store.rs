//! One slot of one database: its hash table and counters. Together with its lock it fills one cache
//! line.
//!
//! [`SlotStore::check`] asserts the invariants: `expires` counts the keys with an expiry,
//! `subexpiry` those with expiring elements, `bytes` is the memory of all entries, and no key
//! expires before `next_expiry`.

use super::entry::{Entry, EntryMut, EntryRef};
use super::kept::{Categorizer, Footprint};
use super::table::{Spot, Table};
use crate::base::{KeyHasher, Millis};

/// The progress of active expiry within one slot.
#[derive(Debug)]
pub(super) struct SlotSweep {
    position: u64,
    /// The earliest expiry among the remaining keys seen so far.
    earliest: Millis,
}

impl Default for SlotSweep {
    fn default() -> SlotSweep {
        SlotSweep { position: 0, earliest: Millis::MAX }
    }
}

impl SlotSweep {
    pub(super) fn is_new(&self) -> bool {
        self.position == 0
    }

    /// The position in hash order that the pass has reached.
    pub(super) fn position(&self) -> u64 {
        self.position
    }
}

/// The keys of one slot, with their count, size and earliest expiry.
pub struct SlotStore {
    table: Table,
    /// A lower bound for the expiries that the last complete pass of active expiry saw.
    known_expiry: Millis,
    tally: Tally,
}

/// The bits of [`Tally::bytes_and_epoch`] that count bytes.
const BYTES_BITS: u32 = 48;
/// The bit of [`Tally::subexpiry`] that stays set once a collection has had expiring elements.
const ELEMENTS_EXPIRE: u32 = 1 << 31;

/// The counters that must be updated whenever an entry changes. They are packed so that the slot
/// fits its cache line.
pub(super) struct Tally {
    /// The bytes of the entries. Above them is the epoch of the latest snapshot that has captured
    /// the whole slot, or 0.
    bytes_and_epoch: u64,
    /// A lower bound for the expiries that were set since the latest pass of active expiry began.
    added_expiry: Millis,
    expires: u32,
    /// The number of collections with expiring elements, and [`ELEMENTS_EXPIRE`].
    subexpiry: u32,
}

impl Tally {
    #[inline]
    fn bytes(&self) -> u64 {
        self.bytes_and_epoch & ((1 << BYTES_BITS) - 1)
    }

    #[inline]
    pub fn add_bytes(&mut self, bytes: u64) {
        self.bytes_and_epoch += bytes;
    }

    #[inline]
    pub fn subtract_bytes(&mut self, bytes: u64) {
        self.bytes_and_epoch -= bytes;
    }

    #[inline]
    fn epoch(&self) -> u16 {
        (self.bytes_and_epoch >> BYTES_BITS) as u16
    }

    fn set_epoch(&mut self, epoch: u16) {
        self.bytes_and_epoch = self.bytes() | u64::from(epoch) << BYTES_BITS;
    }

    /// Stops counting an entry that is about to be changed, or was removed.
    #[inline]
    fn subtract(&mut self, entry: EntryRef<'_>) -> Footprint {
        let footprint = Footprint::of(entry);
        self.subtract_bytes(footprint.bytes as u64);
        self.expires -= u32::from(entry.expiry().is_some());
        self.forget_elements(|| entry.next_element_expiry());
        footprint
    }

    /// Counts an entry that was added or changed.
    #[inline(always)]
    fn add(&mut self, entry: EntryRef<'_>) -> Footprint {
        let footprint = Footprint::of(entry);
        self.add_bytes(footprint.bytes as u64);
        if let Some(at) = entry.expiry() {
            self.expires += 1;
            self.added_expiry = self.added_expiry.min(at);
        }
        self.note_elements(entry.next_element_expiry());
        self.note_cleanup(entry.next_cleanup());
        footprint
    }

    /// Stops counting a collection that [`Tally::note_elements`] counted.
    #[inline]
    pub fn forget_elements(&mut self, next: impl FnOnce() -> Millis) {
        if self.subexpiry != 0 && next() < Millis::MAX {
            self.subexpiry -= 1;
        }
    }

    /// Records when active expiry should clean up a collection.
    #[inline]
    pub fn note_cleanup(&mut self, next: Millis) {
        self.added_expiry = self.added_expiry.min(next);
    }

    /// Records the earliest expiry of a collection's elements, and counts it if there is one.
    #[inline]
    pub fn note_elements(&mut self, next: Millis) {
        if next < Millis::MAX {
            self.subexpiry = (self.subexpiry + 1) | ELEMENTS_EXPIRE;
            self.added_expiry = self.added_expiry.min(next);
        }
    }
}

impl Default for SlotStore {
    fn default() -> SlotStore {
        SlotStore {
            table: Table::default(),
            known_expiry: Millis::MAX,
            tally: Tally {
                bytes_and_epoch: 0,
                added_expiry: Millis::MAX,
                expires: 0,
                subexpiry: 0,
            },
        }
    }
}

impl SlotStore {
    /// Number of keys, expired ones included until they are deleted.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.table.len()
    }

    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Number of keys with an expiry.
    #[must_use]
    pub fn expires(&self) -> usize {
        self.tally.expires as usize
    }

    /// Number of collections with expiring elements.
    #[inline]
    pub(super) fn subexpiry(&self) -> u32 {
        self.tally.subexpiry & !ELEMENTS_EXPIRE
    }

    /// (keys, keys with an expiry, collections with expiring elements).
    #[inline]
    pub(super) fn counts(&self) -> (usize, usize, u32) {
        (self.len(), self.expires(), self.subexpiry())
    }

    /// Bytes of entries, values and table, as the allocator rounds them. An empty slot has none,
    /// because the remains of its table may be freed with its cell, which nothing counts.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        if self.is_empty() { 0 } else { self.tally.bytes() + self.table.bytes() as u64 }
    }

    /// Bytes of entries and values, without the table.
    #[inline]
    pub(super) fn entry_bytes(&self) -> u64 {
        self.tally.bytes()
    }

    /// A lower bound for the expiry of any key or element. [`Millis::MAX`] if none expires.
    #[inline]
    #[must_use]
    pub fn next_expiry(&self) -> Millis {
        self.known_expiry.min(self.tally.added_expiry)
    }

    /// The time after which active expiry must visit this slot. A pending resize is due at once.
    #[inline]
    pub(super) fn sweep_due(&self) -> Millis {
        if self.table.has_steps_left() { Millis::ZERO } else { self.next_expiry() }
    }

    /// The table, for scans, snapshots and sampling.
    #[inline]
    #[must_use]
    pub fn table(&self) -> &Table {
        &self.table
    }

    #[inline]
    pub(super) fn locate(&self, hash: u64, key: &[u8]) -> Option<Spot> {
        self.table.locate(hash, key)
    }

    pub(super) fn locate_hash(&self, hash: u64, hasher: &KeyHasher) -> Option<Spot> {
        self.table.locate_hash(hash, hasher)
    }

    #[inline]
    pub(super) fn at(&self, hash: u64, place: Spot) -> EntryRef<'_> {
        self.table.at(hash, place)
    }

    #[inline]
    #[must_use]
    pub fn find(&self, hash: u64, key: &[u8]) -> Option<EntryRef<'_>> {
        self.table.find(hash, key)
    }

    /// Mutable access for changes that affect neither size nor expiry, such as the LRU/LFU
    /// metadata.
    #[inline]
    pub(super) fn touch(&mut self, hash: u64, place: Spot) -> EntryMut<'_> {
        self.table.at_mut(hash, place)
    }

    /// Mutable access to an entry, with the counters that the caller must update.
    #[inline]
    pub(super) fn touch_counted(&mut self, hash: u64, place: Spot) -> (EntryMut<'_>, &mut Tally) {
        (self.table.at_mut(hash, place), &mut self.tally)
    }

    /// Whether lookups in this slot must check for expired elements.
    #[inline]
    pub(super) fn elements_expire(&self) -> bool {
        self.tally.subexpiry != 0
    }

    /// Removes up to `max` elements of a collection that have expired by `now`. Returns the number
    /// of elements left.
    pub(super) fn expire_elements(
        &mut self,
        (hash, place): (u64, Spot),
        categorizer: Categorizer<'_>,
        now: Millis,
        max: usize,
        gone: &mut dyn FnMut(&[u8]),
    ) -> usize {
        self.edit(hash, place, categorizer, |entry| entry.expire_elements(now, max, gone));
        self.table.at(hash, place).elements()
    }

    /// Changes an entry and updates the counters.
    #[inline]
    pub(super) fn edit<R>(
        &mut self,
        hash: u64,
        place: Spot,
        categorizer: Categorizer<'_>,
        change: impl FnOnce(EntryMut<'_>) -> R,
    ) -> R {
        let old = self.tally.subtract(self.table.at(hash, place));
        let result = change(self.table.at_mut(hash, place));
        let entry = self.table.at(hash, place);
        let new = self.tally.add(entry);
        if new != old {
            categorizer.changed((entry.key(), entry.lru()), old, new);
        }
        result
    }

    /// Adds an entry. Its key must not be present.
    pub fn insert(
        &mut self,
        hash: u64,
        entry: Entry,
        hasher: &KeyHasher,
        categorizer: Categorizer<'_>,
    ) -> EntryMut<'_> {
        categorizer.added(entry.view(), self.tally.add(entry.view()));
        self.table.insert(hash, entry, hasher)
    }

    /// Runs `work`, which may move and compact allocations but changes no key, value or expiry.
    /// `work` returns the change in the entries' size.
    pub(super) fn rearrange(&mut self, work: impl FnOnce(&mut Table) -> i64) {
        let before = self.tally.bytes();
        self.tally.subtract_bytes(before);
        self.tally.add_bytes(before.saturating_add_signed(work(&mut self.table)));
    }

    /// Reserves room for `keys` keys in an empty slot.
    pub(super) fn reserve(&mut self, keys: usize) {
        self.table.reserve(keys);
    }

    pub(super) fn remove_at(
        &mut self,
        hash: u64,
        place: Spot,
        hasher: &KeyHasher,
        categorizer: Categorizer<'_>,
    ) -> Entry {
        let entry = self.table.remove_at(hash, place);
        categorizer.removed(entry.view());
        self.tally.subtract(entry.view());
        self.table.shrink_if_sparse(hasher);
        entry
    }

    /// Takes the whole table, so that it can be freed elsewhere. The caller must take care of a
    /// snapshot that has not captured it.
    pub(super) fn take(&mut self) -> Table {
        let epoch = self.tally.epoch();
        let old = std::mem::take(self);
        self.tally.set_epoch(epoch);
        old.table
    }

    /// Replaces the contents with `other`, and marks the slot as captured by the snapshot with
    /// epoch `snapshot`, unless that is 0.
    pub(super) fn replace(&mut self, other: SlotStore, snapshot: u16) {
        let captured = if snapshot == 0 { self.tally.epoch() } else { snapshot };
        *self = other;
        self.tally.set_epoch(captured);
    }

    /// Whether the snapshot with this epoch has captured the whole slot.
    #[inline]
    pub(super) fn is_captured(&self, epoch: u16) -> bool {
        self.tally.epoch() == epoch
    }

    pub(super) fn set_captured(&mut self, epoch: u16) {
        self.tally.set_epoch(epoch);
    }

    /// Deletes the expired keys in the pass's current bucket. Returns whether the pass has reached
    /// the end of the slot. The keys of collections with expired elements are added to `due`.
    pub(super) fn sweep_bucket(
        &mut self,
        walk: &mut SlotSweep,
        categorizer: Categorizer<'_>,
        now: Millis,
        mut taken: impl FnMut(Entry),
        due: &mut Vec<Box<[u8]>>,
    ) -> bool {
        if walk.is_new() {
            self.known_expiry = self.next_expiry(); // stays valid if the pass is abandoned
            self.tally.added_expiry = Millis::MAX;
        }
        let SlotStore { table, tally, .. } = self;
        let elements_expire = tally.subexpiry != 0;
        let gone = |entry: EntryRef<'_>| {
            let elements = if elements_expire { entry.next_element_expiry() } else { Millis::MAX };
            let elements = elements.min(entry.next_cleanup());
            let expiry = entry.expiry().unwrap_or(Millis::MAX);
            if expiry.is_over(now) {
                return true;
            }
            if elements.is_over(now) {
                due.push(entry.key().into());
            } else {
                walk.earliest = walk.earliest.min(elements);
            }
            walk.earliest = walk.earliest.min(expiry);
            false
        };
        let next = table.sweep(walk.position, gone, |entry| {
            categorizer.removed(entry.view());
            tally.subtract(entry.view());
            taken(entry);
        });
        match next {
            Some(next) => walk.position = next,
            None => self.known_expiry = walk.earliest,
        }
        next.is_none()
    }

    /// Advances a resize by `buckets` buckets. Returns whether work remains.
    pub fn step(&mut self, buckets: usize, hasher: &KeyHasher) -> bool {
        self.table.shrink_if_sparse(hasher);
        self.table.step(buckets, hasher)
    }

    /// Asserts every invariant; for tests.
    pub fn check(&self, hasher: &KeyHasher) {
        self.table.check(hasher);
        let mut bytes = 0;
        let mut expires = 0;
        let mut subexpiry = 0;
        let mut position = Some(0);
        while let Some(at) = position {
            position = self.table.scan(at, |entry| {
                bytes += entry.total_bytes() as u64;
                if let Some(at) = entry.expiry() {
                    expires += 1;
                    assert!(at >= self.next_expiry(), "no key expires before the bound");
                }
                let elements = entry.next_element_expiry();
                subexpiry += u32::from(elements < Millis::MAX);
                assert!(elements >= self.next_expiry(), "nor does an element");
            });
        }
        assert_eq!(subexpiry, self.subexpiry(), "collections with expiring elements are counted");
        assert_eq!(bytes, self.tally.bytes(), "the byte count is the sum over the entries");
        assert_eq!(expires, self.tally.expires, "the number of keys with an expiry is right");
    }
}
