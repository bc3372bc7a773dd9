//! Control requests: the operations that commands delegate to the control plane.
//!
//! A handler never performs these itself. It posts a [`ControlRequest`], and the connection waits
//! for the reply while its worker serves other clients.

pub mod bus_probes;
pub mod migrate_client;
pub mod outbox;
pub mod queue;

use std::sync::Arc;

use super::{ClientShared, ControlQueue, Mail, Outbox};
use crate::base::{Millis, Slot};
use crate::cluster::{Admin, LocalKeys};
use crate::config::Caller;
use crate::resp::Value;
use crate::shard::SentinelRequest;
use crate::spec::CmdError;

/// An operation that only the control plane can perform, grouped by the component that handles it.
#[derive(Debug)]
pub enum Request {
    Config(ConfigRequest),
    Acl(AclRequest),
    /// A CLUSTER subcommand that reads or changes the cluster machine.
    Cluster {
        command: Admin,
        key_stats: LocalKeyStats,
    },
    Gather(Box<GatherRequest>),
    Autopilot(Box<AutopilotRequest>),
    Shared(Box<SharedRequest>),
    Replication(ReplicationRequest),
    /// A request to the sentinel state machine.
    Sentinel(crate::sentinel::Request),
    /// Persist the shard member's hard state.
    PersistHardState,
    /// A sentinel's request to this server's shard member.
    SentinelRequest(SentinelRequest),
    /// FAILOVER GIVE-UP-DATA: become primary without shard votes, accepting data loss.
    GiveUpData,
    /// FAILOVER FORGET: this shard member will not return.
    ForgetMember(crate::base::NodeId),
    Snapshot(SnapshotRequest),
    Memory(MemoryRequest),
    /// DEBUG LOADAOF: the dataset is replaced by what is in the append-only file.
    LoadAof,
    /// CLIENT PAUSE; `None` ends a pause.
    Pause(Option<Pause>),
    Shutdown(Shutdown),
}

/// A request for the gathering of a database. Its reply comes when that has ended or is refused.
#[derive(Debug)]
pub struct GatherRequest {
    pub wish: crate::cluster::placement::Wish,
    /// The longest wait for the reply.
    pub wait: Millis,
    /// The error of a request that cannot be repeated, which then is the reply. Otherwise it is OK.
    pub error: Option<CmdError>,
}

/// PEER STATUS, or PEER IF when `command` is set.
#[derive(Debug)]
pub struct AutopilotRequest {
    pub local: crate::cluster::autopilot::Local,
    pub command: Option<(crate::cluster::autopilot::Token, Admin)>,
}

/// A request about the shared configuration, which the autopilot's thread serves.
#[derive(Debug)]
pub enum SharedRequest {
    Edit(super::shared_config::Edit),
    Peer(crate::config::shared::Message),
}

/// A request from a CONFIG command.
#[derive(Debug)]
pub enum ConfigRequest {
    /// Several settings, all or nothing.
    Set {
        pairs: Vec<(Vec<u8>, Vec<u8>)>,
        caller: Caller,
    },
    Rewrite,
}

/// A request that concerns this node's replication role.
#[derive(Debug)]
pub enum ReplicationRequest {
    /// REPLICAOF: the primary to replicate from, or `None` for NO ONE.
    ReplicaOf(Option<(String, u16)>),
    /// A notification that this node's primary has changed, for whatever reason.
    PrimaryChanged(Option<(String, u16)>),
    /// FAILOVER.
    Failover(FailoverRequest),
    /// DEBUG CHANGE-REPL-ID.
    ChangeReplId,
}

/// A request to save or reload a snapshot.
#[derive(Debug)]
pub enum SnapshotRequest {
    /// SAVE: the reply is sent when the dataset is on disk.
    Save,
    /// FLUSHALL: cancels a running BGSAVE and, with save points, saves the empty dataset.
    SaveFlushed,
    /// BGSAVE.
    SaveInBackground(Start),
    /// BGSAVE CANCEL.
    CancelSave,
    /// DEBUG RELOAD: saves the dataset and loads it again.
    Reload(Reload),
}

/// A request to the allocator.
#[derive(Clone, Copy, Debug)]
pub enum MemoryRequest {
    /// MEMORY MALLOC-STATS.
    Report,
    /// MEMORY PURGE.
    Purge,
}

/// A request from an ACL command.
#[derive(Debug)]
pub enum AclRequest {
    SetUser {
        name: Vec<u8>,
        rules: Secrets,
    },
    DelUser(Vec<Vec<u8>>),
    Load,
    Save,
    /// A random password of this many hexadecimal digits.
    GenPass {
        digits: usize,
    },
}

/// Arguments that must never appear in the server log.
pub struct Secrets(pub Vec<Vec<u8>>);

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("(redacted)")
    }
}

/// Facts about the keyspace, collected when a CLUSTER subcommand is posted. The control plane never
/// accesses keys itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct LocalKeyStats {
    /// Keys in the one slot that the subcommand names.
    pub keys_in_slot: u64,
    pub is_empty: bool,
}

impl LocalKeys for LocalKeyStats {
    fn count_in_slot(&self, _: Slot) -> u64 {
        self.keys_in_slot
    }

    fn is_empty(&self) -> bool {
        self.is_empty
    }
}

/// When a requested background save starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    Now,
    /// As soon as no AOF rewrite is running.
    WhenPossible,
    /// After the transaction that requested it.
    Later,
}

/// The options of CLIENT PAUSE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    pub until: Millis,
    /// Pause only write commands instead of all commands.
    pub writes_only: bool,
}

/// DEBUG RELOAD's options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reload {
    /// Saves first; otherwise the file is loaded as it is.
    pub save: bool,
    /// Empties the databases first.
    pub flush: bool,
    /// Replaces keys that are there.
    pub merge: bool,
}

/// The options of FAILOVER.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailoverRequest {
    Start { target: Option<(String, u16)>, timeout: Option<Millis>, force: bool },
    Abort,
}

/// SHUTDOWN's options.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shutdown {
    pub save: Option<bool>,
    pub now: bool,
    pub force: bool,
    pub safe: bool,
    pub failover: bool,
    pub abort: bool,
}

/// A control request, and the client that waits for its reply, if any.
#[derive(Debug)]
pub struct ControlRequest {
    pub request: Request,
    pub from: Option<ReplyHandle>,
}

/// A handle for sending a deferred reply to a waiting client.
#[derive(Clone, Debug)]
pub struct ReplyHandle {
    pub client: Arc<ClientShared>,
    pub ticket: u64,
}

impl ReplyHandle {
    pub fn reply(self, answer: Result<Value, CmdError>) {
        self.client.post(Mail::Reply { ticket: self.ticket, answer });
    }
}

/// Replies to a control request, if a client waits for it.
pub fn answer_to(from: Option<ReplyHandle>, answer: Result<Value, CmdError>) {
    if let Some(waiting) = from {
        waiting.reply(answer);
    }
}

/// The queues to the control plane.
#[derive(Clone, Debug, Default)]
pub struct Control {
    pub requests: Arc<ControlQueue>,
    /// Pub/sub messages for the cluster bus, which need no reply.
    pub outbox: Arc<Outbox>,
    pub bus_probes: Arc<bus_probes::BusProbes>,
}

impl Control {
    /// Posts a request. If the control plane has stopped, the process is exiting and no reply
    /// comes.
    pub fn post(&self, ask: ControlRequest) {
        self.requests.post(ask);
    }
}
