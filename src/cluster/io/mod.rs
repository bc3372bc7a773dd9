//! Inputs and actions of the cluster state machine. [`super::machine`] has the driver's contract.

mod migration;

use std::sync::Arc;

use bytes::Bytes;

pub use self::migration::{
    ExportCommand, ExportEvent, ImportEvent, Order, PausedSlots, Progress, Route, SourceMessage,
    Stage, TargetMessage, all_of,
};
use super::frame::{Contents, Message};
use super::link::{LinkBuffers, LinkId, Opened};
use super::placement::Facts;
use super::settings::Settings;
use super::succession::Position;
use super::topology::ClusterView;
use crate::base::{JobId, Millis, NodeId, ReplId, SlotSet};
use crate::shard;

/// An event that the driver passes to the state machine.
#[derive(Clone, Debug)]
pub enum Input {
    /// Time passed.
    Tick,
    /// An [`Action::Connect`] succeeded.
    Connected { node: NodeId, opened: Opened },
    /// An [`Action::Connect`] failed or timed out.
    ConnectFailed { node: NodeId },
    /// A peer connected to the bus port.
    Accepted { link: LinkId, peer_ip: String, local_ip: String, is_tls: bool },
    /// An outbound link still works, but the settings now call for another kind of link.
    Outdated { link: LinkId },
    /// A link has ended, whichever side closed it.
    Closed { link: LinkId },
    /// One complete frame arrived.
    Received { link: LinkId, frame: Bytes },
    /// How full a link's buffers are. Needed for `cluster-link-sendbuf-limit` and CLUSTER LINKS.
    Buffers { link: LinkId, buffers: LinkBuffers },
    /// A gateway wants to know whether this node still answers, so it gets a ping now.
    Probe(NodeId),
    /// All settings, after any of them has changed.
    Settings(Box<Settings>),
    /// A local client published a message. Sharded messages (SPUBLISH) go only to this node's
    /// shard.
    Publish { message: Message, shard: bool },
    /// The dataset is loaded, or there was nothing to load. `slots` contain keys. Sent once.
    Loaded { slots: SlotSet },
    /// Replication progress. `data_age` is a replica's time since its shard's last byte, or
    /// [`Millis::MAX`] if its data is not from its shard's stream.
    Replication { offset: u64, data_age: Millis },
    /// This replica has been applying one part of its stream for this long. Sent with each tick.
    Applying(Millis),
    /// This replica's full sync is making progress. Sent with each tick.
    Syncing,
    /// Where the dataset comes from. Sent after each change, before `Replication` and `Loaded`.
    Stream(Stream),
    /// What the dataset contains. It is [`Contents::Keys`] while a load or a primary's stream may
    /// add keys. Sent after each change, before `Loaded` and before any later frame.
    Contents(Contents),
    /// Whether this replica has lost its link, and has queues beside other keys. Sent after each
    /// change.
    StrandedQueues(bool),
    /// This replica has connected to that address, and asks whether its primary is the peer. If so,
    /// [`Action::PrimaryConfirmed`] follows, unless another request comes first.
    ConfirmPrimary(ExpectedPrimary),
    /// Output of this node's shard member, see [`crate::shard`].
    Member(Box<shard::Output>),
    /// Leadership transfer: a less up-to-date member asked this node to start a failover.
    LeadershipTransfer,
    /// [`Action::PauseWrites`] has taken effect. The replication log ends at `offset` until writes
    /// resume.
    WritesPaused { offset: u64 },
    /// An [`Action::Persist`] is done, or has failed.
    Saved { number: u64, is_done: bool },
    /// [`Action::StopReplicating`] is done: replication has switched to the primary role.
    Promoted,
    /// An event from the connection of an atomic slot migration.
    Migration { job: JobId, event: ExportEvent },
    /// The facts about each database. Sent before a placement message, and while a wish is open.
    Databases(Vec<Facts>),
}

/// An operation that the state machine asks its driver to perform. Order matters.
#[derive(Clone, Debug)]
pub enum Action {
    /// Replaces `nodes.conf` by [`super::Machine::saved_text`]; with `sync`, durably.
    Persist {
        /// The sequence number of this save, which [`Input::Saved`] echoes.
        number: u64,
        sync: bool,
    },
    /// Replace the view that the data plane routes by.
    ViewChanged(Arc<ClusterView>),
    /// Open a connection to a bus port. The ip may be a host name.
    Connect { node: NodeId, ip: String, bus_port: u16 },
    /// As `Connect`, to replace an outdated link, which stays in use meanwhile.
    Reconnect { node: NodeId, ip: String, bus_port: u16 },
    /// Close `old` once the peer has read its frames. The frames of `new` wait for that.
    ReplaceLink { old: LinkId, new: LinkId },
    /// Close a link. The driver need not answer with [`Input::Closed`].
    CloseLink(LinkId),
    /// Send an encoded frame, or discard it if the link is closed.
    Send { link: LinkId, frame: Bytes },
    /// Delete the keys of these slots, which another node now owns.
    DropSlotKeys(SlotSet),
    /// Delete the whole dataset, after CLUSTER RESET on a replica.
    DropAllKeys,
    /// Delete all keys and the replication position, before any later role change takes effect.
    /// The function libraries stay.
    DiscardData,
    /// Deliver a message from another node to local subscribers.
    Deliver { message: Message, shard: bool },
    /// Start replicating from this primary.
    ReplicateFrom { node: NodeId, ip: String, port: u16, old_data: OldData },
    /// The primary is the peer at the address in the latest [`Input::ConfirmPrimary`].
    PrimaryConfirmed,
    /// Stop replicating and become a primary, keeping the dataset.
    StopReplicating,
    /// Pause writes, expiry and eviction for a manual failover, at most until `until`. The driver
    /// answers with [`Input::WritesPaused`] once no write is in progress.
    PauseWrites { until: Millis },
    /// End the pause of [`Action::PauseWrites`].
    ResumeWrites,
    /// Pass this input to [`Machine::drive_member`](super::Machine::drive_member), after the
    /// remaining actions.
    Member(shard::Input),
    /// An operation for an atomic slot migration from or to this node.
    Migration(Order),
}

/// The replication stream to which this node's offset refers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stream {
    /// `None` until the files are loaded.
    pub history: Option<History>,
    /// The primary with which this replica has synced, while that link is up.
    pub linked_to: Option<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct History {
    pub replid: ReplId,
    /// The last position under the previous ID. On a primary that has just started, that is the
    /// position of its data file.
    pub fork: Option<Position>,
    /// The offset after a primary's latest write. Its keepalives do not count.
    pub last_write: u64,
}

/// What the data of a node is worth when it starts to replicate from a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldData {
    /// It is of that primary's shard, and keeps its age.
    SameShard,
    /// It is of another shard. The node serves it until the full sync replaces it.
    OtherShard,
    /// It is of another shard, which may have given it up, so the node deletes it at once.
    Obsolete,
    /// It is of that primary's shard, but too old. The node deletes all keys except its queues.
    Outdated,
}

/// The node that a replica expects at the address that it has connected to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedPrimary {
    pub node: NodeId,
    pub ip: String,
    pub port: u16,
}
