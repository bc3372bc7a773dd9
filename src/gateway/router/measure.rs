//! The measuring of reads whose merged reply lacks memory.
//!
//! Replies that waited on their nodes would hold the memory that other gateways wait for. So the
//! router takes and discards them, and repeats the reads once its driver has a grant.

use super::Router;
use crate::gateway::round::Run;

impl<T: Default> Router<T> {
    /// Starts to discard and count the round's replies. Returns false if they cannot be repeated.
    #[cold]
    pub fn measure(&mut self) -> bool {
        let can_repeat = matches!(self.round.run, Run::First)
            && self.round.has_only_reads()
            && self.stream.is_none()
            && self.closure.is_none();
        if can_repeat {
            self.round.begin_measuring();
            self.retry = None;
        }
        can_repeat
    }

    /// The size of the reply for which the round waits, with nothing in flight.
    #[inline]
    pub fn measured(&self) -> Option<usize> {
        self.round.measured()
    }

    /// Lets the next [`Router::advance`] send the measured reads again.
    pub fn repeat(&mut self) {
        assert!(self.measured().is_some(), "nothing is in flight");
        self.round.run = Run::Granted;
        self.retry = None;
    }

    /// Whether the round waits for a grant or relies on one, whatever it holds now.
    #[inline]
    pub fn is_repeating(&self) -> bool {
        matches!(self.round.run, Run::Granted | Run::Second) || self.measured().is_some()
    }
}
