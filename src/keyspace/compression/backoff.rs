//! The backoff that keeps a thread from compressing values that do not shrink.
//!
//! Values that look random, as compressed or encrypted data does, have their own backoff, so that
//! they cost little even among compressible values. They are still tried now and then, because a
//! dictionary also finds binary data that many values share.

/// The failures in a row after which a thread skips values.
const FAILURES_MAX: u8 = 32;
/// The values that it then skips before each attempt.
const SKIPPED: u8 = 63;
/// The number of bytes that [`looks_random`] reads.
const PROBES: usize = 64;
/// Random bytes have 57 distinct values among the probes, and text has at most about 45.
const DISTINCT_MIN: usize = 50;

/// One thread's recent failures, for one class of values.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff {
    failures: u8,
    skipped: u8,
}

impl Backoff {
    pub(super) const NEW: Backoff = Backoff { failures: 0, skipped: 0 };

    /// Runs `compress`, unless this value is skipped.
    pub(super) fn attempt<T>(&mut self, compress: impl FnOnce() -> Option<T>) -> Option<T> {
        if self.failures == FAILURES_MAX && self.skipped < SKIPPED {
            self.skipped += 1;
            return None;
        }
        let result = compress();
        self.skipped = 0;
        self.failures = if result.is_some() { 0 } else { FAILURES_MAX.min(self.failures + 1) };
        result
    }
}

/// Whether bytes from all over `text` are nearly all different.
pub(super) fn looks_random(text: &[u8]) -> bool {
    let mut is_seen = [0_u8; 256];
    for byte in text.iter().step_by((text.len() / PROBES).max(1)).take(PROBES) {
        is_seen[usize::from(*byte)] = 1;
    }
    usize::from(is_seen.iter().fold(0, |sum: u8, seen| sum.wrapping_add(*seen))) >= DISTINCT_MIN
}
