//! Precedence: the right of one gateway connection to finish its oldest request on all nodes.
//!
//! A gateway's connection can hold memory on one node while it waits for room on another. Two such
//! connections could wait for each other. The one with precedence needs no admission on its own
//! node, and its links wait only for other awaited links, whose replies are read at once.

use std::task::Waker;

use super::ACCOUNT;
use super::queue::Ticket;

/// A place in the queue for precedence. Dropping it passes the precedence on.
#[derive(Debug)]
pub struct Precedence {
    ticket: Ticket,
}

impl Precedence {
    /// `ticket` is the time and the client's ID.
    #[must_use]
    pub fn new(ticket: Ticket) -> Self {
        Precedence { ticket }
    }

    /// Takes or renews the precedence. If another connection has it, `waker` reports when to ask
    /// again.
    #[must_use]
    pub fn ask(&self, waker: &Waker) -> bool {
        ACCOUNT.precedence.lock().enter(self.ticket, waker)
    }

    /// Whether the connection still has the precedence, which lapses a second after its renewal.
    #[must_use]
    pub fn is_held(&self) -> bool {
        ACCOUNT.precedence.lock().may_overdraw(self.ticket)
    }
}

impl Drop for Precedence {
    fn drop(&mut self) {
        ACCOUNT.precedence.lock().leave(self.ticket);
    }
}
