//! Slot reservations ([`Reservation`]) for long work, such as a script that runs for seconds.
//!
//! Threads that serve other clients must not block on the locks of such slots, so the slots are
//! reserved before they are locked. A thread that checks for reservations does so while it holds
//! its shard of the keyspace lock, before it takes any slot lock. The reserving thread publishes
//! the reservation, then acquires and releases each of those shards once. After this barrier, every
//! thread that missed the reservation has finished, and every later one sees it and backs off.
//!
//! A thread that does not check for reservations blocks on the slot's lock, and holds no other slot
//! lock meanwhile.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::keyspace::Place;
use crate::base::Millis;

/// How long a new reservation yields to the waiters that the end of another one has woken.
const YIELD_FOR: Duration = Duration::from_millis(5);
/// How often it yields to threads that wait until there are no reservations, which could otherwise
/// starve.
const YIELDS_MAX: u32 = 50;
/// The interval at which a blocked request checks whether to give up.
const POLL_PERIOD: Duration = Duration::from_millis(50);

/// The scope of a reservation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReservationScope {
    Places(Vec<Place>),
    /// Every slot of every database.
    All,
}

impl ReservationScope {
    #[must_use]
    pub fn has(&self, place: Place) -> bool {
        match self {
            ReservationScope::Places(places) => places.contains(&place),
            ReservationScope::All => true,
        }
    }

    fn overlaps(&self, other: &ReservationScope) -> bool {
        match (self, other) {
            (ReservationScope::Places(places), other) => {
                places.iter().any(|&place| other.has(place))
            }
            (ReservationScope::All, ReservationScope::Places(places)) => !places.is_empty(),
            (ReservationScope::All, ReservationScope::All) => true,
        }
    }
}

/// The kind of work that holds a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    Scripts,
    /// Functions share one interpreter, which is in use for the duration.
    Functions,
    /// A transfer of keys to another node. It has its own timeout, so other requests wait for its
    /// end.
    Transfer,
}

/// A slot reservation, as other threads see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reservation {
    id: u64,
    /// When the reservation began.
    pub since: Millis,
    pub work: Work,
}

/// A request for a reservation.
pub struct ReservationRequest<'w> {
    pub extent: ReservationScope,
    pub work: Work,
    pub now: &'w dyn Fn() -> Millis,
    /// Whether to give up waiting for a conflicting reservation that began at the given time.
    pub is_too_long: &'w dyn Fn(Millis) -> bool,
}

type Callback = Box<dyn FnOnce() + Send>;

struct Entry {
    claim: Reservation,
    extent: ReservationScope,
    /// The callbacks to run when the reservation ends.
    waiting: Vec<Callback>,
}

#[derive(Default)]
struct Inner {
    entries: Vec<Entry>,
    latest: u64,
    /// The number of threads that wait until there are no reservations.
    exclusive_waiters: usize,
    /// The number of waiters that were notified of an end and have not retried yet.
    returning: usize,
}

/// The table of active slot reservations.
#[derive(Default)]
pub struct Reservations {
    count: AtomicUsize,
    inner: Mutex<Inner>,
    changed: Condvar,
}

impl Reservations {
    /// Whether any reservation exists. This is one atomic load.
    #[inline]
    #[must_use]
    pub fn any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// A reservation that covers one of these slots.
    #[cold]
    #[must_use]
    pub fn on(&self, mut places: impl Iterator<Item = Place>) -> Option<Reservation> {
        let inner = self.inner.lock();
        let has = |place| inner.entries.iter().find(|entry| entry.extent.has(place));
        places.find_map(has).map(|entry| entry.claim)
    }

    /// Whether a slot is reserved.
    #[inline]
    #[must_use]
    pub fn has(&self, place: Place) -> bool {
        self.any() && self.on(std::iter::once(place)).is_some()
    }

    /// The oldest reservation.
    #[must_use]
    pub fn first(&self) -> Option<Reservation> {
        self.find(|_, _| true)
    }

    /// The reservation whose holder may be using the interpreter of the functions.
    #[must_use]
    pub fn on_functions(&self) -> Option<Reservation> {
        // A reservation of all slots may call functions too.
        self.find(|reservation, extent| {
            reservation.work == Work::Functions || *extent == ReservationScope::All
        })
    }

    fn find(
        &self,
        wanted: impl Fn(&Reservation, &ReservationScope) -> bool,
    ) -> Option<Reservation> {
        if !self.any() {
            return None;
        }
        let inner = self.inner.lock();
        let found = inner.entries.iter().find(|entry| wanted(&entry.claim, &entry.extent));
        found.map(|entry| entry.claim)
    }

    /// Registers a callback for the end of a reservation. Returns false if it has already ended.
    #[must_use]
    pub fn notify_on_end(&self, reservation: &Reservation, callback: Callback) -> bool {
        let mut inner = self.inner.lock();
        let entry = inner.entries.iter_mut().find(|entry| entry.claim.id == reservation.id);
        entry.map(|entry| entry.waiting.push(callback)).is_some()
    }

    /// Records that a notified waiter has retried.
    pub fn record_retry(&self) {
        let mut inner = self.inner.lock();
        inner.returning = inner.returning.saturating_sub(1);
        if inner.returning == 0 {
            self.changed.notify_all();
        }
    }

    /// Waits until no other reservation overlaps the requested slots, and reserves them.
    ///
    /// # Errors
    /// The conflicting reservation, if it has lasted too long according to
    /// [`ReservationRequest::is_too_long`].
    pub(super) fn take(
        &self,
        request: &ReservationRequest<'_>,
    ) -> Result<Reservation, Reservation> {
        let (mut inner, mut yields) = (self.inner.lock(), 0);
        loop {
            let taken = inner.entries.iter().find(|entry| entry.extent.overlaps(&request.extent));
            if let Some(reservation) = taken.map(|entry| entry.claim) {
                if reservation.work != Work::Transfer && (request.is_too_long)(reservation.since) {
                    return Err(reservation);
                }
                self.changed.wait_for(&mut inner, POLL_PERIOD);
            } else if inner.exclusive_waiters > 0 && yields < YIELDS_MAX {
                self.changed.wait_for(&mut inner, YIELD_FOR);
                yields += 1;
            } else if inner.returning > 0 {
                if self.changed.wait_for(&mut inner, YIELD_FOR).timed_out() {
                    inner.returning = 0; // the waiters did not retry in time
                }
            } else {
                break;
            }
        }
        inner.latest += 1;
        let since = (request.now)();
        let reservation = Reservation { id: inner.latest, since, work: request.work };
        let extent = request.extent.clone();
        inner.entries.push(Entry { claim: reservation, extent, waiting: Vec::new() });
        self.count.store(inner.entries.len(), Ordering::Relaxed);
        Ok(reservation)
    }

    pub(super) fn give_up(&self, reservation: &Reservation) {
        let mut inner = self.inner.lock();
        let at = inner.entries.iter().position(|entry| entry.claim.id == reservation.id);
        let entry = inner.entries.remove(at.expect("a reservation ends once"));
        self.count.store(inner.entries.len(), Ordering::Relaxed);
        inner.returning += entry.waiting.len();
        self.changed.notify_all();
        drop(inner);
        entry.waiting.into_iter().for_each(|callback| callback());
    }

    /// Makes new reservations yield for a bounded time, while the returned guard exists.
    pub(super) fn keep_out(&self) -> ExclusiveWaiter<'_> {
        self.inner.lock().exclusive_waiters += 1;
        ExclusiveWaiter(self)
    }
}

/// The guard of a thread that waits until there are no reservations; see
/// [`Reservations::keep_out`].
pub(super) struct ExclusiveWaiter<'c>(&'c Reservations);

impl ExclusiveWaiter<'_> {
    /// Blocks until there are no reservations.
    pub(super) fn wait(&self) {
        let mut inner = self.0.inner.lock();
        while !inner.entries.is_empty() {
            self.0.changed.wait(&mut inner);
        }
    }
}

impl Drop for ExclusiveWaiter<'_> {
    fn drop(&mut self) {
        self.0.inner.lock().exclusive_waiters -= 1;
        self.0.changed.notify_all();
    }
}
