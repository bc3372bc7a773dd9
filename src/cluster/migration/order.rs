//! Actions and events exchanged between the migration state machine and its driver.

use super::{Progress, Stage};
use crate::base::{ConfigEpoch, JobId, NodeId, Slot, SlotSet};

/// A migration action. The driver performs it in order with the state machine's other actions.
#[derive(Clone, Debug)]
pub enum Order {
    /// A command for the connection of an export from this node.
    Export(JobId, Errand),
    /// Ask the owner of the slots to migrate them to this node, under this job name.
    Ask(JobId, Box<Route>),
    /// Replace the data plane's set of paused slots.
    Hold(Held),
    /// Send a control message to the source on this connection.
    Say { client: u64, word: Word },
    /// Notify the source that this node has not taken the slots and will not take them.
    Refuse { client: u64, reason: String },
    /// Close an import connection soon.
    Close { client: u64 },
    /// Propagate a command to this node's replicas.
    Tell(Vec<String>),
}

/// Slots for which commands wait until their owner is settled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// Slots for which commands that may write are paused.
    pub writes: SlotSet,
    /// Slots for which all commands are paused.
    pub all: SlotSet,
}

impl Held {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.all.is_empty()
    }

    /// The union of two sets of paused slots.
    pub(super) fn and(&self, other: &Held) -> Held {
        let both = |one: &SlotSet, other: &SlotSet| one.iter().chain(other.iter()).collect();
        Held { writes: both(&self.writes, &other.writes), all: both(&self.all, &other.all) }
    }
}

/// A command for the connection of an export.
#[derive(Clone, Debug)]
pub enum Errand {
    Begin(Box<Route>),
    /// Writes to the slots are paused: wait for running commands, send the remaining changes, then
    /// send `PAUSED`.
    Drain,
    /// Grant the slots. The target must claim them with a higher epoch than this one, the source's.
    Grant(ConfigEpoch),
    /// Pause (`true`) or resume the export.
    Halt(bool),
    Stop,
}

/// The endpoints and slots of a migration.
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

/// An event from the connection of an export.
#[derive(Clone, Debug, PartialEq)]
pub enum Told {
    /// The export has advanced to this stage on its own.
    Reached(Stage),
    /// The target has sent a keepalive.
    Alive,
    Progress(Progress),
    /// The target has the snapshot and requests the write pause.
    WantsPause,
    /// Few enough changes are unsent that writes may be paused.
    IsNear,
    /// The target has all data and requests the slots.
    WantsSlots,
    /// The target has refused: it has not taken the slots, and will not.
    Refused(String),
    /// The connection is lost.
    Lost(String),
}

/// A control message (`CLUSTER SYNCSLOTS` subcommand) from the target to the source.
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
