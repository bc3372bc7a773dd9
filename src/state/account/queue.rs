//! The queue of connections that wait for admission, and the right to overdraw, without I/O.
//!
//! The oldest ticket goes first. A connection keeps its ticket until its work is done, so a large
//! transaction finishes, and releases its memory, before the next one grows.

use std::collections::BTreeMap;
use std::task::Waker;

use super::Balance;
use crate::base::Millis;

/// A connection that has not used its right to overdraw for this long loses it. It may be waiting
/// for its client or for another node, which may in turn be waiting for this node.
pub(super) const UNUSED_MAX: Millis = Millis(20);
/// The same in an exhausted account. In this time, stalled clients are closed.
pub(super) const UNUSED_MAX_IF_EXHAUSTED: Millis = Millis(1000);

/// When a connection first asked for admission, and its client ID.
pub(super) type Ticket = (Millis, u64);

#[derive(Debug)]
pub(super) struct Queue {
    /// Empty unless a connection may overdraw.
    waiters: BTreeMap<Ticket, Waker>,
    /// The connection that may overdraw, and the first tick after it last did.
    overdraft: Option<(Ticket, Option<Millis>)>,
}

impl Queue {
    pub const fn new() -> Queue {
        Queue { waiters: BTreeMap::new(), overdraft: None }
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

    pub fn leave(&mut self, ticket: Ticket) {
        self.waiters.remove(&ticket);
        if self.overdraft.is_some_and(|(holder, _)| holder == ticket) {
            self.pass_on();
        }
    }

    pub fn tick(&mut self, now: Millis, balance: Balance) {
        let Some((_, used_at)) = &mut self.overdraft else { return };
        let unused_max = if balance.is_exhausted() { UNUSED_MAX_IF_EXHAUSTED } else { UNUSED_MAX };
        if !balance.is_short() || now.since(*used_at.get_or_insert(now)) >= unused_max {
            self.pass_on();
        }
    }

    fn pass_on(&mut self) {
        self.overdraft = self.waiters.pop_first().map(|(ticket, waker)| {
            waker.wake();
            (ticket, None)
        });
    }
}
