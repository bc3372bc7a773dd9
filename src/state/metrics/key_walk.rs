//! The walk over the stored keys for KEYSAMPLES: the request for one, and the latest result.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::base::Millis;
use crate::keyspace::samples::StoredSamples;

/// A walk is followed by a pause of this many times its work, so walks take at most a hundredth of
/// a core however often clients ask.
const PAUSE_FACTOR: u32 = 100;

/// A walk that has ended.
pub struct FinishedWalk {
    pub samples: StoredSamples,
    /// Monotonic time.
    pub ended: Millis,
    /// The time that its steps took, without the thread's other jobs in between.
    pub work: Duration,
}

/// The state that commands share with the background thread, which does the walking.
#[derive(Default)]
pub struct KeyWalks {
    /// Changes only while `latest` is locked.
    is_running: AtomicBool,
    latest: Mutex<Option<Arc<FinishedWalk>>>,
}

impl fmt::Debug for KeyWalks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyWalks(running: {})", self.is_running())
    }
}

impl KeyWalks {
    /// Requests a walk, unless the pause after the latest one lasts. Returns the latest walk, and
    /// whether a newer one runs. In that case the caller wakes the background thread.
    pub fn request(&self, now: Millis) -> (Option<Arc<FinishedWalk>>, bool) {
        let latest = self.latest.lock();
        let is_over = |walk: &Arc<FinishedWalk>| {
            now.since(walk.ended).to_duration() >= walk.work * PAUSE_FACTOR
        };
        if latest.as_ref().is_none_or(is_over) {
            self.is_running.store(true, Ordering::Relaxed);
        }
        (latest.clone(), self.is_running())
    }

    /// Whether a walk has been requested and has not ended.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Relaxed)
    }

    pub fn finish(&self, walk: FinishedWalk) {
        let mut latest = self.latest.lock();
        *latest = Some(Arc::new(walk));
        self.is_running.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::keyspace::samples::StoredSampler;

    #[test]
    fn next_walk_starts_after_a_hundred_times_the_work_of_the_latest() {
        let walks = KeyWalks::default();
        assert!(matches!(walks.request(Millis(5)), (None, true)));
        let samples = StoredSampler::default().finish();
        walks.finish(FinishedWalk { samples, ended: Millis(50), work: Duration::from_millis(3) });
        assert!(matches!(walks.request(Millis(349)), (Some(_), false)));
        assert!(matches!(walks.request(Millis(350)), (Some(_), true)));
    }
}
