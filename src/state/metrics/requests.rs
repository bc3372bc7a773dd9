//! The histogram of request durations, which include the time that a request waits.

use super::stats::Counter;

/// The upper bounds of the buckets. They are fixed, so that histograms of several nodes add up.
pub const BOUNDS_MICROS: [u64; 19] = [
    10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000,
];

/// The request durations of one worker.
#[derive(Debug, Default)]
pub struct RequestDurations {
    /// One count per bound, and one for longer durations.
    pub counts: [Counter; BOUNDS_MICROS.len() + 1],
    pub micros: Counter,
}

impl RequestDurations {
    /// Records a duration that stands for `weight` requests.
    pub fn record(&self, micros: u64, weight: u64) {
        self.counts[BOUNDS_MICROS.partition_point(|&bound| bound < micros)].add(weight);
        self.micros.add(micros.saturating_mul(weight));
    }

    pub fn reset(&self) {
        self.counts.iter().chain([&self.micros]).for_each(Counter::reset);
    }
}
