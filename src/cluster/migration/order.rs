//! Actions and events exchanged between the migration state machine and its driver.

use super::{Progress, Stage};
use crate::base::{ConfigEpoch, JobId, NodeId, Slot, SlotSet};
use crate::shard::slots::{SlotLogId, TransferId};

/// A migration action. The driver performs it in order with the state machine's other actions.
#[derive(Clone, Debug)]
pub enum Order {
    /// A command for the connection of an export from this node.
    Export(JobId, ExportCommand),
    /// Ask the owner of the slots to migrate them to this node, under this job name.
    RequestExport(JobId, Box<Route>),
    /// Replace the data plane's set of paused slots.
    PauseSlots(PausedSlots),
    /// Send a control message to the source on this connection.
    SendToSource { client: u64, message: TargetMessage },
    /// Notify the source that this node has not taken the slots and will not take them.
    Refuse { client: u64, reason: String },
    /// Close an import connection soon.
    Close { client: u64 },
    /// Propagate a command to this node's replicas.
    Propagate(Vec<String>),
    /// Wait for the commands that are running on this paused slot, and answer with
    /// [`Command::KeysCounted`](super::Command::KeysCounted).
    CountKeys(Slot),
}

/// Slots for which commands wait until their owner is settled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PausedSlots {
    /// Slots for which commands that may write are paused.
    pub writes: SlotSet,
    /// Slots for which all commands are paused.
    pub all: SlotSet,
}

impl PausedSlots {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.all.is_empty()
    }

    /// The union of two sets of paused slots.
    pub(super) fn union(&self, other: &PausedSlots) -> PausedSlots {
        PausedSlots { writes: self.writes.union(&other.writes), all: self.all.union(&other.all) }
    }
}

/// A command for the connection of an export.
#[derive(Clone, Debug)]
pub enum ExportCommand {
    Begin(Box<Route>),
    /// Writes to the slots are paused: wait for running commands, send the remaining changes, then
    /// send `PAUSED`.
    Drain,
    /// The grant that follows belongs to this ownership transfer.
    Transfer(TransferId),
    /// Grant the slots. The target must claim them with a higher epoch than this one, the source's.
    Grant(ConfigEpoch),
    /// Pause (`true`) or resume the export.
    Pause(bool),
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
pub enum ExportEvent {
    /// The export has advanced to this stage on its own.
    Reached(Stage),
    /// The target has sent a keepalive.
    Alive,
    Progress(Progress),
    /// The target has the snapshot and requests the write pause.
    WantsPause,
    /// Few enough changes are unsent that writes may be paused.
    NearlyCaughtUp,
    /// The target keeps its slots in this log.
    TargetLog(SlotLogId),
    /// The target has all data and requests the slots.
    WantsSlots,
    /// The target has refused: it has not taken the slots, and will not.
    Refused(String),
    /// The connection is lost.
    Lost(String),
}

/// A control message (`CLUSTER SYNCSLOTS` subcommand) from the target to the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetMessage {
    Ack,
    /// The source is to send its function libraries. Sources that do not know this message skip it.
    RequestFunctions,
    RequestPause,
    /// This log will hold the decision. It is sent as a capability, which other servers ignore.
    SlotLog(SlotLogId),
    RequestFailover,
}

impl TargetMessage {
    /// The arguments after `CLUSTER SYNCSLOTS`.
    #[must_use]
    pub fn args(self) -> Vec<String> {
        let name = match self {
            TargetMessage::SlotLog(id) => {
                return vec!["CAPA".to_owned(), "SLOT-LOG".to_owned(), id.to_string()];
            }
            TargetMessage::Ack => "ACK",
            TargetMessage::RequestFunctions => "REQUEST-FUNCTIONS",
            TargetMessage::RequestPause => "REQUEST-PAUSE",
            TargetMessage::RequestFailover => "REQUEST-FAILOVER",
        };
        vec![name.to_owned()]
    }
}
