//! Script profiles: the observed behaviour of a script, which decides how it runs the next time.
//!
//! A run is *long* if it has to be offloaded to a long-script thread, and *short* if it could have
//! stayed on its worker. It is *quick* if it is as fast as an ordinary command, so that the script
//! may share a batch.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

/// The number of consecutive short (or quick) runs after which a script counts as short (or quick).
const SHORT_RUNS: u32 = 16;
/// The longest run that counts as quick. Other clients may wait for several quick runs in a row.
const QUICK: Duration = Duration::from_micros(30);

/// The profile of one script or function: how long it ran, and whether it used undeclared keys.
#[derive(Debug, Default)]
pub struct ScriptProfile {
    /// The script accesses undeclared keys, so it needs the exclusive keyspace lock.
    uses_undeclared_keys: AtomicBool,
    /// The script ran long or did something that cannot be rolled back, so it is offloaded to the
    /// long-script thread.
    is_long: AtomicBool,
    /// Short runs since the last long one.
    short_runs: AtomicU32,
    /// Quick runs in a row, of those that were timed.
    quick_runs: AtomicU32,
}

impl ScriptProfile {
    #[must_use]
    pub fn uses_undeclared_keys(&self) -> bool {
        self.uses_undeclared_keys.load(Ordering::Relaxed)
    }

    pub fn record_undeclared_key(&self) {
        self.uses_undeclared_keys.store(true, Ordering::Relaxed);
    }

    #[must_use]
    pub fn is_long(&self) -> bool {
        self.is_long.load(Ordering::Relaxed)
    }

    /// Whether the script's recent runs were all short.
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.short_runs.load(Ordering::Relaxed) >= SHORT_RUNS
    }

    /// Whether the script's recent runs were as fast as ordinary commands and used only declared
    /// keys.
    #[must_use]
    pub fn is_quick(&self) -> bool {
        self.quick_runs.load(Ordering::Relaxed) >= SHORT_RUNS
            && !self.uses_undeclared_keys()
            && !self.is_long()
    }

    /// Records the duration of a run. The caller need not time every run of a quick script.
    pub fn record_duration(&self, took: Duration) {
        if took > QUICK {
            self.quick_runs.store(0, Ordering::Relaxed);
        } else if self.quick_runs.load(Ordering::Relaxed) < SHORT_RUNS {
            self.quick_runs.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records a long run, so that the next run is offloaded.
    pub fn record_long(&self) {
        self.quick_runs.store(0, Ordering::Relaxed);
        self.is_long.store(true, Ordering::Relaxed);
        self.short_runs.store(0, Ordering::Relaxed);
    }

    /// Records a run that ended soon although it was allowed to run long.
    pub fn record_short(&self) {
        if self.short_runs.fetch_add(1, Ordering::Relaxed) + 1 >= SHORT_RUNS {
            self.is_long.store(false, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_is_short_after_consecutive_short_runs() {
        let profile = ScriptProfile::default();
        assert!(!profile.is_long() && !profile.is_short());
        profile.record_long();
        (1..SHORT_RUNS).for_each(|_| profile.record_short());
        assert!(profile.is_long() && !profile.is_short());
        profile.record_short();
        assert!(!profile.is_long() && profile.is_short());
        profile.record_long();
        assert!(profile.is_long() && !profile.is_short());
    }

    #[test]
    fn one_slow_run_ends_quick_status() {
        let profile = ScriptProfile::default();
        let run = |count| (0..count).for_each(|_| profile.record_duration(QUICK));
        run(SHORT_RUNS - 1);
        assert!(!profile.is_quick());
        run(1);
        assert!(profile.is_quick());
        profile.record_duration(2 * QUICK);
        assert!(!profile.is_quick());
        run(SHORT_RUNS);
        profile.record_undeclared_key();
        assert!(!profile.is_quick());
    }
}
