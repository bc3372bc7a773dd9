//! The policy by which a replica that no client observes applies its stream in batches.
//!
//! Waking for a write costs several times as much as applying it. So while writes arrive in quick
//! succession, the replica leaves them in its socket for a moment. The primary has sent them all
//! the same, so they survive its death.

use std::time::Duration;

/// A batch ends after this time, or when it has this many bytes.
pub const BATCH_TIME: Duration = Duration::from_millis(10);
pub const BATCH_BYTES: usize = 64 * 1024;
/// Batching starts with a write that follows the previous one within this time. At lower rates most
/// batches would be empty, and their timer would add wake-ups.
const GAP_MAX: Duration = Duration::from_millis(3);
/// Batching stays off for this long after a client has observed the replica.
const QUIET_TIME: Duration = Duration::from_secs(2);

/// What the link must do. The times of [`Batching`] are monotonic, from any origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Stop waking for fewer than [`BATCH_BYTES`], and set the timer to [`BATCH_TIME`].
    Start,
    /// Set the timer again.
    Continue,
    /// Wake for every byte again, and read what has arrived.
    Stop,
}

/// The batching state of one connection to a primary.
#[derive(Debug, Default)]
pub struct Batching {
    is_on: bool,
    read_at: Option<Duration>,
    observed_at: Option<Duration>,
}

impl Batching {
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// Records that a client has read here, or that the primary has asked for an acknowledgement.
    #[must_use]
    pub fn on_observed(&mut self, now: Duration) -> Option<Action> {
        self.observed_at = Some(now);
        std::mem::take(&mut self.is_on).then_some(Action::Stop)
    }

    /// Records that bytes have woken the link. `has_listeners` tells whether any client waits for
    /// changes here.
    #[must_use]
    pub fn on_read(
        &mut self,
        now: Duration,
        has_listeners: impl FnOnce() -> bool,
    ) -> Option<Action> {
        let is_within =
            |at: Option<Duration>, time| at.is_some_and(|at| now.saturating_sub(at) < time);
        let is_dense = is_within(self.read_at.replace(now), GAP_MAX);
        if self.is_on || !is_dense || is_within(self.observed_at, QUIET_TIME) {
            return None;
        }
        if has_listeners() {
            return self.on_observed(now);
        }
        self.is_on = true;
        Some(Action::Start)
    }

    /// Records that the timer has ended a batch, which may be empty.
    #[must_use]
    pub fn on_timer(&mut self, is_empty: bool, has_listeners: impl FnOnce() -> bool) -> Action {
        debug_assert!(self.is_on, "the timer runs only while batching is on");
        self.is_on = !is_empty && !has_listeners();
        if self.is_on { Action::Continue } else { Action::Stop }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    const MICRO: Duration = Duration::from_micros(1);

    fn started() -> Batching {
        let mut batching = Batching::default();
        assert_eq!(batching.on_read(Duration::ZERO, || false), None);
        assert_eq!(batching.on_read(MICRO, || false), Some(Action::Start));
        batching
    }

    #[test]
    fn batching_starts_only_with_dense_writes_and_without_listeners() {
        for (gap, has_listeners, starts) in
            [(GAP_MAX - MICRO, false, true), (GAP_MAX, false, false), (MICRO, true, false)]
        {
            let mut batching = Batching::default();
            assert_eq!(batching.on_read(Duration::ZERO, || false), None);
            assert_eq!(batching.on_read(gap, || has_listeners).is_some(), starts);
            assert_eq!(batching.is_on(), starts);
        }
    }

    #[test]
    fn empty_batch_or_listener_stops_batching() {
        assert_eq!(started().on_timer(false, || false), Action::Continue);
        assert_eq!(started().on_timer(true, || false), Action::Stop);
        assert_eq!(started().on_timer(false, || true), Action::Stop);
    }

    #[test]
    fn observer_stops_batching_for_the_quiet_time() {
        let mut batching = started();
        assert_eq!(batching.on_observed(MICRO), Some(Action::Stop));
        assert_eq!(batching.on_observed(MICRO), None);
        for at in [QUIET_TIME - MICRO, QUIET_TIME] {
            assert_eq!(batching.on_read(at, || false), None);
        }
        assert_eq!(batching.on_read(QUIET_TIME + MICRO, || false), Some(Action::Start));
    }

    /// The wake-ups per write, for writes at random times.
    fn simulate(writes_per_second: u64) -> f64 {
        const WRITES: u32 = 20_000;
        let mut rng = Rng::from_seed(writes_per_second);
        let mut batching = Batching::default();
        let (mut now, mut timer, mut is_empty, mut wakeups) =
            (Duration::ZERO, Duration::ZERO, true, 0);
        for _ in 0..WRITES {
            let uniform = (rng.below(1 << 20) + 1) as f64 / f64::from(1 << 20);
            now += Duration::from_secs_f64(-uniform.ln() / writes_per_second as f64);
            while batching.is_on() && timer <= now {
                wakeups += 1;
                let _ = batching.on_timer(std::mem::replace(&mut is_empty, true), || false);
                timer += BATCH_TIME;
            }
            if batching.is_on() {
                assert!(timer - now <= BATCH_TIME, "a write waits too long");
                is_empty = false;
            } else {
                wakeups += 1;
                if batching.on_read(now, || false).is_some() {
                    timer = now + BATCH_TIME;
                }
            }
        }
        f64::from(wakeups) / f64::from(WRITES)
    }

    #[test]
    fn batching_saves_wakeups_at_high_rates_and_adds_few_at_low_rates() {
        for (rate, most) in [(5, 1.03), (50, 1.1), (100, 1.05), (200, 0.8), (700, 0.16)] {
            let wakeups = simulate(rate);
            assert!(wakeups <= most, "{wakeups} wake-ups per write at {rate} a second");
        }
    }
}
