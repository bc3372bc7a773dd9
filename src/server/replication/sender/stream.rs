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
        self.sent.set(Some(at));
        self.place.replace(Some(reader.clone()));
        self.lag.set(Lag::of_stream(self.behind()));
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
            for piece in pieces {
                self.write(write, &piece).await?;
                at += piece.len() as u64;
                reader.advance_to(self.delivered_offset(at).max(reader.offset()));
                self.sent.set(Some(at));
                let mut lag = self.lag.get();
                lag.record(self.behind());
                self.lag.set(lag);
            }
        }
    }

    /// The offset that the replica has certainly received. Later bytes may be lost with the
    /// connection.
    fn delivered_offset(&self, sent: u64) -> u64 {
        sent.saturating_sub(UNDER_WAY_MAX).max(self.acknowledged_offset.get()).min(sent)
    }
}
