//! The pace of the `defrag` thread: when it yields its core, and how long it sleeps.

use std::time::Duration;

/// The longest pause between two cycles. A cycle may seem long because it waited for a slot's lock.
const PAUSE_MAX: Duration = Duration::from_millis(300);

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
}

impl Pace {
    /// Records a step. The thread is to work for `effort` percent of the time, a `cycle` at once.
    pub(super) fn after_step(&mut self, took: Duration, effort: u32, cycle: Duration) -> Pause {
        let pause_for = |work: Duration| (work * (100 - effort) / effort).min(PAUSE_MAX);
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

    const STEP: Duration = Duration::from_micros(20);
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
    fn the_thread_yields_within_each_cycle_and_keeps_its_share_on_a_busy_core() {
        assert_eq!(run(Duration::from_micros(10)), (25, 9600));
        let (share, yields) = run(Duration::from_millis(3));
        assert!((24..=25).contains(&share) && yields > 100, "{share} {yields}");
    }
}
