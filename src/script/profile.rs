//! Script profiles: the observed behaviour of a script, which decides how it runs the next time.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

/// The number of consecutive quick runs after which a script counts as quick.
const QUICK_RUNS: u32 = 16;
/// The longest run that counts as quick. Other clients may wait for several quick runs in a row.
const QUICK: Duration = Duration::from_micros(30);
/// The number of runs within its declared slots after which a script is expected to stay there.
const CONTAINED_RUNS: u32 = 32;

/// The profile of a script: how long it ran, and whether it stayed within its declared slots.
#[derive(Debug, Default)]
pub struct ScriptProfile {
    has_left_slots: AtomicBool,
    contained_runs: AtomicU32,
    /// Quick runs in a row, of those that were timed.
    quick_runs: AtomicU32,
}

impl ScriptProfile {
    /// Whether any run has accessed a slot that it had not declared.
    #[must_use]
    pub fn has_left_slots(&self) -> bool {
        self.has_left_slots.load(Ordering::Relaxed)
    }

    pub fn record_undeclared_slot(&self) {
        if !self.has_left_slots() {
            self.has_left_slots.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the script has run often enough, and always within its declared slots.
    #[must_use]
    pub fn stays_in_slots(&self) -> bool {
        self.contained_runs.load(Ordering::Relaxed) >= CONTAINED_RUNS && !self.has_left_slots()
    }

    /// Whether the script has stayed within its declared slots so far, but has run fewer than
    /// `CONTAINED_RUNS` times.
    #[must_use]
    pub fn is_on_probation(&self) -> bool {
        self.contained_runs.load(Ordering::Relaxed) < CONTAINED_RUNS && !self.has_left_slots()
    }

    /// Counts one run towards `CONTAINED_RUNS`.
    pub fn record_probation_run(&self) {
        self.contained_runs.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether the script's recent runs were as fast as ordinary commands.
    #[must_use]
    pub fn is_quick(&self) -> bool {
        self.quick_runs.load(Ordering::Relaxed) >= QUICK_RUNS
    }

    /// Records the duration of a run. The caller need not time every run of a quick script.
    pub fn record_duration(&self, took: Duration) {
        if took > QUICK {
            self.quick_runs.store(0, Ordering::Relaxed);
        } else if !self.is_quick() {
            self.quick_runs.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_stays_in_its_slots_after_probation_until_it_leaves_them() {
        let profile = ScriptProfile::default();
        (1..CONTAINED_RUNS).for_each(|_| profile.record_probation_run());
        assert!(profile.is_on_probation() && !profile.stays_in_slots());
        profile.record_probation_run();
        assert!(!profile.is_on_probation() && profile.stays_in_slots());
        profile.record_undeclared_slot();
        assert!(!profile.is_on_probation() && !profile.stays_in_slots());
    }

    #[test]
    fn one_slow_run_ends_quick_status() {
        let profile = ScriptProfile::default();
        let run = |count| (0..count).for_each(|_| profile.record_duration(QUICK));
        run(QUICK_RUNS - 1);
        assert!(!profile.is_quick());
        run(1);
        assert!(profile.is_quick());
        profile.record_duration(2 * QUICK);
        assert!(!profile.is_quick());
    }
}
