//! The measuring of reads whose merged reply lacks memory.
//!
//! Replies that waited on their nodes would hold the memory that other gateways wait for. So the
//! router takes and discards them, and repeats the reads one at a time, each once its driver has a
//! grant for it. A long pipeline then keeps no grant for long.

use super::{Router, Transport};
use crate::gateway::context::Context;
use crate::gateway::round::Run;

impl<T: Transport> Router<T> {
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

    /// Lets the next [`Router::advance`] send the oldest read again.
    pub fn repeat(&mut self) {
        assert!(self.measured().is_some(), "nothing is in flight");
        self.round.run = Run::Granted;
        self.retry = None;
    }

    /// Whether the oldest request relies on a grant, whatever the router holds now.
    #[inline]
    pub fn is_repeating(&self) -> bool {
        matches!(self.round.run, Run::Granted | Run::Second(_))
    }

    /// Advances a measured round whose oldest request has nothing in flight. Returns whether it
    /// acted.
    #[cold]
    pub(super) fn continue_repetition(&mut self, cx: &mut Context<'_>) -> bool {
        let oldest = self.round.oldest_parts();
        match self.round.run {
            Run::Measuring => return false,
            Run::Granted => {
                self.round.run = Run::Second(self.round.parts[oldest.start].request);
                self.dispatch(cx, oldest, usize::MAX, None);
            }
            Run::Second(request) if self.round.is_written(request) => {
                self.round.run = Run::Measuring;
                self.retry = None;
            }
            Run::First | Run::Second(_) => return self.retry(cx),
        }
        true
    }
}
