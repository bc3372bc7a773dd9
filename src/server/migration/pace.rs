//! The rate limiter for `cluster-migration-max-rate`.

use std::time::{Duration, Instant};

/// The burst allowed after an idle period, as time at the allowed rate.
const BURST: Duration = Duration::from_millis(50);

/// A rate limiter for bytes.
#[derive(Default)]
pub(super) struct Pace {
    /// When everything that was sent so far would have been sent at the allowed rate.
    paid_until: Option<Instant>,
}

impl Pace {
    /// Accounts for `bytes` at `rate` bytes per second (0 means unlimited), and returns how long
    /// the caller must wait before sending them.
    pub(super) fn delay(&mut self, now: Instant, bytes: usize, rate: u64) -> Duration {
        if rate == 0 {
            self.paid_until = None;
            return Duration::ZERO;
        }
        let takes = Duration::from_secs_f64(bytes as f64 / rate as f64);
        let earliest = now.checked_sub(BURST).unwrap_or(now);
        let until = self.paid_until.unwrap_or(now).max(earliest);
        self.paid_until = Some(until + takes);
        until.saturating_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_follows_the_rate_limit() {
        let mut pace = Pace::default();
        let started_at = Instant::now();
        let mut now = started_at;
        for _ in 0..101 {
            now += pace.delay(now, 1000, 10_000);
        }
        assert_eq!((now - started_at).as_millis(), 10_000);
        assert_eq!(pace.delay(now, 1 << 30, 0), Duration::ZERO, "there is no limit");
    }
}
