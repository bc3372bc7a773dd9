//! Time as plain data. Only the drivers read the clock.
//!
//! There are two scales, which must not be compared with each other:
//!
//! - *Unix time* follows the system clock. It is for TTLs, stream IDs, the cluster and shard
//!   protocols, and timestamps that are shown or stored.
//! - *Monotonic time* equals Unix time at the start of the process, and ignores later steps of the
//!   system clock. It is for periods, timeouts and ages.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

/// A point in Unix time or monotonic time, or a span of time, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Millis(pub u64);

impl Millis {
    pub const ZERO: Millis = Millis(0);
    pub const MAX: Millis = Millis(u64::MAX);

    #[must_use]
    pub const fn from_secs(seconds: u64) -> Millis {
        Millis(seconds.saturating_mul(1000))
    }

    /// Whole seconds, rounded down.
    #[must_use]
    pub const fn as_secs(self) -> u64 {
        self.0 / 1000
    }

    /// The span from `earlier` to `self`; zero when the clock went backwards.
    #[must_use]
    pub const fn since(self, earlier: Millis) -> Millis {
        Millis(self.0.saturating_sub(earlier.0))
    }

    /// Whether something that expires at `self` has expired by `now`. As in Redis, it still exists
    /// during that millisecond, with a TTL of 0.
    #[must_use]
    pub const fn is_over(self, now: Millis) -> bool {
        self.0 < now.0
    }

    #[must_use]
    pub const fn to_duration(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

impl Add for Millis {
    type Output = Millis;
    fn add(self, span: Millis) -> Millis {
        Millis(self.0.saturating_add(span.0))
    }
}

impl Sub for Millis {
    type Output = Millis;
    fn sub(self, span: Millis) -> Millis {
        self.since(span)
    }
}

impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Monotonic time minus Unix time: the milliseconds by which the system clock has been set back
/// since the start of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockOffset(pub i64);

impl ClockOffset {
    #[inline]
    #[must_use]
    pub const fn monotonic(self, unix: Millis) -> Millis {
        Millis(unix.0.saturating_add_signed(self.0))
    }

    #[must_use]
    pub const fn unix(self, monotonic: Millis) -> Millis {
        Millis(monotonic.0.saturating_add_signed(self.0.saturating_neg()))
    }
}
