//! Deleting what has expired though nobody asks for it.
//!
//! A sweeper goes round the slots of all databases, and leaves out those with nothing to do
//! ([`super::agenda`]). A slot says when its first key may expire, so slots without expired keys
//! cost one look; the others are walked bucket by bucket. The work per call is bounded by the
//! caller, who decides how much CPU that may take. Only primaries sweep.

use super::access::Garbage;
use super::agenda::BLOCK;
use super::entry::Entry;
use super::keyspace::{Keyspace, Place};
use super::slot_store::{SlotStore, SlotWalk};
use crate::base::{Millis, Slot};

/// Buckets moved of a table under resize, per visit, so that it ends even if nobody writes.
const STEP_BUCKETS: usize = 64;

/// Expired elements removed from one collection per visit.
const ELEMENTS_MAX: usize = 200;
/// Removing so many takes as long as visiting a bucket.
const ELEMENTS_PER_VISIT: usize = 4;

/// What the sweep has removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removed<'a> {
    Key(&'a [u8]),
    /// Elements of the collection under a key.
    Elements {
        key: &'a [u8],
        elements: &'a [Box<[u8]>],
    },
    /// The key, since the last element of its collection is gone.
    Emptied(&'a [u8]),
}

/// Where the sweep stands.
#[derive(Debug)]
pub struct Sweeper {
    db: u8,
    /// Which database that number meant when the sweep last stopped.
    index: usize,
    slot: Slot,
    /// Whether the slots of this block are being visited.
    is_in_block: bool,
    walk: SlotWalk,
    /// Whether all buckets of the slot were visited.
    walk_ended: bool,
    /// Collections of the slot with expired elements: they come before further buckets.
    due: Vec<Box<[u8]>>,
}

/// What a call has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Swept {
    pub removed: usize,
    /// Buckets walked and slots looked at.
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
            walk: SlotWalk::default(),
            walk_ended: false,
            due: Vec::new(),
        }
    }
}

impl Sweeper {
    /// Visits about `visits` buckets and slots. `removed` is told all that is deleted, under the
    /// lock of its slot, so that whoever propagates deletions keeps their order. The caller holds a
    /// pass of the gate.
    pub fn run(
        &mut self,
        keyspace: &Keyspace,
        now: Millis,
        visits: usize,
        garbage: &mut Vec<Garbage>,
        mut removed: impl FnMut(Place, Removed<'_>),
    ) -> Swept {
        if keyspace.index_of(self.db) != self.index {
            // SWAPDB: what it has seen of its slot says nothing of the one that is there now.
            (self.walk, self.walk_ended) = (SlotWalk::default(), false);
            self.due.clear();
        }
        let mut swept = Swept::default();
        while swept.visited < visits {
            let place = Place { db: self.db, slot: self.slot };
            let agenda = keyspace.is_allocated(self.db).then(|| &keyspace.database(self.db).agenda);
            let agenda = agenda.filter(|agenda| self.is_in_block || agenda.take(self.slot, now));
            self.is_in_block = agenda.is_some();
            let is_free = !keyspace.is_hidden(self.slot) && !keyspace.is_claimed(place);
            let ended = if self.is_in_block && is_free {
                keyspace.with_slot(place, |store| {
                    let left = visits - swept.visited;
                    let mut tell = |what: Removed<'_>| removed(place, what);
                    self.visit(store, keyspace, now, left, garbage, &mut swept, &mut tell)
                })
            } else {
                // Who cannot be visited now is in the next round.
                agenda.inspect(|agenda| agenda.note(self.slot, Millis::ZERO));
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

    /// Sweeps one slot as far as `visits` goes; whether its end was reached.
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
        tell: &mut impl FnMut(Removed<'_>),
    ) -> bool {
        let place = Place { db: self.db, slot: self.slot };
        keyspace.before_steps(place, store, STEP_BUCKETS);
        store.step(STEP_BUCKETS, keyspace.hasher());
        if let Some(key) = self.due.last() {
            let (removed, is_more) =
                expire_elements(store, (keyspace, place), key, now, garbage, tell);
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
                tell(Removed::Key(entry.view().key()));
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

    /// Goes to the next slot of a block that is being visited, or to the next block; true if that
    /// is the first of all.
    fn advance(&mut self, keyspace: &Keyspace) -> bool {
        (self.walk, self.walk_ended) = (SlotWalk::default(), false);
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

/// Removes expired elements of a collection, and the collection with the last: how many, and
/// whether there are more.
fn expire_elements(
    store: &mut SlotStore,
    (keyspace, place): (&Keyspace, Place),
    key: &[u8],
    now: Millis,
    garbage: &mut Vec<Garbage>,
    tell: &mut impl FnMut(Removed<'_>),
) -> (usize, bool) {
    let hash = keyspace.hash(key);
    let due = |store: &SlotStore| {
        let spot = store.locate(hash, key);
        spot.filter(|&spot| store.at(hash, spot).next_element_expiry().is_over(now))
    };
    // Others may have been here since it was noted.
    let Some(spot) = due(store) else { return (0, false) };
    keyspace.before_change(place, store, hash);
    let mut elements: Vec<Box<[u8]>> = Vec::new();
    let mut gone = |element: &[u8]| elements.push(element.into());
    let left = store.expire_elements(hash, spot, now, ELEMENTS_MAX, &mut gone);
    if left == 0 && elements.is_empty() {
        // All have expired, and are too many to be named: so has the key.
        tell(Removed::Key(key));
        garbage.push(Garbage::Entry(store.remove_at(hash, spot, keyspace.hasher())));
        return (0, false);
    }
    tell(Removed::Elements { key, elements: &elements });
    if left == 0 {
        tell(Removed::Emptied(key));
        drop(store.remove_at(hash, spot, keyspace.hasher()));
    }
    (elements.len(), due(store).is_some())
}
