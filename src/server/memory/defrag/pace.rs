//! The pace of the `defrag` thread: the size of its steps, and the pauses between them.

use std::time::Duration;

/// The longest pause between two cycles. A cycle may seem long because it waited for a slot's lock.
const PAUSE_MAX: Duration = Duration::from_millis(300);
/// The intended duration of a step. A worker on the same core waits that long.
const STEP: Duration = Duration::from_micros(20);
/// The limits of a step's work. A unit is about one cache miss, which takes five times as long in
/// some virtual machines as in others.
const STEP_UNITS_MIN: u64 = 24;
const STEP_UNITS_MAX: u64 = 200;

/// What the thread does between two steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pause {
    None,
    /// Let a worker that waits for this core run, so that a request waits for one step only.
    Yield,
    Sleep(Duration),
}

/// The thread's use of its CPU share. The time that it has yielded counts toward its next sleep, so
/// it keeps its share on a busy core.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The work of the current cycle.
    worked: Duration,
    yielded: Duration,
    /// The work that would fit into [`STEP`] at the speed of the latest step.
    fitting_units: u64,
}

impl Pace {
    /// The work that the next step may do.
    pub(super) fn step_units(&self) -> u64 {
        self.fitting_units.clamp(STEP_UNITS_MIN, STEP_UNITS_MAX)
    }

    /// Records a step. The thread is to work for `effort` percent of the time, a `cycle` at once.
    pub(super) fn after_step(&mut self, took: Duration, effort: u32, cycle: Duration) -> Pause {
        let pause_for = |work: Duration| (work * (100 - effort) / effort).min(PAUSE_MAX);
        self.fitting_units = (self.step_units() as f64 * STEP.div_duration_f64(took)) as u64;
        self.worked += took;
        if self.worked < cycle {
            return if self.yielded < pause_for(cycle) { Pause::Yield } else { Pause::None };
        }
        let pause = pause_for(std::mem::take(&mut self.worked));
        let covered = self.yielded.min(pause);
        self.yielded -= covered;
        Pause::Sleep(pause - covered)
    }

    pub(super) fn note_yielded(&mut self, time: Duration) {
        self.yielded = (self.yielded + time).min(PAUSE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CYCLE: Duration = Duration::from_micros(500);

    /// The thread's CPU share in percent and its number of yields, if each lasts `per_yield`.
    fn run(per_yield: Duration) -> (u128, u32) {
        let mut pace = Pace::default();
        let mut paused = Duration::ZERO;
        let mut yields = 0;
        for _ in 0..10_000 {
            match pace.after_step(STEP, 25, CYCLE) {
                Pause::None => {}
                Pause::Yield => {
                    pace.note_yielded(per_yield);
                    paused += per_yield;
                    yields += 1;
                }
                Pause::Sleep(time) => paused += time,
            }
        }
        let worked = STEP * 10_000;
        (worked.as_micros() * 100 / (worked + paused).as_micros(), yields)
    }

    #[test]
    fn the_size_of_a_step_follows_the_speed_of_the_machine() {
        let mut pace = Pace::default();
        for (nanos_per_unit, units) in [(50, 200), (450, 44), (1_000_000, 24), (150, 133), (0, 200)]
        {
            pace.after_step(Duration::from_nanos(nanos_per_unit * pace.step_units()), 25, CYCLE);
            assert_eq!(pace.step_units(), units, "{nanos_per_unit}");
        }
    }

    #[test]
    fn the_thread_yields_within_each_cycle_and_keeps_its_share_on_a_busy_core() {
        assert_eq!(run(Duration::from_micros(10)), (25, 9600));
        let (share, yields) = run(Duration::from_millis(3));
        assert!((24..=25).contains(&share) && yields > 100, "{share} {yields}");
    }
}
