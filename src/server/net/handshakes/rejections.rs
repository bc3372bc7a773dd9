//! The rate-limited log of connections that were closed before their first request.

use std::fmt::Display;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::state::metrics::handshakes::HANDSHAKES;

/// A reason is logged once in this time.
const WINDOW: Duration = Duration::from_secs(10);
/// The most lines in a window. A peer can vary the text of some reasons.
const LINES_MAX: usize = 16;

static LIMITER: Mutex<Limiter> = Mutex::new(Limiter::new());

/// Counts a rejected connection, and logs why it is closed unless the same reason was logged
/// recently.
pub(in crate::server) fn log_rejection(peer: &dyn Display, reason: &str) {
    HANDSHAKES.rejected.fetch_add(1, Ordering::Relaxed);
    let admitted = LIMITER.lock().admit(Instant::now(), reason);
    match admitted {
        Some(0) => tracing::warn!(%peer, reason, "connection rejected"),
        Some(suppressed) => tracing::warn!(%peer, reason, suppressed, "connection rejected"),
        None => tracing::debug!(%peer, reason, "connection rejected"),
    }
}

struct Limiter {
    window_start: Option<Instant>,
    logged: Vec<String>,
    suppressed: u64,
}

impl Limiter {
    const fn new() -> Limiter {
        Limiter { window_start: None, logged: Vec::new(), suppressed: 0 }
    }

    /// If the line is to be logged, the number of lines that were suppressed since the last one.
    fn admit(&mut self, now: Instant, reason: &str) -> Option<u64> {
        if self.window_start.is_none_or(|start| now.duration_since(start) >= WINDOW) {
            self.window_start = Some(now);
            self.logged.clear();
        }
        if self.logged.len() == LINES_MAX || self.logged.iter().any(|logged| logged == reason) {
            self.suppressed += 1;
            return None;
        }
        self.logged.push(reason.to_owned());
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_is_logged_once_per_window_up_to_a_limit() {
        let mut limiter = Limiter::new();
        let start = Instant::now();
        assert_eq!(limiter.admit(start, "expired"), Some(0));
        assert_eq!(limiter.admit(start + WINDOW - Duration::from_millis(1), "expired"), None);
        assert_eq!(limiter.admit(start + WINDOW, "expired"), Some(1));
        let varied = (0..100).filter_map(|index| limiter.admit(start + WINDOW, &index.to_string()));
        assert_eq!(varied.count(), LINES_MAX - 1);
    }
}
