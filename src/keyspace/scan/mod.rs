//! Key iteration for commands: SCAN, KEYS, RANDOMKEY, and the keys of a slot.
//!
//! A cursor is a slot and a position in its table's hash order. Slots are visited in order and no
//! key changes its slot, so Redis' guarantee for one table (see [`super::table`]) holds for the
//! whole database. Expired keys are not returned. SCAN and RANDOMKEY delete those that they find,
//! if a lookup would.
//!
//! Clients keep cursors in an `int`. So a page ends at a *round* position, which has only as many
//! significant bits as its table needs, and a cursor has those bits in reverse order.
//!
//! An iteration locks one slot at a time, in any order. That is free of deadlocks only for a thread
//! that holds no other slot or holds the exclusive keyspace lock, so all iterations are methods of
//! [`AllSlots`]. An iteration that visits a reserved slot must be repeated; see
//! [`LockedSlots::has_met_reservation`].

use std::ops::{Deref, DerefMut};

use smallvec::SmallVec;

use super::access::{Expiry, Garbage, LockedSlots};
use super::entry::EntryRef;
use super::keyspace::{Keyspace, Place};
use super::read_ahead::{ReadAhead, each_table};
use super::slot_store::SlotStore;
use super::table::{POSITION_BITS, Table, position_of};
use crate::base::{Millis, Rng, Slot, SlotSet};
use crate::spec::{CmdError, Plan};

/// Maximum number of buckets that one call visits per requested key, as in Redis.
const BUCKETS_PER_KEY_MAX: usize = 10;
/// The number of random cells that RANDOMKEY tries before it lists the slots that have keys.
const RANDOM_TRIES: usize = 512;
/// RANDOMKEY lists at most this many occupied slots without trying random ones first.
const LISTED_SLOTS_MAX: usize = 8;
/// How often RANDOMKEY may draw an expired key that it cannot delete.
const LIVE_TRIES: usize = 100;

const POSITIONS_END: u64 = 1 << POSITION_BITS;
/// The least and the most significant bits of a round position.
const ROUND_BITS_MIN: u32 = 5;
const ROUND_BITS_MAX: u32 = u16::BITS;
/// Within these bounds, at most so many keys lie between two round positions on average.
const KEYS_PER_STEP_MAX: usize = 32;

const UNDECLARED: CmdError =
    CmdError::text("ERR internal error: the command did not declare that it visits all slots");

/// Access to slots that a batch has not named. It is the only way to reach them from outside this
/// module tree, and it exists only while locking them cannot deadlock.
pub struct AllSlots<'h, 'k>(&'h mut LockedSlots<'k>);

impl<'k> LockedSlots<'k> {
    /// Gives access to all slots to a command that is declared with `plan`.
    ///
    /// The engine runs such a command without any slot lock, or under the exclusive keyspace lock,
    /// also inside a transaction or script. A handler that lacks the declaration fails in every
    /// context, so its first test shows the mistake.
    ///
    /// # Errors
    /// If `plan` does not allow it, or if the batch holds some slots while other threads run.
    pub fn all_slots(&mut self, plan: Plan) -> Result<AllSlots<'_, 'k>, CmdError> {
        match plan.visits_all_slots() && self.may_lock_more() {
            true => Ok(AllSlots(self)),
            false => Err(UNDECLARED),
        }
    }

    /// Whether the selected database has keys in other slots than these.
    #[must_use]
    pub fn has_keys_outside(&self, slots: &SlotSet) -> bool {
        let mut gap_start = 0;
        for range in slots.ranges().chain(std::iter::once(Slot::COUNT..Slot::COUNT)) {
            let next = (gap_start < range.start).then(|| self.next_slot(self.db(), gap_start));
            if next.flatten().is_some_and(|slot| slot.index() < range.start) {
                return true;
            }
            gap_start = range.end;
        }
        false
    }

    /// Runs `work` with access to all slots of a database, on a background thread that holds no
    /// slot. Command handlers must not call it; `tests/tidy` checks that.
    pub fn in_background<R>(
        keyspace: &'k Keyspace,
        db: u8,
        work: impl FnOnce(&mut AllSlots<'_, 'k>) -> R,
    ) -> R {
        let _pin = keyspace.pin_cells();
        work(&mut AllSlots(&mut LockedSlots::new(keyspace, db, Millis::ZERO)))
    }
}

impl<'k> Deref for AllSlots<'_, 'k> {
    type Target = LockedSlots<'k>;
    fn deref(&self) -> &LockedSlots<'k> {
        self.0
    }
}

impl<'k> DerefMut for AllSlots<'_, 'k> {
    fn deref_mut(&mut self) -> &mut LockedSlots<'k> {
        self.0
    }
}

impl AllSlots<'_, '_> {
    /// Calls `each` for about `count` keys, possibly none, starting at `cursor`. Returns the next
    /// cursor, or 0 at the end.
    ///
    /// A cursor is below 2^31, and a number that is no cursor starts the scan. `gone` is called for
    /// the expired keys that were deleted; see [`AllSlots::remove_expired`].
    pub fn scan(
        &mut self,
        cursor: u64,
        count: usize,
        each: impl FnMut(EntryRef<'_>),
        gone: impl FnMut(Place, &[u8]),
    ) -> u64 {
        let last = Slot::new(Slot::COUNT as u16 - 1).expect("the last one");
        self.scan_slots(unpack(cursor), last, count, each, gone)
            .map_or(0, |(slot, position)| pack(slot, position))
    }

    /// Like [`AllSlots::scan`], but visits only one slot.
    pub fn scan_only(
        &mut self,
        slot: Slot,
        cursor: u64,
        count: usize,
        each: impl FnMut(EntryRef<'_>),
        gone: impl FnMut(Place, &[u8]),
    ) -> u64 {
        self.scan_slots(unpack(cursor).max((slot, 0)), slot, count, each, gone)
            .map_or(0, |(slot, position)| pack(slot, position))
    }

    /// Like [`AllSlots::scan`], from a slot and a position up to and including the slot `last`.
    /// Returns the round position at which to continue, or `None` at the end.
    pub fn scan_slots(
        &mut self,
        from: (Slot, u64),
        last: Slot,
        count: usize,
        each: impl FnMut(EntryRef<'_>),
        gone: impl FnMut(Place, &[u8]),
    ) -> Option<(Slot, u64)> {
        let mut expired = Vec::new();
        let next = self.walk(from, last, count, each, &mut expired);
        self.remove_expired(expired, gone);
        next
    }

    /// The iteration of [`AllSlots::scan_slots`]. It collects the names of expired keys in
    /// `expired` instead of deleting them.
    fn walk(
        &self,
        (first, position): (Slot, u64),
        last: Slot,
        count: usize,
        mut each: impl FnMut(EntryRef<'_>),
        expired: &mut Vec<Box<[u8]>>,
    ) -> Option<(Slot, u64)> {
        let mut left = Effort { keys: count, buckets: count.saturating_mul(BUCKETS_PER_KEY_MAX) };
        let mut ahead =
            ReadAhead::new(self.keyspace, self.db(), if first < last { count } else { 0 });
        for slot in self.slots_from(self.db(), first.index()).take_while(|slot| *slot <= last) {
            ahead.before(slot);
            let position = if slot == first { position % POSITIONS_END } else { 0 };
            let next = self.look(slot, |store| {
                if store.is_empty() || self.is_hidden(slot) {
                    return None;
                }
                self.walk_table(store.table(), position, &mut left, |entry| {
                    if !self.show(entry, &mut each) {
                        expired.push(entry.key().into());
                    }
                })
            });
            if let Some(position) = next {
                return Some((slot, position));
            }
        }
        None
    }

    /// Visits exactly the keys from the position `from` to the first round one at which no effort
    /// is `left`. Returns that position, or `None` at the table's end.
    fn walk_table(
        &self,
        table: &Table,
        from: u64,
        left: &mut Effort,
        mut each: impl FnMut(EntryRef<'_>),
    ) -> Option<u64> {
        let mut at = from;
        let mut end = POSITIONS_END;
        loop {
            if left.keys == 0 || left.buckets == 0 {
                end = end.min(at.next_multiple_of(round_step(table.len())));
            }
            if at >= end {
                return (end < POSITIONS_END).then_some(end);
            }
            let next = table.after(at).unwrap_or(POSITIONS_END);
            // Only the first and the last bucket can have keys of other pages.
            let is_shared = (at == from && from > 0) || next > end;
            table.scan(at, |entry| {
                if !is_shared || (from..end).contains(&position_of(self.keyspace.hash(entry.key())))
                {
                    left.keys = left.keys.saturating_sub(1);
                    each(entry);
                }
            });
            left.buckets = left.buckets.saturating_sub(1);
            at = next;
        }
    }

    /// The slots of a database that may have keys, ascending from the number `from`.
    fn slots_from(&self, db: u8, from: usize) -> impl Iterator<Item = Slot> {
        let next = move |from| self.next_slot(db, from);
        std::iter::successors(next(from), move |slot| next(slot.index() + 1))
    }

    /// Calls `each` for up to `count` keys of a slot.
    pub fn scan_slot(&self, slot: Slot, count: usize, mut each: impl FnMut(EntryRef<'_>)) {
        if self.is_hidden(slot) {
            return;
        }
        self.look(slot, |store| {
            let mut left = count;
            let mut next = Some(0);
            while let Some(at) = next.filter(|_| left > 0) {
                next = store.table().scan(at, |entry| {
                    if left > 0 && self.show(entry, &mut each) {
                        left -= 1;
                    }
                });
            }
        });
    }

    /// Number of a slot's keys in the selected database, expired ones included until they are
    /// deleted.
    #[must_use]
    pub fn slot_len(&self, slot: Slot) -> usize {
        self.selected_size(slot).0
    }

    /// Number of a slot's keys in the selected database, and the bytes that they take.
    #[must_use]
    pub fn selected_size(&self, slot: Slot) -> (usize, u64) {
        self.size_at(Place { db: self.db(), slot })
    }

    /// A function that returns the number of a routing slot's keys in all databases, and their
    /// bytes.
    pub fn slot_sizes(&self) -> impl Fn(Slot) -> (usize, u64) {
        let databases: SmallVec<u8, 16> = self.keyspace.allocated_numbers().collect();
        move |slot| sum(databases.iter().map(|&db| self.routed_size(db, slot)))
    }

    /// The number of a routing slot's keys in one database, and their bytes.
    #[must_use]
    pub fn routed_size(&self, db: u8, slot: Slot) -> (usize, u64) {
        sum(self.routed_to(db, slot).map(|slot| self.size_at(Place { db, slot })))
    }

    /// The slots of a database whose keys belong to a routing slot: all or none in a whole
    /// database, and otherwise that slot. The keys that a move has brought or left belong to none.
    fn routed_to(&self, db: u8, slot: Slot) -> impl Iterator<Item = Slot> {
        let hidden = self.keyspace.hidden_slots();
        let is_whole = hidden.is_whole(db);
        let all = (is_whole && slot == Slot::HOME).then(|| self.slots_from(db, 0));
        let slots = all.into_iter().flatten().chain((!is_whole).then_some(slot));
        slots.filter(move |&slot| !hidden.is_foreign(Place { db, slot }))
    }

    /// Calls `each` for up to `count` keys of a routing slot, expired ones included.
    pub fn each_routed(&self, slot: Slot, count: usize, mut each: impl FnMut(EntryRef<'_>)) {
        let mut left = count;
        for slot in self.routed_to(self.db(), slot) {
            self.each_in_slot(slot, left, |entry| {
                left -= 1;
                each(entry);
            });
        }
    }

    fn is_hidden(&self, slot: Slot) -> bool {
        self.keyspace.is_hidden(Place { db: self.db(), slot })
    }

    #[inline]
    fn size_at(&self, place: Place) -> (usize, u64) {
        if !self.may_have_keys(place) {
            return (0, 0);
        }
        self.look_at(place, |store| (store.len(), store.bytes()))
    }

    /// Calls `work` for each database that has been used, while that one is selected.
    pub fn in_each_database(&mut self, mut work: impl FnMut(&mut Self)) {
        let selected = self.db();
        for db in self.keyspace.allocated_numbers() {
            self.select(db);
            work(self);
        }
        self.select(selected);
    }

    /// Empties a slot of the selected database. The caller frees the table, on another thread if it
    /// is large.
    pub fn flush_slot(&mut self, slot: Slot) -> Table {
        let keyspace = self.keyspace;
        let place = Place { db: self.db(), slot };
        match self.held_mut(place) {
            Some(store) => keyspace.flush_locked_slot(place, store),
            None => keyspace.flush_slot(place),
        }
    }

    /// Calls `each` for up to `count` keys of a slot, expired ones included.
    pub fn each_in_slot(&self, slot: Slot, count: usize, mut each: impl FnMut(EntryRef<'_>)) {
        self.look(slot, |store| {
            let mut left = count;
            let mut next = Some(0);
            while let Some(at) = next.filter(|_| left > 0) {
                next = store.table().scan(at, |entry| {
                    if left > 0 {
                        left -= 1;
                        each(entry);
                    }
                });
            }
        });
    }

    /// Calls `each` for every key of the database. O(keys).
    pub fn each_key(&self, mut each: impl FnMut(EntryRef<'_>)) {
        if self.is_exclusive() && self.slot_count() == 0 {
            return each_table(self.keyspace, self.db(), |table| {
                table.each(|entry| _ = self.show(entry, &mut each));
            });
        }
        let mut ahead = ReadAhead::new(self.keyspace, self.db(), usize::MAX);
        for slot in self.slots_from(self.db(), 0) {
            ahead.before(slot);
            self.scan_slot(slot, usize::MAX, &mut each);
        }
    }

    /// A random key, with roughly uniform probability. `gone` is as in [`AllSlots::scan`].
    pub fn random_key(
        &mut self,
        rng: &mut Rng,
        mut gone: impl FnMut(Place, &[u8]),
    ) -> Option<Vec<u8>> {
        let mut tries = 0;
        while tries < LIVE_TRIES {
            let slot = self.random_slot(rng)?;
            let mut found = None;
            let mut expired = Vec::new();
            self.look(slot, |store| {
                let Some(entry) = store.table().random(|| rng.next_u64()) else { return };
                if !self.show(entry, &mut |entry| found = Some(entry.key().to_vec())) {
                    expired.push(entry.key().into());
                }
            });
            if found.is_some() {
                return found;
            }
            // A deleted key cannot be drawn again, so only a draw that deleted nothing counts as a
            // try.
            tries += usize::from(self.remove_expired(expired, &mut gone) == 0);
        }
        None
    }

    /// A key of one of these slots, which is chosen in proportion to its keys. O(occupied slots).
    pub fn key_among(&self, slots: &SlotSet, rng: &mut Rng) -> Option<Vec<u8>> {
        let mut found = None;
        let mut left = slots.clone();
        while found.is_none() {
            let weight = |slot| if left.contains(slot) { self.visible_len(slot) } else { 0 };
            let slot = self.weigh_slots(weight, rng)?;
            self.scan_slot(slot, 1, |entry| found = Some(entry.key().to_vec()));
            left.remove(slot);
        }
        found
    }

    /// Deletes the expired keys that an iteration has found, if a lookup would, and returns their
    /// number. In exclusive mode they are recorded as side effects. Otherwise `gone` is called for
    /// each, under its slot's lock.
    fn remove_expired(
        &mut self,
        names: Vec<Box<[u8]>>,
        mut gone: impl FnMut(Place, &[u8]),
    ) -> usize {
        if self.expiry != Expiry::Delete {
            return 0;
        }
        let keyspace = self.keyspace;
        let db = self.db();
        let now = self.now;
        let mut removed = 0;
        for name in names {
            if self.is_exclusive() {
                let key = self.key(&name);
                removed += usize::from(!self.exists(&key));
                continue;
            }
            let place = Place { db, slot: Slot::of(&name) };
            let hash = keyspace.hash(&name);
            let entry = keyspace.with_unreserved_slot(place, |store| {
                // The key may have been overwritten since the iteration saw it.
                let spot = store.locate(hash, &name)?;
                store.at(hash, spot).expiry().filter(|at| at.is_over(now))?;
                keyspace.before_change(place, store, hash);
                let entry =
                    store.remove_at(hash, spot, keyspace.hasher(), keyspace.categorizer(db));
                gone(place, &name);
                Some(entry)
            });
            if let Some(entry) = entry.flatten() {
                self.counters.expired += 1;
                removed += 1;
                self.garbage.extend(Garbage::if_heavy(entry));
            }
        }
        removed
    }

    /// A slot with keys, chosen with a probability that is proportional to their number.
    fn random_slot(&self, rng: &mut Rng) -> Option<Slot> {
        let database = self.keyspace.allocated(self.db())?;
        // The bitmaps lack the batch's own changes, so its locked slots count too.
        let occupied = database.slot_count(false).max(self.slot_count());
        let sampled = (occupied > LISTED_SLOTS_MAX).then(|| self.sample_slot(occupied, rng));
        sampled.flatten().or_else(|| self.weigh_slots(|slot| self.visible_len(slot), rng))
    }

    /// [`AllSlots::random_slot`] without a visit to each of the `occupied` slots. It may find none
    /// while other threads write.
    fn sample_slot(&self, occupied: usize, rng: &mut Rng) -> Option<Slot> {
        let keys = self.size(self.db());
        let crowded = self.keyspace.crowded_slots(self.db(), keys / occupied);
        self.held_lens().for_each(|(slot, len)| crowded.update(slot, len));
        let mut point = rng.index(keys.max(1));
        for slot in crowded.slots.iter().filter(|slot| !self.is_hidden(*slot)) {
            let len = self.look(slot, |store| {
                crowded.update(slot, store.len());
                if crowded.slots.contains(slot) { store.len() } else { 0 }
            });
            if point < len {
                return Some(slot);
            }
            point -= len;
        }
        // Rejection sampling among the others: a slot with n keys is accepted with probability
        // n / `limit`.
        let limit = crowded.limit().max(1);
        let len =
            |slot: Slot| if crowded.slots.contains(slot) { 0 } else { self.visible_len(slot) };
        let database = self.keyspace.database(self.db());
        for _ in 0..RANDOM_TRIES.min(database.cells.count()) {
            let slot = match self.is_exclusive() {
                true => database.cells.draw(rng),
                false => database.random_slot(false, rng),
            };
            let slot = slot.filter(|slot| len(*slot) > rng.index(limit));
            if slot.is_some() {
                return slot;
            }
        }
        self.weigh_slots(len, rng)
    }

    /// A slot chosen in proportion to `weight`, by reservoir sampling. O(occupied slots).
    fn weigh_slots(&self, weight: impl Fn(Slot) -> usize, rng: &mut Rng) -> Option<Slot> {
        let mut sum = 0;
        let mut chosen = None;
        for slot in self.slots_from(self.db(), 0) {
            let weight = weight(slot);
            sum += weight;
            if weight > 0 && rng.index(sum) < weight {
                chosen = Some(slot);
            }
        }
        chosen
    }

    /// The number of keys in a slot, or 0 if the slot is hidden.
    fn visible_len(&self, slot: Slot) -> usize {
        if self.is_hidden(slot) { 0 } else { self.slot_len(slot) }
    }

    /// False if the slot is known to be empty without locking it.
    fn may_have_keys(&self, place: Place) -> bool {
        let database = self.keyspace.allocated(place.db);
        database.is_some_and(|database| database.occupancy(false).contains(place.slot))
            || self.held(place).is_some()
    }

    fn show(&self, entry: EntryRef<'_>, each: &mut impl FnMut(EntryRef<'_>)) -> bool {
        let live = entry.expiry().is_none_or(|at| !self.is_past(at));
        if live {
            each(entry);
        }
        live
    }

    fn look<R>(&self, slot: Slot, work: impl FnOnce(&SlotStore) -> R) -> R {
        self.look_at(Place { db: self.db(), slot }, work)
    }

    /// Runs `work` on a slot, using the batch's guard if it has one and locking the slot otherwise.
    fn look_at<R>(&self, place: Place, work: impl FnOnce(&SlotStore) -> R) -> R {
        match self.held(place) {
            Some(store) => work(store),
            None => {
                let store = self.keyspace.slot(place).lock();
                if !self.is_exclusive() && self.keyspace.is_reserved(place) {
                    self.met_reservation.set(true);
                }
                work(&store)
            }
        }
    }
}

fn sum(sizes: impl Iterator<Item = (usize, u64)>) -> (usize, u64) {
    sizes.fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1))
}

/// The numbers of keys and buckets that a page may still visit.
struct Effort {
    keys: usize,
    buckets: usize,
}

/// The distance between the round positions of a table with so many keys.
fn round_step(keys: usize) -> u64 {
    let bits = keys.div_ceil(KEYS_PER_STEP_MAX).next_power_of_two().ilog2();
    POSITIONS_END >> bits.clamp(ROUND_BITS_MIN, ROUND_BITS_MAX)
}

/// The cursor of a round position: its reversed bits, the slot, and a 1. That last bit tells it
/// from the cursors of release 0.7.0, so that they start the scan again.
fn pack(slot: Slot, position: u64) -> u64 {
    let reversed = ((position >> (POSITION_BITS - ROUND_BITS_MAX)) as u16).reverse_bits();
    (u64::from(reversed) * Slot::COUNT as u64 + u64::from(slot.number())) << 1 | 1
}

/// Splits a cursor. Any other number stands for the start.
fn unpack(cursor: u64) -> (Slot, u64) {
    let fields = if cursor % 2 == 1 && cursor < 1 << 31 { cursor as usize >> 1 } else { 0 };
    let slot = Slot::new((fields % Slot::COUNT) as u16).expect("below the count");
    let position = ((fields / Slot::COUNT) as u16).reverse_bits();
    (slot, u64::from(position) << (POSITION_BITS - ROUND_BITS_MAX))
}

#[cfg(test)]
mod tests;
