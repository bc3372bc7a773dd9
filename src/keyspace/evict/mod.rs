//! Eviction: choosing keys to delete when memory runs out, by sampling.
//!
//! A round samples keys of at most two databases, so its cost does not grow with their number. One
//! is drawn in proportion to its keys. The other is the next in turn, so that the old keys of a
//! small database are found too.
//!
//! In each database, the round picks a random non-empty slot and a random bucket in that slot, and
//! reads on until it has seen enough keys. The best candidates of all rounds are kept in a small
//! pool. The best of them is deleted, if it still exists and has not been used since. Sampling
//! locks one slot at a time.
//!
//! The keys of a bucket have nothing in common but their hash, so a bucket is as good a sample as
//! independent keys. It costs one cache miss instead of one per key.

mod batch;
mod oversized;
mod weights;

pub use batch::EvictionSink;
use oversized::OversizedSlots;
use weights::DatabaseWeights;

use super::access::Garbage;
use super::entry::EntryRef;
use super::keyspace::{Keyspace, Place};
use super::lru::Clock;
use super::slot_store::SlotStore;
use super::table::POSITION_BITS;
use crate::base::{Millis, Rng, Slot};

/// The size of the candidate pool, which is kept between rounds.
const POOL_MAX: usize = 16;
/// Maximum number of buckets read in one slot before another is tried. Keys with an expiry may be
/// rare in a slot.
const BUCKETS_MAX: usize = 64;
/// The number of rounds after which a search gives up for now.
const ROUNDS_MAX: usize = 16;
/// How often a slot is drawn again if it is hidden.
const HIDDEN_TRIES: usize = 32;

/// The order in which keys are evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    LeastRecent,
    LeastFrequent,
    SoonestExpiry,
    Random,
    /// The order of the S3-FIFO queues. Random if there are no queues.
    Queued,
}

/// The parameters of an eviction policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Criteria {
    pub order: Order,
    /// Only keys with an expiry may be evicted.
    pub volatile_only: bool,
    /// The number of keys to sample per database and round.
    pub samples: usize,
}

impl Criteria {
    fn is_random(&self) -> bool {
        matches!(self.order, Order::Random | Order::Queued)
    }

    fn admits(&self, entry: EntryRef<'_>) -> bool {
        !self.volatile_only || entry.expiry().is_some()
    }

    /// A key's eviction score. Higher scores are evicted first.
    fn score(&self, entry: EntryRef<'_>, clock: &Clock) -> u64 {
        match self.order {
            Order::LeastRecent => clock.idle_secs(entry.lru()),
            Order::LeastFrequent => u64::from(u8::MAX - clock.frequency(entry.lru())),
            Order::SoonestExpiry => u64::MAX - entry.expiry().map_or(u64::MAX, |at| at.0),
            Order::Random | Order::Queued => 0,
        }
    }
}

/// The result of one attempt to evict a key.
pub enum Eviction {
    /// A key was deleted. If its value is large, the caller must free it.
    Done(Option<Garbage>),
    /// No key was found within the search's limit, but there may be one.
    NotFound,
    /// There is no key that may be evicted.
    NothingLeft,
}

struct Candidate {
    score: u64,
    place: Place,
    key: Vec<u8>,
}

/// The eviction state that is kept between searches. Each thread has its own.
#[derive(Default)]
pub struct Evictor {
    criteria: Option<Criteria>,
    /// The candidates, sorted by score with the best last.
    pool: Vec<Candidate>,
    /// Key buffers of former candidates, for reuse.
    spare: Vec<Vec<u8>>,
    /// The next database in turn.
    next_db: u8,
    /// A slot that has keys with an expiry, and the position up to which it was searched without
    /// finding one.
    unfinished: Option<(Place, u64)>,
    oversized: OversizedSlots,
    weights: DatabaseWeights,
    /// The mean size of the latest victims, or zero.
    victim_bytes: u64,
}

impl Evictor {
    /// Evicts one key. `evicted` is called before the deletion, under the slot's lock, so that the
    /// caller propagates deletions in order. The caller must hold the keyspace lock.
    pub fn evict(
        &mut self,
        keyspace: &Keyspace,
        criteria: Criteria,
        now: Millis,
        rng: &mut Rng,
        mut evicted: impl FnMut(Place, &[u8]),
    ) -> Eviction {
        if self.criteria != Some(criteria) {
            self.criteria = Some(criteria);
            self.unfinished = None;
            self.oversized = OversizedSlots::default();
            self.weights = DatabaseWeights::default();
            self.clear_pool();
        }
        if criteria.order == Order::Queued
            && let Some(queues) = &*keyspace.queues()
        {
            return queues.evict(keyspace, rng, evicted);
        }
        let clock = Clock::new(now, keyspace.lru_mode());
        let mut search = Search { keyspace, criteria, clock, rng, freed: 0 };
        for _ in 0..ROUNDS_MAX {
            if !self.fill_pool(&mut search) {
                return Eviction::NothingLeft;
            }
            while let Some(candidate) = self.pool.pop() {
                let gone = search.remove(&candidate, &mut evicted);
                self.spare.push(candidate.key);
                if let Some(garbage) = gone {
                    self.victim_bytes = search.freed;
                    return Eviction::Done(garbage);
                }
            }
        }
        Eviction::NotFound
    }

    /// Runs one round of sampling. Returns false if there are no eligible keys.
    fn fill_pool(&mut self, search: &mut Search<'_>) -> bool {
        self.oversized.check_next(search.keyspace, search.criteria.volatile_only);
        if search.criteria.is_random() { self.pick(search) } else { self.sample(search) }
    }

    /// Samples two databases into the pool. Returns false if there are no eligible keys.
    fn sample(&mut self, search: &mut Search<'_>) -> bool {
        let drawn = self.weights.draw(search.keyspace, search.criteria.volatile_only, search.rng);
        let any = drawn.is_some_and(|db| self.sample_database(search, db));
        for _ in 0..search.keyspace.databases() {
            let db = self.next_database(search.keyspace);
            if Some(db) != drawn && self.sample_database(search, db) {
                return true;
            }
        }
        any
    }

    /// Samples one database into the pool. Returns false if it has no eligible keys.
    fn sample_database(&mut self, search: &mut Search<'_>, db: u8) -> bool {
        let (mut any, mut seen) = (false, 0);
        // Each slot yields at least one key, so this many slots suffice unless other threads
        // delete keys meanwhile.
        for _ in 0..search.criteria.samples {
            let wanted = search.criteria.samples - seen;
            let Some((place, start)) = self.next_slot(search, db) else { break };
            any = true;
            seen += self.visit(search, place, start, wanted);
            if seen >= search.criteria.samples {
                break;
            }
        }
        any
    }

    /// Returns each database in turn.
    fn next_database(&mut self, keyspace: &Keyspace) -> u8 {
        let db = self.next_db;
        self.next_db = if usize::from(db) + 1 < keyspace.databases() { db + 1 } else { 0 };
        db
    }

    /// Puts one random key into the pool, from each database in turn.
    fn pick(&mut self, search: &mut Search<'_>) -> bool {
        for _ in 0..search.keyspace.databases() {
            let db = self.next_database(search.keyspace);
            if let Some((place, start)) = self.next_slot(search, db) {
                self.clear_pool();
                self.visit(search, place, start, 1);
                return true;
            }
        }
        false
    }

    /// Picks a slot with eligible keys, and a start position in it.
    fn next_slot(&mut self, search: &mut Search<'_>, db: u8) -> Option<(Place, u64)> {
        if let Some(unfinished) = self.unfinished.take_if(|(place, _)| place.db == db) {
            return Some(unfinished);
        }
        let volatile_only = search.criteria.volatile_only;
        let keyspace = search.keyspace;
        let mut draw = || match self.oversized.draw(keyspace, db, volatile_only, search.rng) {
            Some(slot) => Some(slot),
            None => keyspace.random_slot(db, volatile_only, search.rng),
        };
        let is_shown = |slot: &Option<Slot>| slot.is_none_or(|slot| !keyspace.is_hidden(slot));
        let slot = (0..HIDDEN_TRIES).map(|_| draw()).find(is_shown).flatten()?;
        Some((Place { db, slot }, search.rng.next_u64() >> (64 - POSITION_BITS)))
    }

    /// Offers a slot's keys to the pool, in whole buckets, until `wanted` have been seen. Returns
    /// the number seen.
    fn visit(&mut self, search: &mut Search<'_>, place: Place, start: u64, wanted: usize) -> usize {
        if search.keyspace.is_reserved(place) {
            return 0;
        }
        let store = search.keyspace.slot(place).lock();
        // Start at a bucket boundary, so that wrapping around to the start is detected.
        let start = store.table().after(start).unwrap_or(0);
        let (mut seen, mut position, mut wrapped) = (0, start, false);
        for _ in 0..BUCKETS_MAX {
            let next = store.table().scan(position, |entry| {
                if search.criteria.admits(entry) {
                    seen += 1;
                    self.offer(search, place, entry);
                }
            });
            if seen >= wanted {
                return seen;
            }
            position = match next {
                Some(next) => next,
                None => {
                    wrapped = true;
                    0
                }
            };
            if wrapped && position >= start {
                return seen;
            }
        }
        if seen == 0 {
            self.unfinished = Some((place, position));
        }
        seen
    }

    fn offer(&mut self, search: &mut Search<'_>, place: Place, entry: EntryRef<'_>) {
        let score = match search.criteria.order {
            Order::Random | Order::Queued => search.rng.next_u64(),
            _ => search.criteria.score(entry, &search.clock),
        };
        let is_full = self.pool.len() == POOL_MAX;
        if is_full && self.pool[0].score >= score {
            return;
        }
        let key = entry.key();
        if self.pool.iter().any(|known| known.place == place && known.key == key) {
            return;
        }
        if is_full {
            self.spare.push(self.pool.remove(0).key);
        }
        let mut copy = self.spare.pop().unwrap_or_default();
        copy.clear();
        copy.extend_from_slice(key);
        let at = self.pool.partition_point(|known| known.score < score);
        self.pool.insert(at, Candidate { score, place, key: copy });
    }

    fn clear_pool(&mut self) {
        self.spare.extend(self.pool.drain(..).map(|candidate| candidate.key));
    }
}

/// The context of one search.
struct Search<'a> {
    keyspace: &'a Keyspace,
    criteria: Criteria,
    clock: Clock,
    rng: &'a mut Rng,
    /// The bytes of the keys that were deleted.
    freed: u64,
}

impl Search<'_> {
    /// Deletes a candidate unless it is gone, no longer eligible, or was used since it was seen.
    fn remove(
        &mut self,
        candidate: &Candidate,
        evicted: &mut impl FnMut(Place, &[u8]),
    ) -> Option<Option<Garbage>> {
        let keyspace = self.keyspace;
        if keyspace.is_reserved(candidate.place) {
            return None;
        }
        keyspace.with_slot(candidate.place, |store| self.remove_locked(store, candidate, evicted))
    }

    /// Like [`Search::remove`], in the candidate's locked slot.
    fn remove_locked(
        &mut self,
        store: &mut SlotStore,
        candidate: &Candidate,
        evicted: &mut impl FnMut(Place, &[u8]),
    ) -> Option<Option<Garbage>> {
        let Candidate { score, place, key } = candidate;
        let hash = self.keyspace.hash(key);
        let spot = store.locate(hash, key)?;
        let entry = store.at(hash, spot);
        let is_used =
            !self.criteria.is_random() && self.criteria.score(entry, &self.clock) < *score;
        if is_used || !self.criteria.admits(entry) || self.keyspace.is_reserved(*place) {
            return None;
        }
        evicted(*place, key);
        self.keyspace.before_change(*place, store, hash);
        let before = store.bytes();
        let removed = store.remove_at(hash, spot, self.keyspace.hasher());
        self.freed += before.saturating_sub(store.bytes());
        Some(Garbage::if_heavy(removed))
    }
}

#[cfg(test)]
mod tests;
