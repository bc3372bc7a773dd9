//! The turns in which a worker's connections write large output.
//!
//! In small portions, a large reply takes hundreds of writes. If a thousand connections each got a
//! turn before the worker polled its sockets again, a small request would wait for all of them. So
//! a connection that has used up its turn queues for the next, and only a few get one at a time.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

use crate::server::connection::yield_to_others;

/// The number of queued connections that write between two polls of the worker's sockets.
const TURNS_AT_ONCE: usize = 8;

thread_local! {
    static TURNS: Arc<Semaphore> = Arc::new(Semaphore::new(TURNS_AT_ONCE));
}

type Permit = Result<OwnedSemaphorePermit, AcquireError>;

/// Invariant: a connection is not queued while it has a permit.
#[derive(Default)]
pub(super) struct WriteTurn {
    written: usize,
    queued: Option<Pin<Box<dyn Future<Output = Permit> + Send>>>,
    /// The connection keeps this until the worker has polled its sockets.
    permit: Option<Permit>,
}

impl WriteTurn {
    #[inline]
    pub fn is_queued(&self) -> bool {
        self.queued.is_some()
    }

    /// Called whenever the task is woken.
    #[inline]
    pub fn begin(&mut self, cx: &mut Context<'_>) {
        if self.is_queued() {
            let _ = self.poll_next(cx);
        } else if self.permit.take().is_none() {
            self.written = 0;
        }
    }

    /// Ready if the connection may write, in a turn that ends after `bytes_max`.
    #[inline]
    pub fn poll(&mut self, cx: &mut Context<'_>, bytes_max: usize) -> Poll<()> {
        if self.written < bytes_max { Poll::Ready(()) } else { self.poll_next(cx) }
    }

    #[inline]
    pub fn note_written(&mut self, bytes: usize) {
        self.written += bytes;
    }

    #[cold]
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.permit.is_some() {
            return Poll::Pending;
        }
        let queued =
            self.queued.get_or_insert_with(|| Box::pin(TURNS.with(Arc::clone).acquire_owned()));
        let permit = ready!(queued.as_mut().poll(cx));
        *self = WriteTurn { written: 0, queued: None, permit: Some(permit) };
        // This wake-up returns the permit, even if nothing is left to write.
        let _ = yield_to_others(cx);
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn used_up_turns_are_renewed_a_few_at_a_time_and_in_order() {
        let cx = &mut Context::from_waker(Waker::noop());
        let mut turns: Vec<_> = (0..3 * TURNS_AT_ONCE).map(|_| WriteTurn::default()).collect();
        let mut wake = |turn: &mut WriteTurn| {
            turn.begin(cx);
            let mut writes = 0;
            while turn.poll(cx, 1).is_ready() {
                turn.note_written(1);
                writes += 1;
            }
            writes
        };
        assert!(turns.iter_mut().all(|turn| wake(turn) > 0), "the first turn needs no permit");
        for (group, writes) in [(2, 0), (0, 0), (2, 0), (1, 1), (1, 0), (0, 0), (2, 1)] {
            for turn in &mut turns[group * TURNS_AT_ONCE..][..TURNS_AT_ONCE] {
                assert_eq!(wake(turn), writes, "group {group}");
            }
        }
    }
}
