//! Actions and events exchanged between the migration state machine and its driver.

use crate::base::Places;
use crate::base::{ConfigEpoch, JobId, NodeId, Slot, SlotSet};
use crate::cluster::topology::nodes_conf::ranges;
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
    /// `Command::KeysCounted`.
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
    pub(in crate::cluster) fn union(&self, other: &PausedSlots) -> PausedSlots {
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
    /// The slots as the operator gave them. A move of a database has none.
    pub ranges: Vec<(Slot, Slot)>,
    pub places: Places,
    /// The version of the placement that has opened the move, if this is no slot migration.
    pub move_version: Option<u64>,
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
    /// So few changes remain unsent that writes may be paused.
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
    /// The ID of the log that will record whether the target takes the slots. It is sent as a
    /// capability, which other servers ignore.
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

/// The state of a migration job. [`Stage::name`] gives the name that clients see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    // At the source, in this order.
    #[default]
    Connecting,
    SendingEstablish,
    WaitingToSnapshot,
    Snapshotting,
    Replicating,
    /// The target has the snapshot, but too many changes are still unsent to pause writes.
    WaitingToPause,
    /// Writes to the slots are paused.
    Paused,
    /// On the source: the target may take the slots. On the target: it has taken them, and
    /// announces that once it is persisted.
    Granted,
    /// The target has failed or is overdue, and may have taken the slots. The source answers
    /// commands for them with an error until it knows the outcome.
    Unsettled,
    /// The slots were not claimed in time. They return to the source once that is persisted.
    TakingBack,
    // At the target.
    WaitingForAck,
    ReceivingSnapshot,
    /// The target has the snapshot, but its durability guarantee is still starting.
    WaitingForGuarantee,
    WaitingForPaused,
    Requested,
    /// The entry that takes the slots is in the target's log, and waits for its commit.
    Acquiring,
    // At both.
    Success,
    Failed,
    Cancelled,
}

impl Stage {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Stage::Connecting => "connecting",
            Stage::SendingEstablish => "reading-establish-response",
            Stage::WaitingToSnapshot => "waiting-to-snapshot",
            Stage::Snapshotting => "snapshotting",
            Stage::Replicating => "replicating",
            Stage::WaitingToPause => "waiting-to-pause",
            Stage::Paused => "failover-paused",
            Stage::Granted | Stage::Unsettled | Stage::TakingBack | Stage::Acquiring => {
                "failover-granted"
            }
            Stage::WaitingForAck => "waiting-for-ack",
            Stage::ReceivingSnapshot | Stage::WaitingForGuarantee => "receiving-snapshot",
            Stage::WaitingForPaused => "waiting-for-paused",
            Stage::Requested => "failover-requested",
            Stage::Success => "success",
            Stage::Failed => "failed",
            Stage::Cancelled => "cancelled",
        }
    }

    /// Whether the source has granted the slots and the outcome is still open.
    pub(in crate::cluster) fn is_granted(self) -> bool {
        matches!(self, Stage::Granted | Stage::Unsettled | Stage::TakingBack | Stage::Acquiring)
    }

    #[must_use]
    pub fn is_over(self) -> bool {
        matches!(self, Stage::Success | Stage::Failed | Stage::Cancelled)
    }
}

/// The progress of an export.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub keys_done: u64,
    pub keys_total: u64,
    pub bytes_done: u64,
    /// The size of the data in memory, which differs slightly from the bytes sent.
    pub bytes_total: u64,
    pub bytes_per_second: u64,
    /// Bytes of the replication log that the export has not yet read.
    pub bytes_behind: u64,
}

/// The set of all slots in `ranges`.
#[must_use]
pub fn all_of(ranges: &[(Slot, Slot)]) -> SlotSet {
    let numbers = ranges.iter().flat_map(|(first, last)| first.number()..=last.number());
    numbers.filter_map(Slot::new).collect()
}

/// An import event that a target propagates to its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImportEvent {
    Establish { job: JobId, source: NodeId, slots: SlotSet },
    Granted { job: JobId },
    Finish { job: JobId, stage: Stage },
}

impl ImportEvent {
    /// The command that propagates the event.
    #[must_use]
    pub fn to_args(&self, message: &str) -> Vec<String> {
        let mut args = vec!["CLUSTER".to_owned(), "SYNCSLOTS".to_owned()];
        let mut add = |more: &[&str]| args.extend(more.iter().map(|arg| (*arg).to_owned()));
        match self {
            ImportEvent::Establish { job, source, slots } => {
                add(&["ESTABLISH", "SOURCE", &source.to_string(), "NAME", &job.to_string()]);
                add(&["SLOTSRANGE"]);
                for (first, last) in ranges(slots) {
                    add(&[&first.to_string(), &last.to_string()]);
                }
            }
            ImportEvent::Granted { job } => {
                add(&["FINISH", "STATE", "GRANTED", "NAME", &job.to_string(), "MESSAGE", message]);
            }
            ImportEvent::Finish { job, stage } => {
                let state = if *stage == Stage::Success { "SUCCESS" } else { "FAILED" };
                add(&["FINISH", "STATE", state, "NAME", &job.to_string(), "MESSAGE", message]);
            }
        }
        args
    }
}

/// A control message from the source of a migration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceMessage {
    Ack,
    SnapshotEof,
    /// The source has sent its last change, and all changes are durable here.
    Paused,
    /// The source's config epoch. The target must claim the slots with a higher one.
    Epoch(ConfigEpoch),
    /// The ownership transfer that the grant belongs to.
    Transfer(TransferId),
    /// The source has granted the slots, and this node's replicas know of it.
    Granted,
    /// The source has disconnected, or one of its commands has failed.
    Broken(String),
}
