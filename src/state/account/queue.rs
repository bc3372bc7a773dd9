//! The queue of connections that wait for admission, and the right to overdraw, without I/O.
//!
//! The oldest ticket goes first. A connection keeps its ticket until its work is done, so a large
//! transaction finishes, and releases its memory, before the next one grows. But old tickets may
//! belong to a crowd of stalled clients. So whenever one wastes its turn, the newest tickets go
//! first for as long.
//!
//! Each lapse admits another request beside an unfinished one. In an exhausted account, lapses back
//! off exponentially while the charges grow, so they settle at the rate at which memory is freed.

use std::collections::BTreeMap;
use std::task::Waker;

use super::Balance;
use crate::base::Millis;

/// A connection that has not used its right to overdraw for this long loses it. It may be waiting
/// for its client or for another node, which may in turn be waiting for this node.
pub(super) const UNUSED_MAX: Millis = Millis(20);
/// The same in an exhausted account. Stalled clients are closed before a few such turns add up.
pub(super) const UNUSED_MAX_IF_EXHAUSTED: Millis = Millis(1000);
/// The same for an awaited link. It is shorter than the precedence of the next link's gateway.
pub(super) const UNUSED_MAX_IF_AWAITED: Millis = Millis(250);
/// The time until a lapse doubles at most this often.
const DOUBLINGS_MAX: u32 = 5;

/// When a connection first asked for admission, and its client ID.
pub(super) type Ticket = (Millis, u64);

#[derive(Debug)]
pub(super) struct Queue {
    /// Empty unless a connection may overdraw.
    waiters: BTreeMap<Ticket, Waker>,
    /// The connection that may overdraw, and the first tick after it last did.
    overdraft: Option<(Ticket, Option<Millis>)>,
    newest_first_until: Option<Millis>,
    /// The time of the latest tick.
    now: Millis,
    unused_max_if_exhausted: Millis,
    backoff: Option<Backoff>,
}

/// The lapses since the account became exhausted.
#[derive(Debug, Default)]
struct Backoff {
    doublings: u32,
    /// The highest charge at one of them.
    charged_max: Option<usize>,
}

impl Backoff {
    fn note_lapse(&mut self, charged: usize) {
        if self.charged_max.is_some_and(|before| charged > before) {
            self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
        }
        self.charged_max = self.charged_max.max(Some(charged));
    }
}

impl Queue {
    pub const fn new(unused_max_if_exhausted: Millis) -> Queue {
        Queue {
            waiters: BTreeMap::new(),
            overdraft: None,
            newest_first_until: None,
            now: Millis::ZERO,
            unused_max_if_exhausted,
            backoff: None,
        }
    }

    /// The queue for admission. The queues that break cycles between nodes must not back off.
    pub const fn with_backoff() -> Queue {
        let mut queue = Queue::new(UNUSED_MAX_IF_EXHAUSTED);
        queue.backoff = Some(Backoff { doublings: 0, charged_max: None });
        queue
    }

    pub fn waiting(&self) -> usize {
        self.waiters.len()
    }

    /// Whether the connection may overdraw now. Otherwise `waker` reports when it may.
    pub fn enter(&mut self, ticket: Ticket, waker: &Waker) -> bool {
        debug_assert!(self.overdraft.is_some() || self.waiters.is_empty(), "one may always run");
        let may_overdraw = self.overdraft.is_none_or(|(holder, _)| holder == ticket);
        if may_overdraw {
            self.overdraft = Some((ticket, None));
        } else {
            self.waiters.insert(ticket, waker.clone());
        }
        may_overdraw
    }

    pub fn may_overdraw(&self, ticket: Ticket) -> bool {
        self.overdraft.is_some_and(|(holder, _)| holder == ticket)
    }

    pub fn is_busy(&self) -> bool {
        self.overdraft.is_some()
    }

    /// Keeps the right to overdraw from lapsing, as if its holder had just used it.
    pub fn renew(&mut self) {
        if let Some((_, used_at)) = &mut self.overdraft {
            *used_at = None;
        }
    }

    pub fn leave(&mut self, ticket: Ticket) {
        self.waiters.remove(&ticket);
        if self.may_overdraw(ticket) {
            self.pass_on();
        }
    }

    pub fn tick(&mut self, now: Millis, balance: Balance) {
        self.now = now;
        if let Some(backoff) = self.backoff.as_mut().filter(|_| !balance.is_exhausted()) {
            *backoff = Backoff::default();
        }
        let Some((_, used_at)) = &mut self.overdraft else { return };
        let doublings = self.backoff.as_ref().map_or(0, |backoff| backoff.doublings);
        let unused_max = match balance.is_exhausted() {
            true => Millis(self.unused_max_if_exhausted.0 << doublings),
            false => UNUSED_MAX,
        };
        let is_wasted = now.since(*used_at.get_or_insert(now)) >= unused_max;
        if is_wasted {
            self.newest_first_until = self.newest_first_until.is_none().then(|| now + unused_max);
            if let Some(backoff) = self.backoff.as_mut().filter(|_| balance.is_exhausted()) {
                backoff.note_lapse(balance.charged);
            }
        }
        if is_wasted || !balance.is_short() {
            self.pass_on();
        }
    }

    fn pass_on(&mut self) {
        self.newest_first_until.take_if(|until| *until < self.now);
        let next = match self.newest_first_until {
            Some(_) => self.waiters.pop_last(),
            None => self.waiters.pop_first(),
        };
        self.overdraft = next.map(|(ticket, waker)| {
            waker.wake();
            (ticket, None)
        });
    }
}
