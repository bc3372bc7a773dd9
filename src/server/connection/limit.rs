//! `client-output-buffer-limit`: how much output may wait for a client, and for how long.

use crate::base::Millis;
use crate::config::kind::BufferLimit;

/// The time since which the soft limit has been exceeded, or zero.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SoftLimitTimer(Millis);

impl SoftLimitTimer {
    /// Whether `pending` bytes exceed the hard limit, or have exceeded the soft limit for too long.
    /// Falling below the soft limit resets its timer. `look_up` is called only if output is
    /// pending.
    #[inline]
    pub(super) fn is_exceeded(
        &mut self,
        pending: u64,
        look_up: impl FnOnce() -> (BufferLimit, Millis),
    ) -> bool {
        if pending == 0 {
            *self = SoftLimitTimer::default();
            return false;
        }
        let (limit, now) = look_up();
        if limit.hard > 0 && pending >= limit.hard {
            return true;
        }
        if limit.soft == 0 || pending < limit.soft {
            *self = SoftLimitTimer::default();
            return false;
        }
        if self.0 == Millis::ZERO {
            self.0 = now;
        }
        now.since(self.0) > Millis::from_secs(u64::from(limit.soft_seconds))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: BufferLimit = BufferLimit { hard: 1000, soft: 100, soft_seconds: 10 };

    #[test]
    fn soft_limit_timer_resets_when_the_client_catches_up() {
        let mut overdue = SoftLimitTimer::default();
        let mut look = |pending, at| overdue.is_exceeded(pending, || (LIMIT, Millis(at)));
        assert!(!look(100, 1_000));
        assert!(!look(999, 11_000));
        assert!(!look(99, 11_001), "it has caught up");
        assert!(!look(100, 11_002));
        assert!(!look(100, 21_002));
        assert!(look(100, 21_003));
        assert!(!look(0, 21_004), "the socket has taken everything");
        assert!(!look(100, 21_005), "that was another time");
        assert!(look(100, 31_006));
    }

    #[test]
    fn hard_limit_applies_at_once_and_zero_disables_it() {
        let at_once =
            |pending, limit| SoftLimitTimer::default().is_exceeded(pending, || (limit, Millis(1)));
        assert!(at_once(1000, LIMIT));
        assert!(!at_once(999, LIMIT));
        assert!(!at_once(u64::MAX, BufferLimit { hard: 0, soft: 0, soft_seconds: 0 }));
    }
}
