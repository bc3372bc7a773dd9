//! One connection's admission: how far its large data may grow, and its place in the queue.

use std::task::Waker;

use parking_lot::Mutex;

use super::queue::{Queue, Ticket};
use super::{ACCOUNT, Balance, SMALL_MAX};

/// The least that one admission reserves for data that may keep growing.
const RESERVED_MIN: usize = 64 * 1024;
/// It reserves at most this much for each byte that has arrived, so a client that only announces a
/// huge value delays no other.
const RESERVED_PER_BYTE: usize = 64;

/// The memory of a connection, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Holding {
    /// All its buffers, except values that it shares with the dataset or with other clients.
    pub total: usize,
    /// The data that is of no use until it is whole: requests, a transaction, replies to merge.
    pub collected: usize,
    /// The part of that data that is one argument of the request that is arriving.
    pub value: usize,
    /// What is known to be missing from that data.
    pub missing: usize,
}

impl Holding {
    #[inline]
    #[must_use]
    pub fn is_small(self) -> bool {
        self.collected + self.missing <= SMALL_MAX
    }

    /// Whether the collected data is small apart from one value.
    fn is_one_value(self) -> bool {
        self.collected <= self.value + SMALL_MAX
    }

    /// Whether the data may skip the queue, because a value of some kilobytes must not wait for all
    /// the megabytes ahead of it. Data with several values may keep growing, and would then hold
    /// its memory while it waits.
    fn is_modest(self, balance: Balance) -> bool {
        let size = (self.collected + self.missing + SMALL_MAX).max(RESERVED_MIN);
        self.is_one_value() && size <= balance.unqueued_max()
    }

    /// The bytes to reserve. A small addition covers the arguments behind a large one.
    fn wanted(self) -> usize {
        let credible = self.missing.min(self.collected.saturating_mul(RESERVED_PER_BYTE));
        let bytes = credible + SMALL_MAX;
        if self.is_one_value() { bytes } else { bytes.max(RESERVED_MIN) }
    }
}

/// What a connection will do once it is admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It will add to [`Holding::collected`].
    Collect,
    /// It will build a reply, of whose size its [`Holding`] says nothing.
    Run,
}

/// Why a connection asks for admission. Each reason has its own queue and overdraft.
#[derive(Clone, Copy, Debug)]
pub enum Need {
    Large,
    /// The reply is small unless its estimate is wrong, so it must not wait behind slow readers.
    Uncertain,
    /// A gateway's connection with [`super::Precedence`] awaits the link, which must not wait
    /// behind replies that nobody reads yet.
    Awaited,
}

/// The large work for which a connection has asked for admission.
#[derive(Debug)]
struct Work {
    ticket: Ticket,
    /// The [`Holding::total`] at which the work is done: a little more than at its start.
    done_at: usize,
    /// That total at its highest and at present, and the sum of its decreases.
    peak: usize,
    total: usize,
    released: usize,
    /// The latest [`Holding::collected`].
    collected: usize,
    /// The size to which that may grow, or zero.
    allowed: usize,
    /// The size that it was expected to reach. A larger announcement needs a new admission.
    expected: usize,
    /// The queue may know the ticket.
    has_entered: bool,
    is_waiting: bool,
}

#[derive(Debug)]
pub struct Admission<'a> {
    queue: &'a Mutex<Queue>,
    work: Option<Box<Work>>,
}

impl Default for Admission<'_> {
    fn default() -> Self {
        Admission::new(&ACCOUNT.queue)
    }
}

impl<'a> Admission<'a> {
    pub(super) fn new(queue: &'a Mutex<Queue>) -> Admission<'a> {
        Admission { queue, work: None }
    }

    #[inline]
    #[must_use]
    pub fn has_work(&self) -> bool {
        self.work.is_some()
    }

    #[inline]
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.is_waiting)
    }

    /// Whether the connection may collect more data without asking.
    #[inline]
    #[must_use]
    pub fn covers(&self, held: Holding) -> bool {
        let is_reserved = |work: &Work| {
            held.collected < work.allowed && held.collected + held.missing <= work.expected
        };
        held.is_small() || self.work.as_deref().is_some_and(is_reserved)
    }

    /// Selects the queue for [`Admission::ask`].
    pub fn select_queue(&mut self, need: Need) {
        let queue: &Mutex<Queue> = match need {
            Need::Large => &ACCOUNT.queue,
            Need::Uncertain => &ACCOUNT.uncertain,
            Need::Awaited => &ACCOUNT.awaited,
        };
        let before = std::mem::replace(&mut self.queue, queue);
        if let Some(work) = self.work.as_mut().filter(|_| !std::ptr::eq(before, queue)) {
            before.lock().leave(work.ticket);
            work.has_entered = false;
        }
    }

    /// Asks for admission. If it is not granted, `waker` reports when to ask again. `ticket` is the
    /// time and the client's ID.
    pub fn ask(
        &mut self,
        purpose: Purpose,
        held: Holding,
        balance: Balance,
        ticket: Ticket,
        waker: &Waker,
    ) -> bool {
        let work = self.work.get_or_insert_with(|| {
            Box::new(Work {
                ticket,
                done_at: held.total + balance.small_reply_max(),
                peak: held.total,
                total: held.total,
                released: 0,
                collected: held.collected,
                allowed: 0,
                expected: 0,
                has_entered: false,
                is_waiting: false,
            })
        });
        let is_modest = purpose == Purpose::Collect && held.is_modest(balance);
        let balance = Balance { charged: balance.charged + held.wanted(), ..balance };
        let must_queue = balance.is_short() && !is_modest;
        if std::mem::replace(&mut work.has_entered, must_queue) && !must_queue {
            self.queue.lock().leave(work.ticket);
        }
        work.is_waiting = must_queue && !self.queue.lock().enter(work.ticket, waker);
        !work.is_waiting
    }

    /// Reserves room for more data, after [`Admission::ask`] has succeeded.
    pub fn reserve(&mut self, held: Holding) {
        if let Some(work) = &mut self.work {
            work.collected = held.collected;
            let wanted = held.wanted();
            work.allowed = held.collected + wanted;
            work.expected = held.collected + wanted.max(held.missing);
        }
    }

    /// Gives up the reserved room, because no data arrives. The connection may still read once.
    pub fn cancel_reservation(&mut self) {
        if let Some(work) = &mut self.work {
            work.allowed = work.allowed.min(work.collected + 1);
        }
    }

    /// Follows the connection's memory, and returns the bytes that are reserved in addition.
    /// `wants_to_run` means that a request with a large reply has yet to run.
    #[inline]
    pub fn follow(&mut self, held: Holding, wants_to_run: bool) -> usize {
        let Some(work) = &mut self.work else { return 0 };
        if held.is_small() || held.collected < work.collected {
            work.allowed = 0;
        }
        work.collected = held.collected;
        work.peak = work.peak.max(held.total);
        work.is_waiting &= wants_to_run || !held.is_small();
        let reserved = work.allowed.saturating_sub(held.collected);
        work.released += std::mem::replace(&mut work.total, held.total).saturating_sub(held.total);
        // An endless pipeline may never get that low, and must not keep its place for ever.
        let has_released = held.total <= work.done_at || work.released >= 2 * work.peak;
        if has_released && work.allowed == 0 && !work.is_waiting {
            self.finish();
        }
        reserved
    }

    fn finish(&mut self) {
        if let Some(work) = self.work.take().filter(|work| work.has_entered) {
            self.queue.lock().leave(work.ticket);
        }
    }
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        self.finish();
    }
}
