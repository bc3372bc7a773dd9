//! Replica lag limits: when a replica is disconnected, and how much of the log is retained for it.
//!
//! `client-output-buffer-limit replica` disconnects a replica that does not keep up, so that the
//! log does not grow without bound. Applying the limit as for other clients would cause a resync
//! loop: a replica that does a full sync, or reconnects with much to catch up, would be over the
//! limit from the start. Three rules prevent that:
//!
//! - The limit applies to how far the lag has grown since its lowest point, not to the lag itself.
//! - During a full sync, the lag may reach the size of the dataset, even if the limit is lower.
//! - After a disconnection, the log that the replica needs for a partial resync is retained for a
//!   while.

use crate::base::Millis;

/// The minimum retained for a replica that is in a full sync or was disconnected, however low the
/// limit is.
const KEPT_MIN: u64 = 128 << 20;
/// Retention is capped at this multiple of the limit, unless the dataset or [`KEPT_MIN`] is larger.
const MULTIPLE_MAX: u64 = 4;
/// Effectively no limit.
const UNLIMITED: u64 = 1 << 62;

/// The limits on a replica's lag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The hard limit in bytes. Zero means no limit.
    pub hard: u64,
    /// The soft limit in bytes, which may be exceeded for `soft_for`. Zero means no limit.
    pub soft: u64,
    pub soft_for: Millis,
    /// The backlog size. These bytes are retained anyway, so a lower limit would save nothing.
    pub backlog: u64,
    /// The size of the dataset in bytes.
    pub dataset: u64,
}

impl Limits {
    fn step(&self) -> u64 {
        self.hard.max(self.backlog)
    }

    fn during_full_sync(&self) -> u64 {
        self.step().max(self.dataset).max(KEPT_MIN)
    }

    /// The maximum number of bytes beyond the backlog that are retained for one replica.
    #[must_use]
    pub fn retained_max(&self) -> u64 {
        match self.hard {
            0 => UNLIMITED,
            _ => self.step().saturating_mul(MULTIPLE_MAX).max(self.dataset).max(KEPT_MIN),
        }
    }

    /// The number of bytes beyond the backlog that are retained for a replica that was disconnected
    /// with a lag of `behind` bytes.
    #[must_use]
    pub fn retained_for_disconnected(&self, behind: u64) -> u64 {
        let step = self.step().max(self.soft);
        behind.saturating_add(step).max(KEPT_MIN).min(self.retained_max())
    }
}

/// Tracks one replica's lag against the limits.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lag {
    /// The lowest lag since streaming began. `None` while the replica is still in its full sync.
    lowest: Option<u64>,
    over_soft_since: Option<Millis>,
}

impl Lag {
    /// Starts tracking a replica whose stream begins `behind` bytes before the log's end.
    #[must_use]
    pub fn of_stream(behind: u64) -> Lag {
        Lag { lowest: Some(behind), over_soft_since: None }
    }

    #[must_use]
    pub fn is_streaming(&self) -> bool {
        self.lowest.is_some()
    }

    /// The lowest lag since streaming began.
    #[must_use]
    pub fn lowest(&self) -> Option<u64> {
        self.lowest
    }

    /// How far the lag may grow without exceeding any limit. `None` if no limit applies.
    #[must_use]
    pub fn room(&self, limits: &Limits) -> Option<u64> {
        let has_hard = limits.hard > 0;
        let Some(lowest) = self.lowest else {
            return has_hard.then(|| limits.during_full_sync());
        };
        let retained = limits.retained_max().saturating_add(limits.backlog).saturating_sub(lowest);
        let hard = has_hard.then(|| limits.step().min(retained));
        hard.into_iter().chain((limits.soft > 0).then_some(limits.soft)).min()
    }

    /// Records the current lag. Call it whenever the lag has shrunk.
    pub fn record(&mut self, behind: u64) {
        if let Some(lowest) = &mut self.lowest {
            *lowest = (*lowest).min(behind);
        }
    }

    /// Whether to disconnect the replica, whose lag is now `behind` bytes. Call it periodically.
    pub fn exceeds_limits(&mut self, now: Millis, behind: u64, limits: &Limits) -> bool {
        let has_hard = limits.hard > 0;
        self.record(behind);
        let Some(lowest) = self.lowest else {
            return has_hard && behind > limits.during_full_sync();
        };
        let growth = behind - lowest;
        let is_over_soft = limits.soft > 0 && growth > limits.soft;
        self.over_soft_since = is_over_soft.then(|| self.over_soft_since.unwrap_or(now));
        let too_long = |since| now.since(since) > limits.soft_for;
        has_hard && growth > limits.step() || self.over_soft_since.is_some_and(too_long)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;
    const LIMITS: Limits = Limits {
        hard: 10 * MB,
        soft: 4 * MB,
        soft_for: Millis(5_000),
        backlog: MB,
        dataset: 300 * MB,
    };

    /// Checks the limits once a second with these lags in megabytes. Returns the second at which
    /// the replica is disconnected.
    fn disconnected_at(mut lag: Lag, limits: &Limits, behind: &[u64]) -> Option<usize> {
        let mut asked = behind.iter().enumerate();
        let found = asked.find(|&(second, &behind)| {
            lag.exceeds_limits(Millis(1_000 * second as u64), behind * MB, limits)
        });
        found.map(|(second, _)| second)
    }

    #[test]
    fn replica_whose_lag_grows_is_disconnected() {
        let stream = |behind: &[u64]| disconnected_at(Lag::of_stream(0), &LIMITS, behind);
        assert_eq!(stream(&[0, 3, 10, 4, 0]), None);
        assert_eq!(stream(&[0, 11]), Some(1));
        assert_eq!(stream(&[0, 5, 5, 5, 5, 5, 5]), None, "allowed for five seconds");
        assert_eq!(stream(&[0, 5, 5, 5, 5, 5, 5, 5]), Some(7));
        assert_eq!(stream(&[0, 5, 5, 5, 3, 5, 5, 5, 5, 5]), None);
        assert_eq!(stream(&[11]), Some(0), "at the first check");
    }

    #[test]
    fn reconnected_replica_is_not_disconnected_for_its_initial_lag() {
        let stream = |behind: &[u64]| disconnected_at(Lag::of_stream(25 * MB), &LIMITS, behind);
        assert_eq!(stream(&[25, 24, 22, 23, 21, 20, 19, 18, 17, 16, 15]), None);
        assert_eq!(stream(&[25; 20]), None);
        assert_eq!(stream(&[25, 20, 31]), Some(2), "the lag has grown beyond the limit");
        assert_eq!(stream(&[20, 0, 11]), Some(2), "it had caught up");
        let mut caught_up = Lag::of_stream(25 * MB);
        caught_up.record(0);
        assert_eq!(disconnected_at(caught_up, &LIMITS, &[11]), Some(0), "between two checks");
    }

    #[test]
    fn lag_during_a_full_sync_may_reach_the_dataset_size() {
        let copy = |behind: &[u64]| disconnected_at(Lag::default(), &LIMITS, behind);
        assert_eq!(copy(&[0, 11, 200, 300, 300, 300, 300, 300, 300, 300]), None);
        assert_eq!(copy(&[0, 301]), Some(1));
        let small = Limits { dataset: MB, ..LIMITS };
        assert_eq!(disconnected_at(Lag::default(), &small, &[0, 128]), None);
        assert_eq!(disconnected_at(Lag::default(), &small, &[0, 129]), Some(1));
    }

    #[test]
    fn without_a_hard_limit_no_replica_is_disconnected_at_once() {
        let limits = Limits { hard: 0, ..LIMITS };
        assert_eq!(disconnected_at(Lag::default(), &limits, &[0, 1 << 20]), None);
        assert_eq!(disconnected_at(Lag::of_stream(0), &limits, &[1 << 20]), None);
        assert_eq!(disconnected_at(Lag::of_stream(0), &limits, &[0, 5, 5, 5, 5, 5, 5, 5]), Some(7));
        let none = Limits { soft: 0, ..limits };
        assert_eq!(disconnected_at(Lag::of_stream(0), &none, &[1 << 20; 100]), None);
    }

    #[test]
    fn room_is_the_lowest_limit_that_applies() {
        let room = |lag: Lag, hard, soft| lag.room(&Limits { hard, soft, ..LIMITS });
        assert_eq!(room(Lag::of_stream(0), 10 * MB, 4 * MB), Some(4 * MB));
        assert_eq!(room(Lag::of_stream(0), 10 * MB, 0), Some(10 * MB));
        assert_eq!(room(Lag::of_stream(0), 0, 4 * MB), Some(4 * MB));
        assert_eq!(room(Lag::of_stream(0), 0, 0), None);
        assert_eq!(room(Lag::of_stream(298 * MB), 10 * MB, 0), Some(3 * MB), "little is retained");
        assert_eq!(room(Lag::default(), 10 * MB, 4 * MB), Some(300 * MB));
        assert_eq!(room(Lag::default(), 0, 4 * MB), None);
    }

    #[test]
    fn retention_is_bounded() {
        let of = |hard, dataset| Limits { hard, dataset, ..LIMITS };
        assert_eq!(of(100 * MB, 0).retained_max(), 400 * MB);
        assert_eq!(of(100 * MB, 900 * MB).retained_max(), 900 * MB);
        assert_eq!(of(MB, 0).retained_max(), 128 * MB);
        assert_eq!(of(0, 0).retained_max(), UNLIMITED);
        assert_eq!(of(100 * MB, 0).retained_for_disconnected(110 * MB), 210 * MB);
        assert_eq!(of(100 * MB, 0).retained_for_disconnected(350 * MB), 400 * MB);
        assert_eq!(of(MB, 0).retained_for_disconnected(2 * MB), 128 * MB);
    }
}
