//! Locking and unlocking the slots of a batch.

use std::cell::Cell;
use std::collections::BTreeMap;

use parking_lot::MutexGuard;
use smallvec::SmallVec;

use super::usage::Usage;
use super::{Counters, Expiry, Garbage, SideEffect};
use crate::base::{Millis, Slot};
use crate::keyspace::adaptive::KeyId;
use crate::keyspace::counts::Growth;
use crate::keyspace::kept::Categorizer;
use crate::keyspace::keyspace::{Keyspace, Place};
use crate::keyspace::lru::Clock;
use crate::keyspace::slot_store::SlotStore;

/// The guard index of a key that has not been bound to a slot guard.
const UNBOUND: u32 = u32::MAX;

/// The number of slot guards that are stored inline. [`LockedSlots`] is moved a few times per
/// batch, so a larger number slows every batch, while a smaller one slows only long batches.
pub(super) const GUARDS_INLINE: usize = 16;

/// The number of elements that a batch can prefetch without allocating.
pub(super) const ELEMENTS_INLINE: usize = 64;

/// A key of a request: hashed once, and bound to its slot's guard.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a> {
    pub bytes: &'a [u8],
    pub hash: u64,
    pub slot: Slot,
    lock: u32,
}

impl<'a> Key<'a> {
    /// `hash` is [`Keyspace::hash`] of `bytes`, `slot` its [`Slot::of`].
    #[inline]
    #[must_use]
    pub fn new(bytes: &'a [u8], hash: u64, slot: Slot) -> Key<'a> {
        Key { bytes, hash, slot, lock: UNBOUND }
    }
}

/// A locked slot, with its key counts at the time of locking.
pub(super) struct SlotGuard<'k> {
    pub place: Place,
    pub keys: u32,
    pub expires: u32,
    pub subexpiry: u32,
    /// The low bits of [`SlotStore::entry_bytes`].
    pub bytes: u32,
    /// [`SlotStore::bytes`] while memory accounting is on, and otherwise zero.
    pub size: u64,
    pub store: MutexGuard<'k, SlotStore>,
}

/// The locked slots of a batch, through which commands read and change keys. See [`super`].
pub struct LockedSlots<'k> {
    pub(in crate::keyspace) keyspace: &'k Keyspace,
    db: u8,
    /// In ascending order, except for the last `late` ones and in exclusive mode.
    pub(super) guards: SmallVec<SlotGuard<'k>, GUARDS_INLINE>,
    pub(super) late: u32,
    pub(super) is_exclusive: bool,
    /// See [`LockedSlots::has_met_reservation`].
    pub(in crate::keyspace) met_reservation: Cell<bool>,
    /// In exclusive mode and after many late locks: the index of the guard of each locked slot.
    pub(super) index: Option<BTreeMap<Place, u32>>,
    pub now: Millis,
    pub(super) usage: Usage,
    pub expiry: Expiry,
    /// Whether lookups delete expired keys although [`LockedSlots::expiry`] would hide them.
    pub removes_expired: bool,
    /// The epoch of the snapshot in progress, or 0 if there is none.
    snapshot_epoch: u16,
    /// Whether memory accounting is on.
    pub(super) metered: bool,
    /// The bytes of the large removed values, as reported to the memory accounting.
    removed: i64,
    pub counters: Counters,
    /// The side effects of lookups and insertions, in order.
    pub side_effects: Vec<SideEffect>,
    /// Whether to record the creation of a key in [`LockedSlots::side_effects`].
    pub report_created: bool,
    /// Whether to record a read miss in [`LockedSlots::side_effects`].
    pub report_missed: bool,
    pub garbage: Vec<Garbage>,
}

impl<'k> LockedSlots<'k> {
    /// Creates a `LockedSlots` without any locked slot. The struct is large, so callers create it
    /// in its final place and lock the slots there.
    #[inline(always)]
    #[must_use]
    pub fn new(keyspace: &'k Keyspace, db: u8, now: Millis) -> LockedSlots<'k> {
        LockedSlots {
            keyspace,
            db,
            guards: SmallVec::new(),
            late: 0,
            is_exclusive: false,
            met_reservation: Cell::new(false),
            index: None,
            now,
            usage: Usage::new(keyspace, now),
            expiry: keyspace.expiry(),
            removes_expired: false,
            snapshot_epoch: keyspace.snapshot_epoch(),
            metered: keyspace.accounting().is_on(),
            removed: 0,
            counters: Counters::default(),
            side_effects: Vec::new(),
            report_created: false,
            report_missed: false,
            garbage: Vec::new(),
        }
    }

    /// Locks the keys' slots in ascending order, and prefetches what the lookups will touch.
    pub fn lock(
        keyspace: &'k Keyspace,
        db: u8,
        keys: &mut [Key<'_>],
        now: Millis,
    ) -> LockedSlots<'k> {
        let mut locked = LockedSlots::new(keyspace, db, now);
        locked.take_keys(keys);
        locked
    }

    /// Like [`LockedSlots::lock`], on the result of [`LockedSlots::new`].
    pub fn take_keys(&mut self, keys: &mut [Key<'_>]) {
        assert!(self.guards.is_empty(), "locks are taken all at once");
        if let [first, others @ ..] = keys
            && others.iter().all(|key| key.slot == first.slot)
        {
            self.take_lock(Place { db: self.db, slot: first.slot });
            keys.iter_mut().for_each(|key| key.lock = 0);
        } else {
            self.take_locks(keys);
        }
        self.usage.load_policy(self.keyspace, self.now);
        // A prefetch stalls on its page's address translation, so it saves time only if several
        // overlap.
        if keys.len() > 1 {
            self.prefetch_entries(keys);
        }
    }

    /// Like [`LockedSlots::take_keys`], together with slots of any database.
    #[cold]
    pub fn take_keys_and(&mut self, keys: &mut [Key<'_>], others: &[Place]) {
        assert!(self.guards.is_empty(), "locks are taken all at once");
        let db = self.db;
        let mut places: Vec<Place> = keys.iter().map(|key| Place { db, slot: key.slot }).collect();
        places.extend_from_slice(others);
        places.sort_unstable();
        places.dedup();
        for place in places {
            self.take_lock(place);
        }
        keys.iter_mut().for_each(|key| self.bind(db, key));
        self.usage.load_policy(self.keyspace, self.now);
    }

    /// Locks several slots in ascending order.
    fn take_locks(&mut self, keys: &mut [Key<'_>]) {
        let db = self.db;
        if let Some(database) = self.keyspace.allocated(db) {
            keys.iter().for_each(|key| database.cells.prefetch_any(key.slot));
        }
        // Packing slot and index into one integer halves the time to sort them.
        let number = |(index, key): (u64, &Key<'_>)| u64::from(key.slot.number()) << 32 | index;
        let mut order: SmallVec<u64, ELEMENTS_INLINE> = SmallVec::new();
        order.extend((0..).zip(keys.iter()).map(number));
        self.guards.reserve(keys.len().min(Slot::COUNT));
        order.sort_unstable();
        let mut latest = None;
        for number in &order {
            let key = &mut keys[(number & u64::from(u32::MAX)) as usize];
            if latest != Some(key.slot) {
                latest = Some(key.slot);
                self.take_lock(Place { db, slot: key.slot });
            }
            key.lock = self.guards.len() as u32 - 1;
        }
    }

    /// Creates a `LockedSlots` in exclusive mode, with access to every slot. The thread must hold
    /// the exclusive keyspace lock.
    pub fn exclusive(
        keyspace: &'k Keyspace,
        db: u8,
        keys: &mut [Key<'_>],
        now: Millis,
    ) -> LockedSlots<'k> {
        let mut locked = LockedSlots::new(keyspace, db, now);
        locked.take_all(keys);
        locked
    }

    /// Like [`LockedSlots::exclusive`], on the result of [`LockedSlots::new`].
    pub fn take_all(&mut self, keys: &mut [Key<'_>]) {
        self.become_exclusive();
        self.usage.load_policy(self.keyspace, self.now);
        for key in keys {
            self.bind(self.db, key);
        }
    }

    /// Sets the time by which lookups judge expiry and record accesses.
    #[inline]
    pub fn set_time(&mut self, now: Millis) {
        self.now = now;
        self.usage.set_time(now);
    }

    /// Selects the database that [`LockedSlots::key`] refers to.
    #[inline]
    pub fn select(&mut self, db: u8) {
        self.db = db;
    }

    /// Sets whether accesses leave the LRU/LFU metadata of existing keys alone (CLIENT NO-TOUCH).
    /// Returns the previous mode.
    pub fn set_no_touch(&mut self, on: bool) -> bool {
        self.usage.ignores_reads = on || self.keyspace.ignores_reads();
        std::mem::replace(&mut self.usage.no_touch, on)
    }

    /// The clock of the LRU/LFU metadata.
    #[must_use]
    pub fn clock(&self) -> Clock {
        self.usage.clock
    }

    /// The database that the batch works on.
    #[must_use]
    pub fn db(&self) -> u8 {
        self.db
    }

    #[must_use]
    pub fn keyspace(&self) -> &'k Keyspace {
        self.keyspace
    }

    /// Whether this is exclusive mode, in which any slot may be accessed.
    #[must_use]
    pub fn is_exclusive(&self) -> bool {
        self.is_exclusive
    }

    /// Whether an iteration has visited a reserved slot. It may have seen a part of a script's
    /// changes, so the command must be retried.
    #[inline]
    #[must_use]
    pub fn has_met_reservation(&self) -> bool {
        self.met_reservation.get()
    }

    /// Binds a key of the batch's database by its name.
    ///
    /// # Panics
    /// If the key's slot is not locked, outside exclusive mode.
    pub fn key<'a>(&mut self, bytes: &'a [u8]) -> Key<'a> {
        self.key_in(self.db, bytes)
    }

    /// Binds a key of any database.
    ///
    /// # Panics
    /// If the key's slot is not locked, outside exclusive mode.
    pub fn key_in<'a>(&mut self, db: u8, bytes: &'a [u8]) -> Key<'a> {
        let mut key = Key::new(bytes, self.keyspace.hash(bytes), Slot::of(bytes));
        self.bind(db, &mut key);
        key
    }

    /// Like [`LockedSlots::key_in`], but returns `None` instead of panicking.
    #[inline]
    pub fn key_if_locked<'a>(&mut self, db: u8, bytes: &'a [u8]) -> Option<Key<'a>> {
        let slot = Slot::of(bytes);
        if !self.is_exclusive() {
            let lock = self.lock_of(Place { db, slot })?;
            return Some(Key { bytes, hash: self.keyspace.hash(bytes), slot, lock });
        }
        let mut key = Key::new(bytes, self.keyspace.hash(bytes), slot);
        self.bind(db, &mut key);
        Some(key)
    }

    /// Binds a key to its slot's guard. In exclusive mode, this locks the slot if necessary.
    ///
    /// # Panics
    /// If the key's slot is not locked, outside exclusive mode.
    pub fn bind(&mut self, db: u8, key: &mut Key<'_>) {
        let place = Place { db, slot: key.slot };
        key.lock = self.lock_of(place).unwrap_or_else(|| {
            assert!(self.is_exclusive, "a batch only touches slots it has locked");
            self.take_lock(place)
        });
    }

    /// Whether the batch may access a key. Commands whose keys depend on the data check this before
    /// they bind a key.
    #[must_use]
    pub fn may_touch(&self, db: u8, bytes: &[u8]) -> bool {
        self.has(Place { db, slot: Slot::of(bytes) })
    }

    pub(super) fn lock_of(&self, place: Place) -> Option<u32> {
        if let Some(index) = &self.index {
            return index.get(&place).copied();
        }
        let (sorted, late) = self.guards.split_at(self.guards.len() - self.late as usize);
        let found = sorted.binary_search_by_key(&place, |guard| guard.place).ok();
        let in_late = || Some(sorted.len() + late.iter().position(|guard| guard.place == place)?);
        found.or_else(in_late).map(|lock| lock as u32)
    }

    #[inline(always)]
    fn take_lock(&mut self, place: Place) -> u32 {
        self.add_guard(place, self.keyspace.slot(place).lock())
    }

    #[inline(always)]
    pub(super) fn add_guard(&mut self, place: Place, store: MutexGuard<'k, SlotStore>) -> u32 {
        let lock = self.guards.len() as u32;
        let keys = store.len() as u32;
        let expires = store.expires() as u32;
        let size = if self.metered { store.bytes() } else { 0 };
        let bytes = store.entry_bytes() as u32;
        let subexpiry = store.subexpiry();
        self.guards.push(SlotGuard { place, keys, expires, subexpiry, bytes, size, store });
        if let Some(index) = &mut self.index {
            index.insert(place, lock);
        }
        lock
    }

    /// The slot at `place`, if the batch has locked it.
    pub(in crate::keyspace) fn held(&self, place: Place) -> Option<&SlotStore> {
        Some(&self.guards[self.lock_of(place)? as usize].store)
    }

    /// The locked slots, of any database.
    #[inline]
    pub fn slots(&self) -> impl Iterator<Item = Slot> {
        self.guards.iter().map(|guard| guard.place.slot)
    }

    /// The locked slots of the batch's database, each with its number of keys.
    pub(in crate::keyspace) fn held_lens(&self) -> impl Iterator<Item = (Slot, usize)> {
        let here = self.guards.iter().filter(|guard| guard.place.db == self.db);
        here.map(|guard| (guard.place.slot, guard.store.len()))
    }

    /// The first slot of a database that may have keys and whose number is at least `from`. The
    /// occupancy bitmap lacks this batch's own changes, so its locked slots count too.
    #[inline]
    pub(in crate::keyspace) fn next_slot(&self, db: u8, from: usize) -> Option<Slot> {
        let occupied = self.keyspace.next_occupied(db, from);
        let Some(index) = self.index.as_ref().filter(|it| !it.is_empty()) else { return occupied };
        let first = Place { db, slot: Slot::new(from as u16)? };
        let locked = index.range(first..).next().filter(|(place, _)| place.db == db);
        occupied.into_iter().chain(locked.map(|(place, _)| place.slot)).min()
    }

    /// Whether further slots can be locked without risk of deadlock: no other thread runs, or the
    /// batch holds no slot.
    pub(in crate::keyspace) fn may_lock_more(&self) -> bool {
        self.is_exclusive() || self.guards.is_empty()
    }

    #[inline]
    pub(super) fn store(&self, key: &Key<'_>) -> &SlotStore {
        &self.guards[key.lock as usize].store
    }

    /// Mutable access to a key's slot, with the `Usage` and `KeyId` for recording the access. Call
    /// [`LockedSlots::change`] first, unless only the LRU/LFU metadata changes.
    #[inline(always)]
    pub(super) fn parts(&mut self, key: &Key<'_>) -> (&mut SlotStore, &mut Usage, KeyId) {
        let guard = &mut self.guards[key.lock as usize];
        (&mut guard.store, &mut self.usage, KeyId { db: guard.place.db, hash: key.hash })
    }

    /// Mutable access to the slot of a key that is about to be changed or removed. If a snapshot
    /// has not reached the key yet, its old state is captured first (copy-on-write).
    #[inline]
    pub(super) fn change(&mut self, key: &Key<'_>) -> &mut SlotStore {
        self.note_change(key);
        let guard = &mut self.guards[key.lock as usize];
        if self.snapshot_epoch != 0 && !guard.store.is_captured(self.snapshot_epoch) {
            self.keyspace.before_change(guard.place, &mut guard.store, key.hash);
        }
        &mut guard.store
    }

    /// Notes for the hit ratio estimate that a key is written or deleted.
    #[inline]
    pub(super) fn note_change(&mut self, key: &Key<'_>) {
        if let Some(recorder) = &mut self.usage.recorder {
            let db = self.guards[key.lock as usize].place.db;
            recorder.changing(KeyId { db, hash: key.hash }, key.lock);
        }
    }

    /// The slot of a key, for statistics.
    #[inline]
    #[must_use]
    pub fn slot(&self, key: &Key<'_>) -> &SlotStore {
        self.store(key)
    }

    /// A key's expiry time, even if it has passed.
    #[must_use]
    pub fn expiry_of(&self, key: &Key<'_>) -> Option<Millis> {
        self.store(key).find(key.hash, key.bytes)?.expiry()
    }

    /// The database and slot of a bound key.
    #[must_use]
    pub fn place(&self, key: &Key<'_>) -> Place {
        self.guards[key.lock as usize].place
    }

    #[inline]
    pub(super) fn categorizer(&self, key: &Key<'_>) -> Categorizer<'k> {
        self.keyspace.categorizer(self.place(key).db)
    }

    /// The bytes by which this batch has grown a database. The database's count lacks them until
    /// the slots are unlocked. Zero without memory accounting.
    #[must_use]
    pub fn growth(&self, db: u8) -> i64 {
        let here = self.guards.iter().filter(|guard| self.metered && guard.place.db == db);
        here.map(|guard| guard.store.bytes() as i64 - guard.size as i64).sum()
    }

    /// The number of keys in a database, including this batch's changes so far.
    #[must_use]
    pub fn size(&self, db: u8) -> usize {
        let grown = |guard: &SlotGuard<'_>| guard.store.len() as i64 - i64::from(guard.keys);
        let here = self.guards.iter().filter(|guard| guard.place.db == db);
        let keys = self.keyspace.visible_counts(db).0 as i64 + here.map(grown).sum::<i64>();
        usize::try_from(keys).unwrap_or(0)
    }

    /// Exempts a removed value from `maxmemory` until the batch has ended.
    #[cold]
    pub(super) fn note_removed(&mut self, garbage: &Garbage) {
        if self.metered {
            let bytes = garbage.bytes() as i64;
            self.removed += bytes;
            self.keyspace.accounting().add_removed(bytes);
        }
    }

    /// Unlocks all slots. Call it after the batch's commands have been appended to the replication
    /// log.
    pub fn release(mut self) -> Counters {
        self.unlock()
    }

    /// In exclusive mode: the slot at `place`, if it is locked.
    pub(in crate::keyspace) fn held_mut(&mut self, place: Place) -> Option<&mut SlotStore> {
        let lock = *self.index.as_ref()?.get(&place)?;
        Some(&mut self.guards[lock as usize].store)
    }

    /// Like [`LockedSlots::release`], but in place. All keys must be bound again afterwards.
    pub fn unlock(&mut self) -> Counters {
        self.usage.unlocking(&self.guards, self.keyspace);
        let mut db = self.db;
        let mut growth = Growth::default();
        let mut grown = 0;
        for guard in self.guards.drain(..) {
            if guard.place.db != db {
                grown += growth.bytes;
                self.keyspace.count(db, std::mem::take(&mut growth));
                db = guard.place.db;
            }
            let before = (guard.keys as usize, guard.expires as usize, guard.subexpiry);
            let after = (guard.store.len(), guard.store.expires());
            self.keyspace.note_changes(guard.place, before, &guard.store);
            growth.keys += after.0 as i64 - before.0 as i64;
            growth.expires += after.1 as i64 - before.1 as i64;
            if guard.store.next_expiry() < Millis::MAX {
                let change = (guard.store.entry_bytes() as u32).wrapping_sub(guard.bytes);
                self.counters.expiring_growth += i64::from(change as i32);
            }
            if self.metered {
                growth.bytes += guard.store.bytes() as i64 - guard.size as i64;
            }
        }
        self.late = 0;
        grown += growth.bytes;
        self.usage.recorder.iter_mut().for_each(|it| it.report_counts(grown));
        self.keyspace.count(db, growth);
        self.keyspace.accounting().add(grown);
        self.counters
    }
}

impl Drop for LockedSlots<'_> {
    fn drop(&mut self) {
        if !self.guards.is_empty() {
            self.unlock();
        }
        if self.removed > 0 {
            self.keyspace.accounting().add_removed(-self.removed);
        }
    }
}
