//! Active expiry: deleting expired keys and elements that no command looks up, and freeing
//! the expired idempotency records of streams.
//!
//! A *round* visits the slots of all databases, and skips the blocks of slots that the expiry
//! schedule ([`super::schedule`]) shows as not due. Each slot has a lower bound for its expiries,
//! so a slot without expired keys costs one check. The others are scanned bucket by bucket.
//!
//! Any number of threads work on one round, each in a different block. A thread that stops in the
//! middle of a block leaves its position for the next thread. The caller bounds the work per call,
//! and [`Pacer`] tells it how much work is needed. Only primaries run active expiry.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::access::Garbage;
use super::entry::{Entry, EntryMut, EntryRef};
use super::keyspace::{Keyspace, Place};
use super::pacer::{Pacer, Progress};
use super::schedule::BLOCK;
use super::slot_store::{SlotStore, SlotSweep};
use super::table::POSITION_BITS;
use crate::base::{Millis, Slot};
use crate::types::{Collection, Stream};

/// The longest wait for another thread to leave the last blocks of a round.
const WAIT_MAX: Duration = Duration::from_micros(200);
/// The pacer counts the locking of a slot like the scan of this many bytes.
const SLOT_BYTES: u64 = 128;

/// The number of buckets by which each visit advances a resize, so that the resize ends even
/// without writes.
const STEP_BUCKETS: usize = 64;

/// Maximum number of expired elements removed from one collection per visit.
const ELEMENTS_MAX: usize = 200;
/// Removing this many elements takes about as long as visiting one bucket.
const ELEMENTS_PER_VISIT: usize = 4;

/// A deletion by active expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removed<'a> {
    Key(&'a [u8]),
    /// Elements of the collection under a key.
    Elements {
        key: &'a [u8],
        elements: &'a [Box<[u8]>],
    },
    /// A key whose last element has been removed.
    Emptied(&'a [u8]),
}

/// The state of active expiry, which all threads share.
#[derive(Debug, Default)]
pub struct Sweeper {
    round: Mutex<Round>,
    /// Signalled when a thread leaves a block.
    left: Condvar,
    pub pacer: Pacer,
}

/// The progress of a round. A round ends only when all its blocks are finished, so two threads
/// never sweep the same slot.
#[derive(Debug, Default)]
struct Round {
    /// The database and the first slot of the next block to check.
    db: usize,
    slot: usize,
    /// The unfinished blocks that no thread is in.
    suspended: Vec<BlockSweep>,
    /// The number of blocks that threads are in.
    running: usize,
}

/// The position within a due block of slots.
#[derive(Debug)]
struct BlockSweep {
    place: Place,
    /// The index of the database when the block was taken. SWAPDB changes it.
    index: usize,
    walk: SlotSweep,
    /// Whether all buckets of the slot were visited.
    walk_ended: bool,
    /// The slot's collections with expired elements. They are handled before further buckets.
    due: Vec<Box<[u8]>>,
}

/// The result of one call of [`Sweeper::run`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Swept {
    pub removed: usize,
    /// The work done: one visit per slot, per bucket, and per `ELEMENTS_PER_VISIT` removed
    /// elements.
    pub visited: usize,
    pub progress: Progress,
    /// The round has ended; the next call starts another.
    pub round_ended: bool,
}

/// The arguments and the result of one call of [`Sweeper::run`].
struct Step<'a, F> {
    keyspace: &'a Keyspace,
    now: Millis,
    visits: usize,
    garbage: &'a mut Vec<Garbage>,
    removed: F,
    swept: Swept,
}

impl<F> Step<'_, F> {
    fn has_visits_left(&self) -> bool {
        self.swept.visited < self.visits
    }
}

impl Sweeper {
    /// Returns whether a round would find work. If not, this cancels the pacer's debt, as that
    /// round would. It waits for no lock.
    pub fn check_schedule(&self, keyspace: &Keyspace, now: Millis) -> bool {
        let is_unfinished = |round: &Round| round.running > 0 || !round.suspended.is_empty();
        let is_due = keyspace.allocated_databases().any(|database| database.schedule.is_due(now))
            || self.round.try_lock().is_none_or(|round| is_unfinished(&round));
        if !is_due {
            self.pacer.reset();
        }
        is_due
    }

    /// Visits about `visits` buckets and slots. `removed` is called for each deletion under the
    /// slot's lock, so that the caller propagates deletions in order. The caller must hold the
    /// keyspace lock, and no slot lock.
    pub fn run(
        &self,
        keyspace: &Keyspace,
        now: Millis,
        visits: usize,
        garbage: &mut Vec<Garbage>,
        removed: impl FnMut(Place, Removed<'_>),
    ) -> Swept {
        let mut step = Step { keyspace, now, visits, garbage, removed, swept: Swept::default() };
        let mut round = self.round.lock();
        while step.has_visits_left() {
            let Some(mut block) = round.suspended.pop().or_else(|| round.take_block(&mut step))
            else {
                break;
            };
            round.running += 1;
            drop(round);
            let is_finished = block.run(&mut step);
            round = self.round.lock();
            round.running -= 1;
            round.suspended.extend((!is_finished).then_some(block));
            self.left.notify_one();
        }
        self.pacer.record(step.swept.progress);
        if round.db == keyspace.databases() && round.suspended.is_empty() {
            if round.running == 0 {
                round.db = 0;
                step.swept.round_ended = true;
                self.pacer.end_round();
            } else if step.swept.visited == 0 {
                // Backpressure: writers must not outrun the one thread that sweeps a huge slot.
                self.left.wait_for(&mut round, WAIT_MAX);
            }
        }
        step.swept
    }
}

impl Round {
    /// Takes the next due block from the schedule. Each block that is not due counts as a visit.
    fn take_block<F>(&mut self, step: &mut Step<'_, F>) -> Option<BlockSweep> {
        let keyspace = step.keyspace;
        while self.db < keyspace.databases() && step.has_visits_left() {
            let slot = Slot::new(self.slot as u16).expect("the cursor is within the database");
            let place = Place { db: self.db as u8, slot };
            let is_allocated = keyspace.is_allocated(place.db);
            self.slot += BLOCK;
            if !is_allocated || self.slot == Slot::COUNT {
                self.db += 1;
                self.slot = 0;
            }
            if is_allocated && keyspace.database(place.db).schedule.take(slot, step.now) {
                let index = keyspace.index_of(place.db);
                let walk = SlotSweep::default();
                return Some(BlockSweep { place, index, walk, walk_ended: false, due: Vec::new() });
            }
            step.swept.visited += 1;
        }
        None
    }
}

impl BlockSweep {
    /// Sweeps until the step has no visits left. Returns whether the block is finished.
    fn run(&mut self, step: &mut Step<'_, impl FnMut(Place, Removed<'_>)>) -> bool {
        let keyspace = step.keyspace;
        if keyspace.index_of(self.place.db) != self.index {
            return true; // SWAPDB has marked all blocks of both databases as due.
        }
        let end = (self.place.slot.index() + 1).next_multiple_of(BLOCK);
        while step.has_visits_left() {
            let slots = self.place.slot.index()..end;
            let Some(slot) = keyspace.next_in_use(self.place.db, slots) else { return true };
            if slot != self.place.slot {
                self.move_to(slot);
            }
            let place = self.place;
            let visit = |store: &mut SlotStore| self.visit_measured(store, step);
            let is_visible = !keyspace.is_hidden(place);
            let visited = is_visible.then(|| keyspace.with_unreserved_slot(place, visit));
            let ended = visited.flatten().unwrap_or_else(|| {
                // A slot that cannot be visited now is scheduled for the next round.
                keyspace.database(place.db).schedule.note(place.slot, Millis::ZERO);
                true
            });
            step.swept.visited += 1;
            if ended {
                step.swept.progress.scanned += SLOT_BYTES;
                let next = Slot::new(slot.number() + 1).filter(|next| next.index() < end);
                let Some(next) = next else { return true };
                self.move_to(next);
            }
        }
        false
    }

    fn move_to(&mut self, slot: Slot) {
        self.place.slot = slot;
        self.walk = SlotSweep::default();
        self.walk_ended = false;
        self.due.clear();
    }

    /// Like [`BlockSweep::visit`], and records the bytes that were freed and scanned.
    fn visit_measured(
        &mut self,
        store: &mut SlotStore,
        step: &mut Step<'_, impl FnMut(Place, Removed<'_>)>,
    ) -> bool {
        let bytes = store.entry_bytes();
        let from = self.passed();
        let ended = self.visit(store, step);
        let progress = &mut step.swept.progress;
        progress.freed += bytes.saturating_sub(store.entry_bytes());
        // Entries are spread evenly over the hash space, so their sizes need not be read.
        let share = u128::from(self.passed().saturating_sub(from));
        progress.scanned += ((u128::from(store.entry_bytes()) * share) >> POSITION_BITS) as u64;
        ended
    }

    /// The number of the slot's hash positions that were scanned.
    fn passed(&self) -> u64 {
        if self.walk_ended { 1 << POSITION_BITS } else { self.walk.position() }
    }

    /// Sweeps one slot until the step has no visits left. Returns whether the slot is finished.
    fn visit(
        &mut self,
        store: &mut SlotStore,
        step: &mut Step<'_, impl FnMut(Place, Removed<'_>)>,
    ) -> bool {
        let keyspace = step.keyspace;
        let now = step.now;
        let place = self.place;
        if store.table().has_steps_left() {
            store.step(STEP_BUCKETS, keyspace.hasher());
        }
        if self.walk.is_new() && self.due.is_empty() && !store.next_expiry().is_over(now) {
            return true;
        }
        let Step { garbage, removed, swept, visits, .. } = step;
        let mut report = |what: Removed<'_>| removed(place, what);
        while swept.visited < *visits {
            if let Some(key) = self.due.last() {
                let at = (keyspace, place);
                let (count, is_more) = expire_records(store, at, key, now)
                    .unwrap_or_else(|| expire_elements(store, at, key, now, garbage, &mut report));
                swept.visited += count.div_ceil(ELEMENTS_PER_VISIT);
                if !is_more {
                    self.due.pop();
                }
            } else {
                swept.visited += 1;
                keyspace.before_sweep(place, store, self.walk.position(), now);
                let taken = |entry: Entry| {
                    report(Removed::Key(entry.view().key()));
                    swept.removed += 1;
                    garbage.extend(Garbage::if_heavy(entry));
                };
                let categorizer = keyspace.categorizer(place.db);
                self.walk_ended =
                    store.sweep_bucket(&mut self.walk, categorizer, now, taken, &mut self.due);
            }
            if self.walk_ended && self.due.is_empty() {
                store.step(STEP_BUCKETS, keyspace.hasher());
                return true;
            }
        }
        false
    }
}

impl EntryRef<'_> {
    /// See [`Collection::next_cleanup`]. Only streams have such state.
    #[inline]
    pub(super) fn next_cleanup(self) -> Millis {
        self.get::<Stream>().map_or(Millis::MAX, Stream::next_cleanup)
    }
}

/// Frees some expired idempotency records, if `key` is a stream that is due. Returns the number
/// freed, and whether more are due. Commands ignore such records, so nothing is reported.
fn expire_records(
    store: &mut SlotStore,
    (keyspace, place): (&Keyspace, Place),
    key: &[u8],
    now: Millis,
) -> Option<(usize, bool)> {
    let hash = keyspace.hash(key);
    let is_due = |store: &SlotStore, spot| store.at(hash, spot).next_cleanup().is_over(now);
    let spot = store.locate(hash, key).filter(|&spot| is_due(store, spot))?;
    keyspace.before_change(place, store, hash);
    let expire = |entry: EntryMut<'_>| entry.get_mut::<Stream>().map(|it| it.expire_records(now));
    Some((store.edit(hash, spot, keyspace.categorizer(place.db), expire)?, is_due(store, spot)))
}

/// Removes expired elements of a collection, and the key if none remain. Returns the number
/// removed, and whether more have expired.
fn expire_elements(
    store: &mut SlotStore,
    (keyspace, place): (&Keyspace, Place),
    key: &[u8],
    now: Millis,
    garbage: &mut Vec<Garbage>,
    report: &mut impl FnMut(Removed<'_>),
) -> (usize, bool) {
    let hash = keyspace.hash(key);
    let due = |store: &SlotStore| {
        let spot = store.locate(hash, key);
        spot.filter(|&spot| store.at(hash, spot).next_element_expiry().is_over(now))
    };
    // Another thread may have changed the key since it was queued.
    let Some(spot) = due(store) else { return (0, false) };
    keyspace.before_change(place, store, hash);
    let mut elements: Vec<Box<[u8]>> = Vec::new();
    let mut gone = |element: &[u8]| elements.push(element.into());
    let categorizer = keyspace.categorizer(place.db);
    let left = store.expire_elements((hash, spot), categorizer, now, ELEMENTS_MAX, &mut gone);
    if left == 0 && elements.is_empty() {
        // All elements have expired, and there are too many to list, so the whole key expires.
        report(Removed::Key(key));
        garbage.push(Garbage::Entry(store.remove_at(hash, spot, keyspace.hasher(), categorizer)));
        return (0, false);
    }
    report(Removed::Elements { key, elements: &elements });
    if left == 0 {
        report(Removed::Emptied(key));
        drop(store.remove_at(hash, spot, keyspace.hasher(), categorizer));
    }
    (elements.len(), due(store).is_some())
}
