//! The published hit densities and the clock, from which eviction computes a key's score.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU16, AtomicU32, AtomicUsize};

use super::model::Model;
use super::stamp::{AGE_MAX, Cells, Stamp, band, cells};

/// Younger keys are evicted last, so a new key stays for at least one whole tick.
const PROTECTED_TICKS: u16 = 2;
/// From this level on, a key counts as at most [`HOT_SIZE_MAX`] times the mean size. Otherwise no
/// rate of hits would keep a very large key among small ones. It costs 0.8 % more misses.
const HOT_LEVEL: u8 = 3;
const HOT_SIZE_MAX: usize = 4;

/// The inputs of a score. One thread updates them in place, and any mix of old and new is valid.
pub(super) struct Ranking {
    /// The current tick. To compute a stamp's age, read it under the lock that protects the stamp.
    /// Otherwise the stamp may be from a later tick.
    pub tick: AtomicU16,
    /// The number of ticks since the policy started, up to `u16::MAX`.
    elapsed: AtomicU16,
    pub mean_bytes: AtomicUsize,
    /// The size above which an unused key is [a newcomer](super::newcomers).
    pub newcomer_bytes: AtomicUsize,
    /// The highest age at which newcomers are protected.
    pub newcomer_age: AtomicU16,
    /// The hit density of each class and age band, as the bits of a positive `f32`.
    densities: Cells<AtomicU32>,
}

impl Default for Ranking {
    fn default() -> Ranking {
        let ranking = Ranking {
            tick: 0.into(),
            elapsed: 0.into(),
            mean_bytes: usize::MAX.into(),
            newcomer_bytes: usize::MAX.into(),
            newcomer_age: 0.into(),
            densities: cells(),
        };
        ranking.publish(&Model::default());
        ranking
    }
}

impl Ranking {
    #[inline]
    pub(super) fn tick(&self) -> u16 {
        self.tick.load(Relaxed)
    }

    pub(super) fn advance(&self) {
        self.elapsed.store(self.elapsed.load(Relaxed).saturating_add(1), Relaxed);
        self.tick.fetch_add(1, Relaxed);
    }

    /// The stamp in an entry's metadata. A key that is older than the policy counts as never
    /// reused, because its class would be the high bits of the LRU clock.
    #[inline]
    pub(super) fn stamp(&self, bits: u32) -> Stamp {
        let stamp = Stamp::of(bits);
        let is_inherited = stamp.age(self.tick()) > self.elapsed.load(Relaxed);
        if is_inherited { stamp.without_reuses() } else { stamp }
    }

    pub(super) fn publish(&self, model: &Model) {
        model.densities(|class, densities| {
            for (cell, density) in self.densities[class].iter().zip(densities) {
                debug_assert!(density.is_finite() && density > 0.0, "a density is {density}");
                cell.store(density.to_bits(), Relaxed);
            }
        });
    }

    /// A key's age, if it is large and young enough to be protected until its first use.
    #[inline]
    pub(super) fn age_of_newcomer(&self, stamp: Stamp, bytes: usize) -> Option<u16> {
        let age = (bytes > self.newcomer_bytes.load(Relaxed)).then(|| stamp.age(self.tick()));
        age.filter(|age| *age <= self.newcomer_age.load(Relaxed))
    }

    /// A key's eviction score: its size divided by its hit density. The highest is evicted first.
    #[inline]
    pub(super) fn score(&self, stamp: Stamp, bytes: usize) -> u32 {
        let age = stamp.age(self.tick());
        if age > AGE_MAX {
            return u32::MAX;
        }
        let (band, position) = band(age);
        let row = &self.densities[stamp.class()];
        let at = |band: usize| row.get(band).map_or(0.0, |it| f32::from_bits(it.load(Relaxed)));
        let density = at(band) * (1.0 - position) + at(band + 1) * position;
        let hot_max = self.mean_bytes.load(Relaxed).saturating_mul(HOT_SIZE_MAX);
        let bytes = if stamp.level() >= HOT_LEVEL { bytes.min(hot_max) } else { bytes };
        // Positive floats are ordered like their bits.
        if age < PROTECTED_TICKS { age.into() } else { (bytes as i64 as f32 / density).to_bits() }
    }
}
