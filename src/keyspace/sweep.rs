//! Active expiry: deleting expired keys and elements that no command looks up.
//!
//! A sweeper cycles through the slots of all databases, and skips those that the expiry schedule
//! ([`super::schedule`]) shows as not due. Each slot has a lower bound for its expiries, so a slot
//! without expired keys costs one check. The others are scanned bucket by bucket. The caller bounds
//! the work per call, and so decides how much CPU it takes. Only primaries run active expiry.

use super::access::Garbage;
use super::entry::Entry;
use super::keyspace::{Keyspace, Place};
use super::schedule::BLOCK;
use super::slot_store::{SlotStore, SlotSweep};
use crate::base::{Millis, Slot};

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

/// The cursor of active expiry.
#[derive(Debug)]
pub struct Sweeper {
    db: u8,
    /// The index of database `db` when the sweeper last stopped. SWAPDB changes it.
    index: usize,
    slot: Slot,
    /// Whether the current block of slots was due and is being visited.
    is_in_block: bool,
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
    /// The number of buckets and slots visited.
    pub visited: usize,
    /// The last slot of the last database was reached; the next call starts from the first.
    pub round_ended: bool,
}

impl Default for Sweeper {
    fn default() -> Sweeper {
        Sweeper {
            db: 0,
            index: 0,
            slot: Slot::new(0).expect("slot 0"),
            is_in_block: false,
            walk: SlotSweep::default(),
            walk_ended: false,
            due: Vec::new(),
        }
    }
}

impl Sweeper {
    /// Visits about `visits` buckets and slots. `removed` is called for each deletion under the
    /// slot's lock, so that the caller propagates deletions in order. The caller must hold the
    /// keyspace lock.
    pub fn run(
        &mut self,
        keyspace: &Keyspace,
        now: Millis,
        visits: usize,
        garbage: &mut Vec<Garbage>,
        mut removed: impl FnMut(Place, Removed<'_>),
    ) -> Swept {
        if keyspace.index_of(self.db) != self.index {
            // After SWAPDB, the progress within the slot belongs to another database.
            (self.walk, self.walk_ended) = (SlotSweep::default(), false);
            self.due.clear();
        }
        let mut swept = Swept::default();
        while swept.visited < visits {
            let place = Place { db: self.db, slot: self.slot };
            let schedule =
                keyspace.is_allocated(self.db).then(|| &keyspace.database(self.db).schedule);
            let schedule =
                schedule.filter(|schedule| self.is_in_block || schedule.take(self.slot, now));
            self.is_in_block = schedule.is_some();
            let is_free = !keyspace.is_hidden(self.slot) && !keyspace.is_reserved(place);
            let ended = if self.is_in_block && is_free {
                keyspace.with_slot(place, |store| {
                    let left = visits - swept.visited;
                    let mut report = |what: Removed<'_>| removed(place, what);
                    self.visit(store, keyspace, now, left, garbage, &mut swept, &mut report)
                })
            } else {
                // A slot that cannot be visited now is scheduled for the next round.
                schedule.inspect(|schedule| schedule.note(self.slot, Millis::ZERO));
                true
            };
            swept.visited += 1;
            if ended && self.advance(keyspace) {
                swept.round_ended = true;
                break;
            }
        }
        self.index = keyspace.index_of(self.db);
        swept
    }

    /// Sweeps one slot, for up to `visits` buckets. Returns whether the slot is finished.
    #[expect(
        clippy::too_many_arguments,
        reason = "what a visit reads, and the three it reports to"
    )]
    fn visit(
        &mut self,
        store: &mut SlotStore,
        keyspace: &Keyspace,
        now: Millis,
        visits: usize,
        garbage: &mut Vec<Garbage>,
        swept: &mut Swept,
        report: &mut impl FnMut(Removed<'_>),
    ) -> bool {
        let place = Place { db: self.db, slot: self.slot };
        keyspace.before_steps(place, store, STEP_BUCKETS);
        store.step(STEP_BUCKETS, keyspace.hasher());
        if let Some(key) = self.due.last() {
            let (removed, is_more) =
                expire_elements(store, (keyspace, place), key, now, garbage, report);
            swept.visited += removed / ELEMENTS_PER_VISIT;
            if !is_more {
                self.due.pop();
            }
            return self.due.is_empty() && self.walk_ended;
        }
        if self.walk.is_new() && !store.next_expiry().is_over(now) {
            return true;
        }
        for _ in 0..visits {
            swept.visited += 1;
            keyspace.before_sweep(place, store, self.walk.position());
            let taken = |entry: Entry| {
                report(Removed::Key(entry.view().key()));
                swept.removed += 1;
                garbage.extend(Garbage::if_heavy(entry));
            };
            self.walk_ended = store.sweep_bucket(&mut self.walk, now, taken, &mut self.due);
            if !self.due.is_empty() {
                return false;
            }
            if self.walk_ended {
                keyspace.before_steps(place, store, STEP_BUCKETS);
                store.step(STEP_BUCKETS, keyspace.hasher());
                return true;
            }
        }
        false
    }

    /// Moves to the next slot of a due block, or to the next block. Returns whether that wrapped
    /// around to the first database.
    fn advance(&mut self, keyspace: &Keyspace) -> bool {
        (self.walk, self.walk_ended) = (SlotSweep::default(), false);
        let next = self.slot.index() + 1;
        let next = if self.is_in_block { next } else { next.next_multiple_of(BLOCK) };
        self.is_in_block &= !next.is_multiple_of(BLOCK);
        if keyspace.is_allocated(self.db)
            && let Some(next) = Slot::new(next as u16)
        {
            self.slot = next;
            return false;
        }
        (self.slot, self.is_in_block) = (Slot::new(0).expect("slot 0"), false);
        self.db = if usize::from(self.db) + 1 < keyspace.databases() { self.db + 1 } else { 0 };
        self.db == 0
    }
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
    let left = store.expire_elements(hash, spot, now, ELEMENTS_MAX, &mut gone);
    if left == 0 && elements.is_empty() {
        // All elements have expired, and there are too many to list, so the whole key expires.
        report(Removed::Key(key));
        garbage.push(Garbage::Entry(store.remove_at(hash, spot, keyspace.hasher())));
        return (0, false);
    }
    report(Removed::Elements { key, elements: &elements });
    if left == 0 {
        report(Removed::Emptied(key));
        drop(store.remove_at(hash, spot, keyspace.hasher()));
    }
    (elements.len(), due(store).is_some())
}
