//! The cluster bus codec: frames as Redis 7.0, 7.2 and Valkey 8 send them.
//!
//! A frame is a 2256-byte header and a type-specific body; every integer is big-endian. The layout
//! of the header:
//!
//! | offset | size | field | | offset | size | field |
//! |---|---|---|---|---|---|---|
//! | 0 | 4 | `RCmb` | | 2128 | 40 | primary's id, zero for a primary |
//! | 4 | 4 | length of the frame | | 2168 | 46 | announced ip, NUL-terminated, or zero |
//! | 8 | 2 | version, 1 | | 2214 | 2 | number of extensions |
//! | 10 | 2 | client port | | 2216 | 30 | the placement's version, then zero |
//! | 12 | 2 | type | | 2246 | 2 | the other client port (TLS or plain) |
//! | 14 | 2 | number of gossip entries | | 2248 | 2 | bus port |
//! | 16 | 8 | current epoch | | 2250 | 2 | node flags |
//! | 24 | 8 | config epoch | | 2252 | 1 | cluster state, 0 ok, 1 fail |
//! | 32 | 8 | replication offset | | 2253 | 3 | message flags |
//! | 40 | 40 | sender's id | | 2256 | | body |
//! | 80 | 2048 | slot bitmap | | | | |
//!
//! This module converts between bytes and [`Frame`], and splits a stream into frames. It does not
//! interpret frames or track links. Peers are not trusted: every length is checked against the
//! available bytes, and no input causes a panic. Light headers (16 bytes, Valkey 8) are rejected,
//! because this node never advertises support for them.

mod decode;
mod encode;
mod extension;
mod flags;
#[cfg(test)]
mod tests;
mod transfer;

use bytes::Bytes;

use super::placement;
use crate::base::{ConfigEpoch, Epoch, NodeId, SlotSet};
use crate::shard::ShardMessage;

pub(crate) use decode::is_ip_text;
pub use decode::{frame_len, is_placement_message, kind_of};
pub use extension::{Extension, is_name};
pub use flags::{Contents, MessageFlags, NodeFlags};
pub use transfer::TransferMessage;

/// The size of a header, and thus of the shortest frame.
pub const HEADER_LEN: usize = 2256;
/// The size of a gossip entry.
pub const GOSSIP_LEN: usize = 104;
/// The size of an IP field, including the terminating NUL.
pub const IP_LEN: usize = 46;
/// The maximum total size of a frame's extensions. It fits 64 Ki forgotten nodes, the longest list
/// that a peer can send.
pub const EXTENSIONS_LEN_MAX: usize = 4 * 1024 * 1024;
/// The maximum body size of a frame of unknown type. Such a frame is skipped.
pub const UNKNOWN_LEN_MAX: usize = 1024 * 1024;

/// The frame type of shard messages, far from the types that Redis and Valkey use. It is sent only
/// to nodes that advertise support, and CLUSTER INFO does not count it.
pub const SHARD_MESSAGE: u16 = 0x7270;
/// The frame type of transfer messages. The notes on [`SHARD_MESSAGE`] apply to it too.
pub const TRANSFER_MESSAGE: u16 = 0x7272;

/// The frame type of placement messages, which only redpoll nodes get.
pub const PLACEMENT_MESSAGE: u16 = 0x7273;
/// The number of frame types that have a name.
pub const KINDS: usize = 11;

/// Frame types. The discriminant is the wire value, and the order is that of the message counters
/// in CLUSTER INFO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Ping = 0,
    Pong = 1,
    Meet = 2,
    Fail = 3,
    Publish = 4,
    AuthRequest = 5,
    AuthAck = 6,
    Update = 7,
    MfStart = 8,
    Module = 9,
    PublishShard = 10,
}

impl Kind {
    /// Each type, with its name in the counters of CLUSTER INFO.
    pub const ALL: [(Kind, &str); KINDS] = [
        (Kind::Ping, "ping"),
        (Kind::Pong, "pong"),
        (Kind::Meet, "meet"),
        (Kind::Fail, "fail"),
        (Kind::Publish, "publish"),
        (Kind::AuthRequest, "auth-req"),
        (Kind::AuthAck, "auth-ack"),
        (Kind::Update, "update"),
        (Kind::MfStart, "mfstart"),
        (Kind::Module, "module"),
        (Kind::PublishShard, "publishshard"),
    ];

    /// `None` for an unknown type.
    #[must_use]
    pub fn from_wire(number: u16) -> Option<Kind> {
        Kind::ALL.get(usize::from(number)).map(|(kind, _)| *kind)
    }
}

/// One message of the bus.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    pub header: Header,
    pub body: Body,
}

impl Frame {
    /// Exchanges the two client ports of every node, which turns the order for a plain link into
    /// the order for a TLS link.
    pub(super) fn swap_ports(&mut self) {
        std::mem::swap(&mut self.header.port, &mut self.header.other_port);
        if let Body::Heartbeat(heartbeat) = &mut self.body {
            for entry in &mut heartbeat.gossip {
                std::mem::swap(&mut entry.port, &mut entry.other_port);
            }
        }
    }

    /// The highest epoch in the frame.
    pub(super) fn highest_epoch(&self) -> u64 {
        let Header { current_epoch, config_epoch, .. } = self.header;
        let count = match self.body {
            Body::Update { config_epoch, .. } => config_epoch.0,
            _ => 0,
        };
        current_epoch.0.max(config_epoch.0).max(count)
    }
}

/// The sender's state, which every frame carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The client port of the link's kind: the TLS port on a TLS link, else the plain port.
    pub port: u16,
    /// The other client port, or 0.
    pub other_port: u16,
    pub bus_port: u16,
    pub current_epoch: Epoch,
    /// A replica sends its primary's config epoch.
    pub config_epoch: ConfigEpoch,
    pub offset: u64,
    pub sender: NodeId,
    /// A replica sends its primary's slots.
    pub slots: SlotSet,
    pub primary: Option<NodeId>,
    /// The announced IP. If it is empty, the receiver uses the connection's peer address.
    pub ip: String,
    pub flags: NodeFlags,
    /// Whether the sender sees the cluster as ok.
    pub cluster_ok: bool,
    pub message_flags: MessageFlags,
    /// The version of the placement that the sender has saved. Other servers leave it 0.
    pub placement_version: u64,
}

/// The type-specific part of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    Heartbeat(Heartbeat),
    Fail(NodeId),
    Publish(Message),
    PublishShard(Message),
    AuthRequest,
    AuthAck,
    Update {
        config_epoch: ConfigEpoch,
        node: NodeId,
        slots: SlotSet,
    },
    MfStart,
    /// A module's message. Its contents are ignored.
    Module,
    /// A shard message, from one member of a shard to another.
    ShardMessage(ShardMessage),
    /// A message about an ownership transfer, from the primary of one shard to that of another.
    Transfer(TransferMessage),
    Placement(Box<placement::Message>),
    /// A frame of unknown type, which is ignored.
    Unknown(u16),
}

/// PING, PONG and MEET.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub kind: HeartbeatKind,
    pub gossip: Vec<GossipEntry>,
    pub extensions: Vec<Extension>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeartbeatKind {
    Ping,
    Pong,
    Meet,
}

/// The sender's view of one other node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GossipEntry {
    pub node: NodeId,
    /// Unix seconds; 0 when no ping is pending.
    pub ping_sent_s: u32,
    /// Unix seconds.
    pub pong_received_s: u32,
    pub ip: String,
    pub port: u16,
    pub bus_port: u16,
    pub flags: NodeFlags,
    pub other_port: u16,
}

/// A pub/sub message that is forwarded to other nodes' subscribers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub channel: Bytes,
    pub payload: Bytes,
}

impl Body {
    /// The wire value of the type.
    #[must_use]
    pub fn wire_type(&self) -> u16 {
        let kind = match self {
            Body::Heartbeat(heartbeat) => match heartbeat.kind {
                HeartbeatKind::Ping => Kind::Ping,
                HeartbeatKind::Pong => Kind::Pong,
                HeartbeatKind::Meet => Kind::Meet,
            },
            Body::Fail(_) => Kind::Fail,
            Body::Publish(_) => Kind::Publish,
            Body::PublishShard(_) => Kind::PublishShard,
            Body::AuthRequest => Kind::AuthRequest,
            Body::AuthAck => Kind::AuthAck,
            Body::Update { .. } => Kind::Update,
            Body::MfStart => Kind::MfStart,
            Body::Module => Kind::Module,
            Body::ShardMessage(_) => return SHARD_MESSAGE,
            Body::Transfer(_) => return TRANSFER_MESSAGE,
            Body::Placement(_) => return PLACEMENT_MESSAGE,
            Body::Unknown(number) => return *number,
        };
        kind as u16
    }
}
