//! Key access for commands: [`LockedSlots`], the locked slots of a batch.
//!
//! A batch locks its slots in ascending order of [`Place`]. Each key of a batch carries the index
//! of its slot's guard. In *exclusive mode*, where the thread holds the exclusive keyspace lock, a
//! slot is locked on first use and stays locked. A script may also lock further slots late, without
//! blocking (`late.rs`).
//!
//! A lookup never returns an expired key. On a primary it also deletes the key, and records it in
//! [`LockedSlots::side_effects`] so that the caller can propagate the deletion. Values that are too
//! large to free while slots are locked go to [`LockedSlots::garbage`].
//!
//! A method takes `&mut self` if it may delete a key or update its LRU/LFU metadata. `peek` and
//! `view` do neither, so several collections can be borrowed at once.

mod exclusive;
mod fill;
mod garbage;
mod hashes;
mod late;
mod locking;
mod prefetch;
mod removal;
mod replicated_reads;
mod strings;
mod usage;

use std::ops::{Deref, DerefMut};

pub use garbage::Garbage;
pub use late::UnlockedSlots;
pub use locking::{Key, LockedSlots};

use super::adaptive::Use;
use super::entry::{Entry, EntryRef, Label};
use super::kept::{Categorizer, Footprint};
use super::keyspace::Place;
use super::prepared::Prepared;
use super::samples::KeyEvent;
use super::slot_store::Tally;
use super::table::Spot;
use crate::base::{Millis, Slot, same_bytes};
use crate::spec::CmdError;
use crate::types::{Collection, Kind};

/// Up to this many large values removed by one script or transaction are always freed in the
/// background.
const NESTED_GARBAGE_MAX: usize = 16;

/// The key holds another kind of value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrongType;

impl From<WrongType> for CmdError {
    fn from(_: WrongType) -> CmdError {
        CmdError::WrongType
    }
}

/// How lookups treat an expired key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Expiry {
    /// The key is deleted. This is a primary's mode.
    #[default]
    Delete,
    /// The key is treated as absent but kept. A replica does this until its primary sends the
    /// deletion. [`LockedSlots::read_hash`] treats expired fields in the same way.
    Hide,
    /// The key is treated as live. This applies to the primary's commands on a replica, and to
    /// loading.
    Show,
}

/// A side effect of a lookup or an insertion, which the command itself does not report.
#[derive(Debug)]
pub struct SideEffect {
    pub kind: SideEffectKind,
    pub place: Place,
    pub key: Box<[u8]>,
}

/// What happened to the key of a [`SideEffect`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SideEffectKind {
    /// A lookup found it expired and deleted it.
    Expired,
    /// A lookup found these elements of its collection expired and removed them.
    ElementsExpired(Vec<Box<[u8]>>),
    /// The key was deleted because its last element had expired.
    Emptied,
    /// The key was created. Recorded only if [`LockedSlots::report_created`] is set.
    Created,
    /// A read did not find the key. Recorded only if [`LockedSlots::report_missed`] is set.
    Missed,
}

/// The keyspace statistics of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub hits: u64,
    pub misses: u64,
    /// Keys deleted because they had expired.
    pub expired: u64,
    /// Hash fields deleted because they had expired.
    pub expired_fields: u64,
    /// The bytes by which the slots that have expiries grew.
    pub expiring_growth: i64,
}

impl Counters {
    /// Takes the hits, the misses and the expired keys, which are counted for each database.
    #[cold]
    pub fn take_lookups(&mut self) -> Counters {
        let taken = *self;
        *self = Counters { hits: 0, misses: 0, expired: 0, ..taken };
        taken
    }
}

/// What happens to a key's expiry when its value is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    Keep,
    Forever,
    Until(Millis),
}

/// A mutable borrow of a collection. The slot's byte count excludes the collection until the borrow
/// ends.
pub struct CollectionMut<'a, T: Collection> {
    value: &'a mut T,
    tally: &'a mut Tally,
    label: Label<'a>,
    categorizer: Categorizer<'a>,
    /// The collection's memory when the borrow began.
    heap_bytes: usize,
}

impl<T: Collection> Deref for CollectionMut<'_, T> {
    type Target = T;
    #[inline]
    fn deref(&self) -> &T {
        self.value
    }
}

impl<T: Collection> DerefMut for CollectionMut<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        self.value
    }
}

impl<T: Collection> Drop for CollectionMut<'_, T> {
    #[inline]
    fn drop(&mut self) {
        let heap_bytes = self.value.heap_bytes();
        self.tally.add_bytes(heap_bytes as u64);
        if heap_bytes != self.heap_bytes {
            let (name, lru, form, block) = self.label.read();
            let footprint = |heap: usize| Footprint { form, bytes: block + heap };
            self.categorizer.changed(
                (name, lru),
                footprint(self.heap_bytes),
                footprint(heap_bytes),
            );
        }
        self.tally.note_cleanup(self.value.next_cleanup());
        if T::ELEMENTS_EXPIRE {
            self.tally.note_elements(self.value.next_expiry());
        }
    }
}

impl LockedSlots<'_> {
    /// Finds a key that is not expired.
    #[inline(always)]
    fn live(&mut self, key: &Key<'_>) -> Option<Spot> {
        let store = self.store(key);
        let (spot, entry) = store.table().search(key.hash, key.bytes)?;
        if let Some(at) = entry.expiry()
            && self.is_past(at)
        {
            self.expire(key, spot);
            return None;
        }
        if self.store(key).elements_expire() && self.expire_elements(key, spot) {
            return None;
        }
        Some(spot)
    }

    #[inline]
    pub(super) fn is_past(&self, at: Millis) -> bool {
        at.is_over(self.now) && self.expiry != Expiry::Show
    }

    #[cold]
    fn expire(&mut self, key: &Key<'_>, spot: Spot) {
        if self.expiry == Expiry::Delete || self.removes_expired {
            self.discard(key, spot);
            self.counters.expired += 1;
            self.sample(KeyEvent::Expiry, key);
            self.note(SideEffectKind::Expired, key);
        }
    }

    #[cold]
    fn note(&mut self, kind: SideEffectKind, key: &Key<'_>) {
        self.side_effects.push(SideEffect { kind, place: self.place(key), key: key.bytes.into() });
    }

    /// Removes an entry and frees it, at once or lazily.
    fn discard(&mut self, key: &Key<'_>, spot: Spot) {
        let entry = self.take_at(key, spot);
        self.free_lazily(entry);
    }

    fn take_at(&mut self, key: &Key<'_>, spot: Spot) -> Entry {
        let (hasher, categorizer) = (self.keyspace.hasher(), self.categorizer(key));
        self.change(key).remove_at(key.hash, spot, hasher, categorizer)
    }

    fn free_lazily(&mut self, entry: Entry) {
        if let Some(garbage) = Garbage::if_heavy(entry) {
            self.note_removed(&garbage);
            self.garbage.push(garbage);
        }
    }

    /// Frees the values that were removed since [`LockedSlots::garbage`] had `since` items, if many
    /// are queued already. The list is emptied only when the batch ends, so a script or a
    /// transaction could otherwise fill it without bound.
    #[inline]
    pub fn limit_garbage(&mut self, since: usize) {
        while self.garbage.len() > since.max(NESTED_GARBAGE_MAX)
            && matches!(self.garbage.last(), Some(Garbage::Entry(_)))
        {
            self.garbage.pop();
        }
    }

    /// Returns the entry after updating its LRU/LFU metadata.
    #[inline(always)]
    fn used(&mut self, key: &Key<'_>, spot: Spot, how: Use) -> EntryRef<'_> {
        let (store, usage, id) = self.parts(key);
        let mut entry = store.touch(key.hash, spot);
        entry.set_lru(usage.used(id, entry.view(), how));
        entry.into_view()
    }

    /// Like [`LockedSlots::live`], for a command that needs the key's value.
    #[inline(always)]
    fn needed(&mut self, key: &Key<'_>, how: Use) -> Option<Spot> {
        let spot = self.live(key);
        if spot.is_none() {
            let (_, usage, id) = self.parts(key);
            usage.missed(id, how);
        }
        spot
    }

    /// Looks a key up for reading. Counts a hit or a miss, and updates the LRU/LFU metadata.
    #[inline]
    pub fn read(&mut self, key: &Key<'_>) -> Option<EntryRef<'_>> {
        let Some(spot) = self.needed(key, Use::Read) else {
            self.miss(key);
            return None;
        };
        self.count_hit(key);
        Some(self.used(key, spot, Use::Read))
    }

    /// Looks a key up for its properties. Counts a hit or a miss, but leaves the LRU/LFU metadata
    /// alone. With `report_miss`, a miss is also recorded as a side effect.
    #[inline]
    pub fn inspect(&mut self, key: &Key<'_>, report_miss: bool) -> Option<EntryRef<'_>> {
        match self.live(key) {
            Some(spot) => {
                self.count_hit(key);
                Some(self.store(key).at(key.hash, spot))
            }
            None if report_miss => {
                self.miss(key);
                None
            }
            None => {
                self.count_miss(key);
                None
            }
        }
    }

    /// The lookup of EXISTS. An adaptive policy counts it as a read: a client that tests before it
    /// reads would otherwise never seem to miss.
    #[inline]
    pub fn test_presence(&mut self, key: &Key<'_>) -> bool {
        let is_read = self.usage.recorder.is_some();
        if is_read { self.read(key).is_some() } else { self.inspect(key, true).is_some() }
    }

    #[inline(always)]
    fn count_hit(&mut self, key: &Key<'_>) {
        self.counters.hits += 1;
        self.sample(KeyEvent::Hit, key);
    }

    #[inline(always)]
    fn count_miss(&mut self, key: &Key<'_>) {
        self.counters.misses += 1;
        self.sample(KeyEvent::Miss, key);
    }

    #[inline]
    fn miss(&mut self, key: &Key<'_>) {
        self.count_miss(key);
        if self.report_missed {
            self.note(SideEffectKind::Missed, key);
        }
    }

    /// Looks a key up without side effects. An expired key is not returned, but is not deleted
    /// either.
    #[inline]
    #[must_use]
    pub fn peek(&self, key: &Key<'_>) -> Option<EntryRef<'_>> {
        let entry = self.store(key).find(key.hash, key.bytes)?;
        let past = entry.expiry().is_some_and(|at| self.is_past(at));
        (!past).then_some(entry)
    }

    /// Like [`LockedSlots::peek`], for a key of any database. Returns `None` too if the batch has
    /// not locked its slot.
    #[must_use]
    pub fn peek_in(&self, db: u8, name: &[u8]) -> Option<EntryRef<'_>> {
        let store = self.held(Place { db, slot: Slot::of(name) })?;
        let entry = store.find(self.keyspace.hash(name), name)?;
        (!entry.expiry().is_some_and(|at| self.is_past(at))).then_some(entry)
    }

    /// Looks a key up for a write command, and updates its LRU/LFU metadata. Changes to size or
    /// expiry must go through the other methods, which update the slot's counters.
    #[inline]
    pub fn write(&mut self, key: &Key<'_>) -> Option<EntryRef<'_>> {
        let spot = self.needed(key, Use::Update)?;
        Some(self.used(key, spot, Use::Update))
    }

    #[inline]
    pub fn exists(&mut self, key: &Key<'_>) -> bool {
        self.live(key).is_some()
    }

    pub fn kind(&mut self, key: &Key<'_>) -> Option<Kind> {
        let spot = self.live(key)?;
        Some(self.store(key).at(key.hash, spot).kind())
    }

    /// Like [`LockedSlots::read`], for a collection of type `T`.
    ///
    /// # Errors
    /// If the key holds another kind.
    #[inline]
    pub fn get<T: Collection>(&mut self, key: &Key<'_>) -> Result<Option<&T>, WrongType> {
        match self.read(key) {
            None => Ok(None),
            Some(entry) => entry.get::<T>().map(Some).ok_or(WrongType),
        }
    }

    /// Like [`LockedSlots::get`], but counts neither a hit nor a miss. It is for the write commands
    /// whose reads Redis does not count.
    ///
    /// # Errors
    /// If the key holds another kind.
    pub fn get_uncounted<T: Collection>(&mut self, key: &Key<'_>) -> Result<Option<&T>, WrongType> {
        let Some(spot) = self.needed(key, Use::Read) else { return Ok(None) };
        self.used(key, spot, Use::Read).get::<T>().map(Some).ok_or(WrongType)
    }

    /// Like [`LockedSlots::peek`], for a collection of type `T`. Several may be borrowed at once.
    ///
    /// # Errors
    /// If the key holds another kind.
    #[inline]
    pub fn view<T: Collection>(&self, key: &Key<'_>) -> Result<Option<&T>, WrongType> {
        match self.peek(key) {
            None => Ok(None),
            Some(entry) => entry.get::<T>().map(Some).ok_or(WrongType),
        }
    }

    /// Borrows a collection mutably.
    ///
    /// # Errors
    /// If the key holds another kind.
    #[inline]
    pub fn get_mut<T: Collection>(
        &mut self,
        key: &Key<'_>,
    ) -> Result<Option<CollectionMut<'_, T>>, WrongType> {
        let Some(spot) = self.needed(key, Use::Update) else { return Ok(None) };
        self.collection_at(key, spot, false).map(Some)
    }

    /// Borrows a collection mutably, and creates it if the key does not exist. A caller that leaves
    /// it empty must call [`LockedSlots::remove_if_empty`].
    ///
    /// # Errors
    /// If the key holds another kind.
    #[inline]
    pub fn get_or_create<T: Collection + Default>(
        &mut self,
        key: &Key<'_>,
    ) -> Result<CollectionMut<'_, T>, WrongType> {
        if let Some(spot) = self.needed(key, Use::Update) {
            return self.collection_at(key, spot, false);
        }
        let entry = Entry::collection(key.bytes, T::default(), None, self.clock().fresh());
        let spot = self.insert(key, Prepared::unchanged(entry));
        self.collection_at(key, spot, true)
    }

    /// Adds an entry under a key that [`LockedSlots::live`] did not find.
    #[inline]
    fn add(&mut self, key: &Key<'_>, entry: Prepared) {
        self.add_quietly(key, entry);
        if self.report_created {
            self.note(SideEffectKind::Created, key);
        }
    }

    /// Like [`LockedSlots::add`], but records no side effect for the creation.
    #[inline]
    fn add_quietly(&mut self, key: &Key<'_>, entry: Prepared) {
        let mut entry = entry.into_entry();
        if self.expiry == Expiry::Hide
            && let Some(hidden) = self.store(key).locate(key.hash, key.bytes)
        {
            self.discard(key, hidden);
        }
        let place = self.place(key);
        let is_first = self.store(key).is_empty();
        self.usage.admit(place, key.hash, &mut entry, is_first);
        let (hasher, categorizer) = (self.keyspace.hasher(), self.keyspace.categorizer(place.db));
        self.change(key).insert(key.hash, entry, hasher, categorizer);
    }

    /// Like [`LockedSlots::add`], and returns the entry's position.
    fn insert(&mut self, key: &Key<'_>, entry: Prepared) -> Spot {
        self.add(key, entry);
        self.store(key).locate(key.hash, key.bytes).expect("it was just inserted")
    }

    #[inline]
    fn collection_at<T: Collection>(
        &mut self,
        key: &Key<'_>,
        spot: Spot,
        is_new: bool,
    ) -> Result<CollectionMut<'_, T>, WrongType> {
        self.change(key);
        let keyspace = self.keyspace;
        let (store, usage, id) = self.parts(key);
        let (mut entry, tally) = store.touch_counted(key.hash, spot);
        if !is_new {
            entry.set_lru(usage.used(id, entry.view(), Use::Update));
        }
        let (value, label) = entry.split::<T>().ok_or(WrongType)?;
        let heap_bytes = value.heap_bytes();
        tally.subtract_bytes(heap_bytes as u64);
        if T::ELEMENTS_EXPIRE {
            tally.forget_elements(|| value.next_expiry());
        }
        Ok(CollectionMut {
            value,
            tally,
            label,
            categorizer: keyspace.categorizer(id.db),
            heap_bytes,
        })
    }

    /// Removes and returns an entry, so that it can be stored under another key.
    pub fn take(&mut self, key: &Key<'_>) -> Option<Prepared> {
        let spot = self.live(key)?;
        Some(Prepared::unchanged(self.take_at(key, spot)))
    }

    /// Stores an entry under a key, replacing any existing one. O(key + inline value).
    pub fn put(&mut self, key: &Key<'_>, entry: Prepared) {
        if let Some(spot) = self.store(key).locate(key.hash, key.bytes) {
            self.discard(key, spot);
        }
        let entry =
            if same_bytes(entry.key(), key.bytes) { entry } else { entry.with_key(key.bytes) };
        self.add(key, entry);
    }

    /// Stores a collection without an expiry, replacing any existing value. An empty collection
    /// only removes the key. This is the behaviour of SUNIONSTORE and related commands.
    pub fn put_collection<T: Collection>(&mut self, key: &Key<'_>, value: T) {
        if value.is_empty() {
            self.remove(key);
            return;
        }
        let entry = Entry::collection(key.bytes, value, None, self.clock().fresh());
        let entry = Prepared::new(entry, self.keyspace.compressor());
        if self.remove(key) { self.add_quietly(key, entry) } else { self.add(key, entry) }
    }

    /// Copies the entry of `from` for the key `to`. Collections are copied deeply, and big strings
    /// are shared. The copy gets fresh LRU/LFU metadata.
    #[must_use]
    pub fn copy_entry(&self, from: &Key<'_>, to: &Key<'_>) -> Option<Prepared> {
        let mut copy = self.peek(from)?.duplicate(to.bytes);
        copy.edit().set_lru(self.clock().fresh());
        Some(Prepared::unchanged(copy))
    }

    /// Sets or removes a key's expiry. Returns whether the key exists.
    pub fn set_expiry(&mut self, key: &Key<'_>, expiry: Option<Millis>) -> bool {
        let Some(spot) = self.live(key) else { return false };
        let categorizer = self.categorizer(key);
        self.change(key).edit(key.hash, spot, categorizer, |mut entry| entry.set_expiry(expiry));
        true
    }

    /// A key's expiry time: `None` if there is no such key, `Some(None)` if it does not expire.
    #[must_use]
    pub fn expiry(&self, key: &Key<'_>) -> Option<Option<Millis>> {
        Some(self.peek(key)?.expiry())
    }
}

#[cfg(test)]
mod tests;
