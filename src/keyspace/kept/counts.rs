//! A database's keys and bytes in each category, striped by thread.
//!
//! Whether a list is large depends on `maxmemory`. So lists and streams are also counted by *size
//! steps*, four to each power of two, and a new `maxmemory` needs no visit to any key.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use super::category::{Category, Size, Sizes};
use crate::base::CachePadded;
use crate::keyspace::counts::Stripes;

/// The first step begins at this power of two.
const FIRST_POWER: u32 = 10;
const STEPS_PER_POWER: usize = 4;
const STEPS: usize = 26 * STEPS_PER_POWER;
/// A thread reports the growth of queues in pieces of this size.
const GROWTH_PIECE: u64 = 16 * 1024;

/// The step of a size, unless it is below the first.
fn step_of(bytes: u64) -> Option<usize> {
    let power = bytes.checked_ilog2()?.checked_sub(FIRST_POWER)?;
    let quarter = (bytes >> (power + FIRST_POWER - 2)) as usize % STEPS_PER_POWER;
    Some((power as usize * STEPS_PER_POWER + quarter).min(STEPS - 1))
}

/// The start of the step of a size, and at least that of the first step.
pub(super) fn round_to_step(bytes: u64) -> u64 {
    let step = step_of(bytes).unwrap_or(0);
    let quarters = (STEPS_PER_POWER + step % STEPS_PER_POWER) as u64;
    quarters << (FIRST_POWER as usize - 2 + step / STEPS_PER_POWER)
}

/// One thread's changes of a [`Size`]. They are negative if it deletes what others have added.
#[derive(Default)]
struct Count {
    keys: AtomicI64,
    bytes: AtomicI64,
}

impl Count {
    #[inline]
    fn add(&self, keys: i64, bytes: i64) {
        if keys != 0 {
            self.keys.fetch_add(keys, Relaxed);
        }
        self.bytes.fetch_add(bytes, Relaxed);
    }
}

struct Stripe {
    /// The entry of [`Category::SmallQueue`] includes the large queues.
    categories: [Count; Category::ALL.len()],
    steps: [Count; STEPS],
    /// The growth of queues that is not reported yet.
    growth: AtomicU64,
}

impl Default for Stripe {
    fn default() -> Stripe {
        let steps = std::array::from_fn(|_| Count::default());
        Stripe { categories: Default::default(), steps, growth: 0.into() }
    }
}

impl Stripe {
    fn counts(&self) -> impl Iterator<Item = &Count> {
        self.categories.iter().chain(&self.steps)
    }
}

/// The counts of one database. A database that has only had [`Category::Other`] allocates none.
#[derive(Default)]
pub(in crate::keyspace) struct CategoryCounts(OnceLock<Box<Stripes<Stripe>>>);

/// The bytes that jobs and queues have ever added to a keyspace, within a few kilobytes per thread.
/// While it stays the same, they cannot reach a bound.
#[derive(Default)]
pub(in crate::keyspace) struct QueueGrowth(CachePadded<AtomicU64>);

impl QueueGrowth {
    #[inline]
    pub fn total(&self) -> u64 {
        self.0.load(Relaxed)
    }

    pub fn add(&self, bytes: u64) {
        self.0.fetch_add(bytes, Relaxed);
    }
}

impl CategoryCounts {
    fn stripes(&self) -> impl Iterator<Item = &Stripe> {
        self.0.get().into_iter().flat_map(|stripes| stripes.used())
    }

    fn own_stripe(&self) -> &Stripe {
        self.0.get_or_init(Box::default).own()
    }

    /// Records that a key of a category has gone from one size to another. A size of zero means
    /// that it is not in the category.
    #[inline]
    pub(super) fn resize(&self, category: Category, old: u64, new: u64) {
        let stripe = self.own_stripe();
        let keys = i64::from(new > 0) - i64::from(old > 0);
        stripe.categories[category as usize].add(keys, new as i64 - old as i64);
        if category != Category::SmallQueue {
            return;
        }
        match (step_of(old), step_of(new)) {
            (Some(from), Some(to)) if from == to => {
                stripe.steps[to].add(0, new as i64 - old as i64)
            }
            (from, to) => {
                from.inspect(|step| stripe.steps[*step].add(-1, -(old as i64)));
                to.inspect(|step| stripe.steps[*step].add(1, new as i64));
            }
        }
    }

    #[inline]
    pub(super) fn note_growth(&self, bytes: u64, total: &QueueGrowth) {
        let unreported = &self.own_stripe().growth;
        let sum = unreported.load(Relaxed) + bytes;
        unreported.store(if sum < GROWTH_PIECE { sum } else { 0 }, Relaxed);
        if sum >= GROWTH_PIECE {
            total.add(sum);
        }
    }

    /// Whether a key has ever been counted.
    #[inline]
    pub fn is_used(&self) -> bool {
        self.0.get().is_some()
    }

    /// The sizes, without [`Category::Other`]. `large` is the start of a step. They are exact when
    /// no thread is writing.
    pub(super) fn sizes(&self, large: u64) -> Sizes {
        let mut sizes = Sizes::default();
        if !self.is_used() {
            return sizes;
        }
        for category in Category::ALL {
            sizes[category] = sum(self.stripes().map(|it| &it.categories[category as usize]));
        }
        if sizes[Category::SmallQueue].bytes >= large {
            let first = step_of(large).unwrap_or(0);
            let queues = sum(self.stripes().flat_map(|it| &it.steps[first..]));
            sizes[Category::SmallQueue] = sizes[Category::SmallQueue].without(queues);
            sizes[Category::LargeQueue] = queues;
        }
        sizes
    }

    /// Sets all counts to zero. No thread may be writing.
    pub fn clear(&self) {
        for count in self.stripes().flat_map(Stripe::counts) {
            count.keys.store(0, Relaxed);
            count.bytes.store(0, Relaxed);
        }
    }

    /// Adds the counts of a database whose keys this one has taken.
    pub fn add_all(&self, other: &CategoryCounts) {
        for stripe in other.stripes() {
            for (own, count) in self.own_stripe().counts().zip(stripe.counts()) {
                own.add(count.keys.load(Relaxed), count.bytes.load(Relaxed));
            }
        }
    }
}

fn sum<'a>(counts: impl Iterator<Item = &'a Count>) -> Size {
    let add = |sum: (i64, i64), it: &Count| {
        (sum.0 + it.keys.load(Relaxed), sum.1 + it.bytes.load(Relaxed))
    };
    let (keys, bytes) = counts.fold((0, 0), add);
    Size { keys: keys.max(0) as u64, bytes: bytes.max(0) as u64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_is_rounded_down_to_the_start_of_its_step() {
        let cases = [(0, 1024), (1279, 1024), (1280, 1280), (2047, 1792), (671_088, 655_360)];
        for (bytes, start) in cases {
            assert_eq!(round_to_step(bytes), start, "{bytes}");
            assert_ne!(step_of(start), step_of(start - 1));
        }
        assert_eq!(step_of(round_to_step(u64::MAX)), Some(STEPS - 1));
    }
}
