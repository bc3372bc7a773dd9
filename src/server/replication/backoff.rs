//! Resync backoff, for failures that another full sync is unlikely to fix: unsupported data or
//! commands, and a lack of memory.

use std::time::Duration;

use crate::base::Millis;

const PAUSE_MAX_SECS: u64 = 300;
/// The backoff resets after this long without a failure.
const FORGOTTEN_AFTER: Millis = Millis(15 * 60 * 1000);

/// Exponential backoff after consecutive failures, each of which costs the primary a full sync.
#[derive(Debug, Default)]
pub(super) struct ResyncBackoff {
    count: u32,
    /// The end of the latest pause.
    until: Millis,
}

impl ResyncBackoff {
    /// Records a failure and returns how long to wait.
    pub(super) fn pause(&mut self, now: Millis) -> Duration {
        if now.since(self.until) > FORGOTTEN_AFTER {
            self.count = 0;
        }
        let seconds = PAUSE_MAX_SECS.min(1 << self.count.min(16));
        self.count += 1;
        self.until = now + Millis::from_secs(seconds);
        Duration::from_secs(seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_until_a_link_has_held() {
        let mut backoff = ResyncBackoff::default();
        let mut now = Millis::from_secs(1_000_000);
        let mut pauses = Vec::new();
        for _ in 0..11 {
            let pause = backoff.pause(now);
            pauses.push(pause.as_secs());
            now = now + Millis::from_secs(pause.as_secs() + 100);
        }
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert_eq!(backoff.pause(now + FORGOTTEN_AFTER), Duration::from_secs(1));
    }
}
