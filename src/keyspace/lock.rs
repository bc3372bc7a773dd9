//! The keyspace lock ([`KeyspaceLock`]): a reader-writer lock with one mutex (*lane*) for
//! each thread.
//!
//! A thread holds its own lane while it accesses slots. That costs one uncontended lock on a cache
//! line that no other thread writes. The exclusive lock takes all lanes, in order, so two
//! exclusive threads cannot deadlock. A thread holds one guard ([`KeyspaceGuard`]) at a time.
//!
//! A suspended script holds no lane, only a reservation ([`super::reservations`]). The exclusive
//! lock waits until there are no reservations. It checks for them once it has all lanes, because a
//! running script can reserve until then.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::reservations::{Reservation, Reservations, Scope};
use crate::base::Millis;

/// How often a thread that waits for the exclusive lock calls its `on_wait` callback.
const WAIT_PERIOD: Duration = Duration::from_millis(10);

/// One thread's lane of the lock. It takes two cache lines, because the adjacent-line prefetcher
/// would otherwise cause false sharing.
#[repr(align(128))]
#[derive(Default)]
struct LockLane(Mutex<()>);

/// The keyspace lock, together with the script token and the slot reservations.
pub struct KeyspaceLock {
    lanes: Box<[LockLane]>,
    token: LockLane,
    reservations: Reservations,
}

/// A guard of the keyspace lock. A thread may access slots while it holds one.
pub enum KeyspaceGuard<'g> {
    /// Shared access, concurrent with other threads and under the slots' locks.
    Shared(MutexGuard<'g, ()>),
    /// Exclusive access: no other thread accesses any slot.
    Exclusive(Vec<MutexGuard<'g, ()>>),
}

impl KeyspaceLock {
    /// Creates the lock for threads numbered from 0 to `threads - 1`.
    #[must_use]
    pub fn new(threads: usize) -> KeyspaceLock {
        let lanes = (0..threads.max(1)).map(|_| LockLane::default()).collect();
        KeyspaceLock { lanes, token: LockLane::default(), reservations: Reservations::default() }
    }

    /// The slot reservations.
    #[inline]
    #[must_use]
    pub fn reservations(&self) -> &Reservations {
        &self.reservations
    }

    /// The number of lanes.
    #[must_use]
    pub fn threads(&self) -> usize {
        self.lanes.len()
    }

    /// Locks the lane of `thread`. That takes about 17 ns unless another thread holds the
    /// exclusive lock. With `exclusive`, takes the exclusive lock instead.
    #[inline]
    pub fn enter(&self, thread: usize, exclusive: bool) -> KeyspaceGuard<'_> {
        super::counts::use_stripe_of(thread);
        if exclusive {
            self.exclusive()
        } else {
            KeyspaceGuard::Shared(self.lanes[thread].0.lock())
        }
    }

    /// Takes the exclusive lock, after all reservations have ended. A thread without its own lane
    /// can access slots only this way.
    #[cold]
    pub fn exclusive(&self) -> KeyspaceGuard<'_> {
        self.exclusive_with(|| ())
    }

    /// Like [`KeyspaceLock::exclusive`], and calls `on_wait` periodically while reservations last.
    /// New scripts do not start meanwhile.
    #[cold]
    pub fn exclusive_with(&self, mut on_wait: impl FnMut()) -> KeyspaceGuard<'_> {
        self.exclusive_unless_reserved().unwrap_or_else(|_| {
            let _ticket = self.reservations.queue().join(Scope::WHOLE, Millis::ZERO, None);
            loop {
                if !self.reservations.wait_until_empty(WAIT_PERIOD) {
                    on_wait();
                }
                if let Ok(guard) = self.exclusive_unless_reserved() {
                    return guard;
                }
            }
        })
    }

    /// Like [`KeyspaceLock::exclusive`], for callers that cannot wait for reservations to end.
    ///
    /// # Errors
    /// If any reservation exists, returns the oldest.
    #[cold]
    pub fn exclusive_unless_reserved(&self) -> Result<KeyspaceGuard<'_>, Reservation> {
        self.reservations.first().map_or(Ok(()), Err)?;
        let guard = self.all_lanes();
        self.reservations.first().map_or(Ok(guard), Err)
    }

    /// Locks all lanes, regardless of reservations.
    #[cold]
    pub(super) fn all_lanes(&self) -> KeyspaceGuard<'_> {
        KeyspaceGuard::Exclusive(self.lanes.iter().map(|lane| lane.0.lock()).collect())
    }

    /// Locks the script token. The caller holds its lane and no slot.
    pub(super) fn token(&self) -> MutexGuard<'_, ()> {
        self.token.0.lock()
    }

    /// Takes the exclusive lock, unless there is a reservation or a lane stays locked for
    /// `timeout`.
    #[cold]
    pub fn try_exclusive(&self, timeout: Duration) -> Option<KeyspaceGuard<'_>> {
        if self.reservations.any() {
            return None;
        }
        let lanes = self.lanes.iter().map(|lane| lane.0.try_lock_for(timeout));
        let lanes = lanes.collect::<Option<_>>()?;
        self.reservations.first().is_none().then_some(KeyspaceGuard::Exclusive(lanes))
    }

    /// Whether any thread holds a lane.
    pub(super) fn is_held(&self) -> bool {
        self.lanes.iter().any(|lane| lane.0.is_locked())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use super::*;

    #[test]
    fn exclusive_work_never_overlaps_any_other() {
        let lock = KeyspaceLock::new(4);
        // The number of threads that hold the lock. An exclusive one counts as a thousand.
        let inside = AtomicI64::new(0);
        std::thread::scope(|scope| {
            for thread in 0..4 {
                let lock = &lock;
                let inside = &inside;
                scope.spawn(move || {
                    for _ in 0..2000 {
                        let guard = lock.enter(thread, false);
                        assert!(inside.fetch_add(1, Ordering::SeqCst) < 1000);
                        inside.fetch_sub(1, Ordering::SeqCst);
                        drop(guard);
                    }
                });
            }
            for _ in 0..2 {
                scope.spawn(|| {
                    for _ in 0..200 {
                        let all = lock.exclusive();
                        assert_eq!(inside.fetch_add(1000, Ordering::SeqCst), 0);
                        inside.fetch_sub(1000, Ordering::SeqCst);
                        drop(all);
                    }
                });
            }
        });
        assert_eq!(inside.into_inner(), 0);
    }
}
