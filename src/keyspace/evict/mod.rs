//! Eviction: choosing keys to delete when memory runs out, by sampling.
//!
//! Each victim costs one round of sampling (`sampler.rs`). The best candidates of all rounds are
//! kept in a small pool. The best of them are deleted together (`batch.rs`), if they still exist
//! and have not been used since.

mod batch;
mod oversized;
mod pool;
mod sampler;
mod weights;

pub use batch::EvictionSink;
use batch::{Removal, VICTIMS_MAX};
use pool::{Candidate, Pool};
pub(super) use sampler::{Draw, Sampler};

use super::access::Garbage;
use super::adaptive::Adaptive;
use super::entry::EntryRef;
use super::keyspace::{Keyspace, Place};
use super::lru::Clock;
use crate::base::{Millis, Rng};

/// The number of samples without a victim after which a search gives up for now.
const TRIES_MAX: usize = 16;
/// One sample chooses a victim for every this many keys in the dataset, ahead of need, because
/// cache misses overlap only in a large sample. Choosing more would overlook too many newer keys.
const KEYS_PER_VICTIM: usize = 512;
/// The most keys that one sample reads ahead of need. The request that triggers the sample waits
/// for it, about 20 microseconds for this many.
const SAMPLED_AHEAD_MAX: usize = 96;
/// The adaptive policies multiply the sample size by this, because their scores vary more.
const ADAPTIVE_SAMPLES: usize = 3;
/// The cap on the adaptive policies' sample size per victim, the same as for the other policies.
const SAMPLES_MAX: usize = 64;

/// The order in which keys are evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    LeastRecent,
    LeastFrequent,
    SoonestExpiry,
    Random,
    /// The order of the S3-FIFO queues. Random if there are no queues.
    Queued,
    /// The fewest expected hits per byte and time. Arbitrary if the adaptive policy is off.
    LowestDensity,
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

/// The result of one attempt to evict a key.
pub enum Eviction {
    /// A key was deleted. If its value is large, the caller must free it.
    Done(Option<Garbage>),
    /// No key was found within the search's limit, but there may be one.
    NotFound,
    /// There is no key that may be evicted.
    NothingLeft,
}

/// The eviction state that is kept between searches. Each thread has its own.
#[derive(Default)]
pub struct Evictor {
    criteria: Option<Criteria>,
    sampler: Sampler,
    pool: Pool,
    /// The mean size of the latest victims, or zero.
    victim_bytes: u64,
}

impl Evictor {
    /// The mean size of the latest victims, or zero.
    #[inline]
    #[must_use]
    pub fn victim_bytes(&self) -> u64 {
        self.victim_bytes
    }

    /// Evicts one key. `evicted` is called before the deletion, under the slot's lock. The caller
    /// must hold the keyspace lock.
    pub fn evict(
        &mut self,
        keyspace: &Keyspace,
        criteria: Criteria,
        now: Millis,
        rng: &mut Rng,
        evicted: impl FnMut(Place, &[u8]),
    ) -> Eviction {
        let mut sink = batch::Single(evicted, None);
        match self.evict_batch(keyspace, (criteria, 1), now, rng, &mut sink) {
            Eviction::Done(_) => Eviction::Done(sink.1),
            other => other,
        }
    }

    /// Evicts one batch of keys, at least one if it finds any, and stops once `wanted` bytes are
    /// freed. All large values go to the sink. The caller must hold the keyspace lock.
    pub fn evict_batch(
        &mut self,
        keyspace: &Keyspace,
        (criteria, wanted): (Criteria, u64),
        now: Millis,
        rng: &mut Rng,
        sink: &mut impl EvictionSink,
    ) -> Eviction {
        if self.criteria != Some(criteria) {
            *self = Evictor { criteria: Some(criteria), ..Evictor::default() };
        }
        // S3-FIFO decides about each key under its slot's lock.
        if criteria.order == Order::Queued
            && let Some(queues) = &*keyspace.queues()
        {
            let eviction = queues.evict(keyspace, rng, |place, key: &[u8]| {
                sink.evicting(place, key);
                sink.unlocking();
            });
            let Eviction::Done(Some(value)) = eviction else { return eviction };
            sink.garbage(value);
            return Eviction::Done(None);
        }
        let state = (criteria.order == Order::LowestDensity).then(|| keyspace.adaptive().state());
        let adaptive = state.as_ref().and_then(|it| it.as_deref()).inspect(|it| it.start(now));
        let clock = Clock::new(now, keyspace.lru_mode());
        let search = Search { keyspace, criteria, clock, now, adaptive };
        let count = wanted.saturating_sub(1).checked_div(self.victim_bytes).unwrap_or(0) + 1;
        let count = count.min(VICTIMS_MAX as u64) as usize;
        let mut draw = Draw { keyspace, expiring: criteria.volatile_only, rng };
        for _ in 0..=TRIES_MAX {
            while let victims @ [_, ..] = self.pool.best(count) {
                let Removal { tried, keys, bytes } = batch::remove(&search, victims, wanted, sink);
                self.pool.consume(tried, keys);
                if let Some(mean) = bytes.checked_div(keys as u64) {
                    self.victim_bytes = mean;
                    return Eviction::Done(None);
                }
            }
            let any = self.fill_pool(&search, &mut draw, count);
            self.pool.close();
            if !any {
                return Eviction::NothingLeft;
            }
        }
        Eviction::NotFound
    }

    /// Samples for at least `count` victims. Returns false if there are no eligible keys.
    fn fill_pool(&mut self, search: &Search<'_>, draw: &mut Draw<'_>, count: usize) -> bool {
        let Evictor { sampler, pool, .. } = self;
        let keys = match search.criteria.order {
            Order::Random | Order::Queued => return self.pick(search, draw, count),
            Order::LowestDensity => SAMPLES_MAX.min(search.criteria.samples * ADAPTIVE_SAMPLES),
            _ => search.criteria.samples,
        };
        let ahead = (sampler.keys() / KEYS_PER_VICTIM).min(SAMPLED_AHEAD_MAX / keys.max(1));
        let count = count.max(ahead.min(VICTIMS_MAX));
        pool.open(count);
        sampler.sample(draw, (count, keys), &mut |place, entry| {
            let score = search.score(entry);
            if pool.accepts(score) {
                pool.push(search.candidate(place, entry, score));
            }
        })
    }

    /// Fills the pool up to `count` keys, each drawn at random from a random bucket.
    fn pick(&mut self, search: &Search<'_>, draw: &mut Draw<'_>, count: usize) -> bool {
        let mut rng = draw.rng.fork();
        self.pool.open(count);
        (self.pool.len()..count).all(|_| {
            let mut seen = 0;
            let mut chosen = None;
            let any = self.sampler.pick(draw, &mut |place, entry| {
                seen += 1;
                if rng.index(seen) == 0 {
                    chosen = Some(search.candidate(place, entry, 0));
                }
            });
            chosen.into_iter().for_each(|candidate| self.pool.push(candidate));
            any
        })
    }
}

/// The context of one search.
struct Search<'a> {
    keyspace: &'a Keyspace,
    criteria: Criteria,
    clock: Clock,
    now: Millis,
    adaptive: Option<&'a Adaptive>,
}

impl Search<'_> {
    /// A key's eviction score. Higher scores are evicted first.
    #[inline(always)]
    fn score(&self, entry: EntryRef<'_>) -> u64 {
        match self.criteria.order {
            Order::LeastRecent => self.clock.idle_secs(entry.lru()),
            Order::LeastFrequent => u64::from(u8::MAX - self.clock.frequency(entry.lru())),
            Order::SoonestExpiry => u64::MAX - entry.expiry().map_or(u64::MAX, |at| at.0),
            Order::LowestDensity => self.adaptive.map_or(0, |it| it.score(entry, self.now).into()),
            Order::Random | Order::Queued => 0,
        }
    }

    fn candidate(&self, place: Place, entry: EntryRef<'_>, score: u64) -> Candidate {
        Candidate { score, hash: self.keyspace.hash(entry.key()), place, lru: entry.lru() }
    }

    /// Whether a candidate's entry is still eligible, and was not used since it was sampled.
    fn confirms(&self, candidate: &Candidate, entry: EntryRef<'_>) -> bool {
        let is_unused = match self.criteria.order {
            // Compare the metadata, because the score can also fall without a use.
            Order::LowestDensity => entry.lru() == candidate.lru,
            _ => self.score(entry) >= candidate.score,
        };
        is_unused && (!self.criteria.volatile_only || entry.expiry().is_some())
    }
}

#[cfg(test)]
mod tests;
