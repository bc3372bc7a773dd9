//! The keyspace: all databases of a process.
//!
//! Databases are allocated on first use. SWAPDB swaps two indexes, and is the only operation here
//! that needs the exclusive keyspace lock. All others run under the locks of the slots concerned.
//!
//! The methods that wait for a slot's lock are private to this module tree. Other code locks slots
//! through [`super::LockedSlots`], which knows what its thread has locked already and so cannot
//! deadlock.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwapOption, Guard};

use super::access::Expiry;
use super::accounting::MemoryAccounting;
use super::adaptive::hottest::Hottest;
use super::adaptive::{AdaptivePolicy, Newcomers};
use super::compression::Compressor;
use super::counts::Growth;
use super::database::Database;
use super::hidden::HiddenSlots;
use super::kept::QueueGrowth;
use super::lock::KeyspaceLock;
use super::lru::LruMode;
use super::queues::Queues;
use super::samples::TrafficSampler;
use super::slot_store::SlotStore;
use super::slots::CellPins;
use super::snapshot::Snapshots;
use super::table::Table;
use crate::base::Places;
use crate::base::{KeyHasher, Millis, Rng, Slot, SlotSet};

/// A slot of one database. Slot locks are taken in the order of this type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub db: u8,
    pub slot: Slot,
}

/// The number of queue items that [`Keyspace::maintain_queues`] checks for staleness, for each slot
/// of its budget.
const ITEMS_PER_SLOT: usize = 64;

/// The packed form of [`LruMode::Uses`]. That of [`LruMode::Frequency`] has bit 32 set.
const USES: u64 = 2;
/// The packed form of [`LruMode::Adaptive`].
const ADAPTIVE: u64 = 3;

/// All databases, with the keyspace lock and the state for expiry, eviction and snapshots.
pub struct Keyspace {
    databases: Box<[OnceLock<Box<Database>>]>,
    /// Maps each database number to an index into `databases`.
    order: Box<[AtomicU8]>,
    hasher: KeyHasher,
    keyspace_lock: KeyspaceLock,
    expiry: AtomicU8,
    /// A [`LruMode`], packed.
    lru_mode: AtomicU64,
    /// Whether reads leave the LRU metadata unchanged, so that it records the last modification.
    ignores_reads: AtomicBool,
    accounting: MemoryAccounting,
    /// The S3-FIFO queues. They exist only in mode [`LruMode::Uses`] with a memory limit.
    queues: ArcSwapOption<Queues>,
    adaptive: AdaptivePolicy,
    pub(super) hottest: Hottest,
    pub(super) newcomers: Newcomers,
    pub(super) queue_growth: QueueGrowth,
    traffic: TrafficSampler,
    /// The slots whose keys clients must not see yet.
    hidden: HiddenSlots,
    pub(super) snapshots: Snapshots,
    pub(super) pins: CellPins,
    /// Shared with the keyspaces that [`Keyspace::new_temporary`] creates.
    pub(super) compressor: Arc<Compressor>,
}

impl fmt::Debug for Keyspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyspace({} databases)", self.databases.len())
    }
}

impl Keyspace {
    /// Creates an empty keyspace. `threads` is the number of threads that will access slots; each
    /// has a number below it.
    ///
    /// # Panics
    /// Unless there are 1 to 256 databases.
    #[must_use]
    pub fn new(databases: usize, hasher: KeyHasher, threads: usize) -> Keyspace {
        assert!((1..=256).contains(&databases), "databases are numbered by a byte");
        Keyspace {
            databases: (0..databases).map(|_| OnceLock::new()).collect(),
            order: (0..databases).map(|index| AtomicU8::new(index as u8)).collect(),
            hasher,
            keyspace_lock: KeyspaceLock::new(threads),
            expiry: AtomicU8::new(Expiry::default() as u8),
            lru_mode: AtomicU64::new(0),
            ignores_reads: AtomicBool::new(false),
            accounting: MemoryAccounting::default(),
            queues: ArcSwapOption::empty(),
            adaptive: AdaptivePolicy::default(),
            hottest: Hottest::default(),
            newcomers: Newcomers::default(),
            queue_growth: QueueGrowth::default(),
            traffic: TrafficSampler::default(),
            hidden: HiddenSlots::default(),
            snapshots: Snapshots::default(),
            pins: CellPins::default(),
            compressor: Arc::default(),
        }
    }

    /// The samples of `key-sampling`.
    #[inline]
    #[must_use]
    pub fn traffic(&self) -> &TrafficSampler {
        &self.traffic
    }

    #[inline]
    #[must_use]
    pub fn compressor(&self) -> &Arc<Compressor> {
        &self.compressor
    }

    /// Number of databases.
    #[must_use]
    pub fn databases(&self) -> usize {
        self.databases.len()
    }

    /// The number of every database. Their count, which may be 256, does not fit a `u8`.
    pub fn database_numbers(&self) -> impl Iterator<Item = u8> + use<> {
        (0..=u8::MAX).take(self.databases())
    }

    /// The numbers of the databases that have been used.
    pub fn allocated_numbers(&self) -> impl Iterator<Item = u8> {
        self.database_numbers().filter(|db| self.is_allocated(*db))
    }

    #[must_use]
    pub fn keyspace_lock(&self) -> &KeyspaceLock {
        &self.keyspace_lock
    }

    #[must_use]
    pub fn hasher(&self) -> &KeyHasher {
        &self.hasher
    }

    #[inline]
    #[must_use]
    pub fn hash(&self, key: &[u8]) -> u64 {
        self.hasher.hash(key)
    }

    #[inline]
    fn cell(&self, db: u8) -> &OnceLock<Box<Database>> {
        &self.databases[self.index_of(db)]
    }

    /// The index of the database that currently has this number.
    #[inline]
    pub(super) fn index_of(&self, db: u8) -> usize {
        usize::from(self.order[usize::from(db)].load(Ordering::Relaxed))
    }

    /// A database by its index, which never changes; `None` if it was never used.
    pub(super) fn by_index(&self, index: usize) -> Option<&Database> {
        self.databases[index].get().map(|database| &**database)
    }

    #[inline]
    pub(super) fn database(&self, db: u8) -> &Database {
        self.cell(db).get_or_init(Box::default)
    }

    /// A database, unless it was never used.
    #[inline]
    pub(super) fn allocated(&self, db: u8) -> Option<&Database> {
        self.cell(db).get().map(|database| &**database)
    }

    /// The databases that have been used.
    pub(super) fn allocated_databases(&self) -> impl Iterator<Item = &Database> {
        (0..self.databases()).filter_map(|index| self.by_index(index))
    }

    /// The memory of the cells of empty slots. Eviction cannot free it; [`super::Shrinker`] does.
    /// It takes no lock.
    #[must_use]
    pub fn spare_cell_bytes(&self) -> u64 {
        self.allocated_databases().map(Database::spare_bytes).sum::<usize>() as u64
    }

    /// Whether a slot is reserved by a script or MIGRATE. Before changing a slot, check this under
    /// the slot's lock.
    #[inline]
    #[must_use]
    pub fn is_reserved(&self, place: Place) -> bool {
        self.keyspace_lock.reservations().has(place)
    }

    /// Runs `work` under one slot's lock, and updates the counts afterwards.
    pub(super) fn with_slot<R>(&self, place: Place, work: impl FnOnce(&mut SlotStore) -> R) -> R {
        let mut store = self.slot(place).lock();
        let before = store.counts();
        let metered = self.accounting.is_on();
        let bytes = if metered { store.bytes() } else { 0 };
        let result = work(&mut store);
        let after = (store.len(), store.expires());
        self.note_changes(place, before, &store);
        let grown = if metered { store.bytes() as i64 - bytes as i64 } else { 0 };
        drop(store);
        self.accounting.add(grown);
        let keys = after.0 as i64 - before.0 as i64;
        let expires = after.1 as i64 - before.1 as i64;
        self.count(place.db, Growth { keys, expires, bytes: grown });
        result
    }

    /// Like [`Keyspace::with_slot`], but returns `None` instead if the slot is reserved.
    pub(super) fn with_unreserved_slot<R>(
        &self,
        place: Place,
        work: impl FnOnce(&mut SlotStore) -> R,
    ) -> Option<R> {
        if self.is_reserved(place) {
            return None;
        }
        self.with_slot(place, |store| (!self.is_reserved(place)).then(|| work(store)))
    }

    /// Updates the occupancy bitmaps, the crowded slots, the count of collections with expiring
    /// elements, the counts of a hidden slot and the expiry schedule. `before` is the slot's
    /// earlier [`SlotStore::counts`]. Call it just before unlocking the slot.
    #[inline]
    pub(super) fn note_changes(
        &self,
        place: Place,
        before: (usize, usize, u32),
        store: &SlotStore,
    ) {
        let has = (!store.is_empty(), store.expires() > 0);
        if (before.0 > 0, before.1 > 0) != has {
            let cell_bytes = self.database(place.db).occupy(place.slot, has.0, has.1);
            self.accounting.add_external(cell_bytes);
        }
        if store.len() > before.0
            && let Some(crowded) = self.database(place.db).crowded.get()
        {
            crowded.update(place.slot, store.len());
        }
        if store.subexpiry() != before.2 {
            let change = i64::from(store.subexpiry()) - i64::from(before.2);
            self.database(place.db).key_counts.add_subexpiry(change);
        }
        if self.hidden.contains(place) {
            self.hidden.record(place, store);
        }
        let due = store.sweep_due();
        if due < Millis::MAX {
            self.database(place.db).schedule.note(place.slot, due);
        }
    }

    /// A random slot that has keys or, with `expiring`, keys with an expiry.
    pub(super) fn random_slot(&self, db: u8, expiring: bool, rng: &mut Rng) -> Option<Slot> {
        self.cell(db).get()?.random_slot(expiring, rng)
    }

    /// The mean number of keys (with `expiring`, of keys with an expiry) in the slots that have
    /// any.
    pub(super) fn mean_of_slots(&self, db: u8, expiring: bool) -> usize {
        let (keys, expires) = self.counts(db);
        let all = if expiring { expires } else { keys };
        let slots = self.cell(db).get().map_or(0, |database| database.slot_count(expiring));
        all / slots.max(1)
    }

    pub(super) fn has_keys(&self, db: u8) -> bool {
        self.cell(db).get().is_some_and(|database| !database.occupancy(false).is_empty())
    }

    /// Creates or drops the S3-FIFO queues. Turn them on after [`Keyspace::set_lru_mode`], so that
    /// every batch that sees the queues also counts uses.
    pub fn set_queues(&self, on: bool) {
        if on != self.queues.load().is_some() {
            self.queues.store(on.then(|| Arc::new(Queues::new(self.databases()))));
        }
    }

    pub(super) fn queues(&self) -> Guard<Option<Arc<Queues>>> {
        self.queues.load()
    }

    /// Empties the queues, after an operation that has made their items invalid.
    pub(super) fn reset_queues(&self) {
        if self.queues.load().is_some() {
            self.queues.store(Some(Arc::new(Queues::new(self.databases()))));
        }
    }

    /// Periodic maintenance of the S3-FIFO queues: adds the keys that predate the queues, for up to
    /// `slots` slots, and removes stale items. The caller must hold the keyspace lock. Returns
    /// whether work remains.
    pub fn maintain_queues(&self, slots: usize) -> bool {
        let Some(queues) = &*self.queues.load() else { return false };
        let is_more = (0..slots).all(|_| queues.adopt(self));
        queues.clean(self, slots * ITEMS_PER_SLOT) || is_more
    }

    /// Whether [`Keyspace::maintain_queues`] has work. It takes no lock.
    #[must_use]
    pub fn queues_need_maintenance(&self) -> bool {
        self.queues.load().as_ref().is_some_and(|queues| queues.needs_maintenance(self))
    }

    /// The adaptive eviction policy. Batches report to it in mode [`LruMode::Adaptive`].
    #[inline]
    #[must_use]
    pub fn adaptive(&self) -> &AdaptivePolicy {
        &self.adaptive
    }

    /// The memory accounting.
    #[must_use]
    pub fn accounting(&self) -> &MemoryAccounting {
        &self.accounting
    }

    /// Prefetches the cache line with a slot's lock and header.
    #[inline]
    pub fn prefetch_slot(&self, place: Place) {
        if let Some(database) = self.allocated(place.db) {
            database.cells.prefetch(place.slot);
        }
    }

    /// (keys, keys with an expiry) of a database. O(1), and exact when no thread is writing.
    #[must_use]
    pub fn counts(&self, db: u8) -> (usize, usize) {
        self.cell(db).get().map_or((0, 0), |database| database.counts())
    }

    /// The number of databases up to the last one that has keys. It takes no locks.
    #[must_use]
    pub fn used_databases(&self) -> usize {
        let last = self.database_numbers().filter(|db| self.has_keys(*db)).last();
        last.map_or(0, |db| usize::from(db) + 1)
    }

    /// Hides exactly the `arriving` routing slots and the `foreign` places from scans, counts,
    /// active expiry and volatile eviction. Lookups are not affected; the routing layer must refuse
    /// them. The keyspace also takes its whole databases from `foreign`.
    pub fn hide(&self, arriving: &SlotSet, foreign: &Places) {
        self.hidden.replace(arriving, foreign);
    }

    #[inline]
    #[must_use]
    pub fn hidden_slots(&self) -> &HiddenSlots {
        &self.hidden
    }

    /// Whether a slot is hidden.
    #[inline]
    #[must_use]
    pub fn is_hidden(&self, place: Place) -> bool {
        self.hidden.contains(place)
    }

    /// [`Keyspace::counts`] without the hidden slots. It never waits for a slot's lock, so a
    /// command may call it while it holds any slot locks.
    #[must_use]
    pub fn visible_counts(&self, db: u8) -> (usize, usize) {
        let Some(database) = self.allocated(db) else { return (0, 0) };
        let (keys, expires) = database.counts();
        let mut pin = None;
        let occupied = self.hidden.is_any().then(|| database.occupancy(false).iter());
        let places = occupied.into_iter().flatten().map(|slot| Place { db, slot });
        for place in places.filter(|place| self.hidden.contains(*place)) {
            pin.get_or_insert_with(|| self.pin_cells());
            if let Some(store) = self.slot(place).try_lock() {
                self.hidden.record(place, &store);
            }
        }
        let hidden = self.hidden.counts(db);
        (keys.saturating_sub(hidden.keys), expires.saturating_sub(hidden.expires))
    }

    /// The number of a database's collections with expiring elements. Hidden slots are left out as
    /// [`Keyspace::visible_counts`] has last seen them. It takes no slot's lock.
    #[must_use]
    pub fn visible_subexpiry(&self, db: u8) -> usize {
        let all = self.allocated(db).map_or(0, |database| database.key_counts.subexpiry());
        all.saturating_sub(self.hidden.counts(db).subexpiry)
    }

    /// The slots of a database that have keys. It takes no locks, and is exact when no thread is
    /// writing.
    #[must_use]
    pub fn occupied_slots(&self, db: u8) -> SlotSet {
        let occupied = self.cell(db).get().map(|database| database.occupancy(false));
        occupied.into_iter().flat_map(|occupied| occupied.iter()).collect()
    }

    /// Whether a database has ever been used. Iterations skip those that have not.
    #[must_use]
    pub fn is_allocated(&self, db: u8) -> bool {
        self.cell(db).get().is_some()
    }

    /// Empties a slot and returns its table. The caller frees it, on another thread if it is large.
    pub(super) fn flush_slot(&self, place: Place) -> Table {
        self.with_slot(place, |store| self.flush_locked_slot(place, store))
    }

    /// Like [`Keyspace::flush_slot`], for a slot that the caller has locked.
    pub(super) fn flush_locked_slot(&self, place: Place, store: &mut SlotStore) -> Table {
        self.categorizer(place.db).removed_all(store.table());
        self.empty_slot(place, store)
    }

    /// Swaps two databases; see [`super::LockedSlots::swap`].
    pub(super) fn swap(&self, one: u8, other: u8) {
        // Mark all slots as due, because active expiry abandons its unfinished blocks of slots when
        // their database is swapped.
        for database in [one, other].into_iter().filter_map(|db| self.cell(db).get()) {
            database.schedule.fill();
        }
        self.adaptive.swapped(one, other);
        // The keys come under other bounds.
        self.queue_growth.add(1);
        let (one, other) = (&self.order[usize::from(one)], &self.order[usize::from(other)]);
        let index = one.swap(other.load(Ordering::Relaxed), Ordering::Relaxed);
        other.store(index, Ordering::Relaxed);
        self.reset_queues();
    }

    /// Adds to the counts of a database.
    #[inline(always)]
    pub(super) fn count(&self, db: u8, growth: Growth) {
        if growth.keys | growth.expires | growth.bytes != 0 {
            self.database(db).key_counts.add(growth);
        }
    }

    /// Publishes a change in the size of a database's slots, without one in their keys.
    pub(super) fn count_bytes(&self, db: u8, bytes: i64) {
        self.accounting.add(bytes);
        self.count(db, Growth { bytes, ..Growth::default() });
    }

    /// How lookups treat expired keys. Each batch reads this once.
    #[inline]
    #[must_use]
    pub fn expiry(&self) -> Expiry {
        match self.expiry.load(Ordering::Relaxed) {
            0 => Expiry::Delete,
            1 => Expiry::Hide,
            _ => Expiry::Show,
        }
    }

    /// Sets how lookups treat expired keys: a replica hides them, and a primary deletes them.
    pub fn set_expiry(&self, expiry: Expiry) {
        self.expiry.store(expiry as u8, Ordering::Relaxed);
    }

    /// The mode of the LRU/LFU metadata.
    #[inline]
    #[must_use]
    pub fn lru_mode(&self) -> LruMode {
        match self.lru_mode.load(Ordering::Relaxed) {
            0 => LruMode::LastUse,
            USES => LruMode::Uses,
            ADAPTIVE => LruMode::Adaptive,
            packed => LruMode::Frequency {
                log_factor: (packed >> 32) as u32 >> 1,
                decay_minutes: packed as u32,
            },
        }
    }

    /// Sets the mode from `maxmemory-policy` and the `lfu-*` settings. The log factor is capped at
    /// 2^31 - 1.
    pub fn set_lru_mode(&self, recording: LruMode) {
        let packed = match recording {
            LruMode::LastUse => 0,
            LruMode::Uses => USES,
            LruMode::Adaptive => ADAPTIVE,
            LruMode::Frequency { log_factor, decay_minutes } => {
                let factor = u64::from(log_factor.min(u32::MAX >> 1));
                (factor << 1 | 1) << 32 | u64::from(decay_minutes)
            }
        };
        self.lru_mode.store(packed, Ordering::Relaxed);
    }

    /// Sets whether reads leave a key's LRU metadata unchanged, as the `lrm` policies require.
    pub fn set_ignores_reads(&self, on: bool) {
        self.ignores_reads.store(on, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn ignores_reads(&self) -> bool {
        self.ignores_reads.load(Ordering::Relaxed)
    }
}
