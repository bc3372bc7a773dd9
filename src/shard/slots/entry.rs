//! The log entries that change slot ownership, and the records in them.

use super::SlotState;
use crate::base::{ConfigEpoch, JobId, NodeId, ReplId, Slot, SlotSet};
use crate::shard::Term;

/// The random ID of a log's slot state. A shard that loses its
/// slot state begins with a new ID, so it never answers for decisions that it no longer knows.
pub type SlotLogId = ReplId;

/// The ID of an ownership transfer. The IDs of one source increase in the order of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransferId {
    pub source: SlotLogId,
    pub term: Term,
    pub number: u64,
}

/// Slots that the source has stopped serving, until it learns whether the target took them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The atomic migration. `None` for the last step of a key-by-key migration.
    pub job: Option<JobId>,
    pub slots: SlotSet,
    /// The target's primary at the time.
    pub target: NodeId,
    /// The log that holds the decision. `None` if the target keeps no slots in its log; the source
    /// then infers the decision from gossip.
    pub target_log: Option<SlotLogId>,
    /// The source's config epoch at the time, which the target's claim must exceed.
    pub epoch: ConfigEpoch,
}

/// Slots that the target has taken from a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquisition {
    /// The atomic migration. `None` for the last step of a key-by-key migration.
    pub job: Option<JobId>,
    pub slots: SlotSet,
    /// The source's primary at the time.
    pub source: NodeId,
    /// The source's config epoch at the time. Claims up to this epoch predate the transfer.
    pub epoch: ConfigEpoch,
}

/// The state of a slot in a key-by-key migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenSlot {
    Migrating(NodeId),
    Importing(NodeId),
}

/// A change of the slot state. It travels in the replication stream as the argument of a PING.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SlotEntry {
    /// The whole state: a log's first slot entry, which is repeated for a replica that connects.
    State(Box<SlotState>),
    /// An operator has assigned the slots to this shard.
    Add(SlotSet),
    /// An operator has unassigned the slots. Their keys stay.
    Remove(SlotSet),
    /// The slots belong to another shard, without a transfer. Their keys are deleted.
    GiveAway(SlotSet),
    /// An atomic import begins. A later primary deletes its keys, unless the slots were acquired.
    Import(SlotSet),
    /// SETSLOT MIGRATING, IMPORTING or STABLE (`None`).
    SetOpen(Slot, Option<OpenSlot>),
    /// The shard ID of a MIGRATING slot's target. A member may skip this entry.
    TargetShard(NodeId, ReplId),
    Release(TransferId, Release),
    /// The target has acquired the slots. The source deletes their keys.
    Finish(TransferId),
    /// The target has aborted the transfer. The source serves the slots again.
    Reclaim(TransferId),
    /// The target takes the slots, unless the transfer is decided already.
    Acquire(TransferId, Acquisition),
    /// The target refuses this transfer from the given source node, unless it is decided already.
    Abort(TransferId, NodeId),
    /// The source has closed all its transfers with a lower ID than this one.
    Forget(TransferId),
    /// The target takes slots from a source whose log does not record slots. That source may take
    /// them back.
    AcquireUnconfirmed(Acquisition),
    /// The source of an `AcquireUnconfirmed` has stopped claiming the slots.
    Confirm(SlotSet),
    /// The source of an `AcquireUnconfirmed` has kept the slots, or taken them back.
    Return(SlotSet),
    /// No change. Its commit shows that the earlier entries are committed, and that the leader
    /// still led when it appended this one.
    Barrier,
}
