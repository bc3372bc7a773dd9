//! Execution of the replication stream on a replica.
//!
//! The session of the primary link runs the stream's commands like any client's. However, it
//! refuses none, sends no replies, and sees expired keys as the primary does. Executed commands are
//! appended to this node's replication log byte for byte. The log's end is therefore this node's
//! offset, and its own replicas and AOF get exactly what the primary wrote. A transaction is
//! appended only when it is complete. If the link breaks inside one, the replica requests it again
//! from its start. A command that this node does not support is not appended, and neither is the
//! transaction around it.

use bytes::BytesMut;

use super::Session;
use crate::commands::Ctx;
use crate::engine::requests::Requests;
use crate::resp::{Limits, RawRequest};
use crate::state::{Client, ClientFlags};

/// The maximum number of requests from a replica that are parsed at a time.
const TAKEN_MAX: usize = 64;
/// The most bytes that `take_back` returns to parallel apply, which must parse them again.
const TAKEN_BACK_MAX: usize = 64 * 1024;

/// Received bytes of the replication stream that are not in the replication log yet.
#[derive(Debug, Default)]
pub(in crate::engine) struct PendingStream {
    raw: BytesMut,
    /// How many bytes of `raw` have run, or are queued in an open transaction.
    run: usize,
}

impl PendingStream {
    /// Records that a batch has run the next `taken` requests. Call it while their keys are locked,
    /// so that later changes to those keys also come later in the AOF.
    pub(in crate::engine) fn record(&mut self, requests: &Requests, taken: usize, cx: &Ctx<'_>) {
        let applied = taken.saturating_sub(usize::from(cx.effects.unsupported));
        // EXEC is the first request of its batch, so a failed transaction returns here too.
        if applied == 0 || cx.effects.retry.is_some() {
            return;
        }
        self.run += requests.wire_len(applied) as usize;
        if !cx.client.flags.contains(ClientFlags::MULTI) {
            cx.server.log.append_stream(self.raw.split_to(self.run), cx.client.db);
            self.run = 0;
        }
    }
}

impl Session {
    /// The session of the link to this node's primary.
    #[must_use]
    pub fn of_primary(mut client: Client) -> Session {
        client.set(ClientFlags::PRIMARY.union(ClientFlags::REPLY_OFF), true);
        let mut session = Session::new(client);
        session.pending_stream = Some(Box::default());
        session
    }

    /// Takes bytes of the stream; call [`Session::run`] afterwards.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.requests.parser.feed(bytes);
        if let Some(feed) = &mut self.pending_stream {
            feed.raw.extend_from_slice(bytes);
        }
    }

    /// Moves the start of an incomplete request or transaction back to the front of `buffer`, so
    /// that the stream can continue outside the session. Returns false if the session is busy or
    /// holds too much.
    pub(in crate::engine) fn take_back(&mut self, buffer: &mut BytesMut) -> bool {
        let Some(stream) = &mut self.pending_stream else { return false };
        let is_ending = self.killed || self.client.flags.contains(ClientFlags::CLOSE_AFTER_REPLY);
        let is_busy = self.wait.is_some() || !self.requests.is_done();
        if is_ending || is_busy || stream.raw.len() > TAKEN_BACK_MAX {
            return false;
        }
        if !stream.raw.is_empty() {
            let rest = std::mem::replace(buffer, stream.raw.split());
            buffer.extend_from_slice(&rest);
            stream.run = 0;
            self.requests = Requests::default();
            drop(self.client.take_transaction());
        }
        true
    }

    /// Bytes of the stream that were received and are not in the replication log yet.
    #[must_use]
    pub fn fed(&self) -> usize {
        self.pending_stream.as_ref().map_or(0, |feed| feed.raw.len())
    }
}

/// The session of a replica's connection, after PSYNC or SYNC.
impl Session {
    /// Passes each complete request to `each` instead of running it. Returns false on a protocol
    /// error.
    pub fn take_requests(&mut self, mut each: impl FnMut(RawRequest<'_>)) -> bool {
        loop {
            self.requests.left().for_each(&mut each);
            self.requests.advance_all();
            match self.requests.parse(&Limits::default(), TAKEN_MAX) {
                Ok(()) if self.requests.is_done() => return true,
                Ok(()) => {}
                Err(_) => return false,
            }
        }
    }
}
