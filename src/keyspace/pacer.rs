//! The pacer of active expiry: decides how much scanning is needed, as the pacer of an incremental
//! garbage collector does.
//!
//! It keeps a *debt* in bytes of the dataset to scan. Scanning live data pays it off, and two
//! things add to it:
//!
//! - The growth of slots with expiries counts [`GROWTH_FACTOR`] times. A round therefore ends
//!   before the dataset has grown by a sixth, wherever the expired data accumulates.
//! - Freed bytes count [`FREED_FACTOR`] times. Scanning therefore continues without writes while
//!   more than a fifth of what it finds has expired.
//!
//! A steady load frees as much as it writes, so a round takes as long as writing a tenth of the
//! dataset. [`GROWTH_FACTOR`] must be the larger factor, or long and short rounds would alternate.
//!
//! The debt is in bytes and not in keys, so a few large values weigh as much as many small ones.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

const FREED_FACTOR: i64 = 4;
const GROWTH_FACTOR: i64 = 6;
/// A smaller debt does not count as a backlog, and waits for the next cycle of the background
/// thread.
const SLACK: i64 = 3 << 19;

/// The work that active expiry has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Bytes that were scanned and not freed.
    pub scanned: u64,
    pub freed: u64,
}

impl Progress {
    /// The work as one number. A steady load needs 14 per byte written.
    #[must_use]
    pub fn work(self) -> u64 {
        self.scanned + self.freed * FREED_FACTOR as u64
    }
}

/// The debt of active expiry. It has its own cache lines, because all writers update it.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct Pacer {
    /// A negative debt is a credit: scanning was done ahead of need.
    debt: AtomicI64,
    /// The bytes scanned in the current round.
    scanned: AtomicU64,
}

impl Pacer {
    /// Whether active expiry needs more than its usual share of time.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        self.debt.load(Relaxed) > SLACK
    }

    /// Records that slots with expiries have grown by `bytes`.
    pub fn add_growth(&self, bytes: u32) {
        self.debt.fetch_add(i64::from(bytes) * GROWTH_FACTOR, Relaxed);
    }

    /// Cancels a credit. Done periodically, so that an idle time does not delay the response to a
    /// burst.
    pub fn drop_credit(&self) {
        self.debt.fetch_max(0, Relaxed);
    }

    /// Cancels the debt or the credit, because nothing has expired.
    pub(super) fn reset(&self) {
        self.debt.store(0, Relaxed);
    }

    pub(super) fn record(&self, Progress { scanned, freed }: Progress) {
        self.scanned.fetch_add(scanned, Relaxed);
        self.debt.fetch_add(freed as i64 * FREED_FACTOR - scanned as i64, Relaxed);
    }

    /// Caps the debt at the cost of the round that has ended. One more round finds everything that
    /// has expired so far, and a round that finds no due slot cancels the debt.
    pub(super) fn end_round(&self) {
        self.debt.fetch_min(self.scanned.swap(0, Relaxed) as i64, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_backlog_builds_up_only_if_more_than_a_fifth_has_expired() {
        for (scanned, has_backlog) in [(3 * MIB, true), (4 * MIB, false)] {
            let pacer = Pacer::default();
            (0..10).for_each(|_| pacer.record(Progress { scanned, freed: MIB }));
            assert_eq!(pacer.has_backlog(), has_backlog);
        }
    }

    #[test]
    fn growth_is_a_backlog_until_a_round_finds_nothing_due() {
        let pacer = Pacer::default();
        pacer.record(Progress { scanned: 100 * MIB, freed: 0 });
        pacer.add_growth(10 << 20);
        assert!(!pacer.has_backlog(), "the credit covers it");
        pacer.drop_credit();
        pacer.add_growth(1 << 18);
        assert!(!pacer.has_backlog());
        pacer.add_growth(1);
        pacer.end_round();
        assert!(pacer.has_backlog());
        pacer.end_round();
        assert!(!pacer.has_backlog());
    }
}
