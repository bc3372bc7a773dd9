//! What the machine has done for migrations, and what it is told of them.

use super::{Progress, Stage};
use crate::base::{ConfigEpoch, JobId, NodeId, Slot, SlotSet};

/// What is to be done, in order with the machine's other actions.
#[derive(Clone, Debug)]
pub enum Order {
    /// The link of a job of this node, its source.
    Export(JobId, Errand),
    /// Have the owner of slots bring them here, under this name.
    Ask(JobId, Box<Route>),
    /// What the data plane is to hold from now on, instead of what it held before.
    Hold(Held),
    /// Say a word to the source at the other end of a connection.
    Say { client: u64, word: Word },
    /// Say that this node has not taken the slots, and will not.
    Refuse { client: u64, reason: String },
    /// End a connection by which keys came, soon.
    Close { client: u64 },
    /// Write a command for this node's replicas.
    Tell(Vec<String>),
}

/// Slots for which commands wait until their owner is settled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// What may write waits.
    pub writes: SlotSet,
    /// Everything waits.
    pub all: SlotSet,
}

impl Held {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.all.is_empty()
    }

    /// What is held by either.
    pub(super) fn and(&self, other: &Held) -> Held {
        let both = |one: &SlotSet, other: &SlotSet| one.iter().chain(other.iter()).collect();
        Held { writes: both(&self.writes, &other.writes), all: both(&self.all, &other.all) }
    }
}

/// What the link of an export is to do.
#[derive(Clone, Debug)]
pub enum Errand {
    Begin(Box<Route>),
    /// What would change the slots is held: when nobody is at it any more, the rest is sent, and
    /// then that it was all.
    Drain,
    /// The target may take the slots, in a later epoch than this one, which is their owner's.
    Grant(ConfigEpoch),
    /// The copying waits, or goes on.
    Halt(bool),
    Stop,
}

/// From where to where.
#[derive(Clone, Debug)]
pub struct Route {
    /// This node.
    pub me: NodeId,
    pub ranges: Vec<(Slot, Slot)>,
    pub slots: SlotSet,
    /// The other node's address for clients.
    pub host: String,
    pub port: u16,
}

/// What the link of an export has to tell.
#[derive(Clone, Debug, PartialEq)]
pub enum Told {
    /// It has come so far by itself.
    Reached(Stage),
    /// The target lives.
    Alive,
    Progress(Progress),
    /// The target has the copy.
    WantsPause,
    /// Little is left to be sent.
    IsNear,
    /// The target has everything, and asks for the slots.
    WantsSlots,
    /// The target has refused: it has not taken the slots, and will not.
    Refused(String),
    /// The link is gone.
    Lost(String),
}

/// Words of a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word {
    Ack,
    /// The source is to send its function libraries. Sources that do not know this message skip it.
    RequestFunctions,
    RequestPause,
    RequestFailover,
}

impl Word {
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Word::Ack => "ACK",
            Word::RequestFunctions => "REQUEST-FUNCTIONS",
            Word::RequestPause => "REQUEST-PAUSE",
            Word::RequestFailover => "REQUEST-FAILOVER",
        }
    }
}
