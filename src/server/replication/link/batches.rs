//! The driver of [batching](crate::replication::batching): the link's timer, and the low-water mark
//! of its socket.
//!
//! With that mark, the kernel wakes the link for a full batch and for the end of the connection. So
//! the primary never finds the socket full because of a batch, and its death is seen at once.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Instant;

use crate::replication::batching::{Action, BATCH_BYTES, BATCH_TIME, Batching};
use crate::server::replication::receive::{LinkError, Wire};
use crate::server::timer::Timer;
use crate::state::Server;

pub(super) struct Batches {
    policy: Batching,
    started: Instant,
    timer: Timer,
}

impl Batches {
    pub(super) async fn new(server: &Server) -> Batches {
        server.replication.reads.set_link(poll_fn(|cx| Poll::Ready(cx.waker().clone())).await);
        Batches { policy: Batching::default(), started: Instant::now(), timer: Timer::new() }
    }

    /// Waits until the current batch must end. Without a batch, it never returns.
    pub(super) async fn ended(&self, server: &Server) {
        if !self.policy.is_on() {
            return std::future::pending().await;
        }
        let reads = &server.replication.reads;
        tokio::select! {
            biased;
            () = self.timer.expired() => {}
            () = poll_fn(|_| if reads.is_noted() { Poll::Ready(()) } else { Poll::Pending }) => {}
        }
    }

    /// Reads the batch that has [ended](Batches::ended). Returns the number of bytes.
    pub(super) fn read(&mut self, server: &Server, wire: &mut Wire) -> Result<usize, LinkError> {
        let count = wire.read_arrived()?;
        let is_observed = || server.replication.reads.is_noted() || server.has_stream_listeners();
        let action = self.policy.on_timer(count == 0, is_observed);
        Ok(count + self.perform(action, wire)?)
    }

    /// Called after a read that input has caused.
    pub(super) fn on_read(&mut self, server: &Server, wire: &mut Wire) -> Result<(), LinkError> {
        let is_observed = || server.replication.reads.is_noted() || server.has_stream_listeners();
        match self.policy.on_read(self.started.elapsed(), is_observed) {
            Some(action) => self.perform(action, wire).map(drop),
            None => Ok(()),
        }
    }

    /// Called once a second, to let the latest reads of clients age. Returns the number of bytes
    /// that it has read.
    pub(super) fn tick(&mut self, server: &Server, wire: &mut Wire) -> Result<usize, LinkError> {
        let is_observed = server.replication.reads.clear();
        match is_observed.then(|| self.policy.on_observed(self.started.elapsed())).flatten() {
            Some(action) => self.perform(action, wire),
            None => Ok(0),
        }
    }

    /// Returns the number of bytes that it has read.
    fn perform(&mut self, action: Action, wire: &mut Wire) -> Result<usize, LinkError> {
        match action {
            Action::Start => {
                // Without the option, each write still wakes the link, and the batches stay empty.
                drop(wire.stream.set_low_water(BATCH_BYTES));
                self.timer.set(BATCH_TIME);
            }
            Action::Continue => self.timer.set(BATCH_TIME),
            Action::Stop => {
                drop(wire.stream.set_low_water(1));
                // Not every kernel reports the bytes that had arrived below the old mark.
                return wire.read_arrived();
            }
        }
        Ok(0)
    }
}
