//! The data plane's clock: one monotonic reading per batch gives both Unix time and durations.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::base::Millis;

const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
/// Readings of the two clocks count as simultaneous if they are at most this far apart.
const SKEW_MAX: Duration = Duration::from_micros(100);
const RESYNC_ATTEMPTS: usize = 4;

/// A clock that derives Unix time from the monotonic clock between readings of the system clock.
#[derive(Clone, Debug)]
pub struct Clock {
    base: Instant,
    unix_at_base: Duration,
}

impl Clock {
    #[must_use]
    pub fn new() -> Clock {
        let mut clock = Clock { base: now(), unix_at_base: Duration::ZERO };
        clock.resync();
        clock
    }

    /// A clock frozen at `at` until [`Clock::resync`], so that tests do not depend on their speed.
    #[must_use]
    pub(super) fn frozen(at: Duration) -> Clock {
        // The base is in the future, so the elapsed time always saturates to zero.
        Clock { base: now() + CENTURY, unix_at_base: at }
    }

    /// Whether the clock is [frozen](Clock::frozen) at this reading.
    #[inline]
    pub(super) fn is_frozen_at(&self, at: Instant) -> bool {
        at < self.base
    }

    /// Reads the system clock again, so that its adjustments take effect within one tick.
    pub fn resync(&mut self) {
        // Retry after a preemption between the two readings, which would put this clock ahead.
        for _ in 0..RESYNC_ATTEMPTS {
            self.base = now();
            self.unix_at_base = unix_time();
            if now().saturating_duration_since(self.base) <= SKEW_MAX {
                break;
            }
        }
    }

    /// A monotonic reading, about 20 ns.
    #[inline]
    #[must_use]
    pub fn read(&self) -> Instant {
        now()
    }

    /// The monotonic reading from the latest resync. This does not read the clock.
    #[inline]
    #[must_use]
    pub(super) fn base(&self) -> Instant {
        self.base
    }

    /// Unix time now, in milliseconds and in microseconds.
    #[must_use]
    pub fn time(&self) -> (Millis, u64) {
        let unix_micros = self.unix_micros(self.read());
        (Millis(unix_micros / 1000), unix_micros)
    }

    /// Unix time at a reading.
    #[inline]
    #[must_use]
    pub fn unix(&self, at: Instant) -> Millis {
        Millis(self.unix_micros(at) / 1000)
    }

    /// Unix time at a reading, in microseconds.
    #[inline]
    #[must_use]
    pub fn unix_micros(&self, at: Instant) -> u64 {
        let since_base = at.saturating_duration_since(self.base);
        (self.unix_at_base + since_base).as_micros() as u64
    }
}

impl Default for Clock {
    fn default() -> Clock {
        Clock::new()
    }
}

/// Unix time now, straight from the system.
#[must_use]
pub fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Unix time now, straight from the system, in milliseconds.
#[must_use]
pub fn unix_millis() -> Millis {
    Millis(unix_time().as_millis() as u64)
}

#[inline]
pub(super) fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frozen_clock_does_not_advance() {
        let clock = Clock::frozen(Duration::from_micros(5_001_000));
        let started_at = now();
        while started_at.elapsed() < Duration::from_millis(2) {}
        assert_eq!(clock.time(), (Millis(5001), 5_001_000));
    }
}
