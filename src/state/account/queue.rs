//! The queue of connections that wait for admission, and the right to overdraw, without I/O.
//!
//! The oldest ticket goes first. A connection keeps its ticket until its work is done, so a large
//! transaction finishes, and releases its memory, before the next one grows. But old tickets may
//! belong to a crowd of stalled clients. So whenever one wastes its turn, the newest tickets go
//! first for as long.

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
}

impl Queue {
    pub const fn new(unused_max_if_exhausted: Millis) -> Queue {
        Queue {
            waiters: BTreeMap::new(),
            overdraft: None,
            newest_first_until: None,
            now: Millis::ZERO,
            unused_max_if_exhausted,
        }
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
        let Some((_, used_at)) = &mut self.overdraft else { return };
        let unused_max =
            if balance.is_exhausted() { self.unused_max_if_exhausted } else { UNUSED_MAX };
        let is_wasted = now.since(*used_at.get_or_insert(now)) >= unused_max;
        if is_wasted {
            self.newest_first_until = self.newest_first_until.is_none().then(|| now + unused_max);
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
