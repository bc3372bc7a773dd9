//! A connection's input: reading from its socket into the parser.

use std::io;
use std::task::{Context, Poll};

use super::{Connection, LARGE_OUTPUT};
use crate::engine::Progress;
use crate::server::net::{is_tls_hello, log_rejection};

/// The bytes that a connection may read in one turn to complete large arguments.
pub(super) const LARGE_READS_MAX: usize = 512 * 1024;

impl Connection {
    /// Reads from the socket. Returns `None` if bytes arrived.
    pub(super) fn receive(&mut self, cx: &mut Context<'_>) -> Option<Poll<()>> {
        match self.read(cx) {
            Poll::Pending => {
                self.rest();
                Some(Poll::Pending)
            }
            Poll::Ready(Ok(0) | Err(_))
                if self.session.expects_reply() || self.withholds_output() =>
            {
                self.ended = true;
                Some(Poll::Pending)
            }
            Poll::Ready(Ok(0) | Err(_)) => Some(Poll::Ready(())),
            Poll::Ready(Ok(_)) if self.is_new && self.rejects_first_bytes() => {
                Some(Poll::Ready(()))
            }
            Poll::Ready(Ok(read)) => {
                self.note_input(read);
                self.sample_request();
                None
            }
        }
    }

    /// Whether output is left that the socket might have taken, but for the memory account.
    fn withholds_output(&self) -> bool {
        self.budget.is_some() && self.backlog.is_some()
    }

    /// As [`Connection::receive`], for a connection whose requests are held back until its client
    /// reads more replies. Also returns `None` when that backpressure has ended.
    #[cold]
    pub(super) fn receive_under_backpressure(&mut self, cx: &mut Context<'_>) -> Option<Poll<()>> {
        if !self.is_paused() {
            return None;
        }
        if self.ended {
            return Some(Poll::Pending);
        }
        match self.read(cx) {
            Poll::Pending => return Some(Poll::Pending),
            // The requests that have arrived still run.
            Poll::Ready(Ok(0) | Err(_)) => self.ended = true,
            Poll::Ready(Ok(read)) => self.note_input(read),
        }
        None
    }

    /// Whether the client has begun a TLS handshake on a plain port, which would never be answered.
    #[cold]
    fn rejects_first_bytes(&mut self) -> bool {
        self.is_new = false;
        let is_hello = is_tls_hello(self.session.parser().input());
        if is_hello {
            log_rejection(&self.session.client.shared.peer, "TLS handshake on the plain port");
        }
        is_hello
    }

    /// Reads more of a large argument that is incomplete, and returns whether bytes arrived. Such
    /// an argument takes up to three reads. Ending the turn after each would cost a poll of all
    /// sockets, and a write for each reply of a pipeline.
    #[inline]
    pub(super) fn continues_large_argument(
        &mut self,
        cx: &mut Context<'_>,
        budget: &mut usize,
    ) -> bool {
        let may_read = self.session.parser().awaits_large_argument()
            && *budget > 0
            && self.progress == Progress::NeedsInput
            && !(self.held_up || self.released)
            && self.session.out().len() < LARGE_OUTPUT;
        // End of file or an error can be ignored here: the next read detects the closed stream.
        if may_read && let Poll::Ready(Ok(read @ 1..)) = self.read(cx) {
            *budget = budget.saturating_sub(read);
            self.note_input(read);
            return true;
        }
        false
    }

    #[inline]
    fn note_input(&mut self, read: usize) {
        self.count_input(read);
        self.has_read = true;
        self.runnable = self.progress != Progress::Waiting;
    }

    #[inline]
    pub(super) fn count_input(&mut self, read: usize) {
        self.note_read(read);
        let worker = self.context.worker.borrow();
        let stats = worker.server.stats.worker(worker.index);
        stats.reads.add(1);
        stats.net_in_bytes.add(read as u64);
        self.session.client.shared.net_in_bytes.add(read as u64);
    }

    /// Reads from the socket into the session's parser. Zero means end of file.
    fn read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if !self.may_read() {
            return Poll::Pending;
        }
        let parser = self.session.parser();
        parser.borrow(&mut self.context.buffers.borrow_mut());
        self.endpoint.poll_read(cx, parser)
    }
}
