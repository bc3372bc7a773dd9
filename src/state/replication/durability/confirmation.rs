//! The durability tracker's part in confirmed replies: tenures and shared barriers.

use std::sync::atomic::Ordering;

use super::{Durability, Requirement, Tenure};

impl Durability {
    /// The current tenure (the period since the latest demotion). It changes only under the
    /// exclusive lock.
    #[must_use]
    pub fn tenure(&self) -> Tenure {
        self.read_index.tenure()
    }

    /// Starts the next tenure. Clients with IDs below `next_client` connected in an earlier one.
    pub fn end_tenure(&self, next_client: u64) {
        self.first_client_of_tenure.store(next_client, Ordering::SeqCst);
        self.read_index.end_tenure();
    }

    /// Publishes whether sentinels may advertise this server as the primary.
    pub fn set_advertised(&self, is_advertised: bool, next_client: impl FnOnce() -> u64) {
        let first = &self.first_client_not_misled;
        if is_advertised != (first.load(Ordering::SeqCst) == u64::MAX) {
            first.store(if is_advertised { u64::MAX } else { next_client() }, Ordering::SeqCst);
        }
    }

    /// Whether this client connected while this server was the primary, or was advertised as such.
    #[must_use]
    pub fn expects_primary(&self, client: u64) -> bool {
        client < self.first_client_of_tenure.load(Ordering::SeqCst)
            || client < self.first_client_not_misled.load(Ordering::SeqCst)
    }

    #[must_use]
    pub fn can_confirm_reads(&self) -> bool {
        self.read_index.can_confirm_reads()
    }

    /// Publishes whether reads can be confirmed. When that ends, the waiting reads fail.
    pub fn set_can_confirm_reads(&self, can_confirm: bool) {
        if self.read_index.set_can_confirm_reads(can_confirm) {
            self.recheck();
        }
    }

    /// Whether `need` can no longer be met.
    #[must_use]
    pub fn has_failed(&self, need: &Requirement) -> bool {
        self.read_index.has_failed(need.tenure, need.is_linearizable)
    }

    /// Asks a worker's task to append a barrier for `offset`. The task runs after the connections
    /// that are ready, so they all share it. Returns false if the worker has no such task.
    #[must_use]
    pub fn share_barrier(&self, worker: usize, offset: u64) -> bool {
        let Some(queue) = self.queues.get(worker) else { return false };
        let mut queue = queue.lock();
        let Some(waker) = &queue.waker else { return false };
        let waker = queue.barrier.is_none().then(|| waker.clone());
        queue.barrier = queue.barrier.max(Some(offset));
        drop(queue);
        if let Some(waker) = waker {
            waker.wake();
        }
        true
    }
}
