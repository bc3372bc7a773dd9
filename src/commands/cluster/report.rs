//! CLUSTER subcommands that report this node's view of the cluster.

use super::{forward, local_key_stats, refused};
use crate::cluster::Admin;
use crate::cluster::report::Topic;
use crate::commands::{Args, CallContext, Command, Ctx, Reply, gateway};
use crate::spec::{
    Arg, Arity, CmdError, CmdResult, CommandSpec, Deprecated, Flags, Group, Plan, Route,
};
use crate::state::ClientFlags;
use crate::state::Request;

/// Answers from the published report, with the addresses for this client.
fn answer(cx: &mut Ctx<'_>, topic: Topic) -> CmdResult<Reply> {
    let view = cx.view.ok_or(CmdError::ClusterDisabled)?;
    if cx.client.flags.contains(ClientFlags::GATEWAY) {
        let reply = gateway::topology::reply(cx, topic);
        cx.out.value(&reply);
        return Ok(Reply::Written);
    }
    if follows_deferred_command(cx) {
        let command = Admin::Report(topic);
        let key_stats = local_key_stats(cx, 0);
        return cx.post_control_request(Request::Cluster { command, key_stats });
    }
    let report = view.report.load();
    let audience = cx.client.shared.audience();
    let encoded = report.encoded(topic, cx.out.proto(), audience);
    if encoded.len() < COPIED_LEN_MAX {
        cx.out.raw(encoded);
    } else {
        cx.out.raw_shared(encoded.clone());
    }
    Ok(Reply::Written)
}

/// Replies below this size are copied, which avoids a write to their shared reference count.
const COPIED_LEN_MAX: usize = 16 * 1024;

/// Whether an earlier command of this transaction still waits for the control loop. The report
/// lacks that command's effect, so this one must queue behind it.
fn follows_deferred_command(cx: &Ctx<'_>) -> bool {
    cx.within == CallContext::Transaction && !cx.effects.deferred_positions.is_empty()
}

pub const CLUSTER_COUNT_FAILURE_REPORTS: Command = Command::new(
    CommandSpec {
        name: "cluster|count-failure-reports",
        summary: "Return the number of failure reports active for a given node",
        since: "3.0.0",
        complexity: "O(N) where N is the number of failure reports",
        group: Group::Cluster,
        arity: Arity::Exact(3),
        flags: Flags::ADMIN.union(Flags::STALE),
        args: &[Arg::string("node-id")],
        tips: &["nondeterministic_output"],
        ..CommandSpec::BASE
    },
    cluster_count_failure_reports,
);

fn cluster_count_failure_reports(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    forward(cx, args, Admin::count_failure_reports)
}

pub const CLUSTER_INFO: Command = Command::new(
    CommandSpec {
        name: "cluster|info",
        summary: "Provides info about Redis Cluster node state",
        since: "3.0.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::Exact(2),
        flags: Flags::LOADING.union(Flags::STALE),
        tips: &["nondeterministic_output"],
        gateway: Some(Route::Session),
        differs: "It has further fields for redpoll's own features.",
        ..CommandSpec::BASE
    },
    cluster_info,
);

fn cluster_info(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    answer(cx, Topic::Info)
}

pub const CLUSTER_LINKS: Command = Command::new(
    CommandSpec {
        name: "cluster|links",
        summary: "Returns a list of all TCP links to and from peer nodes in cluster",
        since: "7.0.0",
        complexity: "O(N) where N is the total number of Cluster nodes",
        group: Group::Cluster,
        arity: Arity::Exact(2),
        flags: Flags::STALE,
        tips: &["nondeterministic_output"],
        gateway: Some(Route::Refused),
        ..CommandSpec::BASE
    },
    cluster_links,
);

fn cluster_links(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    forward(cx, args, |_| Ok(Admin::Links))
}

pub const CLUSTER_MYID: Command = Command::new(
    CommandSpec {
        name: "cluster|myid",
        summary: "Return the node id",
        since: "3.0.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::Exact(2),
        flags: Flags::LOADING.union(Flags::STALE),
        plan: Plan::Batch,
        gateway: Some(Route::Session),
        ..CommandSpec::BASE
    },
    cluster_myid,
);

fn cluster_myid(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    answer(cx, Topic::MyId)
}

pub const CLUSTER_MYSHARDID: Command = Command::new(
    CommandSpec {
        name: "cluster|myshardid",
        summary: "Return the node shard id",
        since: "7.2.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::Exact(2),
        flags: Flags::LOADING.union(Flags::STALE),
        plan: Plan::Batch,
        gateway: Some(Route::Session),
        ..CommandSpec::BASE
    },
    cluster_myshardid,
);

fn cluster_myshardid(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    answer(cx, Topic::MyShardId)
}

pub const CLUSTER_NODES: Command = Command::new(
    CommandSpec {
        name: "cluster|nodes",
        summary: "Get Cluster config for the node",
        since: "3.0.0",
        complexity: "O(N) where N is the total number of Cluster nodes",
        group: Group::Cluster,
        arity: Arity::Exact(2),
        flags: Flags::LOADING.union(Flags::STALE),
        tips: &["nondeterministic_output"],
        gateway: Some(Route::Session),
        ..CommandSpec::BASE
    },
    cluster_nodes,
);

fn cluster_nodes(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    answer(cx, Topic::Nodes)
}

pub const CLUSTER_REPLICAS: Command = Command::new(
    CommandSpec {
        name: "cluster|replicas",
        summary: "List replica nodes of the specified master node",
        since: "5.0.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::Exact(3),
        flags: Flags::ADMIN.union(Flags::STALE),
        args: &[Arg::string("node-id")],
        tips: &["nondeterministic_output"],
        ..CommandSpec::BASE
    },
    cluster_replicas,
);

fn cluster_replicas(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    if follows_deferred_command(cx) {
        return forward(cx, args, Admin::replicas);
    }
    let report = cx.view.ok_or(CmdError::ClusterDisabled)?.report.load();
    let name = String::from_utf8_lossy(args.bytes()?);
    cx.out.value(&report.replicas_reply(&name, cx.client.shared.audience()).map_err(refused)?);
    Ok(Reply::Written)
}

pub const CLUSTER_SHARDS: Command = Command::new(
    CommandSpec {
        name: "cluster|shards",
        summary: "Get array of cluster slots to node mappings",
        since: "7.0.0",
        complexity: "O(N) where N is the total number of cluster nodes",
        group: Group::Cluster,
        arity: Arity::Exact(2),
        flags: Flags::LOADING.union(Flags::STALE),
        tips: &["nondeterministic_output"],
        gateway: Some(Route::Session),
        ..CommandSpec::BASE
    },
    cluster_shards,
);

fn cluster_shards(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    answer(cx, Topic::Shards)
}

pub const CLUSTER_SLAVES: Command = Command::new(
    CommandSpec {
        name: "cluster|slaves",
        summary: "List replica nodes of the specified master node",
        since: "3.0.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::Exact(3),
        flags: Flags::ADMIN.union(Flags::STALE),
        args: &[Arg::string("node-id")],
        tips: &["nondeterministic_output"],
        deprecated: Some(Deprecated { since: "5.0.0", replaced_by: "`CLUSTER REPLICAS`" }),
        ..CommandSpec::BASE
    },
    cluster_replicas,
);

pub const CLUSTER_SLOTS: Command = Command::new(
    CommandSpec {
        name: "cluster|slots",
        summary: "Get array of Cluster slot to node mappings",
        since: "3.0.0",
        complexity: "O(N) where N is the total number of Cluster nodes",
        group: Group::Cluster,
        arity: Arity::Exact(2),
        flags: Flags::LOADING.union(Flags::STALE),
        tips: &["nondeterministic_output"],
        history: &[
            ("4.0.0", "Added node IDs."),
            ("7.0.0", "Added additional networking metadata field."),
        ],
        deprecated: Some(Deprecated { since: "7.0.0", replaced_by: "`CLUSTER SHARDS`" }),
        plan: Plan::Batch,
        gateway: Some(Route::Session),
        ..CommandSpec::BASE
    },
    cluster_slots,
);

fn cluster_slots(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    answer(cx, Topic::Slots)
}
