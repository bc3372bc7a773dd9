//! The bound on unsent output under `maxmemory`.
//!
//! Evicting keys does not free a slow reader's output, so that output is exempt from `maxmemory`.
//! Instead, all connections together may fill the free memory plus an *allowance*. Beyond that:
//!
//! - A connection with unsent replies runs no further requests until its client reads
//!   (backpressure). It keeps receiving, because many clients send a whole pipeline before they
//!   read. It runs again if that input outgrows its output.
//! - All connections run their requests in small batches, so that none adds much output at once.
//! - A connection whose output keeps growing nevertheless, as a monitor's does, is closed.
//!
//! One large reply therefore never closes a connection.
//!
//! Large requests that a gateway forwards are exempt in the same way, so that they evict no keys on
//! the gateway's node. So are requests that can never fit, which get OOM, and large requests and
//! transactions for a database with a limit, whose refusal must cost other databases no key. The
//! memory that such a request takes next is exempt in advance, because other threads sample the
//! allocator before the connection can report it.

use super::{Connection, LARGE_OUTPUT, Relayed, USUAL_INPUT};
use crate::engine::Progress;
use crate::state::ClientFlags;
use crate::state::memory::allowance::{OutputShare, has_output_allowance, output_allowance};

/// A gateway copies a request up to this many times in one turn: into its parts, a link's output,
/// the home session's input, and that session's arguments.
const FORWARDED_COPIES: usize = 4;

/// The state of a connection that has unsent output.
#[derive(Debug)]
pub(super) struct Unsent {
    share: OutputShare,
    /// What the exempt requests may allocate before the next report.
    expected: OutputShare,
}

impl Connection {
    /// The bytes of the output queue.
    pub(super) fn retained(&self) -> usize {
        self.backlog.as_ref().map_or(0, |backlog| backlog.retained())
    }

    /// Exempts the unsent output and the requests buffered behind it from `maxmemory`. Returns
    /// whether the connection has an exemption, or had one until this call.
    pub(super) fn exempt_output(&mut self) -> bool {
        let built = self.session.out().len() + self.relayed.output;
        let built = Some(built).filter(|&bytes| bytes >= LARGE_OUTPUT);
        let output = self.retained() + built.unwrap_or(0);
        let (forwarded, expected) = self.exempt_input();
        if output + forwarded == 0 {
            return self.unsent.take().is_some();
        }
        let unsent = self.unsent.get_or_insert_with(|| {
            let worker = self.context.worker.borrow();
            let share = worker.server.memory.output_share();
            let expected = worker.server.memory.expected_input_share();
            Box::new(Unsent { share, expected })
        });
        let input = self.session.parser().buffered() + self.relayed.input;
        unsent.share.set((output + input.min(output).max(forwarded)) as u64);
        unsent.expected.set(expected as u64);
        true
    }

    /// The bytes of the exempt requests, and the bytes that they may allocate next.
    #[inline]
    fn exempt_input(&mut self) -> (usize, usize) {
        let Relayed { input_capacity, input_growth, .. } = self.relayed;
        if input_capacity > 2 * USUAL_INPUT {
            let held = input_capacity + self.session.parser().capacity();
            (held, input_growth + FORWARDED_COPIES * input_capacity)
        } else if self.has_oversized_request() || self.has_limited_input() {
            let queued = self.session.client.transaction.heap_bytes();
            let held = self.session.parsed_big_bytes() + self.session.parser().capacity() + queued;
            (held, self.session.parser().next_growth())
        } else {
            (0, 0)
        }
    }

    /// Whether the connection holds much input for a database with a limit, which may refuse it.
    #[inline]
    fn has_limited_input(&mut self) -> bool {
        let parser = self.session.parser();
        let input = parser.buffered().max(parser.announced_capacity());
        let client = &self.session.client;
        let bytes = input + self.session.parsed_big_bytes() + client.transaction.stored_bytes;
        let db = client.transaction.db.unwrap_or(client.db);
        bytes > 2 * USUAL_INPUT
            && self.context.worker.borrow_mut().settings().limit_of(db).is_some()
    }

    #[inline]
    fn has_oversized_request(&mut self) -> bool {
        let bytes = self.session.parsed_big_bytes() + self.session.parser().announced_capacity();
        bytes > USUAL_INPUT && {
            let mut worker = self.context.worker.borrow_mut();
            let (server, settings, _) = worker.parts();
            server.can_never_fit(bytes, settings.maxmemory)
        }
    }

    /// The allowance, if the output of all connections exceeds it.
    pub(super) fn exceeded_allowance(&self) -> Option<u64> {
        let mut worker = self.context.worker.borrow_mut();
        let (server, settings, _) = worker.parts();
        server.has_too_much_output(settings.maxmemory).then(|| output_allowance(settings.maxmemory))
    }

    /// Whether the connection must not run requests until its client has read more.
    #[inline]
    pub(super) fn has_backpressure(&mut self) -> bool {
        if self.pending() < LARGE_OUTPUT {
            return false;
        }
        let listens = ClientFlags::SUBSCRIBED.union(ClientFlags::MONITOR);
        matches!(self.progress, Progress::NeedsInput | Progress::Yielded)
            && !(self.peer.has_ended() || self.session.expects_reply())
            && !self.session.client.flags.intersects(listens)
            && self.session.parser().buffered() + self.relayed.input <= self.retained()
            && (self.exceeded_allowance().is_some() || self.relays_too_much())
    }

    /// Whether a gateway connection alone has the allowance's worth of output. That output consists
    /// of copies, whereas replies that wait on their nodes share large values with the dataset.
    fn relays_too_much(&self) -> bool {
        let limit = self.context.worker.borrow_mut().settings().maxmemory;
        let client = &self.session.client;
        let relays =
            client.flags.contains(ClientFlags::GATEWAY) && !client.shared.is_gateway_link();
        relays && has_output_allowance(limit) && self.pending() as u64 > output_allowance(limit)
    }
}
