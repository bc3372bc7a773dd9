//! The key counts of a database, striped by thread so that writers share no cache line.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use crate::base::CachePadded;

/// Threads share a stripe only if there are more of them than this.
pub(super) const STRIPES: usize = 128;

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
}

/// The numbers of keys, of keys with an expiry, and of collections with expiring elements. A stripe
/// is allocated when it is first updated.
pub(super) struct KeyCounts {
    stripes: [OnceLock<Box<CachePadded<Stripe>>>; STRIPES],
    /// No stripe from this index on is allocated.
    end: AtomicUsize,
}

impl Default for KeyCounts {
    fn default() -> KeyCounts {
        KeyCounts { stripes: [const { OnceLock::new() }; STRIPES], end: AtomicUsize::new(0) }
    }
}

impl KeyCounts {
    #[inline]
    fn own_stripe(&self) -> &Stripe {
        let index = OWN_STRIPE.get();
        self.stripes[index].get_or_init(|| {
            self.end.fetch_max(index + 1, Ordering::Relaxed);
            Box::default()
        })
    }

    fn used_stripes(&self) -> impl Iterator<Item = &Stripe> {
        let used = &self.stripes[..self.end.load(Ordering::Relaxed)];
        used.iter().filter_map(OnceLock::get).map(|stripe| -> &Stripe { stripe })
    }

    pub(super) fn add_subexpiry(&self, change: i64) {
        self.own_stripe().subexpiry.fetch_add(change, Ordering::Relaxed);
    }

    /// The number of collections with expiring elements. Exact when no thread is writing.
    pub(super) fn subexpiry(&self) -> usize {
        let counts = self.used_stripes().map(|stripe| stripe.subexpiry.load(Ordering::Relaxed));
        usize::try_from(counts.sum::<i64>()).unwrap_or(0)
    }

    #[inline]
    pub(super) fn add(&self, keys: i64, expires: i64) {
        let stripe = self.own_stripe();
        if keys != 0 {
            stripe.keys.fetch_add(keys, Ordering::Relaxed);
        }
        if expires != 0 {
            stripe.expires.fetch_add(expires, Ordering::Relaxed);
        }
    }

    /// (keys, keys with an expiry). Exact when no thread is writing.
    pub(super) fn sum(&self) -> (usize, usize) {
        let mut keys = 0;
        let mut expires = 0;
        for stripe in self.used_stripes() {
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
            counts.add(keys, expires);
        }
        assert_eq!(counts.sum(), (8, 3));
        let used = (0..STRIPES).filter(|index| counts.stripes[*index].get().is_some());
        assert_eq!(used.collect::<Vec<_>>(), [1, 5, STRIPES - 1]);
    }
}
