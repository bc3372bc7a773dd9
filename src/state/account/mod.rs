//! The memory account: the owner of the room below the container's limit.
//!
//! Every buffer that grows with the number of clients or the size of their data is *charged* to the
//! account at once. The `budget` thread corrects the account's *capacity* from the kernel's
//! figures. Connections follow two rules:
//!
//! - Data that can move in pieces, such as a reply on its way to a socket, moves in *portions* that
//!   shrink as the account fills. It never waits for the account, so output always drains.
//! - Data that must be whole, such as a request, needs *admission* unless it is small. While the
//!   account is *short*, connections wait in a [`queue`], and one at a time may overdraw.
//!
//! Without a limit the account is off, and nothing is charged.

mod admission;
mod precedence;
mod queue;

use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicU64, AtomicUsize};

use bytes::Bytes;
use parking_lot::Mutex;

pub use self::admission::{Admission, Holding, Need, Purpose};
pub use self::precedence::Precedence;
use self::queue::{Queue, UNUSED_MAX_IF_AWAITED, UNUSED_MAX_IF_EXHAUSTED};
use super::growth::GROWTH;
use crate::base::{CachePadded, Millis};
use crate::resp::encoder::SHARED_PUSH_MIN;

/// A request up to this size needs no admission. It exceeds one read of 16 KiB.
pub const SMALL_MAX: usize = 20 * 1024;
/// The same for a reply, however many clients there are.
const SMALL_REPLY_MIN: usize = 2 * 1024;
/// The smallest portion. A stalled connection holds about three portions.
pub const PORTION_MIN: usize = 4 * 1024;
/// An empty account has a portion of `1 / PORTIONS` of its capacity.
const PORTIONS: usize = 256;
/// The portion halves this many times as the account fills.
const HALVINGS: usize = 8;
/// It stops shrinking once every client could take this many portions from what is left.
const PORTIONS_PER_CLIENT: usize = 6;
/// See [`Balance::unqueued_max`].
const UNQUEUED_PARTS: usize = 16;
/// A client that waits for room is woken for one in this many reviews. Hundreds of them would
/// otherwise take the processor from the one that they wait for.
pub const DELAYED_REVIEW_EVERY: u64 = 10;
/// A worker reports its connections' charges once they have changed by this much in all.
const UNREPORTED_MAX: usize = 128 * 1024;

/// The account of this process, since the limit applies to the process.
pub static ACCOUNT: Account = Account {
    capacity: AtomicUsize::new(0),
    clients: AtomicUsize::new(0),
    receive_buffer: AtomicUsize::new(usize::MAX),
    refuses_clients: AtomicBool::new(false),
    reviews: AtomicU64::new(0),
    charged: CachePadded(AtomicIsize::new(0)),
    unfilled: CachePadded(AtomicUsize::new(0)),
    queue: CachePadded(Mutex::new(Queue::with_backoff())),
    uncertain: CachePadded(Mutex::new(Queue::with_backoff())),
    awaited: CachePadded(Mutex::new(Queue::new(UNUSED_MAX_IF_AWAITED))),
    precedence: CachePadded(Mutex::new(Queue::new(UNUSED_MAX_IF_EXHAUSTED))),
};

thread_local! {
    static UNREPORTED: Cell<isize> = const { Cell::new(0) };
}

#[derive(Debug)]
pub struct Account {
    /// Zero without a limit.
    capacity: AtomicUsize,
    clients: AtomicUsize,
    /// The most bytes that the kernel may buffer for one client's input.
    pub receive_buffer: AtomicUsize,
    /// The connections themselves have taken the last of the room.
    pub refuses_clients: AtomicBool,
    /// Increases whenever connections must measure their sockets and their progress again.
    pub reviews: AtomicU64,
    /// The sum of all [`Charge`]s, apart from what workers have not reported. It can be negative.
    charged: CachePadded<AtomicIsize>,
    /// The sum of all [`Unfilled`] bytes.
    unfilled: CachePadded<AtomicUsize>,
    /// The queues for each [`Need`].
    queue: CachePadded<Mutex<Queue>>,
    uncertain: CachePadded<Mutex<Queue>>,
    awaited: CachePadded<Mutex<Queue>>,
    precedence: CachePadded<Mutex<Queue>>,
}

impl Account {
    #[inline]
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.capacity.load(Relaxed) > 0
    }

    #[inline]
    #[must_use]
    pub fn charged(&self) -> usize {
        self.charged.load(Relaxed).max(0).cast_unsigned()
    }

    #[inline]
    #[must_use]
    pub fn balance(&self) -> Balance {
        let capacity = self.capacity.load(Relaxed);
        Balance {
            capacity: if capacity > 0 { capacity } else { usize::MAX },
            charged: self.charged(),
            clients: self.clients.load(Relaxed),
        }
    }

    /// The charged bytes that are in use, so that a sample of the container includes them.
    #[must_use]
    pub fn filled(&self) -> usize {
        self.charged().saturating_sub(self.unfilled.load(Relaxed))
    }

    /// Sets the capacity, or turns the account off. Passes on an overdraft that is not being used.
    pub fn correct(&self, capacity: Option<usize>, now: Millis) {
        self.capacity.store(capacity.map_or(0, |bytes| bytes.max(1)), Relaxed);
        self.clients.store(super::ClientShared::existing(), Relaxed);
        let balance = self.balance();
        // Each lapse admits more work. That is needless while begun work is being finished.
        let is_finishing = [&self.awaited, &self.precedence].iter().any(|it| it.lock().is_busy());
        if is_finishing && balance.is_exhausted() {
            self.queue.lock().renew();
        }
        for queue in self.admission_queues() {
            queue.lock().tick(now, balance);
        }
        // Precedence also applies on other nodes, which may be exhausted although this one is not.
        self.precedence.lock().tick(now, Balance { charged: balance.capacity, ..balance });
    }

    /// The number of connections that wait for admission.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.admission_queues().iter().map(|queue| queue.lock().waiting()).sum()
    }

    fn admission_queues(&self) -> [&Mutex<Queue>; 3] {
        [&self.queue, &self.uncertain, &self.awaited]
    }

    /// Reports the rest of the calling worker's charges.
    pub fn report(&self) {
        let change = UNREPORTED.take();
        if change != 0 {
            self.charged.fetch_add(change, Relaxed);
        }
        if change > 0 {
            GROWTH.add(change as u64);
        }
    }

    /// Makes a buffer that many connections will share. It is charged once, until the last of them
    /// has sent it. Each connection copies a short one, and is charged for its copy.
    #[must_use]
    pub fn share(&self, bytes: Vec<u8>) -> Bytes {
        struct Charged {
            bytes: Vec<u8>,
            _charge: Charge,
        }
        impl AsRef<[u8]> for Charged {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }
        if bytes.len() < SHARED_PUSH_MIN || !self.is_on() {
            return bytes.into();
        }
        Bytes::from_owner(Charged { _charge: Charge::new(bytes.capacity()), bytes })
    }
}

/// The state of the account at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Balance {
    /// What is charged, plus the room that is left.
    pub capacity: usize,
    pub charged: usize,
    /// The number of connections, including other nodes' gateway links.
    pub clients: usize,
}

impl Balance {
    /// Whether more is charged than is left. The other half is for admitted work to finish in.
    #[inline]
    #[must_use]
    pub fn is_short(self) -> bool {
        self.charged > self.capacity / 2
    }

    /// Whether three quarters are charged. The last one is a margin for the allocator's waste.
    #[inline]
    #[must_use]
    pub fn is_exhausted(self) -> bool {
        self.charged >= self.capacity - self.capacity / 4
    }

    /// Whether so little is charged that portions have their full size.
    #[inline]
    #[must_use]
    pub fn is_ample(self) -> bool {
        self.charged <= self.capacity / HALVINGS
    }

    /// The largest reply that needs no admission: one that all clients could get at once.
    #[must_use]
    pub fn small_reply_max(self) -> usize {
        let left = self.capacity.saturating_sub(self.charged);
        (left / self.clients.max(1)).clamp(SMALL_REPLY_MIN, SMALL_MAX)
    }

    /// The size of the largest request with one value that need not queue. Each takes a fraction of
    /// what is left below seven eighths, so any number of them stay below that mark.
    #[must_use]
    pub fn unqueued_max(self) -> usize {
        (self.capacity - self.capacity / 8).saturating_sub(self.charged) / UNQUEUED_PARTS
    }

    /// The most bytes that a connection may put into each buffer on its data's way: a power of two.
    #[inline]
    #[must_use]
    pub fn portion(self) -> usize {
        let mut bytes = self.capacity / PORTIONS;
        if !self.is_ample() {
            let halvings = self.charged / self.capacity.div_ceil(HALVINGS);
            let left = self.capacity.saturating_sub(self.charged);
            let safe_for_all = left / (PORTIONS_PER_CLIENT * self.clients.max(1));
            bytes = safe_for_all.clamp(bytes >> halvings.min(usize::BITS as usize - 1), bytes);
        }
        1 << bytes.max(PORTION_MIN).ilog2()
    }
}

/// Bytes that are charged to the account until this is dropped.
#[derive(Debug, Default)]
pub struct Charge(usize);

impl Charge {
    #[must_use]
    pub fn new(bytes: usize) -> Charge {
        ACCOUNT.charged.fetch_add(bytes.cast_signed(), Relaxed);
        Charge(bytes)
    }

    /// Changes the charge. Only a worker may call this: small changes stay in its own memory until
    /// it calls [`Account::report`].
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.0, bytes)).cast_signed();
        let unreported = UNREPORTED.get() + change;
        UNREPORTED.set(unreported);
        if unreported.unsigned_abs() >= UNREPORTED_MAX {
            ACCOUNT.report();
        }
    }
}

impl Drop for Charge {
    #[inline]
    fn drop(&mut self) {
        if self.0 > 0 {
            ACCOUNT.charged.fetch_sub(self.0.cast_signed(), Relaxed);
        }
    }
}

/// The part of a [`Charge`] that is reserved for data that does not exist yet.
#[derive(Debug, Default)]
pub struct Unfilled(usize);

impl Unfilled {
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        let bytes = bytes - bytes % UNREPORTED_MAX;
        let before = std::mem::replace(&mut self.0, bytes);
        if before != bytes {
            ACCOUNT.unfilled.fetch_add(bytes.wrapping_sub(before), Relaxed);
        }
    }
}

impl Drop for Unfilled {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The account's limits on one turn of a session.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// The turn ends once it has this much output.
    pub portion: usize,
    /// It also ends once this much is charged, because its requests may push to other clients.
    charged_max: usize,
    /// If set, the turn runs no request whose reply may copy more bytes than this.
    pub copied_max: Option<u32>,
    /// Only a reply with a certain bound counts as small, because estimates can be wrong.
    pub is_strict: bool,
    /// The turn has ended before such a request.
    pub needs_admission: bool,
    /// That request has a small estimate: see [`Need::Uncertain`].
    pub is_uncertain: bool,
}

impl Pace {
    #[inline]
    #[must_use]
    pub fn new(balance: Balance, is_admitted: bool) -> Pace {
        let portion = balance.portion();
        Pace {
            portion,
            charged_max: (balance.capacity / 2).max(balance.charged + portion),
            copied_max: (balance.is_short() && !is_admitted)
                .then(|| balance.small_reply_max() as u32),
            is_strict: balance.is_exhausted(),
            needs_admission: false,
            is_uncertain: false,
        }
    }

    #[inline]
    #[must_use]
    pub fn ends_turn(&self, output: usize) -> bool {
        output >= self.portion || ACCOUNT.charged() > self.charged_max
    }
}

#[cfg(test)]
mod tests;
