//! The trigger for automatic AOF rewrites, with backoff after failures.

use crate::base::Millis;
use crate::config::Settings;

/// The number of consecutive failed rewrites at which the backoff starts.
const FAILURES_FREE: u64 = 3;
const PAUSE_MAX_MINUTES: u64 = 60;
const MINUTE: Millis = Millis(60_000);

/// The inputs of the decision to rewrite.
#[derive(Clone, Copy, Debug)]
pub(super) struct Growth {
    /// The total size of the AOF in bytes, now and after the latest rewrite.
    pub size: u64,
    pub base_size: u64,
    /// The number of consecutive failed rewrites.
    pub failures: u64,
    /// The time since the latest rewrite began.
    pub elapsed: Millis,
}

impl Growth {
    /// Whether it is time for a rewrite, as `auto-aof-rewrite-percentage` and
    /// `auto-aof-rewrite-min-size` say.
    pub(super) fn is_due(&self, settings: &Settings) -> bool {
        let percentage = u64::from(settings.auto_aof_rewrite_percentage);
        if percentage == 0 || self.size <= settings.auto_aof_rewrite_min_size {
            return false;
        }
        let grown = u128::from(self.size) * 100 / u128::from(self.base_size.max(1));
        grown >= u128::from(percentage) + 100 && self.elapsed >= pause_after(self.failures)
    }
}

/// The exponential backoff before the next automatic rewrite, after this many consecutive failures.
fn pause_after(failures: u64) -> Millis {
    let minutes = match failures.checked_sub(FAILURES_FREE) {
        None => 0,
        Some(more) => (1 << more.min(6)).min(PAUSE_MAX_MINUTES),
    };
    Millis(minutes * MINUTE.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEGABYTE: u64 = 1 << 20;
    const HOUR: Millis = Millis(3_600_000);

    fn settings() -> Settings {
        Settings {
            auto_aof_rewrite_percentage: 100,
            auto_aof_rewrite_min_size: 64 * MEGABYTE,
            ..Settings::default()
        }
    }

    #[test]
    fn files_are_rewritten_when_they_have_doubled() {
        let is_due = |size, base_size| {
            Growth { size, base_size, failures: 0, elapsed: Millis(0) }.is_due(&settings())
        };
        assert!(!is_due(199 * MEGABYTE, 100 * MEGABYTE));
        assert!(is_due(200 * MEGABYTE, 100 * MEGABYTE));
        assert!(!is_due(64 * MEGABYTE, 0) && is_due(64 * MEGABYTE + 1, 0), "the least size");
        let never = Settings { auto_aof_rewrite_percentage: 0, ..settings() };
        let huge = Growth { size: u64::MAX, base_size: 1, failures: 0, elapsed: HOUR };
        assert!(huge.is_due(&settings()) && !huge.is_due(&never));
    }

    #[test]
    fn failed_rewrites_back_off_exponentially() {
        let rests = |failures| {
            let after = |elapsed| {
                Growth { size: 1 << 40, base_size: 1, failures, elapsed }.is_due(&settings())
            };
            let rest = (0..=60).find(|minutes| after(Millis(minutes * 60_000))).expect("an end");
            assert!(rest == 0 || !after(Millis(rest * 60_000 - 1)), "{failures} failures");
            rest
        };
        assert_eq!([0, 2, 3, 4, 5, 6, 7, 8].map(rests), [0, 0, 1, 2, 4, 8, 16, 32]);
        assert_eq!([9, 10, 1000].map(rests), [60; 3]);
    }
}
