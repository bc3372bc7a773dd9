//! A replica's view of its primary.

use crate::base::{Millis, NodeId};
use crate::replication::shortage::Shortage;
use crate::replication::stall::BusFrame;

/// The status of a replica's link to its primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LinkStatus {
    /// The link has yet to be opened.
    #[default]
    Connect,
    Connecting,
    Handshake,
    /// The replica is receiving or loading the snapshot of a full sync.
    Sync,
    Connected,
}

impl LinkStatus {
    /// The name that ROLE shows.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            LinkStatus::Connect => "connect",
            LinkStatus::Connecting => "connecting",
            LinkStatus::Handshake => "handshake",
            LinkStatus::Sync => "sync",
            LinkStatus::Connected => "connected",
        }
    }
}

/// The progress of a full sync that is being received.
#[derive(Clone, Copy, Debug, Default)]
pub struct Transfer {
    /// The snapshot's size. `None` if it ends with an EOF mark.
    pub total: Option<u64>,
    pub received: u64,
    pub last_received: Millis,
    /// The snapshot is loaded as it arrives, so the end of the link cancels the load.
    pub is_diskless: bool,
}

/// The primary that this node replicates.
#[derive(Clone, Debug)]
pub struct Upstream {
    pub host: String,
    pub port: u16,
    /// The primary's ID in a cluster.
    pub node: Option<NodeId>,
    pub link: LinkStatus,
    /// When the replica last received something from the primary.
    pub last_received: Millis,
    /// The primary has been silent for a node timeout, so an open link is not in sync. Only a
    /// cluster's node sets this.
    pub is_silent: bool,
    /// `None` outside a cluster, and while the primary does not answer on the bus.
    pub bus_frame: Option<BusFrame>,
    /// When the link went down. `None` if it is up or has never been up.
    pub down_since: Option<Millis>,
    /// While the link is down: when the data last matched that of a primary of this node's shard.
    /// It belongs to the data, so it outlasts a change of the primary or of its address.
    pub(super) matched_at: Option<Millis>,
    pub transfer: Option<Transfer>,
    /// The offset up to which the stream has been received, whether applied or not.
    pub received: u64,
    /// Why the latest connection attempt failed or the link broke. `None` while the link is up.
    pub last_error: Option<String>,
    /// Set from a failure for lack of memory until its cause seems gone or the link is up.
    pub shortage: Option<Shortage>,
}

impl Upstream {
    /// Whether a full sync is making progress: the primary prepares or sends its snapshot, or this
    /// replica `is_loading` the file that it has received.
    #[must_use]
    pub fn sync_advances(&self, now: Millis, is_loading: bool) -> bool {
        const SILENCE_MAX: Millis = Millis(5000);
        let advances = |it: Transfer| {
            now.since(it.last_received) < SILENCE_MAX || (is_loading && !it.is_diskless)
        };
        self.link == LinkStatus::Sync && self.transfer.is_none_or(advances)
    }

    pub(super) fn new(host: String, port: u16, now: Millis, received: u64) -> Upstream {
        Upstream {
            host,
            port,
            node: None,
            link: LinkStatus::Connect,
            last_received: now,
            is_silent: false,
            bus_frame: None,
            down_since: None,
            matched_at: None,
            transfer: None,
            received,
            last_error: None,
            shortage: None,
        }
    }

    /// Records the link's status.
    pub(super) fn set_link(&mut self, link: LinkStatus, now: Millis) {
        if link == LinkStatus::Connected {
            self.down_since = None;
            self.last_error = None;
            self.shortage = None;
        } else if self.link == LinkStatus::Connected {
            self.down_since = Some(now);
            self.matched_at = Some(now);
        }
        if link != LinkStatus::Sync {
            self.transfer = None;
        }
        self.link = link;
        self.last_received = now;
    }

    /// When this replica's data was last known to match its shard's.
    pub(super) fn last_match(&self) -> Option<Millis> {
        let is_up = self.link == LinkStatus::Connected;
        if is_up { Some(self.last_received) } else { self.matched_at }
    }

    /// The time since that moment, or [`Millis::MAX`] if there was none.
    #[must_use]
    pub fn data_age(&self, now: Millis) -> Millis {
        self.last_match().map_or(Millis::MAX, |at| now.since(at))
    }
}
