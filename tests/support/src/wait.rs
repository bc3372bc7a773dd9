//! Polling for a condition. This is the only place where a test may sleep.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The default timeout. It is long so that a stalled machine does not fail a test.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(10);
/// The longest poll interval. Polling INFO every 10 ms would take a quarter of a core.
const POLL_MAX: Duration = Duration::from_millis(50);

/// Polls `condition` until it holds.
///
/// # Panics
/// After two minutes, naming `what` was waited for.
#[track_caller]
pub fn eventually(what: &str, condition: impl FnMut() -> bool) {
    let holds = poll(DEFAULT_TIMEOUT, POLL_MAX, condition);
    assert!(holds, "not within {DEFAULT_TIMEOUT:?}: {what}");
}

/// Polls `condition` until it holds or `limit` has passed. Returns whether it held.
pub fn until(limit: Duration, condition: impl FnMut() -> bool) -> bool {
    poll(limit, POLL, condition)
}

fn poll(limit: Duration, interval_max: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let started = Instant::now();
    loop {
        if condition() {
            return true;
        }
        if started.elapsed() >= limit {
            return false;
        }
        std::thread::sleep((started.elapsed() / 8).clamp(POLL, interval_max));
    }
}

/// A guard that sets a stop flag when dropped. Scoped threads that poll the flag then end even if
/// the test panics, so the scope does not hang.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}
