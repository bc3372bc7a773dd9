//! Sessions: the protocol state of one connection.
//!
//! [`super::turn`] runs a session's requests.

mod cancel;
mod feed;
mod mail;
mod placeholders;
mod refusal;
mod withheld;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use feed::PendingStream;
use placeholders::DeferredSlots;
pub(super) use withheld::Withheld;

use super::command_stats::DeferredCommand;
use super::eviction::Allowance;
use super::requests::Requests;
use super::wait::{DeferredReplies, DurabilityWait, Outcome, Wait, Wakeup};
use crate::base::Millis;
use crate::keyspace::Ticket;
use crate::resp::{BufferPool, Encoder, Mark, Parser};
use crate::spec::CmdError;
use crate::state::memory::account::Holding;
use crate::state::replication::durability::Requirement;
use crate::state::replication::writer_queue::WriteTurn;
use crate::state::{Client, ClientFlags, Server};

const SOURCE_GONE: &str = "Connection lost to source. Check CLUSTER GETSLOTMIGRATIONS on the \
                           source node for more information.";

/// The protocol state of one connection: its pending requests, its output and what it waits for.
pub struct Session {
    pub client: Client,
    pub(super) requests: Requests,
    pub(super) out: Encoder,
    pub(super) tickets: u64,
    pub(super) wait: Option<Wait>,
    /// The placeholders for control plane replies that are still missing from the output.
    pub(super) placeholders: DeferredSlots,
    /// Replies that may have to wait until their writes are durable.
    pub(super) deferred_replies: Option<DeferredReplies>,
    /// Set while the output waits for the holders of read leases.
    pub(super) withheld: Option<Box<Withheld>>,
    /// The command that waits for the control plane. Its statistics are recorded when it completes.
    pub(super) deferred_command: Option<Box<DeferredCommand>>,
    /// CLIENT REPLY suppresses the deferred reply.
    pub(super) muted: bool,
    pub(super) wakeup: Option<Wakeup>,
    pub(super) killed: bool,
    /// The connection's place among the writers that flow control delays.
    pub(super) write_turn: Option<Arc<WriteTurn>>,
    /// The time that the batches of the current or latest turn have taken.
    pub(super) turn_nanos: u32,
    /// What the turn may allocate. Set only for a primary's stream and the AOF.
    pub(super) allowance: Option<Allowance>,
    /// The [`crate::state::replication::writer_queue::Estimate::excess`] for the connection's next
    /// write under flow control.
    pub(super) log_excess: Option<u32>,
    /// The next request's place among those that wait for reservations.
    pub(super) queued: Option<Ticket>,
    /// The error that the next request gets instead of running.
    pub(super) refusal: Option<Box<CmdError>>,
    /// The pending replication stream. Set only for the link to this node's primary.
    pub(super) pending_stream: Option<Box<PendingStream>>,
}

impl Session {
    #[must_use]
    pub fn new(client: Client) -> Session {
        let out = Encoder::new(client.proto);
        Session {
            client,
            requests: Requests::default(),
            out,
            tickets: 0,
            wait: None,
            placeholders: DeferredSlots::default(),
            deferred_replies: None,
            withheld: None,
            deferred_command: None,
            muted: false,
            wakeup: None,
            killed: false,
            write_turn: None,
            turn_nanos: 0,
            allowance: None,
            log_excess: None,
            queued: None,
            refusal: None,
            pending_stream: None,
        }
    }

    /// The request parser, to which the caller feeds the socket's bytes.
    #[inline]
    pub fn parser(&mut self) -> &mut Parser {
        &mut self.requests.parser
    }

    /// The client and the request queue, borrowed together for a gateway's router.
    #[inline]
    pub fn client_and_requests(&mut self) -> (&mut Client, &mut Requests) {
        (&mut self.client, &mut self.requests)
    }

    /// Makes the next turn end once it has allocated `bytes`, so that the caller can check the
    /// container's limit. The calling thread must run that turn.
    pub fn limit_allocation(&mut self, bytes: Option<u64>) {
        self.allowance = bytes.map(Allowance::new);
    }

    /// Whether a request is parsed and has not run.
    #[inline]
    #[must_use]
    pub fn has_parsed_requests(&self) -> bool {
        !self.requests.is_done()
    }

    /// The bytes of the big arguments that have left the parser, and whose requests wait to run.
    #[inline]
    #[must_use]
    pub fn parsed_big_bytes(&self) -> usize {
        self.requests.big_bytes()
    }

    /// The output that has not been sent yet.
    #[inline]
    pub fn out(&mut self) -> &mut Encoder {
        &mut self.out
    }

    /// Borrows buffers from the worker's pool. A session holds buffers only while it needs them.
    #[inline]
    pub fn borrow_buffers(&mut self, buffers: &mut BufferPool) {
        self.requests.borrow_buffers(buffers);
        self.out.borrow(buffers);
    }

    /// Returns unused buffers to the worker's pool.
    #[inline]
    pub fn give_buffers_back(&mut self, buffers: &mut BufferPool) {
        self.requests.give_buffers_back(buffers);
        self.out.give_back(buffers);
    }

    /// Blocks the connection's next request until `wait` ends.
    pub(super) fn wait_for(&mut self, wait: Wait) {
        wait.show(&mut self.client);
        self.wait = Some(wait);
    }

    /// Blocks the next request until the writes are durable.
    pub(super) fn wait_for_durability(
        &mut self,
        server: &Server,
        need: Requirement,
        deadline: Option<Millis>,
        outcome: Outcome,
    ) {
        self.tickets += 1;
        let ticket = self.tickets;
        server.durability.enter(need, &self.client.shared, ticket);
        let wait = DurabilityWait { ticket, deadline, postponed_by: Millis::ZERO, need, outcome };
        self.wait_for(Wait::Durability(wait));
    }

    pub(super) fn stop_waiting(&mut self) {
        self.wait = None;
        self.client.set(ClientFlags::BLOCKED.union(ClientFlags::UNBLOCKABLE), false);
    }

    /// Whether the output may not be sent yet.
    #[must_use]
    pub fn holds_output(&self) -> bool {
        self.defers_output() || self.client.revealed != 0
    }

    /// Whether output is held, either until writes are durable or until a reply is complete.
    pub(super) fn defers_output(&self) -> bool {
        let unsafe_yet = matches!(&self.wait, Some(Wait::Durability(wait)) if wait.holds_output());
        unsafe_yet || self.placeholders.are_open() || self.deferred_replies.is_some()
    }

    /// Whether the session waits for work that this node completes by itself. The reply is then
    /// sent even to a client that has closed its sending side.
    #[must_use]
    pub fn expects_reply(&self) -> bool {
        matches!(self.wait, Some(Wait::Reply(_) | Wait::Reservation(_) | Wait::Training(_)))
            || self.holds_output()
            || self.write_turn.is_some()
    }

    /// When the waiting session must run again even if it gets no message.
    #[must_use]
    pub fn deadline(&self) -> Option<Millis> {
        match &self.withheld {
            Some(withheld) if self.client.revealed != 0 => Some(withheld.deadline),
            _ => self.wait.as_ref().and_then(Wait::deadline),
        }
    }

    /// CLIENT REPLY OFF and SKIP: forgets what a command wrote since `mark`.
    #[inline]
    pub(super) fn drop_unwanted_reply(&mut self, mark: Mark) {
        if self.muted {
            self.out.rewind(mark);
        }
    }

    /// Whether the connection must close without sending its pending output.
    #[must_use]
    pub fn is_killed(&self) -> bool {
        self.killed
    }

    /// The memory of the session's requests, transaction and output.
    #[inline(always)]
    #[must_use]
    pub fn holding(&self) -> Holding {
        let requests = self.requests.holding();
        let is_queueing = self.client.flags.contains(ClientFlags::MULTI);
        let queued = if is_queueing { self.client.transaction.heap_bytes() } else { 0 };
        let hint = self.client.narrowing.as_ref().map_or(0, |it| it.heap_bytes());
        Holding {
            total: requests.total + queued + hint + self.out.heap_bytes(),
            collected: requests.collected + queued,
            ..requests
        }
    }

    /// The size of the reply for which the latest turn has lacked a grant, or zero.
    #[inline]
    #[must_use]
    pub fn wanted_reply_bytes(&self) -> usize {
        self.client.pace.as_ref().map_or(0, |pace| pace.wanted)
    }

    /// Publishes the buffer sizes for CLIENT LIST. `other_input` is the length and the capacity of
    /// the requests that are kept outside the session.
    pub fn publish_sizes(
        &self,
        other_input: (usize, usize),
        output_bytes: usize,
        output_chunks: usize,
    ) {
        let shared = &self.client.shared;
        let parser = &self.requests.parser;
        shared.query_bytes.store((parser.buffered() + other_input.0) as u64, Ordering::Relaxed);
        shared.query_capacity.store((parser.capacity() + other_input.1) as u64, Ordering::Relaxed);
        shared.output_bytes.store(output_bytes as u64, Ordering::Relaxed);
        shared.output_chunks.store(output_chunks as u64, Ordering::Relaxed);
    }

    /// Removes the connection from all registries. No more requests run.
    pub fn end(&mut self, server: &Server) {
        if let Some(wait) = self.wait.take() {
            wait.abandon(&self.client, server);
        }
        self.leave_tracker(server);
        if self.client.flags.contains(ClientFlags::IMPORTS) {
            server.on_import_source_closed(self.client.shared.id, SOURCE_GONE);
        }
        server.watches.remove(&self.client.watching);
        server.pubsub.leave(&mut self.client.subscriptions, &self.client.shared);
        server.monitors.remove(self.client.shared.id);
        server.gateway_monitors.remove(self.client.shared.id);
        server.tracking.stop(&server.clients, &mut self.client);
    }
}
