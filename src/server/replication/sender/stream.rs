//! Streaming of the replication log to an online replica.

use std::convert::Infallible;
use std::future::poll_fn;
use std::task::{Context, Poll};

use tokio::io::WriteHalf;

use super::{CHUNK_BYTES, End, ReplicaSender};
use crate::commands::cluster::propagate_open_slots;
use crate::replication::LogReader;
use crate::replication::lag_limits::Lag;
use crate::server::net::Stream;
use crate::shard::MemberEvent;

/// The most bytes that may be written but still in socket buffers. With Linux's default settings,
/// the buffers at both ends hold up to 36 MiB.
const UNDER_WAY_MAX: u64 = 40 * 1024 * 1024;

impl ReplicaSender<'_> {
    /// Sends the replication log as it grows.
    pub(super) async fn stream(
        &self,
        write: &mut WriteHalf<Stream>,
        reader: &LogReader,
        generation: u64,
    ) -> Result<Infallible, End> {
        let log = &self.server.log;
        let mut at = reader.offset();
        self.start_at(reader);
        self.lag.set(Lag::of_stream(self.behind()));
        self.pace();
        let mut paced_at = at;
        if self.announced.member.is_some() {
            self.server.notify_member(MemberEvent::ReplicaConnected);
        }
        if self.announced.is_redpoll || self.announced.version > 0 {
            propagate_open_slots(self.server);
        }
        loop {
            // A restarted log may end before `at`, so also wake on a restart.
            let more = |cx: &mut Context<'_>| {
                let is_there = log.poll_beyond(at, cx.waker()) || log.restarts() != generation;
                if is_there { Poll::Ready(()) } else { Poll::Pending }
            };
            poll_fn(more).await;
            let pieces = log.read(at, CHUNK_BYTES);
            if log.restarts() != generation {
                return Err(End::Replaced);
            }
            let pieces = pieces.map_err(|_| End::Behind)?;
            // A large value is sent in parts, so that flow control sees the replica's progress.
            for piece in pieces.iter().flat_map(|piece| piece.chunks(CHUNK_BYTES)) {
                self.write(write, piece).await?;
                at += piece.len() as u64;
                reader.advance_to(self.delivered_offset(at).max(reader.offset()));
                self.sent.set(Some(at));
                let mut lag = self.lag.get();
                lag.record(self.behind());
                self.lag.set(lag);
                if at - paced_at >= CHUNK_BYTES as u64 {
                    self.pace();
                    paced_at = at;
                }
            }
        }
    }

    /// Releases the part of the log that the replica has acknowledged.
    pub(super) fn release_acknowledged(&self) {
        let place = self.place.borrow();
        let (Some(sent), Some(reader)) = (self.sent.get(), &*place) else { return };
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
