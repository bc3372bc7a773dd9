//! The work at the end of a tick: sampling the ages of keys and ghosts (a *census*), and
//! periodically recomputing the hit densities.

use std::sync::atomic::Ordering::Relaxed;

use super::model::Model;
use super::newcomers::{TIMES_MEAN, Window};
use super::stamp::BANDS;
use super::{Adaptive, KEY_OVERHEAD};
use crate::base::Rng;
use crate::keyspace::evict::{Draw, Sampler, Sharing};
use crate::keyspace::kept::{Categories, Category};
use crate::keyspace::keyspace::Keyspace;

/// A census samples one in this many keys, up to [`CENSUS_MAX`].
const CENSUS_PART: u64 = 32;
const CENSUS_MAX: u64 = 256;
/// New densities are computed after both this many ticks and this many accesses.
const UPDATE_AFTER: (u64, u64) = (4, 2048);
/// The half-life of observations in ticks and in accesses. The longer one applies.
const HALF_LIFE: (f32, f32) = (256.0, 50_000.0);
/// The number of censuses in a moving average.
const AVERAGED: f64 = 64.0;

/// The keys that the census leaves out. Unread jobs would make it take new keys for useless.
const UNRANKED: Categories = Categories::JOBS.with(Category::Named);

/// The model, and the state of the census.
#[derive(Default)]
pub(super) struct Learner {
    model: Model,
    sampler: Sampler,
    newcomers: Window,
    /// The ticks and accesses since the last update of the densities.
    pending: (u64, u64),
    censuses: f64,
    mean_bytes: f64,
    /// The used memory that is not in keys.
    overhead: f64,
}

impl Learner {
    pub(super) fn overhead(&self) -> f64 {
        self.overhead.max(0.0)
    }

    pub(super) fn end_tick(&mut self, state: &Adaptive, keyspace: &Keyspace, rng: &mut Rng) {
        let keys = keyspace.allocated_numbers().map(|db| keyspace.keys_except(db, UNRANKED)).sum();
        let accesses = state.ticker.restart(keys);
        // Only a cache that is less than half full counts as new. A fuller one has keys from
        // another policy, whose reuses are unknown.
        let is_filling = keyspace.accounting().used() < state.ticker.limit.load(Relaxed) / 2;
        if self.censuses == 0.0 && is_filling {
            self.model = Model::for_new_cache();
            state.ranking.publish(&self.model);
        }
        self.census(
            state,
            Draw { keyspace, expiring: false, sharing: &Sharing::default(), rng },
            keys,
        );
        self.protect_newcomers(state, keyspace);
        state.ranking.advance();
        self.pending = (self.pending.0 + 1, self.pending.1 + accesses);
        if self.pending.0 >= UPDATE_AFTER.0 && self.pending.1 >= UPDATE_AFTER.1 {
            self.update(state);
        }
    }

    fn protect_newcomers(&mut self, state: &Adaptive, keyspace: &Keyspace) {
        let large = state.ranking.mean_bytes.load(Relaxed).saturating_mul(TIMES_MEAN);
        let bytes = keyspace.newcomers.restart(large.saturating_sub(KEY_OVERHEAD));
        let age = self.newcomers.end_tick(bytes, state.ticker.limit.load(Relaxed));
        state.ranking.newcomer_bytes.store(large, Relaxed);
        state.ranking.newcomer_age.store(age, Relaxed);
    }

    fn census(&mut self, state: &Adaptive, mut draw: Draw<'_>, keys: u64) {
        let tick = state.ranking.tick();
        let wanted = (keys / CENSUS_PART + 1).min(CENSUS_MAX);
        state.ghosts.load().census(tick, |stamp, count| self.model.expose(stamp, tick, count));
        let mut stamps = Vec::with_capacity(2 * wanted as usize);
        let mut bytes = 0;
        self.sampler.census(&mut draw, wanted as usize, &mut |_, entry| {
            if !UNRANKED.contains(Category::of(entry, u64::MAX)) {
                stamps.push(state.ranking.stamp(entry.lru()));
                bytes += entry.total_bytes() + KEY_OVERHEAD;
            }
        });
        if stamps.is_empty() {
            return;
        }
        let count = keys as f32 / stamps.len() as f32;
        stamps.iter().for_each(|stamp| self.model.expose(*stamp, tick, count));
        let mean = bytes as f64 / stamps.len() as f64;
        let overhead = draw.keyspace.accounting().used() as f64 - mean * keys as f64;
        self.censuses = AVERAGED.min(self.censuses + 1.0);
        self.mean_bytes += (mean - self.mean_bytes) / self.censuses;
        self.overhead += (overhead - self.overhead) / self.censuses;
        state.ranking.mean_bytes.store(self.mean_bytes as usize, Relaxed);
    }

    fn update(&mut self, state: &Adaptive) {
        for counts in state.all_counts() {
            for (cell, hits) in counts.hits.as_flattened().iter().enumerate() {
                if hits.load(Relaxed) > 0 {
                    self.model.add_hits(cell / BANDS, cell % BANDS, hits.swap(0, Relaxed));
                }
            }
        }
        state.ranking.publish(&self.model);
        let (ticks, accesses) = std::mem::take(&mut self.pending);
        let half_lives = (ticks as f32 / HALF_LIFE.0).min(accesses as f32 / HALF_LIFE.1);
        self.model.decay((-half_lives).exp2());
    }
}
