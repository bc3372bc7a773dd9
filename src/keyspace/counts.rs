//! The key counts and the size of a database, striped by thread so that writers share no cache
//! line.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use crate::base::CachePadded;

/// Threads share a stripe only if there are more of them than this.
pub(super) const STRIPES: usize = 128;

/// A stripe passes its bytes on to the shared total once they have changed by this much.
const BYTES_STEP: u64 = 16 * 1024;

/// A change in a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Growth {
    pub keys: i64,
    pub expires: i64,
    pub bytes: i64,
}

thread_local! {
    static OWN_STRIPE: Cell<usize> = const { Cell::new(0) };
}

/// Makes the calling thread update the stripe that belongs to its lane of the keyspace lock.
#[inline]
pub(super) fn use_stripe_of(lane: usize) {
    OWN_STRIPE.set(lane % STRIPES);
}

/// The index of the calling thread's stripe.
#[inline]
pub(super) fn own_stripe() -> usize {
    OWN_STRIPE.get()
}

/// The changes that one thread has made. They are negative if it deletes what others have added.
#[derive(Default)]
struct Stripe {
    keys: AtomicI64,
    expires: AtomicI64,
    subexpiry: AtomicI64,
    /// The bytes that the shared total lacks.
    bytes: AtomicI64,
}

/// One `T` for each thread. A stripe is allocated when its thread first asks for it.
pub(super) struct Stripes<T> {
    stripes: [OnceLock<Box<CachePadded<T>>>; STRIPES],
    /// No stripe from this index on is allocated.
    end: AtomicUsize,
}

impl<T> Default for Stripes<T> {
    fn default() -> Stripes<T> {
        Stripes { stripes: [const { OnceLock::new() }; STRIPES], end: AtomicUsize::new(0) }
    }
}

impl<T: Default> Stripes<T> {
    #[inline]
    pub(super) fn own(&self) -> &T {
        let index = OWN_STRIPE.get();
        self.stripes[index].get_or_init(|| {
            self.end.fetch_max(index + 1, Ordering::Relaxed);
            Box::default()
        })
    }

    pub(super) fn used(&self) -> impl Iterator<Item = &T> {
        let used = &self.stripes[..self.end.load(Ordering::Relaxed)];
        used.iter().filter_map(OnceLock::get).map(|stripe| -> &T { stripe })
    }
}

/// The numbers of keys, of keys with an expiry, of collections with expiring elements, and of
/// bytes.
#[derive(Default)]
pub(super) struct KeyCounts {
    stripes: Stripes<Stripe>,
    bytes: CachePadded<AtomicI64>,
}

impl KeyCounts {
    pub(super) fn add_subexpiry(&self, change: i64) {
        self.stripes.own().subexpiry.fetch_add(change, Ordering::Relaxed);
    }

    /// The number of collections with expiring elements. Exact when no thread is writing.
    pub(super) fn subexpiry(&self) -> usize {
        let counts = self.stripes.used().map(|stripe| stripe.subexpiry.load(Ordering::Relaxed));
        usize::try_from(counts.sum::<i64>()).unwrap_or(0)
    }

    #[inline]
    pub(super) fn add(&self, Growth { keys, expires, bytes }: Growth) {
        let stripe = self.stripes.own();
        if keys != 0 {
            stripe.keys.fetch_add(keys, Ordering::Relaxed);
        }
        if expires != 0 {
            stripe.expires.fetch_add(expires, Ordering::Relaxed);
        }
        if bytes != 0 {
            let held = stripe.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
            if held.unsigned_abs() >= BYTES_STEP {
                self.bytes.fetch_add(stripe.bytes.swap(0, Ordering::Relaxed), Ordering::Relaxed);
            }
        }
    }

    /// The bytes, within [`BYTES_STEP`] for each thread. It reads one cache line.
    #[inline]
    pub(super) fn rough_bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed).max(0) as u64
    }

    /// The bytes. Exact when no thread is writing.
    pub(super) fn bytes(&self) -> u64 {
        let held = self.stripes.used().map(|stripe| stripe.bytes.load(Ordering::Relaxed));
        (held.sum::<i64>() + self.bytes.load(Ordering::Relaxed)).max(0) as u64
    }

    /// Replaces the bytes. No thread may be writing.
    pub(super) fn set_bytes(&self, bytes: u64) {
        self.stripes.used().for_each(|stripe| stripe.bytes.store(0, Ordering::Relaxed));
        self.bytes.store(bytes as i64, Ordering::Relaxed);
    }

    /// (keys, keys with an expiry). Exact when no thread is writing.
    pub(super) fn sum(&self) -> (usize, usize) {
        let mut keys = 0;
        let mut expires = 0;
        for stripe in self.stripes.used() {
            keys += stripe.keys.load(Ordering::Relaxed);
            expires += stripe.expires.load(Ordering::Relaxed);
        }
        (usize::try_from(keys).unwrap_or(0), usize::try_from(expires).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::lock::KeyspaceLock;

    #[test]
    fn each_lane_updates_its_own_stripe_and_the_sum_covers_all() {
        let counts = KeyCounts::default();
        let lock = KeyspaceLock::new(STRIPES + 2);
        for (lane, keys, expires) in [(5, 10, 4), (STRIPES - 1, -3, -1), (STRIPES + 1, 1, 0)] {
            let _guard = lock.enter(lane, false);
            counts.add(Growth { keys, expires, bytes: 0 });
        }
        assert_eq!(counts.sum(), (8, 3));
        let used = (0..STRIPES).filter(|index| counts.stripes.stripes[*index].get().is_some());
        assert_eq!(used.collect::<Vec<_>>(), [1, 5, STRIPES - 1]);
    }

    #[test]
    fn rough_size_follows_in_steps() {
        let counts = KeyCounts::default();
        let step = BYTES_STEP as i64;
        let sizes = [step - 1, 1, 1 - step, -1].map(|bytes| {
            counts.add(Growth { bytes, ..Growth::default() });
            (counts.rough_bytes(), counts.bytes())
        });
        assert_eq!(sizes, [(0, BYTES_STEP - 1), (BYTES_STEP, BYTES_STEP), (BYTES_STEP, 1), (0, 0)]);
    }
}
