//! Suspension of a running script or MIGRATE, and late locks, which a script takes while it runs.
//!
//! A suspended batch holds no lock, only a reservation ([`crate::keyspace::reservations`]). On a
//! worker it runs on a coroutine, so the worker serves other connections meanwhile. Other threads
//! block instead. Every method here returns with all of the batch's slots locked again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{CallContext, Ctx, Observers, Requirements};
use crate::base::Millis;
use crate::keyspace::{Place, Reservation, Scope, Signal, UnlockedSlots, Work};
use crate::spec::{CmdError, CmdResult};
use crate::state::Server;

/// The length of a script's first time slice, and the minimum length of later ones.
pub const TIME_SLICE: Duration = Duration::from_millis(1);
/// A time slice is at least this many times as long as it took to relock the slots.
const SLICE_PER_RELOCK: u32 = 8;
/// The cap on the measured cost of relocking, per slot.
const RELOCK_TIME_MAX: Duration = Duration::from_micros(2);
/// How often a waiting script checks whether it was killed.
pub const POLL_PERIOD: Duration = Duration::from_millis(10);

/// Blocking work for another thread.
pub type BlockingTask = Box<dyn FnOnce(&Server) + Send>;

/// The reason why a batch is suspended.
#[derive(Clone, Debug)]
pub enum Pause {
    /// Its time slice is over. It continues after the worker's other connections.
    Turn,
    /// It continues when the signal is set, or after [`POLL_PERIOD`].
    Until(Arc<Signal>),
}

/// The coroutine that a batch runs on.
pub trait Suspender {
    /// Returns control to the worker. Returns the length of the batch's next time slice.
    fn suspend(&self, pause: Pause) -> Duration;

    /// Whether [`Suspender::suspend`] has been called.
    fn has_suspended(&self) -> bool;

    /// Starts a task on a helper thread. Returns false if there is no such thread.
    fn spawn(&self, task: BlockingTask) -> bool;
}

/// The reason why a script did not get a late lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LateLockError {
    /// The script and the holder of the slot wait for each other.
    Deadlock,
    Killed,
}

/// The error for clients that need what a long script has reserved.
#[must_use]
pub fn busy_error(work: Work) -> CmdError {
    CmdError::text(if work == Work::Functions {
        "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."
    } else {
        "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
    })
}

impl Ctx<'_> {
    /// Checks that no long script blocks the whole keyspace. PING calls this, because sentinels and
    /// load balancers use PING as their health check.
    ///
    /// # Errors
    /// BUSY, if a script has held the whole keyspace for `busy-reply-threshold`.
    #[inline]
    pub fn check_keyspace_is_available(&self) -> CmdResult<()> {
        let reservations = self.server.keyspace.keyspace_lock().reservations();
        let Some(holder) = reservations.on_keyspace() else { return Ok(()) };
        let threshold = self.settings.busy_reply_threshold;
        let is_busy = holder.work != Work::Transfer && self.server.scripts.is_any_busy(threshold);
        let is_exempt = self.client.is_trusted() || self.within != CallContext::TopLevel;
        if is_busy && !is_exempt { Err(busy_error(holder.work)) } else { Ok(()) }
    }

    /// Whether the batch has used up its time slice at the time `now`.
    #[inline]
    #[must_use]
    pub fn is_slice_over(&self, now: Instant) -> bool {
        self.slice.0.is_none_or(|began| now.saturating_duration_since(began) >= self.slice.1)
    }

    /// Lets other connections run, and starts a new time slice.
    #[cold]
    pub fn yield_turn(&mut self, work: Work) {
        let (_, unlocked) = self.lock.suspend(&mut self.db, self.now, work);
        self.pause(Pause::Turn);
        self.resume(unlocked, &[]);
    }

    /// Runs a task that blocks, while the batch is suspended. Returns `None` if the task could not
    /// start, or if the process exits before it ends.
    #[cold]
    pub fn run_blocking<R: Send + 'static>(
        &mut self,
        task: impl FnOnce(&Server) -> R + Send + 'static,
    ) -> Option<R> {
        let (_, unlocked) = self.lock.suspend(&mut self.db, self.now, Work::Transfer);
        let result = Arc::new(Mutex::new(None));
        let signal = Arc::new(Signal::default());
        let output = Arc::clone(&result);
        let done = Arc::clone(&signal);
        let task: BlockingTask = Box::new(move |server: &Server| {
            let value = task(server);
            *output.lock() = Some(value);
            done.set();
        });
        match self.suspender {
            None => task(self.server),
            Some(suspender) if suspender.spawn(task) => {
                while !signal.is_set() && !self.server.scripts.are_ending() {
                    self.pause(Pause::Until(Arc::clone(&signal)));
                }
            }
            Some(_) => {}
        }
        self.resume(unlocked, &[]);
        result.lock().take()
    }

    /// Locks what a nested command needs and the batch does not hold. A wait for another script
    /// lasts while `may_wait` returns true.
    ///
    /// # Errors If the wait would deadlock, or `may_wait` has returned false. The batch then holds
    /// what it held before.
    pub fn lock_late(
        &mut self,
        needed: &Requirements,
        work: Work,
        may_wait: &dyn Fn() -> bool,
    ) -> Result<(), LateLockError> {
        let Requirements { places, whole } = needed;
        if !whole && self.db.try_lock_more(places) {
            self.refresh_observers();
            return Ok(());
        }
        let reservations = self.server.keyspace.keyspace_lock().reservations();
        let mut ticket = None;
        loop {
            let (own, unlocked) = self.lock.suspend(&mut self.db, self.now, work);
            loop {
                let blocker = match whole {
                    true => self.lock.resume_exclusively(&own).err(),
                    false => reservations.on(places.iter().copied()),
                };
                let Some(blocker) = blocker else { break };
                if ticket.is_none() {
                    let places = places.iter().copied().collect();
                    let scope = Scope { places, token: false, whole: *whole };
                    let now = Millis((self.read_unix_clock)().as_millis() as u64);
                    ticket = reservations.queue().join(scope, now, Some(&own));
                }
                if let Err(error) = self.wait_for(&own, &blocker, may_wait) {
                    self.resume(unlocked, &[]);
                    return Err(error);
                }
            }
            if self.resume(unlocked, places) {
                if *whole {
                    self.db.become_exclusive();
                }
                return Ok(());
            }
        }
    }

    /// Waits for the end of another batch's reservation, while this batch is suspended.
    fn wait_for(
        &mut self,
        own: &Reservation,
        blocker: &Reservation,
        may_wait: &dyn Fn() -> bool,
    ) -> Result<(), LateLockError> {
        let reservations = self.server.keyspace.keyspace_lock().reservations();
        let signal = reservations.begin_wait(own, blocker);
        while !signal.is_set() && may_wait() {
            self.pause(Pause::Until(Arc::clone(&signal)));
        }
        reservations.end_wait(own).map_err(|_| LateLockError::Deadlock)?;
        if signal.is_set() { Ok(()) } else { Err(LateLockError::Killed) }
    }

    /// Yields the thread to other work. The batch must be suspended.
    fn pause(&mut self, pause: Pause) {
        self.slice.0 = None;
        self.slice.1 = match (self.suspender, pause) {
            (Some(suspender), pause) => suspender.suspend(pause),
            (None, Pause::Turn) => TIME_SLICE,
            (None, Pause::Until(signal)) => {
                signal.wait_for(POLL_PERIOD);
                TIME_SLICE
            }
        };
    }

    /// Locks the batch's slots again, and `more` unless one of those is reserved. Returns whether
    /// the batch got `more`.
    fn resume(&mut self, unlocked: UnlockedSlots, more: &[Place]) -> bool {
        self.lock.resume();
        let before = (self.read_clock)();
        let has_more = self.db.relock(unlocked, more);
        if self.slice.0.is_none() {
            let now = (self.read_clock)();
            // Cap the measured cost, because it may include time spent waiting for a contended
            // lock.
            let cost = (now - before).min(RELOCK_TIME_MAX * self.db.slot_count() as u32);
            self.slice = (Some(now), self.slice.1.max(cost * SLICE_PER_RELOCK));
        }
        self.refresh_observers();
        has_more
    }

    /// Adds the observers that have registered since the batch began. One of them may watch, track
    /// or block on a key in a slot that was locked late.
    fn refresh_observers(&mut self) {
        self.observers |= Observers::of(self.server, self.settings).difference(Observers::LOGGED);
    }
}
