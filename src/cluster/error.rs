//! The errors of CLUSTER subcommands. An error that Redis or Valkey also has uses their text.

use crate::base::Slot;

/// The reason why a migration command is rejected. `Display` gives the exact text after `ERR`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JobError {
    #[error("Slot migration can only be used on primary nodes.")]
    OnReplica,
    #[error("Slots are being manually imported")]
    ManuallyImported,
    #[error("Slots are being manually migrated")]
    ManuallyMigrated,
    #[error("No end slot for final slot range")]
    NoEnd,
    #[error("Start slot number {0} is greater than end slot number {1}.")]
    RangeOrder(Slot, Slot),
    #[error("Slot {0} has no node served.")]
    NotServed(Slot),
    #[error("Requested slots span multiple shards")]
    SeveralShards,
    #[error("Slot range {0}-{1} overlaps with previous range {2}-{3}.")]
    Overlap(Slot, Slot, Slot, Slot),
    #[error("No slot ranges specified")]
    NoRanges,
    #[error("Slots are not served by this node.")]
    NotMine,
    #[error("I am already migrating slot {0}.")]
    AlreadyMigrating(Slot),
    #[error("Slot ranges in migrations overlap")]
    BlocksOverlap,
    #[error("Invalid node name: {0}")]
    InvalidNode(String),
    #[error("Unknown node name: {0}")]
    UnknownNode(String),
    #[error("Target node can not be this node.")]
    ToMyself,
    #[error("No migrations ongoing")]
    NoneOngoing,
    #[error("No such migration: {0}")]
    NoSuchJob(String),
    #[error("Target node does not know the source node")]
    UnknownSource,
    #[error("Source node is target node itself")]
    FromMyself,
    #[error("Target node does not agree about current slot ownership")]
    OtherOwner,
    #[error("Slot is already being imported on the target by a different migration")]
    AlreadyImporting,
    #[error("The target is in a manual failover: repeat the migration when the failover has ended")]
    TargetInFailover,
    #[error("slot migration not allowed on replica.")]
    NotOnReplica,
    #[error("all slot states must be STABLE to start a slot migration task.")]
    NotStable,
    #[error("overlapping import exists for slot range: {0}-{1}")]
    ImportExists(Slot, Slot),
    #[error("slot has no owner: {0}")]
    NoOwner(Slot),
    #[error("slots belong to different source nodes")]
    SeveralSources,
    #[error("this node is already the owner of the slot range")]
    OwnerAlready,
    #[error("another ASM task is already in progress")]
    TaskInProgress,
    #[error("Slot export in progress.")]
    ExportInProgress,
    #[error("Slot import in progress.")]
    ImportInProgress,
    #[error(
        "This node cannot change the slots in its shard's log now: it awaits a failover or votes"
    )]
    NotLeader,
    #[error("The shard has not committed the change. It may still take effect: repeat the command")]
    NotCommitted,
    #[error("The change is committed, but the cluster node config is not saved yet")]
    NotSaved,
    #[error("The durability guarantee of this shard is still starting: see shard_awaits in INFO")]
    GuaranteeStarting,
    #[error("This node has min-replicas-to-ack but no replica that counts: add one first")]
    NoMemberReplica,
    #[error("The ownership transfer of slot {0} awaits the decision of its target")]
    TransferOpen(Slot),
    #[error("The log of this shard owns slot {0}: name the owner with CLUSTER SETSLOT NODE first")]
    OwnedInLog(Slot),
    #[error("The log of the target's shard still has slot {0}: an open transfer, or a conflict")]
    StillHeld(Slot),
    #[error(
        "The owner of slot {0} has not released it: repeat the command. Only if its whole shard is \
         lost, use DELSLOTS and ADDSLOTS"
    )]
    NotReleased(Slot),
    #[error("The owner of slot {0} still holds keys for it")]
    SourceHasKeys(Slot),
    #[error("This node is still deleting its old keys of slot {0}: repeat the command")]
    StillDeleting(Slot),
    #[error("Source and target have the same shard ID: repeat the command in a few node timeouts")]
    SameShardId,
    #[error("Slots cannot move while cluster-single-shard is on")]
    SingleShard,
    #[error(
        "Slots cannot move while a database other than 0 is in use that this node does not serve: \
         see cluster-databases and cluster-single-shard"
    )]
    OtherDatabases,
    #[error("A database is moving between shards: repeat the command when it has moved")]
    DatabaseMoves,
    #[error("A database is whole, so only a node of redpoll 0.8 or later can take or give slots")]
    LacksPlacements,
    #[error(
        "Slot 0 has the whole databases, so it moves only by atomic slot migration: use redpoll \
         cluster reshard"
    )]
    HomeSlot,
    #[error("This node is no target of that move of a database")]
    NoSuchMove,
    #[error("Another CLUSTER PLACE is waiting on this node: repeat the command")]
    PlacementPending,
}

/// The error of a CLUSTER subcommand. `Display` is the exact text after the `ERR` code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    #[error("syntax error")]
    Syntax,
    #[error("value is not an integer or out of range")]
    NotAnInteger,
    #[error("Invalid or out of range slot")]
    InvalidSlot,
    #[error("start slot number {0} is greater than end slot number {1}")]
    RangeOrder(Slot, Slot),
    #[error("Slot {0} specified multiple times")]
    SlotTwice(Slot),
    #[error("Slot {0} is already busy")]
    SlotBusy(Slot),
    #[error("Slot {0} is already unassigned")]
    SlotUnassigned(Slot),
    #[error("DB must be empty to perform CLUSTER FLUSHSLOTS.")]
    FlushWithKeys,
    #[error("Only an empty node without min-replicas-to-ack can take the slots of a lost shard")]
    CannotTakeLostSlots,
    #[error("A primary with slots, or with keys and a quorum, cannot abandon its shard")]
    CannotAbandonShard,
    #[error("This node is not the empty candidate of that restart")]
    CannotRestartEmpty,
    #[error("Please use SETSLOT only with masters.")]
    SetSlotOnReplica,
    #[error("Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP")]
    SetSlotSyntax,
    #[error("I'm not the owner of hash slot {0}")]
    NotOwner(Slot),
    #[error("I'm already the owner of hash slot {0}")]
    AlreadyOwner(Slot),
    #[error("I don't know about node {0}")]
    DontKnow(String),
    #[error("Unknown node {0}")]
    UnknownNode(String),
    #[error("Target node is not a master")]
    TargetNotPrimary,
    #[error(
        "Can't assign hashslot {0} to a different node while I still hold keys for this hash slot."
    )]
    SlotHasKeys(Slot),
    #[error("Invalid node address specified: {ip}:{port}")]
    InvalidAddress { ip: String, port: String },
    #[error("Invalid base port specified: {0}")]
    InvalidPort(String),
    #[error("Invalid bus port specified: {0}")]
    InvalidBusPort(String),
    #[error("I tried hard but I can't forget myself...")]
    ForgetMyself,
    #[error("Can't forget my master!")]
    ForgetMyPrimary,
    #[error("Can't replicate myself")]
    ReplicateMyself,
    #[error("I can only replicate a master, not a replica.")]
    ReplicateReplica,
    #[error("To set a master the node must be empty and without assigned slots.")]
    ReplicateNotEmpty,
    #[error(
        "This node's shard has not released it, and may need its copy of acknowledged writes. \
         Retry when the shard is healthy, or leave at once with CLUSTER RESET"
    )]
    NotReleased,
    #[error("This node is already waiting to leave its shard")]
    AlreadyLeaving,
    #[error("The specified node is not a master")]
    NotPrimary,
    #[error("You should send CLUSTER FAILOVER to a replica")]
    FailoverOnPrimary,
    #[error("I'm a replica but my master is unknown to me")]
    FailoverUnknownPrimary,
    #[error("Master is down or failed, please use CLUSTER FAILOVER FORCE")]
    FailoverPrimaryDown,
    #[error("This shard has no durability guarantee: use CLUSTER FAILOVER with another option")]
    NoGuarantee,
    #[error("CLUSTER RESET can't be called with master nodes containing keys")]
    ResetWithKeys,
    #[error("Invalid config epoch specified: {0}")]
    InvalidEpoch(i64),
    #[error("The user can assign a config epoch only when the node does not know any other node.")]
    EpochWithOthers,
    #[error("Node config epoch is already non-zero")]
    EpochIsSet,
    #[error(transparent)]
    Migration(#[from] JobError),
}
