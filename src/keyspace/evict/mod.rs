//! Eviction: choosing keys to delete when memory runs out, by sampling.
//!
//! Only the *exposed* databases and categories lose keys (`shares.rs`).
//! Each victim costs one round of sampling (`sampler.rs`). The best candidates of all rounds are
//! kept in a small pool. The best of them are deleted together (`batch.rs`), if they still exist
//! and have not been used since.

mod batch;
mod oversized;
mod pool;
mod sampler;
mod shares;
mod weights;

pub use batch::EvictionSink;
use batch::{Removal, VICTIMS_MAX};
use pool::{Candidate, Pool};
pub(super) use sampler::{Draw, Sampler};
pub use shares::{Sharing, Standing};
use weights::Selection;

use super::access::Garbage;
use super::adaptive::Adaptive;
use super::entry::EntryRef;
use super::kept::Category;
use super::keyspace::{Keyspace, Place};
use super::lru::Clock;
use crate::base::{Millis, Rng};
use crate::config::Settings;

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

/// The exposed databases are decided again after this time. One that was emptied and is filling its
/// reserve again may have its earlier size, although it has another standing.
const WEIGHTS_LIFETIME: u64 = 20;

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
    sharing: Sharing,
    sampler: Sampler,
    pool: Pool,
    /// The mean size of the latest victims, or zero.
    victim_bytes: u64,
    /// When the age of the sampler's weights has last forced a count.
    counted_at: Millis,
}

impl Evictor {
    /// The mean size of the latest victims, or zero.
    #[inline]
    #[must_use]
    pub fn victim_bytes(&self) -> u64 {
        self.victim_bytes
    }

    /// Applies the rules of these settings for databases. With `only`, no other database loses
    /// keys.
    #[inline]
    pub fn share(&mut self, settings: &Settings, only: Option<u8>) {
        if !self.sharing.follows(settings) {
            self.sharing = Sharing::of(settings);
        } else if self.sharing.only == only {
            return;
        }
        self.sharing.only = only;
        self.sampler.weights.expire();
        self.pool.clear();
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
            let sharing = std::mem::take(&mut self.sharing);
            *self = Evictor { criteria: Some(criteria), sharing, ..Evictor::default() };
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
        let Evictor { sharing, sampler, pool, victim_bytes, counted_at, .. } = self;
        let search = Search { keyspace, criteria, sharing, clock, now, adaptive };
        let count = wanted.saturating_sub(1).checked_div(*victim_bytes).unwrap_or(0) + 1;
        let count = count.min(VICTIMS_MAX as u64) as usize;
        let mut draw = Draw { keyspace, expiring: criteria.volatile_only, sharing, rng };
        if now.0.abs_diff(counted_at.0) >= WEIGHTS_LIFETIME {
            *counted_at = now;
            if sampler.weights.count(&draw) {
                pool.clear();
            }
        }
        for _ in 0..=TRIES_MAX {
            while let victims @ [_, ..] = pool.best(count) {
                let mut runs = victims.chunk_by(|one, next| one.place.db == next.place.db);
                if !runs.all(|run| sampler.weights.is_still_exposed(keyspace, run[0].place.db))
                    && sampler.weights.count(&draw)
                {
                    pool.clear();
                    break;
                }
                let Removal { tried, keys, bytes } =
                    batch::remove(&search, (victims, &sampler.weights), wanted, sink);
                pool.consume(tried, keys);
                if let Some(mean) = bytes.checked_div(keys as u64) {
                    *victim_bytes = mean;
                    return Eviction::Done(None);
                }
            }
            let any = search.fill_pool((sampler, pool), &mut draw, count);
            pool.close();
            if !any {
                // The exposed databases may have been emptied since they were counted.
                if !sampler.weights.count(&draw) {
                    return Eviction::NothingLeft;
                }
                pool.clear();
            }
        }
        Eviction::NotFound
    }
}

/// The context of one search.
struct Search<'a> {
    keyspace: &'a Keyspace,
    criteria: Criteria,
    sharing: &'a Sharing,
    clock: Clock,
    now: Millis,
    adaptive: Option<&'a Adaptive>,
}

impl Search<'_> {
    /// Samples for at least `count` victims. Returns false if there are no eligible keys.
    fn fill_pool(
        &self,
        (sampler, pool): (&mut Sampler, &mut Pool),
        draw: &mut Draw<'_>,
        count: usize,
    ) -> bool {
        let draws = if sampler.weights.databases() > 1 { count } else { 1 };
        if sampler.weights.advance(draw, draws) {
            pool.clear();
        }
        let keys = match self.criteria.order {
            Order::Random | Order::Queued => return self.pick((sampler, pool), draw, count),
            Order::LowestDensity => SAMPLES_MAX.min(self.criteria.samples * ADAPTIVE_SAMPLES),
            _ => self.criteria.samples,
        };
        let ahead = (sampler.weights.keys() / KEYS_PER_VICTIM).min(SAMPLED_AHEAD_MAX / keys.max(1));
        let count = count.max(ahead.min(VICTIMS_MAX));
        pool.open(count);
        sampler.sample(draw, (count, keys), &mut |place, entry| {
            let score = self.score(entry);
            if pool.accepts(score) {
                pool.push(self.candidate(place, entry, score));
            }
        })
    }

    /// Fills the pool up to `count` keys, each drawn at random from a random bucket.
    fn pick(
        &self,
        (sampler, pool): (&mut Sampler, &mut Pool),
        draw: &mut Draw<'_>,
        count: usize,
    ) -> bool {
        let mut rng = draw.rng.fork();
        pool.open(count);
        (pool.len()..count).all(|_| {
            let mut seen = 0;
            let mut chosen = None;
            let any = sampler.pick(draw, &mut |place, entry| {
                seen += 1;
                if rng.index(seen) == 0 {
                    chosen = Some(self.candidate(place, entry, 0));
                }
            });
            chosen.into_iter().for_each(|candidate| pool.push(candidate));
            any
        })
    }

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
    fn confirms(&self, candidate: &Candidate, entry: EntryRef<'_>, selection: Selection) -> bool {
        let is_unused = match self.criteria.order {
            // Compare the metadata, because the score can also fall without a use.
            Order::LowestDensity => entry.lru() == candidate.lru,
            _ => self.score(entry) >= candidate.score,
        };
        let has_ttl = entry.expiry().is_some();
        is_unused
            && (has_ttl || !self.criteria.volatile_only)
            && self.sharing.allows(candidate.place.db, has_ttl)
            && self.is_selected(candidate.place.db, entry, selection)
    }

    /// A few deletions make the remaining lists a queue, so those are counted again.
    #[inline]
    fn is_selected(&self, db: u8, entry: EntryRef<'_>, selection: Selection) -> bool {
        match selection.category_of(entry) {
            Some(Category::SmallQueue) => {
                !self.sharing.kept_rules().kept(self.keyspace, db).includes(entry)
            }
            category => category.is_some(),
        }
    }
}

#[cfg(test)]
mod tests;
