//! The types for cluster bus links that the state machine and its driver share.

/// A link's identifier. The driver assigns it and never reuses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Opened by this node.
    Outbound,
    /// Opened by the peer.
    Inbound,
}

/// A link's send buffer usage, as reported by the driver and shown by CLUSTER LINKS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkBuffers {
    pub send_allocated: u64,
    pub send_used: u64,
}

/// A connection that this node has opened.
#[derive(Clone, Debug)]
pub struct Opened {
    pub link: LinkId,
    /// The address that was dialled. The IP may be a host name.
    pub ip: String,
    pub bus_port: u16,
    /// The IPs of the remote and the local end of the socket.
    pub peer_ip: String,
    pub local_ip: String,
    pub is_tls: bool,
}
