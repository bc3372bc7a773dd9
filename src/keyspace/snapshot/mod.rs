//! Fork-less snapshots: a point-in-time iteration ([`SnapshotIter`]) over a dataset that other
//! threads keep changing, by copy-on-write.
//!
//! # Use
//! ```text
//! let guard = keyspace.keyspace_lock().exclusive(); // the point in time: no batch is running
//! let walk = keyspace.begin_snapshot(&guard, None, new_encoder)?;  // None: one is in progress
//! let offset = log.end();                           // other state of the same point in time
//! drop(guard);                                      // held for microseconds
//! while walk.advance(keyspace, Some(lane), &mut |chunk| send(chunk))? {}
//! ```
//! [`SnapshotIter::advance`] does a bounded amount of work under the given lane of the keyspace
//! lock and one slot lock at a time. It then emits the output with neither lock held, so a `send`
//! that blocks delays only the snapshot. If the lane is `None`, the caller holds the exclusive
//! lock throughout.
//!
//! A [`Chunk`] holds key records of one database. The record of a large value may be split over
//! consecutive chunks. Every key of that point in time is emitted exactly once, in no particular
//! order, and a database may recur. [`SnapshotIter::counts`] gives the number of keys in advance. A
//! snapshot may be limited to some slots; the others then count as empty.
//!
//! Only one snapshot runs at a time. Its owner cancels it with [`SnapshotIter::stop`]. A caller
//! that cannot wait for it to finish ends it with [`Keyspace::preempt_snapshot`], after which its
//! `advance` fails.
//!
//! # Consistency
//! Each snapshot has a number, its *epoch*. Each slot records the epoch of the latest snapshot that
//! has captured all of it. For any other slot, a [`Frontier`] says which keys the snapshot still
//! needs. Before a writer changes such a key, it captures that key's entry, and no other.
//! Small values are encoded at once, under the slot's lock. Large ones are *frozen*: cloned with
//! structural sharing, and encoded later by the snapshot's thread. A flush passes whole tables to
//! the snapshot. When no snapshot runs, a change costs one comparison in its
//! [`super::LockedSlots`].
//!
//! Captured data stays in memory until the next `advance`. In the worst case that is the whole
//! dataset as records, if the receiver is slow and every key is overwritten meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use self::frontier::Frontier;
use super::entry::{Entry, EntryRef};
use super::keyspace::{Keyspace, Place};
use super::lock::KeyspaceGuard;
use super::slot_store::SlotStore;
use super::string::StrRef;
use super::table::Table;
use crate::base::{Millis, Places, Slot};

/// The highest epoch. After it, the stored epochs are cleared and numbering starts again.
const EPOCH_MAX: u16 = if cfg!(test) { 3 } else { u16::MAX - 1 };
/// The number of capture buffers, which keeps contention between writers low.
const LANES: usize = 8;
/// A value with more bytes or elements than this is frozen rather than encoded at once.
const LIGHT_BYTES_MAX: usize = 4096;
const LIGHT_ELEMENTS_MAX: usize = 64;
/// A chunk is emitted when it has reached this size.
const CHUNK_BYTES: usize = 64 * 1024;
/// The number of buckets and slots visited in one call of `advance`.
const VISITS: usize = 128;
/// The most buckets captured each time a slot is locked: about 200 keys, or 20 microseconds.
const VISITS_PER_LOCK: usize = if cfg!(test) { 2 } else { 32 };

/// An encoder of entries into snapshot records.
pub trait Encode: Send {
    /// Appends a key's record. The encoder calls `pause` when its output has grown long, and
    /// `pause` may take that output.
    fn encode(&mut self, entry: EntryRef<'_>, pause: &mut dyn FnMut(&mut Vec<u8>));

    /// The output that has not been taken yet.
    fn out(&mut self) -> &mut Vec<u8>;
}

/// Encoded records of one database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    pub db: u8,
    pub bytes: Bytes,
    /// The number of records that start in this chunk.
    pub keys: u64,
}

/// The key counts of a database at the start of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Count {
    pub db: u8,
    pub keys: u64,
    pub expires: u64,
}

/// The error for a snapshot that was ended for another, or for lack of memory.
/// Its output must be discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("snapshot preempted by another snapshot, or for lack of memory")]
pub struct Preempted;

/// The snapshot state of a keyspace.
#[derive(Default)]
pub(super) struct Snapshots {
    /// Held while a snapshot is started or ended.
    changing: Mutex<()>,
    /// The epoch of the snapshot in progress, or 0 if there is none.
    current: AtomicU16,
    /// The epoch of the latest snapshot.
    latest: AtomicU16,
    active: ArcSwapOption<Active>,
}

/// The frontiers of partly captured slots, by database number and slot.
type Frontiers = BTreeMap<(u8, Slot), Frontier>;

/// The state that writers share with the snapshot in progress.
struct Active {
    epoch: u16,
    /// The keys that the snapshot covers. `None` means all.
    places: Option<Places>,
    /// For each database index: its number at the start of the snapshot, if it had keys.
    numbers: Box<[Option<u8>]>,
    lanes: Box<[Mutex<Captured>]>,
    /// Only the holder of a slot's lock uses its frontier.
    frontiers: Box<[Mutex<Frontiers>]>,
    flushed: Mutex<Vec<Flushed>>,
    /// The bytes of the records that writers have captured.
    captured_bytes: AtomicU64,
    /// The approximate bytes that writers have captured or flushed, and that are not emitted yet.
    held_bytes: AtomicU64,
    /// Whether writers have captured a collection with expiring elements, or flushed a slot that
    /// may have had one.
    elements_expire: AtomicBool,
}

impl Active {
    fn covers(&self, db: u8, slot: Slot) -> bool {
        self.places.as_ref().is_none_or(|places| places.contains(db, slot))
    }

    fn frontiers(&self, slot: Slot) -> MutexGuard<'_, Frontiers> {
        self.frontiers[slot.index() % LANES].lock()
    }

    fn take_frontier(&self, db: u8, slot: Slot) -> Frontier {
        self.frontiers(slot).remove(&(db, slot)).unwrap_or_default()
    }

    /// Captures an entry that a writer is about to change.
    fn capture(&self, db: u8, slot: Slot, entry: EntryRef<'_>) {
        if entry.next_element_expiry() < Millis::MAX {
            self.elements_expire.store(true, Ordering::Relaxed);
        }
        let mut lane = self.lanes[slot.index() % LANES].lock();
        let recorded = lane.recorded_bytes;
        let frozen = lane.frozen_bytes;
        lane.take(db, entry);
        // Bounded buffers are freed one by one, and never move when they grow.
        if lane.encoder.out().len() >= CHUNK_BYTES {
            lane.encoder.out().shrink_to_fit();
            lane.close();
        }
        let recorded = lane.recorded_bytes - recorded;
        let frozen = lane.frozen_bytes - frozen;
        self.captured_bytes.fetch_add(recorded, Ordering::Relaxed);
        self.held_bytes.fetch_add(recorded + frozen, Ordering::Relaxed);
    }
}

/// A table that was flushed before the snapshot had all of it.
struct Flushed {
    db: u8,
    table: Table,
    frontier: Frontier,
    bytes: u64,
}

/// A buffer of captured entries that the snapshot has not collected yet.
struct Captured {
    encoder: Box<dyn Encode>,
    /// The database of the records in the encoder. `keys` is their number.
    db: u8,
    keys: u64,
    ready: Vec<(u8, Vec<u8>, u64)>,
    frozen: Vec<(u8, Entry)>,
    /// The bytes of the records and of the frozen entries since the last collection.
    recorded_bytes: u64,
    frozen_bytes: u64,
}

impl Captured {
    fn new(encoder: Box<dyn Encode>) -> Captured {
        Captured {
            encoder,
            db: 0,
            keys: 0,
            ready: Vec::new(),
            frozen: Vec::new(),
            recorded_bytes: 0,
            frozen_bytes: 0,
        }
    }

    /// Captures an entry, by encoding or freezing it.
    fn take(&mut self, db: u8, entry: EntryRef<'_>) {
        if !is_light(entry) {
            self.frozen_bytes += entry.total_bytes() as u64;
            self.frozen.push((db, entry.duplicate(entry.key())));
            return;
        }
        if self.db != db {
            self.close();
            self.db = db;
        }
        let before = self.encoder.out().len();
        self.encoder.encode(entry, &mut |_| {});
        self.recorded_bytes += self.encoder.out().len().saturating_sub(before) as u64;
        self.keys += 1;
    }

    /// Whether the buffer has a chunk's worth of entries. Frozen entries count, because a string
    /// that is stored in its entry is frozen by copying it.
    fn is_full(&mut self) -> bool {
        self.encoder.out().len() as u64 + self.frozen_bytes >= CHUNK_BYTES as u64
    }

    /// Moves the encoder's output to `ready`.
    fn close(&mut self) {
        let bytes = std::mem::take(self.encoder.out());
        let keys = std::mem::take(&mut self.keys);
        if !bytes.is_empty() {
            self.ready.push((self.db, bytes, keys));
        }
    }
}

/// Whether an entry is small enough to be encoded while its slot is locked.
fn is_light(entry: EntryRef<'_>) -> bool {
    match entry.string() {
        Some(StrRef::Int(_)) => true,
        Some(StrRef::Bytes(bytes)) => bytes.len() <= LIGHT_BYTES_MAX,
        Some(StrRef::Compressed(value)) => value.original_len() <= LIGHT_BYTES_MAX,
        Some(StrRef::Big(_)) => false,
        None => {
            let bytes = entry.original_bytes() - entry.block_bytes();
            entry.elements() <= LIGHT_ELEMENTS_MAX && bytes <= LIGHT_BYTES_MAX
        }
    }
}

/// The copy-on-write hooks that run before a slot changes. The caller holds the keyspace lock and
/// the slot's lock.
impl Keyspace {
    /// The epoch of the snapshot in progress, or 0 if there is none.
    #[inline]
    pub(super) fn snapshot_epoch(&self) -> u16 {
        self.snapshots.current.load(Ordering::Relaxed)
    }

    /// Call before a key with this hash is added, changed or removed.
    #[inline]
    pub(super) fn before_change(&self, place: Place, store: &mut SlotStore, hash: u64) {
        if self.is_due(store) {
            self.capture(place, store, hash);
        }
    }

    /// Call before the expired keys are removed from the bucket that contains `position`.
    #[inline]
    pub(super) fn before_sweep(
        &self,
        place: Place,
        store: &mut SlotStore,
        position: u64,
        now: Millis,
    ) {
        if self.is_due(store) {
            let mut hashes = Vec::new();
            store.table().scan(position, |entry| {
                if entry.expiry().is_some_and(|at| at.is_over(now)) {
                    hashes.push(self.hash(entry.key()));
                }
            });
            hashes.into_iter().for_each(|hash| self.capture(place, store, hash));
        }
    }

    /// Empties a slot and returns its table. If a snapshot has not captured the slot, the snapshot
    /// takes the table, and the caller gets an empty one. The caller corrects the categories'
    /// counts.
    pub(super) fn empty_slot(&self, place: Place, store: &mut SlotStore) -> Table {
        if self.is_due(store)
            && !store.is_empty()
            && let Some(active) = &*self.snapshots.active.load()
            && active.covers(place.db, place.slot)
            && let Some(db) = active.numbers[self.index_of(place.db)]
        {
            if store.elements_expire() {
                active.elements_expire.store(true, Ordering::Relaxed);
            }
            let bytes = store.bytes();
            let frontier = active.take_frontier(db, place.slot);
            active.held_bytes.fetch_add(bytes, Ordering::Relaxed);
            active.flushed.lock().push(Flushed { db, table: store.take(), frontier, bytes });
            store.set_captured(active.epoch);
            return Table::default();
        }
        store.take()
    }

    /// Whether a snapshot is in progress that has not captured all of this slot.
    #[inline]
    fn is_due(&self, store: &SlotStore) -> bool {
        let epoch = self.snapshot_epoch();
        epoch != 0 && !store.is_captured(epoch)
    }

    #[cold]
    fn capture(&self, place: Place, store: &mut SlotStore, hash: u64) {
        let active = self.snapshots.active.load();
        // The snapshot may have just been cancelled.
        let Some(active) = &*active else { return };
        let is_wanted = !store.is_empty() && active.covers(place.db, place.slot);
        let db = active.numbers[self.index_of(place.db)].filter(|_| is_wanted);
        let Some(db) = db else {
            // The slot has no key that the snapshot needs.
            store.set_captured(active.epoch);
            return;
        };
        let slot = place.slot;
        if active.frontiers(slot).entry((db, slot)).or_default().claim(hash) {
            store.table().each_with_hash(hash, self.hasher(), |it| active.capture(db, slot, it));
        }
    }
}

impl Keyspace {
    /// Starts a snapshot of the dataset, or of `places`. Returns `None` if one is in progress.
    /// `encoder` is called several times. See the module docs.
    ///
    /// # Panics
    /// Unless `guard` is exclusive.
    pub fn begin_snapshot(
        &self,
        guard: &KeyspaceGuard<'_>,
        places: Option<Places>,
        mut encoder: impl FnMut() -> Box<dyn Encode>,
    ) -> Option<SnapshotIter> {
        assert!(
            matches!(guard, KeyspaceGuard::Exclusive(_)),
            "the exclusive keyspace lock is required"
        );
        let _changing = self.snapshots.changing.lock();
        if self.snapshots.active.load().is_some() {
            return None;
        }
        let latest = self.snapshots.latest.load(Ordering::Relaxed);
        let epoch = if latest == EPOCH_MAX { 1 } else { latest + 1 };
        if latest == EPOCH_MAX {
            self.clear_epochs();
        }
        let mut numbers = vec![None; self.databases()].into_boxed_slice();
        let mut counts = Vec::new();
        for db in 0..=(self.databases() - 1) as u8 {
            let (keys, expires) = match &places {
                None => self.counts(db),
                Some(places) => self.counts_of(db, places),
            };
            if keys > 0 {
                numbers[self.index_of(db)] = Some(db);
                counts.push(Count { db, keys: keys as u64, expires: expires as u64 });
            }
        }
        let todo = counts.iter().rev().map(|count| (count.db, self.index_of(count.db))).collect();
        let active = Arc::new(Active {
            epoch,
            places,
            numbers,
            lanes: (0..LANES).map(|_| Mutex::new(Captured::new(encoder()))).collect(),
            frontiers: (0..LANES).map(|_| Mutex::default()).collect(),
            flushed: Mutex::default(),
            held_bytes: AtomicU64::new(0),
            captured_bytes: AtomicU64::new(0),
            elements_expire: AtomicBool::new(false),
        });
        self.snapshots.latest.store(epoch, Ordering::Relaxed);
        self.snapshots.active.store(Some(Arc::clone(&active)));
        self.snapshots.current.store(epoch, Ordering::Relaxed);
        Some(SnapshotIter::new(active, Captured::new(encoder()), counts, todo))
    }

    /// (keys, keys with an expiry) in some slots of a database.
    fn counts_of(&self, db: u8, places: &Places) -> (usize, usize) {
        let occupied = self.occupied(db).filter(|slot| places.contains(db, *slot));
        occupied.fold((0, 0), |(keys, expires), slot| {
            let store = self.slot(Place { db, slot }).lock();
            (keys + store.len(), expires + store.expires())
        })
    }

    /// Whether a snapshot is in progress.
    #[must_use]
    pub fn has_snapshot(&self) -> bool {
        self.snapshots.active.load().is_some()
    }

    /// The approximate memory that the snapshot in progress holds for old values.
    #[must_use]
    pub fn snapshot_bytes(&self) -> u64 {
        let active = self.snapshots.active.load();
        active.as_ref().map_or(0, |active| active.held_bytes.load(Ordering::Relaxed))
    }

    /// Clears all stored epochs, so that they can be reused. This runs once in 65,534 snapshots.
    fn clear_epochs(&self) {
        for db in self.database_numbers() {
            let next = |from| self.next_in_use(db, from..Slot::COUNT);
            for slot in std::iter::successors(next(0), |slot| next(slot.index() + 1)) {
                self.slot(Place { db, slot }).lock().set_captured(0);
            }
        }
    }

    /// Ends the snapshot in progress, whichever thread owns it, so that another can start.
    ///
    /// # Panics
    /// Unless `guard` is exclusive, which ensures that no writer is capturing for the snapshot.
    pub fn preempt_snapshot(&self, guard: &KeyspaceGuard<'_>) {
        assert!(
            matches!(guard, KeyspaceGuard::Exclusive(_)),
            "the exclusive keyspace lock is required"
        );
        if let Some(active) = self.snapshots.active.load_full() {
            self.end_snapshot(&active);
        }
    }

    /// Whether this is the snapshot in progress.
    fn is_current(&self, walk: &Arc<Active>) -> bool {
        self.snapshots.active.load().as_ref().is_some_and(|active| Arc::ptr_eq(active, walk))
    }

    /// Ends a snapshot, unless it has already ended.
    fn end_snapshot(&self, walk: &Arc<Active>) {
        let _changing = self.snapshots.changing.lock();
        if self.is_current(walk) {
            self.snapshots.current.store(0, Ordering::Relaxed);
            self.snapshots.active.store(None);
        }
    }
}

mod frontier;
mod walk;

pub use walk::SnapshotIter;

#[cfg(test)]
mod tests;
