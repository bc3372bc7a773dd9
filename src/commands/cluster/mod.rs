//! The CLUSTER commands. Most are parsed here and executed by the control plane, which alone drives
//! the cluster machine. Those that concern keys or the connection are executed here.

mod evicted_import;
mod incompatible;
mod keys;
mod members;
mod migration;
mod moves;
mod other_databases;
mod placement;
mod report;
mod scan;
mod session;
mod shape;
mod slot_stats;
mod slots;

use super::{Args, Command, Ctx, Reply, help};
use crate::cluster::migration::JobError;
use crate::cluster::{Admin, AdminError};
use crate::spec::{Arity, CmdError, CmdResult, CommandSpec, Flags, Group};
use crate::state::Request;
use crate::state::control::LocalKeyStats;

pub use moves::{apply_slot_states, propagate_open_slots, track_slot_import};

pub const COMMANDS: &[&Command] = &[
    &session::ASKING,
    &CLUSTER,
    &migration::CLUSTER_CANCELSLOTMIGRATIONS,
    &migration::CLUSTER_GETSLOTMIGRATIONS,
    &migration::CLUSTER_MIGRATESLOTS,
    &migration::CLUSTER_MIGRATION,
    &migration::CLUSTER_PAUSESLOTMIGRATIONS,
    &migration::CLUSTER_RESUMESLOTMIGRATIONS,
    &migration::CLUSTER_SYNCSLOTS,
    &slots::CLUSTER_ADDSLOTS,
    &slots::CLUSTER_ADDSLOTSRANGE,
    &members::CLUSTER_BUMPEPOCH,
    &keys::CLUSTER_COUNTKEYSINSLOT,
    &report::CLUSTER_COUNT_FAILURE_REPORTS,
    &slots::CLUSTER_DELSLOTS,
    &slots::CLUSTER_DELSLOTSRANGE,
    &members::CLUSTER_FAILOVER,
    &slots::CLUSTER_FLUSHSLOTS,
    &members::CLUSTER_FORGET,
    &keys::CLUSTER_GETKEYSINSLOT,
    &keys::CLUSTER_FLUSHSLOT,
    &CLUSTER_HELP,
    &incompatible::CLUSTER_INCOMPATIBLE,
    &report::CLUSTER_INFO,
    &keys::CLUSTER_KEYSLOT,
    &report::CLUSTER_LINKS,
    &members::CLUSTER_MEET,
    &report::CLUSTER_MYID,
    &report::CLUSTER_MYSHARDID,
    &report::CLUSTER_NODES,
    &placement::CLUSTER_PLACE,
    &report::CLUSTER_REPLICAS,
    &members::CLUSTER_REPLICATE,
    &members::CLUSTER_RESET,
    &members::CLUSTER_SAVECONFIG,
    &scan::CLUSTERSCAN,
    &slots::CLUSTER_SETSLOT,
    &members::CLUSTER_SET_CONFIG_EPOCH,
    &shape::CLUSTER_SET_SHAPE,
    &report::CLUSTER_SHARDS,
    &report::CLUSTER_SLAVES,
    &report::CLUSTER_SLOTS,
    &slot_stats::CLUSTER_SLOT_STATS,
    &session::READONLY,
    &session::READWRITE,
    &keys::TRIMSLOTS,
];

const HELP: &[&str] = &[
    "CLUSTER <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "ADDSLOTS <slot> [<slot> ...]",
    "    Assign slots to current node.",
    "ADDSLOTSRANGE <start slot> <end slot> [<start slot> <end slot> ...]",
    "    Assign slots which are between <start-slot> and <end-slot> to current node.",
    "BUMPEPOCH",
    "    Advance the cluster config epoch.",
    "CANCELSLOTMIGRATIONS [<name> ...]",
    "    Cancel slot migrations from this node.",
    "COUNT-FAILURE-REPORTS <node-id>",
    "    Return number of failure reports for <node-id>.",
    "COUNTKEYSINSLOT <slot>",
    "    Return the number of keys in <slot>.",
    "DELSLOTS <slot> [<slot> ...]",
    "    Delete slots information from current node.",
    "DELSLOTSRANGE <start slot> <end slot> [<start slot> <end slot> ...]",
    "    Delete slots information which are between <start-slot> and <end-slot> from current node.",
    "FAILOVER [FORCE|TAKEOVER]",
    "    Promote current replica node to being a master.",
    "FAILOVER GIVE-UP-DATA",
    "    Make this node primary without a quorum of shard votes. Acknowledged writes may be lost.",
    "FORGET <node-id>",
    "    Remove a node from the cluster.",
    "GETKEYSINSLOT <slot> <count>",
    "    Return key names stored by current node in a slot.",
    "GETSLOTMIGRATIONS",
    "    Return the slot migrations from and to this node.",
    "FLUSHSLOT <slot> [ASYNC|SYNC]",
    "    Delete all keys of <slot>.",
    "FLUSHSLOTS",
    "    Delete current node own slots information.",
    "INCOMPATIBLE",
    "    Return the gateway requests that several shards refuse.",
    "INFO",
    "    Return information about the cluster.",
    "KEYSLOT <key>",
    "    Return the hash slot for <key>.",
    "MEET <ip> <port> [<bus-port>]",
    "    Connect nodes into a working cluster.",
    "MIGRATESLOTS SLOTSRANGE <start slot> <end slot> [<start slot> <end slot> ...] NODE <node-id> \
     [SLOTSRANGE ... NODE ...]",
    "    Migrate slots with their keys to other nodes atomically.",
    "MIGRATION (IMPORT <start slot> <end slot> [...]|STATUS (ID <id>|ALL)|CANCEL (ID <id>|ALL))",
    "    Start, show or cancel imports of slots to this node.",
    "MYID",
    "    Return the node id.",
    "MYSHARDID",
    "    Return the shard id.",
    "NODES",
    "    Return cluster configuration seen by node. Output format:",
    "    <id> <ip:port> <flags> <master> <pings> <pongs> <epoch> <link> <slot> ...",
    "PAUSESLOTMIGRATIONS [<name> ...]",
    "    Pause slot migrations from this node.",
    "PLACE <db> (WHOLE|SPREAD|AUTO)",
    "    Declare a database whole on one shard, or spread over all.",
    "PLACEMENT",
    "    Return the placement of the databases.",
    "REPLICATE <node-id>",
    "    Configure current node as replica to <node-id>.",
    "REPLICATE NO ONE",
    "    Turn this replica into an empty primary.",
    "RESET [HARD|SOFT]",
    "    Reset current node (default: soft).",
    "RESUMESLOTMIGRATIONS [<name> ...]",
    "    Resume paused slot migrations.",
    "SET-CONFIG-EPOCH <epoch>",
    "    Set config epoch of current node.",
    "SET-SHAPE <directive> <value> [<directive> <value> ...]",
    "    Set the numbers of shards and replicas for the whole cluster.",
    "SETSLOT <slot> (IMPORTING <node-id>|MIGRATING <node-id>|STABLE|NODE <node-id>)",
    "    Set slot state.",
    "REPLICAS <node-id>",
    "    Return <node-id> replicas.",
    "SAVECONFIG",
    "    Force saving cluster configuration on disk.",
    "SLOT-STATS (SLOTSRANGE <start slot> <end slot>|ORDERBY <metric> [LIMIT <limit>] [ASC|DESC])",
    "    Return usage statistics for the slots of this node's shard.",
    "SLOTS",
    "    Return information about slots range mappings. Each range is made of:",
    "    start, end, master and replicas IP addresses, ports and ids",
    "SHARDS",
    "    Return information about slot range mappings and the nodes associated with them.",
    "LINKS",
    "    Return information about all network links between this node and its peers.",
    "    Output format is an array where each array element is a map containing attributes of a \
     link",
    "HELP",
    "    Print this help.",
];

pub const CLUSTER: Command = Command::new(
    CommandSpec {
        name: "cluster",
        summary: "A container for cluster commands",
        since: "3.0.0",
        complexity: "Depends on subcommand.",
        group: Group::Cluster,
        arity: Arity::AtLeast(2),
        differs: "INFO, NODES, SHARDS, SLOTS, MYID and MYSHARDID work while the node loads its \
                  data. Ping times, link states, offsets and counters in their replies can be 100 \
                  ms old.",
        ..CommandSpec::BASE
    },
    cluster,
);

fn cluster(_: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    Err(args.wrong_arity())
}

pub const CLUSTER_HELP: Command = Command::new(
    CommandSpec {
        name: "cluster|help",
        summary: "Show helpful text about the different subcommands",
        since: "5.0.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::Exact(2),
        flags: Flags::LOADING.union(Flags::STALE),
        ..CommandSpec::BASE
    },
    cluster_help,
);

fn cluster_help(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    enabled(cx)?;
    help::write(cx.out, HELP);
    Ok(Reply::Written)
}

/// # Errors
/// If cluster mode is off.
fn enabled(cx: &Ctx<'_>) -> CmdResult<()> {
    if cx.view.is_some() { Ok(()) } else { Err(CmdError::ClusterDisabled) }
}

/// Parses the remaining arguments and posts the subcommand to the control plane.
fn forward(
    cx: &mut Ctx<'_>,
    args: &mut Args<'_>,
    read: fn(&[&[u8]]) -> Result<Admin, AdminError>,
) -> CmdResult<Reply> {
    enabled(cx)?;
    let command = read(&rest(args)?).map_err(refused)?;
    let key_stats = local_key_stats(cx, 0);
    cx.post_control_request(Request::Cluster { command, key_stats })
}

/// The arguments that are left.
fn rest<'a>(args: &mut Args<'a>) -> CmdResult<Vec<&'a [u8]>> {
    let mut rest = Vec::with_capacity(args.left());
    while args.left() > 0 {
        rest.push(args.bytes()?);
    }
    Ok(rest)
}

fn refused(error: AdminError) -> CmdError {
    CmdError::owned(format!("ERR {error}"))
}

/// The facts about the keyspace that the control plane may need. Only SETSLOT uses `keys_in_slot`.
pub(super) fn local_key_stats(cx: &Ctx<'_>, keys_in_slot: u64) -> LocalKeyStats {
    let keyspace = &cx.server.keyspace;
    let is_empty = keyspace.counts(0).0 == 0 && keyspace.used_databases() <= 1;
    LocalKeyStats { keys_in_slot, is_empty }
}

/// Refuses to move slots from or to a node with `cluster-single-shard`. A node also refuses
/// while it has keys from a former primary in a database that it does not serve: the settings of
/// the nodes differ, and an operator must decide which is right.
pub(super) fn may_move_slots(cx: &Ctx<'_>) -> CmdResult<()> {
    enabled(cx)?;
    if cx.settings.cluster_single_shard {
        return Err(refused(JobError::SingleShard.into()));
    }
    let used = cx.server.keyspace.used_databases().max(usize::from(cx.client.db) + 1);
    match used > cx.databases() {
        true => Err(refused(JobError::OtherDatabases.into())),
        false => Ok(()),
    }
}

/// The error for too many arguments to a subcommand with optional ones.
fn too_many(args: &Args<'_>) -> CmdError {
    CmdError::unknown_form("cluster", args.request().arg(1))
}

#[cfg(test)]
mod tests;
