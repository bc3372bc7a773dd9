//! The router's knowledge of a client's session on one node.

/// The state that a node keeps for the client, and that ends with the link.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Remote {
    /// The number of subscribed channels and patterns.
    pub channels: u32,
    pub shard_channels: u32,
    /// The node may have missed a change of subscriptions, even if their numbers are right.
    pub is_outdated: bool,
    /// The client's cache depends on the node's invalidations.
    pub tracks: bool,
    /// The node tracks for the client, or will once it has run the requests in flight.
    pub will_track: bool,
    /// The node sends the lines of MONITOR.
    pub monitors: bool,
    pub has_written: bool,
    /// The number of replicas that had each of the link's writes when the node answered it. `None`
    /// before the first write is sent.
    pub acks: Option<u32>,
}

impl Remote {
    pub fn is_subscribed(self) -> bool {
        self.channels > 0 || self.shard_channels > 0
    }

    /// The most replicas that WAIT may report once the link has closed, if it has written.
    pub fn acks_after_close(self) -> Option<u32> {
        self.has_written.then(|| self.acks.unwrap_or(0))
    }
}
