//! How long a replica has been busy with one command or transaction of its primary's stream.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::base::Millis;

/// A replica that waits this long for the rest of a command may be cut off, and so is not busy.
const PAUSE_MAX: Millis = Millis(200);

/// The link writes this, and the control loop reads it. All times are monotonic.
#[derive(Debug, Default)]
pub struct Applying {
    /// When the link began with the oldest bytes that it has not applied, or 0 without any.
    since: AtomicU64,
    /// Until this time, the link counts as making progress.
    active_until: AtomicU64,
}

impl Applying {
    /// Records that the link begins to work on the bytes that it has received.
    pub fn begin(&self, now: Millis) {
        if self.since.load(Ordering::Relaxed) == 0 {
            self.since.store(now.0, Ordering::Relaxed);
        }
        self.active_until.store(u64::MAX, Ordering::Relaxed);
    }

    /// Records that the link still has only a part of the same command or transaction.
    pub fn await_rest(&self, last_received: Millis) {
        self.active_until.store((last_received + PAUSE_MAX).0, Ordering::Relaxed);
    }

    /// Records that the link has applied something, or has nothing to work on.
    pub fn end(&self) {
        self.since.store(0, Ordering::Relaxed);
    }

    /// For how long the link has been receiving and applying its current command or transaction.
    #[must_use]
    pub fn duration(&self, now: Millis) -> Option<Millis> {
        let since = self.since.load(Ordering::Relaxed);
        let is_active = since != 0 && now.0 < self.active_until.load(Ordering::Relaxed);
        is_active.then(|| now.since(Millis(since)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_counts_from_its_first_bytes_while_further_ones_arrive() {
        let applying = Applying::default();
        let duration = |now| applying.duration(Millis(now)).map(|it| it.0);
        assert_eq!(duration(1000), None);
        applying.begin(Millis(1000));
        applying.await_rest(Millis(1000));
        assert_eq!([1199, 1200].map(duration), [Some(199), None]);
        applying.begin(Millis(1300));
        assert_eq!(duration(9000), Some(8000));
        applying.end();
        assert_eq!(duration(9000), None);
    }
}
