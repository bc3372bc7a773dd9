//! Slot reservations ([`Reservation`]): what a suspended script or MIGRATE holds instead of locks.
//!
//! A batch reserves only what it has locked, and then unlocks it. Every other thread checks for a
//! reservation *after* it has locked a slot, so none can miss one. It then unlocks the slot and
//! leaves it alone. The same check before locking only saves time.
//!
//! The table also records which suspended script waits for which, and finds deadlocks among them.
//! [`queue`] keeps new scripts from starving a request that waits.

mod queue;
mod signal;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
pub use queue::{Precedence, Ticket, WaitQueue};
pub use signal::Signal;

use super::keyspace::Place;
use crate::base::{Millis, Slot};

/// The part of the keyspace that a batch holds or needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    pub places: BTreeSet<Place>,
    /// The script token; see [`super::BatchLock::take_token`].
    pub token: bool,
    /// Every slot of every database, and the token.
    pub whole: bool,
}

impl Scope {
    /// The whole keyspace.
    pub const WHOLE: Scope = Scope { places: BTreeSet::new(), token: true, whole: true };

    fn has(&self, place: Place) -> bool {
        self.whole || self.places.contains(&place)
    }

    /// Whether two scopes conflict. The whole keyspace overlaps even an empty scope: the exclusive
    /// lock waits for every script.
    fn overlaps(&self, other: &Scope) -> bool {
        self.whole
            || other.whole
            || (self.token && other.token)
            || !self.places.is_disjoint(&other.places)
    }
}

/// The kind of work that holds a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    Scripts,
    Functions,
    /// A transfer of keys to another node. It has its own timeout, so other requests wait for its
    /// end.
    Transfer,
}

/// A slot reservation, as other threads see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reservation {
    id: u64,
    /// When the holder's batch began.
    pub since: Millis,
    pub work: Work,
}

/// The error of a wait that could never end. The script that gets it must not keep waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadlock;

type Callback = Box<dyn FnOnce() + Send>;

struct Entry {
    reservation: Reservation,
    /// The holder's lane of the keyspace lock.
    lane: usize,
    scope: Scope,
    /// The memory of the keys in its slots.
    bytes: u64,
    /// The callbacks to run when the reservation ends.
    callbacks: Vec<Callback>,
    /// The reservation that the holder waits for, and the signal that wakes the holder.
    waits_for: Option<(u64, Arc<Signal>)>,
    /// The holder's wait was ended to resolve a deadlock.
    is_victim: bool,
}

#[derive(Default)]
struct Inner {
    /// In the order of their IDs.
    entries: Vec<Entry>,
    latest: u64,
}

impl Inner {
    fn position(&self, id: u64) -> Option<usize> {
        self.entries.iter().position(|entry| entry.reservation.id == id)
    }

    fn entry(&mut self, own: &Reservation) -> &mut Entry {
        let at = self.position(own.id).expect("the holder has not ended its reservation");
        &mut self.entries[at]
    }

    /// The positions of the entries in the cycle that a wait of `own` for `blocker` would close.
    /// Each entry waits for at most one other, and the table has no cycle yet.
    fn cycle(&self, own: u64, blocker: u64) -> Option<Vec<usize>> {
        let mut members = vec![self.position(own)?];
        let mut next = blocker;
        while next != own {
            let at = self.position(next)?;
            members.push(at);
            next = self.entries[at].waits_for.as_ref()?.0;
        }
        Some(members)
    }
}

/// The table of active slot reservations.
pub struct Reservations {
    count: AtomicUsize,
    /// Whether the whole keyspace is reserved.
    is_whole: AtomicBool,
    /// For each slot number, the number of databases in which it is reserved. Requests on other
    /// slots therefore never lock the table.
    per_slot: Box<[AtomicU16]>,
    inner: Mutex<Inner>,
    emptied: Condvar,
    queue: Arc<WaitQueue>,
}

impl Default for Reservations {
    fn default() -> Reservations {
        Reservations {
            count: AtomicUsize::new(0),
            is_whole: AtomicBool::new(false),
            per_slot: (0..Slot::COUNT).map(|_| AtomicU16::new(0)).collect(),
            inner: Mutex::default(),
            emptied: Condvar::new(),
            queue: Arc::default(),
        }
    }
}

impl Reservations {
    /// Whether any reservation exists. This is one atomic load.
    #[inline]
    #[must_use]
    pub fn any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// The queue of the requests that wait for reservations.
    #[inline]
    #[must_use]
    pub fn queue(&self) -> &Arc<WaitQueue> {
        &self.queue
    }

    /// A reservation that covers one of these slots.
    #[cold]
    #[must_use]
    pub fn on(&self, places: impl Iterator<Item = Place>) -> Option<Reservation> {
        let is_whole = self.is_whole.load(Ordering::Relaxed);
        let is_counted =
            |place: &Place| self.per_slot[place.slot.index()].load(Ordering::Relaxed) > 0;
        let mut candidates = places.filter(|place| is_whole || is_counted(place));
        candidates.find_map(|place| self.find(|entry| entry.scope.has(place)))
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
        self.find(|_| true)
    }

    /// The oldest reservation other than `own`.
    pub(super) fn first_except(&self, own: &Reservation) -> Option<Reservation> {
        self.find(|entry| entry.reservation.id != own.id)
    }

    /// The reservation of the script token.
    #[must_use]
    pub fn on_token(&self) -> Option<Reservation> {
        self.find(|entry| entry.scope.token)
    }

    /// The reservation of the whole keyspace.
    #[inline]
    #[must_use]
    pub fn on_keyspace(&self) -> Option<Reservation> {
        let is_whole = self.is_whole.load(Ordering::Relaxed);
        is_whole.then(|| self.find(|entry| entry.scope.whole)).flatten()
    }

    /// The newest reservation of the thread with this lane, if that thread has `max` of them.
    #[must_use]
    pub fn at_limit(&self, lane: usize, max: usize) -> Option<Reservation> {
        if self.count.load(Ordering::Relaxed) < max {
            return None;
        }
        let inner = self.inner.lock();
        let entry = inner.entries.iter().filter(|entry| entry.lane == lane).nth(max - 1);
        entry.map(|entry| entry.reservation)
    }

    /// The largest reservation, if the keys in all reserved slots take more than `bytes`.
    #[must_use]
    pub fn exceeding(&self, bytes: u64) -> Option<Reservation> {
        let inner = self.any().then(|| self.inner.lock())?;
        let total: u64 = inner.entries.iter().map(|entry| entry.bytes).sum();
        let largest = inner.entries.iter().max_by_key(|entry| entry.bytes);
        largest.filter(|_| total > bytes).map(|entry| entry.reservation)
    }

    /// Records the memory of the keys in a reservation's slots.
    pub(super) fn record_bytes(&self, own: &Reservation, bytes: u64) {
        self.inner.lock().entry(own).bytes = bytes;
    }

    fn find(&self, wanted: impl Fn(&Entry) -> bool) -> Option<Reservation> {
        if !self.any() {
            return None;
        }
        self.inner.lock().entries.iter().find(|entry| wanted(entry)).map(|entry| entry.reservation)
    }

    /// Registers a callback for the end of a reservation. Returns false if it has already ended.
    #[must_use]
    pub fn notify_on_end(&self, reservation: &Reservation, callback: Callback) -> bool {
        let mut inner = self.inner.lock();
        let at = inner.position(reservation.id);
        at.map(|at| inner.entries[at].callbacks.push(callback)).is_some()
    }

    /// Begins an empty reservation for the thread with this lane.
    pub(super) fn begin(&self, lane: usize, since: Millis, work: Work) -> Reservation {
        let mut inner = self.inner.lock();
        inner.latest += 1;
        let reservation = Reservation { id: inner.latest, since, work };
        inner.entries.push(Entry {
            reservation,
            lane,
            scope: Scope::default(),
            bytes: 0,
            callbacks: Vec::new(),
            waits_for: None,
            is_victim: false,
        });
        self.count.store(inner.entries.len(), Ordering::Relaxed);
        reservation
    }

    /// Adds to a reservation, and records its kind of work. The caller holds the locks of `more`.
    pub(super) fn extend(&self, own: &Reservation, more: Scope) {
        let mut inner = self.inner.lock();
        let entry = inner.entry(own);
        entry.reservation.work = own.work;
        entry.scope.token |= more.token;
        entry.scope.whole |= more.whole;
        for place in more.places {
            if entry.scope.places.insert(place) {
                self.per_slot[place.slot.index()].fetch_add(1, Ordering::Relaxed);
            }
        }
        if more.whole {
            self.is_whole.store(true, Ordering::Relaxed);
        }
    }

    /// Ends a reservation, and wakes the scripts and connections that wait for it.
    pub(super) fn end(&self, own: &Reservation) {
        let mut inner = self.inner.lock();
        let at = inner.position(own.id).expect("a reservation ends once");
        let ended = inner.entries.remove(at);
        for place in &ended.scope.places {
            self.per_slot[place.slot.index()].fetch_sub(1, Ordering::Relaxed);
        }
        if ended.scope.whole {
            self.is_whole.store(false, Ordering::Relaxed);
        }
        self.count.store(inner.entries.len(), Ordering::Relaxed);
        for entry in &mut inner.entries {
            if let Some((_, signal)) = entry.waits_for.take_if(|(id, _)| *id == own.id) {
                signal.set();
            }
        }
        if inner.entries.is_empty() {
            self.emptied.notify_all();
        }
        drop(inner);
        ended.callbacks.into_iter().for_each(|callback| callback());
    }

    /// Records that the holder of `own` waits for `blocker`. The signal is set when the wait is
    /// over; the caller must then call [`Reservations::end_wait`].
    ///
    /// If the wait closes a cycle, one script in it that lacks the token is the victim: preferably
    /// the caller. There is only one token, so every cycle has such a script.
    #[must_use]
    pub fn begin_wait(&self, own: &Reservation, blocker: &Reservation) -> Arc<Signal> {
        let mut inner = self.inner.lock();
        let signal = Arc::new(Signal::default());
        if inner.position(blocker.id).is_none() {
            signal.set();
            return signal;
        }
        let cycle = inner.cycle(own.id, blocker.id).unwrap_or_default();
        inner.entry(own).waits_for = Some((blocker.id, Arc::clone(&signal)));
        if let Some(at) = cycle.into_iter().min_by_key(|&at| inner.entries[at].scope.token) {
            let victim = &mut inner.entries[at];
            victim.is_victim = true;
            victim.waits_for.take().into_iter().for_each(|(_, signal)| signal.set());
        }
        signal
    }

    /// Ends the wait of the holder of `own`, whether or not its signal was set.
    ///
    /// # Errors
    /// If the holder was chosen as the victim of a deadlock.
    pub fn end_wait(&self, own: &Reservation) -> Result<(), Deadlock> {
        let mut inner = self.inner.lock();
        let entry = inner.entry(own);
        entry.waits_for = None;
        if std::mem::take(&mut entry.is_victim) { Err(Deadlock) } else { Ok(()) }
    }

    /// Blocks until there are no reservations. Returns false after `timeout`.
    pub(super) fn wait_until_empty(&self, timeout: Duration) -> bool {
        let mut inner = self.inner.lock();
        inner.entries.is_empty() || !self.emptied.wait_for(&mut inner, timeout).timed_out()
    }
}
