//! A replica's view of its primary.

use crate::base::Millis;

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
}

/// The primary that this node replicates.
#[derive(Clone, Debug)]
pub struct Upstream {
    pub host: String,
    pub port: u16,
    pub link: LinkStatus,
    /// When the replica last received something from the primary.
    pub last_received: Millis,
    /// When the link went down. `None` if it is up or has never been up.
    pub down_since: Option<Millis>,
    pub transfer: Option<Transfer>,
    /// The offset up to which the stream has been received, whether applied or not.
    pub received: u64,
    /// Why the latest connection attempt failed or the link broke. `None` while the link is up.
    pub last_error: Option<String>,
}

impl Upstream {
    pub(super) fn new(host: String, port: u16, now: Millis, received: u64) -> Upstream {
        Upstream {
            host,
            port,
            link: LinkStatus::Connect,
            last_received: now,
            down_since: None,
            transfer: None,
            received,
            last_error: None,
        }
    }

    /// Records the link's status.
    pub(super) fn set_link(&mut self, link: LinkStatus, now: Millis) {
        if link == LinkStatus::Connected {
            self.down_since = None;
            self.last_error = None;
        } else if self.link == LinkStatus::Connected {
            self.down_since = Some(now);
        }
        if link != LinkStatus::Sync {
            self.transfer = None;
        }
        (self.link, self.last_received) = (link, now);
    }

    /// The time since this replica's data was last known to match the primary's.
    #[must_use]
    pub fn data_age(&self, now: Millis) -> Millis {
        let is_up = self.link == LinkStatus::Connected;
        now.since(if is_up { self.last_received } else { self.down_since.unwrap_or_default() })
    }
}
