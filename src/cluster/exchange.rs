//! What the cluster machine is told and what it asks for: see [`super::machine`] for the rules that
//! whoever drives it keeps.

use std::sync::Arc;

use bytes::Bytes;

use super::bus_link::{LinkBuffers, LinkId, Opened};
use super::data::Said;
use super::frame::Message;
use super::migration;
use super::settings::Settings;
use super::view::ClusterView;
use crate::base::{JobId, Millis, NodeId, SlotSet};
use crate::shard::{Letter, Notes};

/// What happened.
#[derive(Clone, Debug)]
pub enum Input {
    /// Time passed.
    Tick,
    /// An attempt of ours succeeded.
    Connected {
        node: NodeId,
        opened: Opened,
    },
    ConnectFailed {
        node: NodeId,
    },
    /// A peer connected to the bus port.
    Accepted {
        link: LinkId,
        peer_ip: String,
        local_ip: String,
    },
    Closed {
        link: LinkId,
    },
    /// One whole frame.
    Received {
        link: LinkId,
        frame: Bytes,
    },
    /// How full a link's buffers are. Needed for `cluster-link-sendbuf-limit` and CLUSTER LINKS.
    Buffers {
        link: LinkId,
        buffers: LinkBuffers,
    },
    Settings(Box<Settings>),
    /// A local client published. Shard messages go to this node's shard alone.
    Publish {
        message: Message,
        shard: bool,
    },
    /// The dataset is loaded, or there was nothing to load: these slots hold keys. Said once.
    Loaded {
        slots: SlotSet,
    },
    /// Where replication stands. `data_age`: a replica's time since its primary's last byte.
    Replication {
        offset: u64,
        data_age: Millis,
    },
    /// The member of the shard that this node is has something to say.
    Member(Box<Said>),
    /// It is to lead, since others have less.
    CalledToLead,
    /// [`Action::PauseWrites`] holds, and `offset` is where the history ends until it is over.
    WritesPaused {
        offset: u64,
    },
    /// An [`Action::Persist`] is done, or has failed.
    Saved {
        number: u64,
        is_done: bool,
    },
    /// [`Action::StopFollowing`] is done: the data have the role of a primary's.
    Leads,
    /// The link of a migration has something to tell.
    Migration {
        job: JobId,
        told: migration::Told,
    },
}

/// What is to be done, in order.
#[derive(Clone, Debug)]
pub enum Action {
    /// Replaces `nodes.conf` by [`super::Machine::saved_text`]; with `sync`, durably.
    Persist {
        /// Counts them.
        number: u64,
        sync: bool,
    },
    ViewChanged(Arc<ClusterView>),
    /// Open a connection to a bus port. The ip may be a host name.
    Connect {
        node: NodeId,
        ip: String,
        bus_port: u16,
    },
    CloseLink(LinkId),
    Send {
        link: LinkId,
        frame: Bytes,
    },
    /// These slots went to another node: their keys go.
    DropSlotKeys(SlotSet),
    /// RESET of a replica: its copy goes.
    DropAllKeys,
    /// Hand a message from another node to local subscribers.
    Deliver {
        message: Message,
        shard: bool,
    },
    /// This node is a replica now, or of another primary.
    FollowPrimary {
        node: NodeId,
        ip: String,
        port: u16,
    },
    /// This node is to be a primary; its data stays.
    StopFollowing,
    /// A manual failover: no writes, expiry or eviction until then. Answered by
    /// [`Input::WritesPaused`] once no write is under way any more.
    PauseWrites {
        until: Millis,
    },
    ResumeWrites,
    /// These notes of the member are on the disk.
    Noted(Notes),
    /// Another member of the shard has sent this.
    Letter {
        from: NodeId,
        letter: Letter,
    },
    /// This replica would be elected: it needs the words of its shard.
    AskShard {
        is_called: bool,
    },
    /// This node, which is called that, is of no shard any more.
    LeftShard {
        me: NodeId,
    },
    /// An operator has this node lead with the data that it has.
    GiveUpData,
    /// For slots that go to another node, or come from one, as a whole.
    Migration(migration::Order),
}
