//! The counts of recent reads, in the real cache and in the simulated ones.

use super::{ACTUAL, CACHES};

/// The counts are halved when they cover this many reads, and [`READS_PER_KEY`] for each key.
const READS_MAX: f64 = 2e6;
const READS_PER_KEY: f64 = 32.0;
/// An estimate needs this many reads of sampled keys.
const SAMPLES_MIN: u64 = 1000;
/// The simulations are still warming up while more than this share of the reads hit a key that no
/// simulated cache has.
const UNSEEN_MAX: f64 = 0.02;

/// Shares of recent reads that hit, from 0 to 1. `None` means that there is not enough data.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct HitRatios {
    pub measured: Option<f64>,
    /// The estimates with half, twice and four times the memory.
    pub estimated: Option<[f64; 3]>,
}

/// The reads of one period. The counts of sampled keys are scaled up to all keys.
#[derive(Default)]
pub(super) struct Window {
    /// The node's hits and misses that are not part of the period.
    before: [u64; 2],
    samples: u64,
    misses: [f64; CACHES],
    unseen: f64,
}

impl Window {
    /// Starts a period. In all methods, `totals` is the node's hits and misses so far.
    pub(super) fn new(totals: [u64; 2]) -> Window {
        Window { before: totals, ..Window::default() }
    }

    /// Counts a sampled read that stands for `weight` reads.
    pub(super) fn add(&mut self, is_hit: bool, simulated: [bool; CACHES], weight: f64) {
        self.samples += 1;
        for (misses, is_hit) in self.misses.iter_mut().zip(simulated) {
            *misses += if is_hit { 0.0 } else { weight };
        }
        self.unseen += if is_hit && simulated == [false; CACHES] { weight } else { 0.0 };
    }

    fn counts(&self, totals: [u64; 2]) -> [u64; 2] {
        [0, 1].map(|kind| totals[kind].saturating_sub(self.before[kind]))
    }

    /// Discards the counts of a warm-up, and lets old counts decay.
    pub(super) fn age(&mut self, totals: [u64; 2], keys: u64) {
        let counts = self.counts(totals);
        let reads = counts[0] as f64 + counts[1] as f64;
        if self.samples >= SAMPLES_MIN && self.unseen > UNSEEN_MAX * reads {
            *self = Window::new(totals);
        } else if self.samples >= 8 * SAMPLES_MIN
            && reads > READS_MAX.max(READS_PER_KEY * keys as f64)
        {
            self.before = [0, 1].map(|kind| self.before[kind] + counts[kind] / 2);
            self.misses = self.misses.map(|misses| misses / 2.0);
            self.samples /= 2;
            self.unseen /= 2.0;
        }
    }

    /// The measured and estimated hit ratios. The simulation of the actual size calibrates the
    /// others, so most of the sampling error cancels out.
    pub(super) fn hit_ratios(&self, totals: [u64; 2]) -> HitRatios {
        let [hits, misses] = self.counts(totals).map(|count| count as f64);
        let reads = hits + misses;
        let simulated = self.misses[ACTUAL];
        if reads == 0.0 {
            return HitRatios::default();
        }
        let half = (hits - (self.misses[0] - simulated)).clamp(0.0, hits);
        let saved = |cache: usize| misses * (simulated - self.misses[cache]) / simulated.max(1.0);
        let twice = hits + saved(2).max(0.0);
        let estimated = [half, twice, twice.max(hits + saved(3))].map(|hits| hits / reads);
        let is_known = self.samples >= SAMPLES_MIN && self.unseen <= UNSEEN_MAX * reads;
        HitRatios { measured: Some(hits / reads), estimated: is_known.then_some(estimated) }
    }
}
