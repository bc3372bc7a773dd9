//! Fairness for requests that wait for reservations.
//!
//! Overlapping long scripts could keep a slot, or some part of the keyspace, reserved forever. So a
//! request that meets a reservation takes a [`Ticket`]. Once it has waited for [`GRACE`], a script
//! that came later and overlaps it does not start. That ends when the request has run, or when a
//! reservation in its way has become so old that it may never end. Ordinary commands are never held
//! back, because they leave no reservation.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::{Callback, Reservation, Reservations, Scope};
use crate::base::Millis;

/// How long a request waits before it holds scripts back. Most reservations are shorter, and strict
/// ordering among their waiters would only cost throughput.
pub(super) const GRACE: Millis = Millis(10);
/// How long a request holds scripts back once nothing is in its way. The time is limited because
/// the request's thread may be too busy to run it.
pub(super) const TIME_TO_RUN: Millis = Millis(200);
/// The maximum number of waiters, except for those that need the whole keyspace. Each script that
/// starts compares itself with all waiters. A request that finds the queue full tries again when
/// its blocker ends.
pub(super) const WAITERS_MAX: usize = 128;

struct Waiter {
    id: u64,
    scope: Scope,
    since: Millis,
    /// The waiter's own reservation, if it is a suspended script.
    own: Option<u64>,
    /// When a script first found nothing in the waiter's way.
    unblocked: Option<Millis>,
    /// The callbacks to run when the waiter leaves.
    callbacks: Vec<Callback>,
}

#[derive(Default)]
struct Waiters {
    /// Oldest first.
    list: Vec<Waiter>,
    latest: u64,
}

/// The requests that wait for reservations, in the order of their arrival.
#[derive(Default)]
pub struct WaitQueue {
    count: AtomicUsize,
    waiters: Mutex<Waiters>,
}

/// A place in the [`WaitQueue`]. Dropping it leaves the queue.
pub struct Ticket {
    queue: Arc<WaitQueue>,
    id: u64,
}

/// A waiter that must run before a script may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Precedence {
    id: u64,
    /// When the script should check again, unless the waiter leaves earlier.
    pub until: Millis,
}

impl WaitQueue {
    /// Whether any request waits. This is one atomic load.
    #[inline]
    #[must_use]
    pub fn any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Enqueues a request that has needed `scope` since the given time, unless the queue is full.
    /// `own` is the reservation that the request holds already.
    #[must_use]
    pub fn join(
        self: &Arc<Self>,
        scope: Scope,
        since: Millis,
        own: Option<&Reservation>,
    ) -> Option<Ticket> {
        let mut waiters = self.waiters.lock();
        if waiters.list.len() >= WAITERS_MAX && !scope.whole {
            return None;
        }
        waiters.latest += 1;
        let id = waiters.latest;
        let own = own.map(|own| own.id);
        waiters.list.push(Waiter { id, scope, since, own, unblocked: None, callbacks: Vec::new() });
        self.count.store(waiters.list.len(), Ordering::Relaxed);
        Some(Ticket { queue: Arc::clone(self), id })
    }

    /// Registers a callback for when a waiter leaves. Returns false if it has already left.
    #[must_use]
    pub fn notify_on_leave(&self, precedence: &Precedence, callback: Callback) -> bool {
        let mut waiters = self.waiters.lock();
        let waiter = waiters.list.iter_mut().find(|waiter| waiter.id == precedence.id);
        waiter.map(|waiter| waiter.callbacks.push(callback)).is_some()
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut waiters = self.queue.waiters.lock();
        let Ok(at) = waiters.list.binary_search_by_key(&self.id, |waiter| waiter.id) else {
            return;
        };
        let left = waiters.list.remove(at);
        self.queue.count.store(waiters.list.len(), Ordering::Relaxed);
        drop(waiters);
        left.callbacks.into_iter().for_each(|callback| callback());
    }
}

impl Reservations {
    /// The waiter that must run before a script that needs `scope` may start, if there is one.
    /// `ticket` is the script's own. A reservation older than `limit` might never end, so the
    /// requests that wait for it hold no script back.
    #[cold]
    #[must_use]
    pub fn precedence(
        &self,
        scope: &Scope,
        ticket: Option<&Ticket>,
        (now, limit): (Millis, Millis),
    ) -> Option<Precedence> {
        let mut waiters = self.queue.waiters.lock();
        let inner = self.inner.lock();
        let is_older = |waiter: &Waiter| ticket.is_none_or(|ticket| waiter.id < ticket.id);
        // Wait behind the newest waiter, so that scripts form a chain and wake one at a time.
        waiters.list.iter_mut().rev().find_map(|waiter| {
            if !is_older(waiter) || now.since(waiter.since) < GRACE || !waiter.scope.overlaps(scope)
            {
                return None;
            }
            let blockers = inner.entries.iter().filter(|entry| {
                Some(entry.reservation.id) != waiter.own && entry.scope.overlaps(&waiter.scope)
            });
            let until = match blockers.map(|entry| entry.reservation.since).min() {
                Some(oldest) => {
                    waiter.unblocked = None;
                    Millis(oldest.0.saturating_add(limit.0))
                }
                None => *waiter.unblocked.get_or_insert(now) + TIME_TO_RUN,
            };
            let precedence = Precedence { id: waiter.id, until: until.min(now + TIME_TO_RUN) };
            (now < until).then_some(precedence)
        })
    }
}
