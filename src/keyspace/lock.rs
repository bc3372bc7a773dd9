//! The keyspace lock ([`KeyspaceLock`]): a sharded reader-writer lock with one shard (*lane*) for
//! each thread.
//!
//! A thread holds its own shard while it accesses slots. That costs one uncontended lock on a cache
//! line that no other thread writes. The exclusive lock takes all shards, in order, so two
//! exclusive threads cannot deadlock. A thread holds one guard ([`KeyspaceGuard`]) at a time.
//!
//! Long work reserves its slots ([`super::reservations`]), and the exclusive lock waits until there
//! are no reservations. It checks for them while it holds the first shard, which every reserving
//! thread has to acquire once.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::reservations::{Reservation, ReservationRequest, ReservationScope, Reservations};

/// One thread's shard of the lock. It takes two cache lines, because the adjacent-line prefetcher
/// would otherwise cause false sharing.
#[repr(align(128))]
#[derive(Default)]
struct LockShard(Mutex<()>);

/// The keyspace lock, together with the slot reservations.
pub struct KeyspaceLock {
    lanes: Box<[LockShard]>,
    reservations: Reservations,
}

/// A guard of the keyspace lock. A thread may access slots while it holds one.
pub enum KeyspaceGuard<'g> {
    /// Shared access, concurrent with other threads and under the slots' locks.
    Shared(MutexGuard<'g, ()>),
    /// Exclusive access: no other thread accesses any slot.
    Exclusive(Vec<MutexGuard<'g, ()>>),
    /// Access for long work: no other thread accesses the reserved slots.
    Long(LongGuard<'g>),
}

/// The guard of long work: its reservation and the lock shards that it holds.
pub struct LongGuard<'g> {
    lanes: Vec<MutexGuard<'g, ()>>,
    reservations: &'g Reservations,
    claim: Reservation,
}

impl Drop for LongGuard<'_> {
    fn drop(&mut self) {
        self.lanes.clear();
        self.reservations.give_up(&self.claim);
    }
}

impl KeyspaceLock {
    /// Creates the lock for threads numbered from 0 to `threads - 1`.
    #[must_use]
    pub fn new(threads: usize) -> KeyspaceLock {
        let lanes = (0..threads.max(1)).map(|_| LockShard::default()).collect();
        KeyspaceLock { lanes, reservations: Reservations::default() }
    }

    /// The slot reservations.
    #[inline]
    #[must_use]
    pub fn reservations(&self) -> &Reservations {
        &self.reservations
    }

    /// The number of lock shards.
    #[must_use]
    pub fn threads(&self) -> usize {
        self.lanes.len()
    }

    /// Locks the shard of `thread`. That takes about 17 ns unless another thread holds the
    /// exclusive lock. With `exclusive`, takes the exclusive lock instead.
    #[inline]
    pub fn enter(&self, thread: usize, exclusive: bool) -> KeyspaceGuard<'_> {
        if exclusive {
            self.exclusive()
        } else {
            KeyspaceGuard::Shared(self.lanes[thread].0.lock())
        }
    }

    /// Takes the exclusive lock, after all reservations have ended. A thread without its own shard
    /// can access slots only this way.
    #[cold]
    pub fn exclusive(&self) -> KeyspaceGuard<'_> {
        self.exclusive_unless_reserved().unwrap_or_else(|_| {
            let waiter = self.reservations.keep_out();
            loop {
                waiter.wait();
                if let Ok(guard) = self.exclusive_unless_reserved() {
                    return guard;
                }
            }
        })
    }

    /// Like [`KeyspaceLock::exclusive`], for callers that cannot wait for reservations to end.
    ///
    /// # Errors
    /// A reservation, if there is one.
    #[cold]
    pub fn exclusive_unless_reserved(&self) -> Result<KeyspaceGuard<'_>, Reservation> {
        let (first, others) = self.lanes.split_first().expect("the lock has at least one shard");
        let first = first.0.lock();
        if let Some(reservation) = self.reservations.first() {
            return Err(reservation);
        }
        let others = others.iter().map(|lane| lane.0.lock());
        Ok(KeyspaceGuard::Exclusive(std::iter::once(first).chain(others).collect()))
    }

    /// Takes the exclusive lock, unless there is a reservation or a shard stays locked for
    /// `timeout`.
    #[cold]
    pub fn try_exclusive(&self, timeout: Duration) -> Option<KeyspaceGuard<'_>> {
        let lanes = self.lanes.iter().map(|lane| lane.0.try_lock_for(timeout));
        let lanes = lanes.collect::<Option<_>>()?;
        self.reservations.first().is_none().then_some(KeyspaceGuard::Exclusive(lanes))
    }

    /// Whether any thread holds a shard.
    pub(super) fn is_held(&self) -> bool {
        self.lanes.iter().any(|lane| lane.0.is_locked())
    }

    /// Reserves the requested slots for long work on `thread`, once no other reservation overlaps
    /// them. The first `checking` threads check for reservations after they have locked their shard
    /// and before they lock a slot. If all slots are requested, the shards of the remaining threads
    /// stay locked.
    ///
    /// # Errors
    /// The conflicting reservation, if it has lasted too long.
    #[cold]
    pub fn reserve(
        &self,
        (thread, checking): (usize, usize),
        request: &ReservationRequest<'_>,
    ) -> Result<KeyspaceGuard<'_>, Reservation> {
        debug_assert!(thread >= checking, "the barrier would wait for this thread");
        let is_all = request.extent == ReservationScope::All;
        let reservation = self.reservations.take(request)?;
        // The barrier: wait for the threads that have not seen the reservation.
        self.lanes[..checking].iter().for_each(|lane| drop(lane.0.lock()));
        let kept = if is_all { checking..self.lanes.len() } else { thread..thread + 1 };
        let lanes = self.lanes[kept].iter().map(|lane| lane.0.lock()).collect();
        Ok(KeyspaceGuard::Long(LongGuard {
            lanes,
            reservations: &self.reservations,
            claim: reservation,
        }))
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
                let (lock, inside) = (&lock, &inside);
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
