//! The adaptive eviction policies: they evict the sampled key with the fewest expected hits per
//! byte and time. `docs/decisions/0006-eviction.md` explains the method.
//!
//! An entry's `stamp` gives its class and age. A batch's `recorder` counts reuses by class and age,
//! including those of the `ghosts` of evicted keys. When the `ticker` ends a tick, the `learner`
//! adds a sample of the keys' ages to the `model`, and publishes the `ranking` that eviction reads.
//! `estimate` applies the same ranking to simulated caches of other sizes.
//!
//! Lock order: the learner, slots, the estimator.

mod estimate;
mod ghosts;
pub(super) mod hottest;
mod learner;
mod model;
mod newcomers;
mod ranking;
mod recorder;
mod stamp;
mod ticker;

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::sync::{Arc, Once, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption, Guard};
pub use estimate::HitRatios;
use estimate::{Estimator, Event};
use ghosts::Ghosts;
use learner::Learner;
pub(super) use newcomers::Newcomers;
use parking_lot::Mutex;
use ranking::Ranking;
use recorder::ThreadCounts;
pub(super) use recorder::{Recorder, Use};
pub(super) use stamp::Stamp;
use ticker::Ticker;

use super::counts::{STRIPES, own_stripe};
use super::entry::EntryRef;
use super::keyspace::Keyspace;
use crate::base::{CachePadded, Millis, Rng};

/// The bytes that a key takes in its table and among the ghosts.
const KEY_OVERHEAD: usize = 20;

/// A key, as its database and hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyId {
    pub db: u8,
    pub hash: u64,
}

impl KeyId {
    #[inline]
    fn id(self) -> u64 {
        self.hash ^ u64::from(self.db).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

/// The state of an adaptive policy.
pub(super) struct Adaptive {
    started: Once,
    ticker: Ticker,
    ranking: Ranking,
    ghosts: ArcSwap<Ghosts>,
    threads: [OnceLock<Box<ThreadCounts>>; STRIPES],
    learner: CachePadded<Mutex<Learner>>,
    estimator: CachePadded<Mutex<Estimator>>,
    /// A copy of [`Estimator::ranks`].
    sampled_ranks: AtomicU8,
}

impl Adaptive {
    fn new(limit: u64, volatile_only: bool) -> Arc<Adaptive> {
        let state = Arc::new(Adaptive {
            started: Once::new(),
            ticker: Ticker::default(),
            ranking: Ranking::default(),
            ghosts: ArcSwap::default(),
            threads: [const { OnceLock::new() }; STRIPES],
            learner: CachePadded::default(),
            estimator: CachePadded::default(),
            sampled_ranks: AtomicU8::new(0),
        });
        state.configure(limit, volatile_only);
        state
    }

    fn configure(&self, limit: u64, volatile_only: bool) {
        self.ticker.limit.store(limit, Relaxed);
        self.fit_ghosts();
        self.with_estimator(|estimator| estimator.configure(limit, volatile_only));
    }

    fn fit_ghosts(&self) {
        let keys = self.ticker.keys.load(Relaxed);
        let limit = self.ticker.limit.load(Relaxed);
        if let Some(ghosts) = self.ghosts.load().refitted(keys, limit) {
            self.ghosts.store(Arc::new(ghosts));
        }
    }

    /// Sets the clock at the first use. It continues the LRU clock, so the idle seconds of existing
    /// keys become their ages, and none of them is protected from eviction as a new key.
    #[inline]
    pub(super) fn start(&self, now: Millis) {
        let first = || (now.as_secs() as u16).wrapping_add(2);
        // A batch's time is zero until it holds its locks, and must not set the clock.
        if now != Millis::ZERO {
            self.started.call_once(|| self.ranking.tick.store(first(), Relaxed));
        }
    }

    /// A key's eviction score. The caller holds the key's slot lock.
    #[inline]
    pub(super) fn score(&self, entry: EntryRef<'_>, now: Millis) -> u32 {
        if entry.expiry().is_some_and(|at| at.is_over(now)) {
            return u32::MAX;
        }
        let (stamp, bytes) = (self.ranking.stamp(entry.lru()), entry.total_bytes() + KEY_OVERHEAD);
        match self.ranking.age_of_newcomer(stamp, bytes) {
            Some(age) if entry.lru() & stamp::UNUSED != 0 => age.into(),
            _ => self.ranking.score(stamp, bytes),
        }
    }

    /// Makes ghosts of evicted keys.
    pub(super) fn remember(&self, evicted: &[(KeyId, Stamp)]) {
        let ghosts = self.ghosts.load();
        evicted.iter().for_each(|(key, _)| ghosts.prefetch(key.id()));
        for (key, stamp) in evicted {
            ghosts.insert(key.id(), self.ranking.stamp(stamp.bits()));
        }
    }

    #[inline]
    fn own_counts(&self) -> &ThreadCounts {
        self.threads[own_stripe()].get_or_init(Box::default)
    }

    fn all_counts(&self) -> impl Iterator<Item = &ThreadCounts> {
        self.threads.iter().filter_map(|counts| counts.get().map(|counts| &**counts))
    }

    /// The hits and misses of all reads so far.
    fn reads(&self) -> [u64; 2] {
        let add = |sum: u64, more: &AtomicU64| sum.wrapping_add(more.load(Relaxed));
        let all = self.all_counts().map(|counts| &counts.reads);
        all.fold([0; 2], |sum, more| [add(sum[0], &more[0]), add(sum[1], &more[1])])
    }

    #[inline]
    fn is_sampled(&self, key: KeyId) -> bool {
        estimate::rank(key) < self.sampled_ranks.load(Relaxed)
    }

    fn with_estimator<R>(&self, work: impl FnOnce(&mut Estimator) -> R) -> R {
        let mut estimator = self.estimator.lock();
        let result = work(&mut estimator);
        if self.sampled_ranks.load(Relaxed) != estimator.ranks() {
            self.sampled_ranks.store(estimator.ranks(), Relaxed);
        }
        result
    }

    #[inline(never)]
    fn observe(&self, key: KeyId, event: Event, now: Millis) {
        let refilled = self.with_estimator(|it| it.observe(key, event, &self.ranking, now));
        // Insertions into the smallest simulated cache advance the tick too, so that its keys age
        // even if the real cache takes no new keys.
        if refilled > 0 {
            self.ticker.add(0, refilled);
        }
    }
}

/// A keyspace's adaptive policy. It has state only while it is selected and there is a limit.
#[derive(Default)]
pub struct AdaptivePolicy(ArcSwapOption<Adaptive>);

impl AdaptivePolicy {
    /// Applies the settings. A limit of zero turns the policy off. Another change of the limit
    /// keeps what the policy has learned.
    pub fn configure(&self, limit: u64, volatile_only: bool) {
        match &*self.0.load() {
            None if limit == 0 => {}
            None => self.0.store(Some(Adaptive::new(limit, volatile_only))),
            Some(_) if limit == 0 => self.0.store(None),
            Some(state) => state.configure(limit, volatile_only),
        }
    }

    #[inline]
    pub(super) fn state(&self) -> Guard<Option<Arc<Adaptive>>> {
        self.0.load()
    }

    /// Discards the state, after all keys were replaced by keys with LRU times.
    pub(super) fn restart(&self) {
        self.0.rcu(|old| {
            let (limit, volatile_only) = old.as_ref()?.estimator.lock().settings();
            Some(Adaptive::new(limit, volatile_only))
        });
    }

    /// Records that a database was emptied.
    pub(super) fn flushed(&self, db: u8) {
        if let Some(state) = &*self.0.load() {
            state.with_estimator(|estimator| estimator.flush(db));
        }
    }

    /// Records that two databases were swapped. The sample identifies a key by its database's
    /// number, so the sampled keys of both are dropped.
    pub(super) fn swapped(&self, one: u8, other: u8) {
        if one != other {
            self.flushed(one);
            self.flushed(other);
            self.reset_hit_ratios();
        }
    }

    /// Ends the current tick if that is due. The thread must hold neither its `lane` nor a slot.
    pub fn maintain(&self, keyspace: &Keyspace, lane: usize, rng: &mut Rng) {
        let Some(state) = &*self.0.load() else { return };
        let is_due = || state.ticker.is_due.load(Relaxed);
        if is_due()
            && let _guard = keyspace.keyspace_lock().enter(lane, false)
            && let Some(mut learner) = state.learner.try_lock()
            && is_due()
        {
            learner.end_tick(state, keyspace, rng);
            state.fit_ghosts();
            let keys = state.ticker.keys.load(Relaxed);
            state.with_estimator(|it| it.end_tick(state.reads(), keys, learner.overhead()));
        }
    }

    /// The recent hit ratio and its estimates, unless the policy is off. It takes no slot lock.
    #[must_use]
    pub fn hit_ratios(&self) -> Option<HitRatios> {
        self.0.load().as_ref().map(|state| state.estimator.lock().hit_ratios(state.reads()))
    }

    /// Starts a new period for [`AdaptivePolicy::hit_ratios`].
    pub fn reset_hit_ratios(&self) {
        if let Some(state) = &*self.0.load() {
            state.estimator.lock().reset(state.reads());
        }
    }

    /// The memory of the policy's tables, and that of the estimator.
    #[must_use]
    pub fn bytes(&self) -> (usize, usize) {
        self.0.load().as_ref().map_or((0, 0), |state| {
            let counts = state.all_counts().count() * size_of::<ThreadCounts>();
            let tables = size_of::<Adaptive>() + counts + state.ghosts.load().bytes();
            (tables, state.estimator.lock().bytes())
        })
    }
}

#[cfg(test)]
mod tests;
