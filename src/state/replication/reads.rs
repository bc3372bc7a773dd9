//! The clients that observe a replica, for whose sake it applies its primary's stream at once
//! instead of in [batches](crate::replication::batching).

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use parking_lot::Mutex;

use crate::state::Server;

/// Sentinels subscribe to this channel on every server that they monitor. They publish to it on the
/// connection with which they detect failures.
pub const SENTINEL_CHANNEL: &[u8] = b"__sentinel__:hello";

/// Whether anything has depended on this replica's offset since its link last looked.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct ReplicaReads {
    is_noted: AtomicBool,
    link: Mutex<Option<Waker>>,
}

impl ReplicaReads {
    /// Records a read or a failover. Only the first call after [`ReplicaReads::clear`] writes.
    #[inline]
    pub fn note(&self) {
        if !self.is_noted() && !self.is_noted.swap(true, Ordering::SeqCst) {
            self.link.lock().iter().for_each(Waker::wake_by_ref);
        }
    }

    #[inline]
    #[must_use]
    pub fn is_noted(&self) -> bool {
        self.is_noted.load(Ordering::SeqCst)
    }

    /// Returns whether there was a note.
    pub fn clear(&self) -> bool {
        self.is_noted.swap(false, Ordering::SeqCst)
    }

    /// Sets the task that notes wake from now on.
    pub fn set_link(&self, waker: Waker) {
        *self.link.lock() = Some(waker);
    }
}

impl Server {
    /// Whether a client, a replica or the durability guarantee waits for this replica's changes.
    #[must_use]
    pub fn has_stream_listeners(&self) -> bool {
        let (channels, shard_channels) = self.pubsub.channel_counts();
        let of_sentinels = || usize::from(self.pubsub.subscribers(false, SENTINEL_CHANNEL) > 0);
        let tracks = || self.tracking.totals() != (0, 0, 0);
        shard_channels + self.pubsub.patterns() + self.waiters.count() + self.monitors.count() > 0
            || (channels > 0 && channels > of_sentinels())
            || (self.tracking.clients() > 0 && tracks())
            || self.settings.load().min_replicas_to_ack > 0
            || !self.replication.lock().replicas.is_empty()
            || self.member().is_some_and(|member| member.requires_quorum())
    }
}
