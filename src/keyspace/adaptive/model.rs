//! The model of reuse: hits and exposure by class and age, and the hit densities that follow.
//!
//! *Exposure* is the number of ticks that keys have spent in a cell (one class and age band), so
//! hits per exposure is the cell's rate of reuse (its hazard rate). A deleted or expired key just
//! stops adding exposure.

use super::stamp::{BANDS, CLASSES, Cells, LEVELS, Stamp, band, band_start, cells};

/// The weight of a prior, as a number of hits.
const PRIOR_HITS: f32 = 4.0;
/// The assumed rate of reuse in the first band.
const PRIOR_RATE: f32 = 0.05;
/// The weight of a band's observations in the prior of the next band.
const NEIGHBOR_WEIGHT: f32 = 0.7;
/// The weights of [`recency_bonus`] for all keys, and for reused keys. The bonus guards against
/// outdated observations, at the cost of about 1 % more misses on recorded traces.
const RECENCY: (f32, f32) = (0.5, 0.1);
/// The weight for reused keys in a new cache, which has seen first reuses but no second ones yet.
/// It decays four times as fast as the observations.
const REUSED_AT_FIRST: f32 = 4.0;
/// Rates stay in this range, so that all derived numbers are finite and positive.
const RATES: (f32, f32) = (1e-12, 16.0);

type Curve = [f32; BANDS];

#[derive(Clone, Copy, Default)]
struct Observed {
    hits: f32,
    exposure: f32,
}

impl Observed {
    /// The posterior mean of the rate, with a gamma prior whose mean is `prior`.
    fn rate(self, prior: f32) -> f32 {
        ((self.hits + PRIOR_HITS) / (self.exposure + PRIOR_HITS / prior)).clamp(RATES.0, RATES.1)
    }
}

/// The recent observations.
pub(super) struct Model {
    cells: Cells<Observed>,
    reused_weight: f32,
}

impl Default for Model {
    fn default() -> Model {
        Model { cells: cells(), reused_weight: RECENCY.1 }
    }
}

impl Model {
    /// The model for a cache that is still filling.
    pub(super) fn for_new_cache() -> Model {
        Model { cells: cells(), reused_weight: REUSED_AT_FIRST }
    }

    pub(super) fn add_hits(&mut self, class: usize, band: usize, hits: u32) {
        self.cells[class][band].hits += hits as f32;
    }

    /// Records that `keys` keys like this one were present during `tick`.
    pub(super) fn expose(&mut self, stamp: Stamp, tick: u16, keys: f32) {
        if let age @ 1.. = stamp.age(tick) {
            self.cells[stamp.class()][band(age).0].exposure += keys;
        }
    }

    pub(super) fn decay(&mut self, factor: f32) {
        self.reused_weight = RECENCY.1.max(self.reused_weight * factor.powi(4));
        // Subnormal numbers would be slow.
        let decayed = |value: f32| if value < 1e-6 { 0.0 } else { value * factor };
        for cell in self.cells.as_flattened_mut() {
            *cell = Observed { hits: decayed(cell.hits), exposure: decayed(cell.exposure) };
        }
    }

    /// Calls `each` with every class and its densities. The rates of all keys are the prior of a
    /// level, and those of a level are the prior of its classes. Without observations the rate is
    /// inversely proportional to the age, which gives LRU weighted by size.
    pub(super) fn densities(&self, mut each: impl FnMut(usize, Curve)) {
        let all = self.sum(0..CLASSES);
        let mut prior = PRIOR_RATE;
        let overall: Curve = std::array::from_fn(|band| {
            let rate = all[band].rate(prior);
            prior = rate * band_start(band) / band_start(band + 1);
            rate
        });
        for level in 0..LEVELS {
            let classes = (level..CLASSES).step_by(LEVELS);
            let of_level = rates(&self.sum(classes.clone()), &overall);
            let bonus = recency_bonus(if level > 0 { self.reused_weight } else { 0.0 });
            for class in classes {
                let learned = densities(&rates(&self.cells[class], &of_level));
                each(class, std::array::from_fn(|band| learned[band] + bonus[band]));
            }
        }
    }

    fn sum(&self, classes: impl Iterator<Item = usize>) -> [Observed; BANDS] {
        let mut sums = [Observed::default(); BANDS];
        for class in classes {
            for (sum, cell) in sums.iter_mut().zip(&self.cells[class]) {
                sum.hits += cell.hits;
                sum.exposure += cell.exposure;
            }
        }
        sums
    }
}

/// The density that a key gets regardless of the observations. When the workload changes, it keeps
/// recently used keys as LRU would, until the observations catch up.
fn recency_bonus(reused: f32) -> Curve {
    std::array::from_fn(|band| (RECENCY.0 / band_start(band) + reused) / band_start(band))
}

/// The rates of a subset of the keys. Each prior is the superset's rate, times the ratio of the
/// subset's actual to its predicted hits in the younger bands.
fn rates(observed: &[Observed; BANDS], superset: &Curve) -> Curve {
    let mut actual = 0.0;
    let mut predicted = 0.0;
    std::array::from_fn(|band| {
        let ratio = (actual + PRIOR_HITS) / (predicted + PRIOR_HITS);
        actual = actual * NEIGHBOR_WEIGHT + observed[band].hits;
        predicted = predicted * NEIGHBOR_WEIGHT + observed[band].exposure * superset[band];
        observed[band].rate(superset[band] * ratio)
    })
}

/// For the start of each band: the expected hits per tick in the cache, if the key is kept until
/// its reuse or until the best age to evict it. A key whose rate rises later, as in a loop,
/// therefore has a higher density than its present rate.
fn densities(rates: &Curve) -> Curve {
    // For each band: the probability of a hit and the expected ticks up to the best band to stop
    // at, and that band.
    let mut best = [(0.0, 0.0, 0); BANDS];
    for (band, rate) in rates.iter().enumerate().rev() {
        let mut hit = -(rate * (band_start(band) - band_start(band + 1))).exp_m1();
        let mut ticks = hit / rate;
        let mut end = band + 1;
        while let Some(&(later_hit, later_ticks, later_end)) = best.get(end)
            && later_hit * ticks > hit * later_ticks
        {
            let unused = 1.0 - hit;
            hit += unused * later_hit;
            ticks += unused * later_ticks;
            end = later_end;
        }
        best[band] = (hit, ticks, end);
    }
    best.map(|(hit, ticks, _)| hit / ticks)
}
