//! The CLUSTER subcommands that the state machine runs, with their replies and errors.
//!
//! The data plane handles KEYSLOT, COUNTKEYSINSLOT, GETKEYSINSLOT and HELP itself, and usually the
//! subcommands of [`super::report`]. A subcommand gets the facts that it needs about local keys
//! through [`LocalKeys`].

pub(super) mod membership;
mod parse;
pub(super) mod slots;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub use super::error::AdminError;
use super::migration::Command;
use super::topology::report::Topic;
pub use super::topology::set_slot::{
    Change, SetSlot, SetSlotPropagation, propagation, validate_set_slot,
};
use crate::base::{GroupId, NodeId, Slot, SlotSet};
use crate::shard::Term;

/// A subcommand with its arguments. Node IDs are unvalidated text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admin {
    AddSlots(Vec<Slot>),
    DelSlots(Vec<Slot>),
    FlushSlots,
    SetSlot(Slot, SetSlot),
    /// A SETSLOT that this replica received in its primary's replication stream.
    ReplicatedSetSlot(Slot, SetSlot),
    BumpEpoch,
    SetConfigEpoch(u64),
    Meet {
        ip: String,
        port: u16,
        bus_port: u16,
    },
    Forget(String),
    Replicate(String),
    ReplicateNoOne,
    Failover(Failover),
    /// FAILOVER GIVE-UP-DATA: a forced failover to this node, despite possible data loss.
    GiveUpData,
    /// The autopilot's step by which a replica replaces its lost primary. Unlike an operator's
    /// FAILOVER TAKEOVER, it may need a confirmation.
    ReplaceLostPrimary,
    /// The autopilot's step by which an empty node takes the slots of a lost shard.
    TakeLostSlots(SlotSet),
    /// The autopilot's step by which a node leaves a shard without data, and needs no release.
    AbandonShard,
    /// The autopilot's step by which a cache's replica deletes keys that are too old to be served.
    DropOutdatedKeys,
    /// The autopilot's step by which a member deletes its keys, and votes for an empty restart.
    DiscardData {
        group: GroupId,
        term: Term,
    },
    /// The autopilot's step by which the candidate of an empty restart becomes the primary.
    RestartEmpty {
        term: Term,
        voters: BTreeSet<NodeId>,
        absent: BTreeSet<NodeId>,
    },
    Reset {
        hard: bool,
    },
    SaveConfig,
    CountFailureReports(String),
    Report(Topic),
    Links,
    Replicas(String),
    Migration(Command),
    Database(super::database_moves::Command),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failover {
    /// The default: coordinated with the primary, so that no write is lost.
    Ask,
    /// FORCE: an election without the primary's cooperation.
    Force,
    /// TAKEOVER: without the primary's cooperation and without failover votes.
    Takeover,
}

/// Access to key counts while a subcommand runs.
pub trait LocalKeys {
    fn count_in_slot(&self, slot: Slot) -> u64;
    fn is_empty(&self) -> bool;
}

/// The context of a subcommand: the local keys and the client's transport.
#[derive(Clone, Copy)]
pub struct AdminContext<'a> {
    pub keys: &'a dyn LocalKeys,
    /// The client is connected over TLS: it is shown TLS ports.
    pub tls: bool,
}
