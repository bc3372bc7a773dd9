//! The S3-FIFO queues of a keyspace, striped by slot to reduce contention.
//!
//! An entry's LRU/LFU bits hold its use counter and the ticket of its queue item (see
//! [`super::lru`]). An item is stale if its entry has another ticket. Keys that predate the
//! queues are queued slot by slot, which is called *adopting* the slot. A new key is queued at once
//! only if its slot has been adopted. Lock order: slot, then queue stripe.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};

use super::access::Garbage;
use super::evict::Eviction;
use super::fifo::{Item, Queue, S3Fifo, Verdict};
use super::keyspace::{Keyspace, Place};
use super::lru::Tally;
use super::occupancy::Occupancy;
use super::slot_store::SlotStore;
use crate::base::{Rng, Slot};

const STRIPES: usize = 16;
/// Maximum number of items that one search examines.
const STEPS_MAX: usize = 256;
/// Stale items are purged when the queues have more items than twice the number of keys plus this.
const STALE_MAX: usize = 1 << 14;

#[repr(align(128))]
#[derive(Default)]
struct Stripe {
    fifo: Mutex<S3Fifo>,
    /// The queues' length after their last change, which can be read without the lock.
    len: AtomicUsize,
    tickets: AtomicU32,
}

impl Stripe {
    fn with<R>(&self, work: impl FnOnce(&mut S3Fifo) -> R) -> R {
        let mut fifo: MutexGuard<'_, S3Fifo> = self.fifo.lock();
        let result = work(&mut fifo);
        self.len.store(fifo.len(), Ordering::Relaxed);
        result
    }
}

/// The striped S3-FIFO queues, and the progress of adopting slots.
pub(super) struct Queues {
    stripes: Box<[Stripe]>,
    adopted: Box<[Occupancy]>,
    /// The next slot to adopt, numbered across all databases.
    next: Mutex<usize>,
    is_adopted: AtomicBool,
    cleaning: Mutex<Cleaning>,
}

/// The progress of a pass over all queues that purges stale items.
#[derive(Default)]
struct Cleaning {
    /// The current queue, counting two per stripe. It is past the last one while no pass runs.
    queue: usize,
    /// The number of items of that queue still to check.
    left: usize,
}

impl Queues {
    pub(super) fn new(databases: usize) -> Queues {
        Queues {
            stripes: (0..STRIPES).map(|_| Stripe::default()).collect(),
            adopted: (0..databases).map(|_| Occupancy::default()).collect(),
            next: Mutex::default(),
            is_adopted: AtomicBool::default(),
            cleaning: Mutex::new(Cleaning { queue: 2 * STRIPES, left: 0 }),
        }
    }

    fn stripe(&self, slot: Slot) -> &Stripe {
        &self.stripes[slot.index() % STRIPES]
    }

    fn len(&self) -> usize {
        self.stripes.iter().map(|stripe| stripe.len.load(Ordering::Relaxed)).sum()
    }

    /// Queues a key that is being added to its slot, and returns the entry's LRU/LFU bits. The
    /// caller holds the slot's lock.
    pub(super) fn admit(&self, place: Place, hash: u64, is_first: bool) -> u32 {
        let adopted = &self.adopted[usize::from(place.db)];
        if is_first {
            adopted.set(place.slot, true);
        } else if !adopted.contains(place.slot) {
            return 0; // adopting the slot will queue it
        }
        let stripe = self.stripe(place.slot);
        let ticket = self.ticket(place.slot);
        stripe.with(|fifo| fifo.admit(Item { hash, place, ticket }));
        Tally { ticket, uses: 0 }.pack()
    }

    fn ticket(&self, slot: Slot) -> u32 {
        self.stripe(slot).tickets.fetch_add(1, Ordering::Relaxed) % Tally::TICKETS
    }

    /// Adopts the next slot that has keys. Returns false if none is left, or if the next one is
    /// reserved.
    pub(super) fn adopt(&self, keyspace: &Keyspace) -> bool {
        if self.is_adopted.load(Ordering::Relaxed) {
            return false;
        }
        let mut next = self.next.lock();
        while *next < self.adopted.len() * Slot::COUNT {
            let db = (*next / Slot::COUNT) as u8;
            let Some(slot) = keyspace.next_in_use(db, *next % Slot::COUNT..Slot::COUNT) else {
                // The thread that adds the first key to a slot marks that slot as adopted.
                *next = (usize::from(db) + 1) * Slot::COUNT;
                continue;
            };
            let place = Place { db, slot };
            if keyspace.is_reserved(place) {
                return false; // a later call retries this slot
            }
            *next = usize::from(db) * Slot::COUNT + slot.index() + 1;
            let is_new = !self.adopted[usize::from(db)].contains(slot);
            if is_new && keyspace.with_slot(place, |store| self.adopt_slot(keyspace, place, store))
            {
                return true;
            }
        }
        self.is_adopted.store(true, Ordering::Relaxed);
        false
    }

    /// Queues all keys of a slot. Returns whether there were any.
    fn adopt_slot(&self, keyspace: &Keyspace, place: Place, store: &mut SlotStore) -> bool {
        let adopted = &self.adopted[usize::from(place.db)];
        if adopted.contains(place.slot) {
            return false;
        }
        adopted.set(place.slot, true);
        let stripe = self.stripe(place.slot);
        let mut hashes = Vec::new();
        let mut position = Some(0);
        while let Some(at) = position {
            let keep = |entry: super::EntryRef<'_>| hashes.push(keyspace.hash(entry.key()));
            position = store.table().scan(at, keep);
        }
        for &hash in &hashes {
            let ticket = self.ticket(place.slot);
            if let Some(spot) = store.locate_hash(hash, keyspace.hasher()) {
                store.touch(hash, spot).set_lru(Tally { ticket, uses: 0 }.pack());
                stripe.with(|fifo| fifo.adopt(Item { hash, place, ticket }));
            }
        }
        !hashes.is_empty()
    }

    /// Restarts adoption at the first slot, because some keys are in no queue.
    fn start_again(&self) {
        self.adopted.iter().for_each(Occupancy::clear);
        let mut next = self.next.lock();
        *next = 0;
        self.is_adopted.store(false, Ordering::Relaxed);
    }

    /// Evicts the next key in S3-FIFO order; see [`super::Evictor::evict`].
    pub(super) fn evict(
        &self,
        keyspace: &Keyspace,
        rng: &mut Rng,
        mut evicted: impl FnMut(Place, &[u8]),
    ) -> Eviction {
        self.adopt(keyspace);
        for _ in 0..STEPS_MAX {
            let Some(stripe) = self.random_stripe(rng) else {
                if self.adopt(keyspace) {
                    continue;
                }
                if keyspace.database_numbers().all(|db| !keyspace.has_keys(db)) {
                    return Eviction::NothingLeft;
                }
                self.start_again();
                continue;
            };
            let Some((item, queue)) = stripe.with(S3Fifo::next) else { continue };
            let visit = |store: &mut SlotStore| {
                decide(keyspace, stripe, store, (item, queue), &mut evicted)
            };
            match keyspace.with_unreserved_slot(item.place, visit) {
                Some(Some(garbage)) => return Eviction::Done(garbage),
                Some(None) => {}
                None => stripe.with(|fifo| fifo.turn_back(item, queue)),
            }
        }
        Eviction::NotFound
    }

    /// A stripe, chosen with a probability proportional to its length.
    fn random_stripe(&self, rng: &mut Rng) -> Option<&Stripe> {
        let lens = self.stripes.iter().map(|stripe| stripe.len.load(Ordering::Relaxed));
        let total = lens.sum::<usize>() as u64;
        let mut rest = if total > 0 { rng.below(total) as usize } else { return None };
        self.stripes.iter().find(|stripe| {
            let len = stripe.len.load(Ordering::Relaxed);
            let found = rest < len;
            rest = rest.saturating_sub(len);
            found
        })
    }

    /// Whether slots remain to be adopted, or stale items to be purged.
    pub(super) fn needs_maintenance(&self, keyspace: &Keyspace) -> bool {
        !self.is_adopted.load(Ordering::Relaxed) || self.has_too_many_items(keyspace)
    }

    fn has_too_many_items(&self, keyspace: &Keyspace) -> bool {
        let keys = (0..keyspace.databases()).map(|db| keyspace.counts(db as u8).0);
        self.len() > 2 * keys.sum::<usize>() + STALE_MAX
    }

    /// Purges the stale items that deleted keys leave behind, if there are too many. Checks at most
    /// `items` items, and returns whether work remains.
    pub(super) fn clean(&self, keyspace: &Keyspace, items: usize) -> bool {
        let mut at = self.cleaning.lock();
        if at.queue == 2 * STRIPES {
            if !self.has_too_many_items(keyspace) {
                return false;
            }
            *at = Cleaning { queue: 0, left: self.queue_len(0) };
        }
        for _ in 0..items {
            while at.left == 0 {
                at.queue += 1;
                if at.queue == 2 * STRIPES {
                    return false;
                }
                at.left = self.queue_len(at.queue);
            }
            at.left -= 1;
            self.turn(keyspace, at.queue);
        }
        true
    }

    fn queue_len(&self, queue: usize) -> usize {
        self.stripes[queue / 2].with(|fifo| fifo.queue_len(QUEUES[queue % 2]))
    }

    /// Moves the oldest item of a queue to its back, or drops it if it is stale.
    fn turn(&self, keyspace: &Keyspace, queue: usize) {
        let stripe = &self.stripes[queue / 2];
        let queue = QUEUES[queue % 2];
        let Some(item) = stripe.with(|fifo| fifo.turn(queue)) else { return };
        if keyspace.is_reserved(item.place) {
            return stripe.with(|fifo| fifo.turn_back(item, queue));
        }
        keyspace.with_slot(item.place, |store| {
            if is_current(keyspace, store, item) {
                stripe.with(|fifo| fifo.turn_back(item, queue));
            }
        });
    }
}

const QUEUES: [Queue; 2] = [Queue::Small, Queue::Main];

fn is_current(keyspace: &Keyspace, store: &SlotStore, item: Item) -> bool {
    let spot = store.locate_hash(item.hash, keyspace.hasher());
    spot.is_some_and(|spot| Tally::of(store.at(item.hash, spot).lru()).ticket == item.ticket)
}

/// Evicts or keeps the key at the end of its queue. Returns `None` if the key is kept or no longer
/// exists.
fn decide(
    keyspace: &Keyspace,
    stripe: &Stripe,
    store: &mut SlotStore,
    (item, queue): (Item, Queue),
    evicted: &mut impl FnMut(Place, &[u8]),
) -> Option<Option<Garbage>> {
    let hasher = keyspace.hasher();
    let spot = store.locate_hash(item.hash, hasher)?;
    let entry = store.at(item.hash, spot);
    let tally = Tally::of(entry.lru());
    if tally.ticket != item.ticket {
        return None;
    }
    match stripe.with(|fifo| fifo.judge(item, queue, tally.uses)) {
        Verdict::Keep(uses) => {
            store.touch(item.hash, spot).set_lru(Tally { uses, ..tally }.pack());
            None
        }
        Verdict::Evict => {
            evicted(item.place, entry.key());
            keyspace.before_change(item.place, store, item.hash);
            keyspace.hidden_slots().set_evicted(item.place, item.hash, true);
            let categorizer = keyspace.categorizer(item.place.db);
            Some(Garbage::if_heavy(store.remove_at(item.hash, spot, hasher, categorizer)))
        }
    }
}

#[cfg(test)]
mod tests;
