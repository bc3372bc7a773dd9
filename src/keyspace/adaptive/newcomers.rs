//! Newcomers: large values that have not been used since they were stored.
//!
//! Hits per byte would evict them first, often before their one reader comes. So the newest are
//! evicted last, up to a small share of the memory.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use super::stamp::{AGE_MAX, UNUSED};
use crate::base::CachePadded;

/// A value is large above this multiple of the mean size.
pub(super) const TIMES_MEAN: usize = 2;
/// The protected newcomers take at most `1 / SHARE` of the limit.
const SHARE: u64 = 50;

/// The bytes that newcomers have added in the current tick.
pub(in crate::keyspace) struct Newcomers {
    /// The size above which a value is large.
    large: AtomicUsize,
    bytes: CachePadded<AtomicU64>,
}

impl Default for Newcomers {
    fn default() -> Newcomers {
        Newcomers { large: usize::MAX.into(), bytes: CachePadded::default() }
    }
}

impl Newcomers {
    /// Records that an entry with the metadata `lru` has gone from one size to another.
    #[inline(always)]
    pub(in crate::keyspace) fn note(&self, lru: u32, old: usize, new: usize) {
        let large = self.large.load(Relaxed);
        if new > large && new > old && lru & UNUSED != 0 {
            self.bytes.fetch_add((if old > large { new - old } else { new }) as u64, Relaxed);
        }
    }

    /// Starts a tick with this threshold, and returns the bytes of the previous one.
    pub(super) fn restart(&self, large: usize) -> u64 {
        self.large.store(large, Relaxed);
        self.bytes.swap(0, Relaxed)
    }
}

/// The recent ticks whose newcomers are protected.
#[derive(Default)]
pub(super) struct Window {
    /// The number of ticks that have ended.
    now: u64,
    /// The first protected tick.
    first: u64,
    /// The protected ticks that had newcomers, each with their bytes. `bytes` is the sum.
    ticks: VecDeque<(u64, u64)>,
    bytes: u64,
}

impl Window {
    /// Ends a tick whose newcomers have added `bytes`. Returns the highest protected age.
    pub(super) fn end_tick(&mut self, bytes: u64, limit: u64) -> u16 {
        self.ticks.extend((bytes > 0).then_some((self.now, bytes)));
        self.bytes += bytes;
        self.now += 1;
        self.first = self.first.max(self.now.saturating_sub(AGE_MAX.into()));
        while let Some((tick, bytes)) =
            self.ticks.pop_front_if(|it| it.0 < self.first || self.bytes > limit / SHARE)
        {
            self.first = self.first.max(tick + 1);
            self.bytes -= bytes;
        }
        (self.now - self.first) as u16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_ends_where_its_newcomers_would_exceed_their_share() {
        let mut window = Window::default();
        let ages = [60, 0, 40, 1, 0, 101, 0].map(|bytes| window.end_tick(bytes, 100 * SHARE));
        assert_eq!(ages, [1, 2, 3, 3, 4, 0, 1]);
    }
}
