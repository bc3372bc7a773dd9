//! The CLUSTER subcommands that the state machine runs, with their replies and errors.
//!
//! The data plane handles KEYSLOT, COUNTKEYSINSLOT, GETKEYSINSLOT and HELP itself, and usually the
//! subcommands of [`super::report`]. A subcommand gets the facts that it needs about local keys
//! through [`LocalKeys`].

mod links;
mod membership;
mod parse;
mod slots;
#[cfg(test)]
mod tests;

use super::announcement::Audience;
use super::io::Action;
use super::machine::Machine;
use super::migration::{self, JobError};
use super::report::Topic;
pub use super::slots::moves::{Change, SetSlotPropagation, propagation, validate_set_slot};
use crate::base::{Millis, NodeId, Slot};
use crate::resp::Value;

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
    Reset {
        hard: bool,
    },
    SaveConfig,
    CountFailureReports(String),
    Report(Topic),
    Links,
    Replicas(String),
    Migration(migration::Command),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetSlot {
    Migrating(String),
    Importing(String),
    Stable,
    Node(String),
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
    #[error("Invalid TCP base port specified: {0}")]
    InvalidPort(String),
    #[error("Invalid TCP bus port specified: {0}")]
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
    #[error("This node cannot replicate another one yet.")]
    NoReplication,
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

impl Machine {
    /// Runs a subcommand. The driver sends the reply after it has performed `out`, and after the
    /// save named by [`Machine::awaited_save`].
    ///
    /// # Errors
    /// If the subcommand is invalid in the current state. The state is then unchanged.
    pub fn admin(
        &mut self,
        now: Millis,
        command: &Admin,
        cx: AdminContext<'_>,
        out: &mut Vec<Action>,
    ) -> Result<Value, AdminError> {
        self.begin(now);
        let needs_sync = std::mem::take(&mut self.pending.sync);
        let answer = self.run_admin(command, cx);
        self.record_awaited_save();
        self.pending.sync |= needs_sync;
        self.finish(out);
        answer
    }

    fn run_admin(&mut self, command: &Admin, cx: AdminContext<'_>) -> Result<Value, AdminError> {
        match command {
            Admin::AddSlots(slots) => self.add_slots(slots),
            Admin::DelSlots(slots) => self.del_slots(slots),
            Admin::FlushSlots => self.flush_slots(cx),
            Admin::SetSlot(slot, action) => self.set_slot(*slot, action, cx),
            Admin::ReplicatedSetSlot(slot, action) => {
                self.apply_replicated_set_slot(*slot, action);
                Ok(Value::ok())
            }
            Admin::BumpEpoch => Ok(self.bump_epoch_answer()),
            Admin::SetConfigEpoch(epoch) => self.set_config_epoch(*epoch),
            Admin::Meet { ip, port, bus_port } => Ok(self.meet(ip, *port, *bus_port)),
            Admin::Forget(node) => self.forget(node),
            Admin::Replicate(node) => self.replicate(node, cx),
            Admin::ReplicateNoOne => self.replicate_no_one(),
            Admin::Failover(kind) => self.fail_over(*kind),
            Admin::GiveUpData => self.give_up_data(),
            Admin::Reset { hard } => self.reset(*hard, cx),
            Admin::SaveConfig => {
                self.save_durably();
                Ok(Value::ok())
            }
            Admin::CountFailureReports(node) => {
                let id = self.resolve(node)?;
                let reports = self.count_reports(id).unwrap_or(0);
                Ok(Value::Int(i64::try_from(reports).unwrap_or(i64::MAX)))
            }
            Admin::Report(topic) => Ok(self.report().reply(*topic, Audience::internal(cx.tls))),
            Admin::Links => Ok(self.report_links()),
            Admin::Replicas(node) => self.report().replicas_reply(node, Audience::internal(cx.tls)),
            Admin::Migration(command) => self.run_migration(command),
        }
    }

    /// Resolves a node ID that an operator gave.
    fn resolve(&self, name: &str) -> Result<NodeId, AdminError> {
        let id = name.parse().ok().filter(|id| self.table().get(*id).is_some());
        id.ok_or_else(|| AdminError::UnknownNode(name.to_owned()))
    }
}
