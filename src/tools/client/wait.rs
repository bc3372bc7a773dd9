//! Waiting with a stall limit: there is no time limit while the awaited work makes progress.

use std::time::{Duration, Instant};

use super::error::ToolError;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The state of the awaited work.
pub enum Poll<T> {
    Done(T),
    Pending {
        /// Any number that changes when the work advances, such as an offset.
        progress: u64,
        /// Why the work is not done, for the timeout's message.
        reason: String,
    },
}

/// Calls `poll` ten times a second until it is done. `what` completes "waiting for ...".
///
/// # Errors
/// The error of `poll`, or [`ToolError::Stalled`] with the last reason if `progress` has not
/// changed for `stall_limit`.
pub fn wait_for<T>(
    what: &str,
    stall_limit: Duration,
    mut poll: impl FnMut() -> Result<Poll<T>, ToolError>,
) -> Result<T, ToolError> {
    let mut stall = Stall::default();
    loop {
        match poll()? {
            Poll::Done(value) => return Ok(value),
            Poll::Pending { progress, reason } => {
                if stall.observe(progress, Instant::now()) >= stall_limit {
                    let what = what.to_owned();
                    let seconds = stall_limit.as_secs();
                    return Err(ToolError::Stalled { what, seconds, reason });
                }
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Repeats `attempt` while its result `is_pending`, for up to `limit`. Returns the last result.
pub fn retry<T>(
    limit: Duration,
    mut attempt: impl FnMut() -> T,
    is_pending: impl Fn(&T) -> bool,
) -> T {
    let until = Instant::now() + limit;
    loop {
        let result = attempt();
        if !is_pending(&result) || Instant::now() > until {
            return result;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The latest progress, and when it was first seen.
#[derive(Default)]
struct Stall(Option<(u64, Instant)>);

impl Stall {
    /// Returns how long `progress` has been unchanged.
    fn observe(&mut self, progress: u64, now: Instant) -> Duration {
        self.0.take_if(|(last, _)| *last != progress);
        now - self.0.get_or_insert((progress, now)).1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_change_of_progress_restarts_the_stall_time() {
        let start = Instant::now();
        let mut stall = Stall::default();
        let stalled = [(5, 0), (5, 10), (6, 20), (6, 25), (0, 90)].map(|(progress, second)| {
            stall.observe(progress, start + Duration::from_secs(second)).as_secs()
        });
        assert_eq!(stalled, [0, 10, 0, 5, 0]);
    }

    #[test]
    fn timeout_names_the_goal_and_the_last_reason() {
        let mut polls = 0;
        let result = wait_for::<()>("the sync", Duration::from_nanos(1), || {
            polls += 1;
            Ok(Poll::Pending { progress: polls.min(3), reason: format!("reason {polls}") })
        });
        let message = result.unwrap_err().to_string();
        assert!(message.contains("the sync") && message.ends_with("reason 4"), "{message}");
    }
}
