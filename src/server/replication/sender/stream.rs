//! The replica sender's part in streaming the replication log to an online replica.
//!
//! Workers write most of the stream themselves ([`super::online`]). The sender writes what other
//! threads have appended and what a full socket has refused, and records the progress.

use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use super::output::{ReplicaOutput, StreamStart, UNDER_WAY_MAX};
use super::{CHUNK_BYTES, End, ReplicaSender};
use crate::base::Millis;
use crate::commands::cluster::propagate_open_slots;
use crate::engine::monotonic_millis;
use crate::replication::LogReader;
use crate::replication::lag_limits::Lag;
use crate::server::net::SharedStream;
use crate::server::replication::sending::Unsent;
use crate::shard::MemberEvent;

/// Workers stop trying a socket that has taken nothing for this long, until the sender finds room
/// in it. A stopped replica would otherwise cost each write a system call.
const FULL_MAX: Millis = Millis(100);

impl ReplicaSender<'_> {
    /// Sends the replication log as it grows.
    pub(super) async fn stream(
        &self,
        stream: SharedStream,
        reader: &LogReader,
        start: StreamStart,
    ) -> Result<Infallible, End> {
        self.start_at(reader);
        let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        let output = ReplicaOutput::new(stream, Arc::clone(&self.client), waker, start);
        let output = self.output.get_or_init(|| Arc::new(output));
        let register = || self.replicator.online.register(output);
        let mut registration = Some(register());
        self.lag.set(Lag::of_stream(self.behind()));
        self.pace();
        if self.announced.member.is_some() {
            self.server.notify_member(MemberEvent::ReplicaConnected);
        }
        if self.announced.is_redpoll || self.announced.version >= (1, 0) {
            propagate_open_slots(self.server);
        }
        let mut recorded = reader.offset();
        let mut full_since = None;
        // The ticks of the sender's other futures poll this one too, so it needs no timer.
        poll_fn(|cx| {
            loop {
                let written = output.poll_write(self.server, cx)?;
                let before = std::mem::replace(&mut recorded, output.sent());
                if recorded > before {
                    self.record_progress(reader, before, recorded);
                    full_since = None;
                    registration.get_or_insert_with(register);
                }
                match written {
                    Poll::Ready(0) => return Poll::Pending,
                    Poll::Ready(_) => {}
                    Poll::Pending => break,
                }
            }
            let now = monotonic_millis();
            let since = *full_since.get_or_insert(now);
            registration.take_if(|_| now.since(since) >= FULL_MAX);
            // A replica that loads its full sync reads nothing, but sends keepalives.
            match now.since(since.max(self.last_received.get())) > self.timeout() {
                true => Poll::Ready(Err(Unsent::Stalled.into())),
                false => Poll::Pending,
            }
        })
        .await
    }

    /// The offset up to which the log has been sent, or `None` before the start offset is known.
    pub(super) fn sent(&self) -> Option<u64> {
        self.output.get().map(|output| output.sent()).or(self.start.get())
    }

    /// Records that the socket has taken the log from `before` to `sent`.
    fn record_progress(&self, reader: &LogReader, before: u64, sent: u64) {
        self.last_sent.set(monotonic_millis());
        reader.advance_to(self.delivered_offset(sent).max(reader.offset()));
        let mut lag = self.lag.get();
        lag.record(self.behind());
        self.lag.set(lag);
        if before / CHUNK_BYTES as u64 != sent / CHUNK_BYTES as u64 {
            self.pace();
        }
    }

    /// Releases the part of the log that the replica has acknowledged.
    pub(super) fn release_acknowledged(&self) {
        let place = self.place.borrow();
        let (Some(sent), Some(reader)) = (self.sent(), &*place) else { return };
        let before = reader.offset();
        let delivered = self.delivered_offset(sent);
        reader.advance_to(delivered.max(before));
        if delivered.saturating_sub(before) >= CHUNK_BYTES as u64 {
            self.server.log.release_unneeded();
        }
    }

    /// The offset that the replica has certainly received. Later bytes may be lost with the
    /// connection.
    fn delivered_offset(&self, sent: u64) -> u64 {
        sent.saturating_sub(UNDER_WAY_MAX).max(self.acknowledged_offset.get()).min(sent)
    }
}
