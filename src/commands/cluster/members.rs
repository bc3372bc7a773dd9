//! CLUSTER subcommands that change membership, roles and epochs.

use super::{enabled, forward, local_key_stats, refused, rest, too_many};
use crate::cluster::Admin;
use crate::commands::replication::GIVE_UP_DATA;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec, Flags, Group};
use crate::state::conditions::Condition;
use crate::state::{ControlRequest, Request};

pub const CLUSTER_BUMPEPOCH: Command = Command::new(
    CommandSpec {
        name: "cluster|bumpepoch",
        summary: "Advance the cluster config epoch",
        since: "3.0.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::Exact(2),
        flags: Flags::ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING),
        tips: &["nondeterministic_output"],
        ..CommandSpec::BASE
    },
    cluster_bumpepoch,
);

fn cluster_bumpepoch(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    forward(cx, args, |_| Ok(Admin::BumpEpoch))
}

pub const CLUSTER_FAILOVER: Command = Command::new(
    CommandSpec {
        name: "cluster|failover",
        summary: "Forces a replica to perform a manual failover of its master.",
        since: "3.0.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::AtLeast(2),
        flags: Flags::ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING),
        args: &[Arg::one_of(
            "options",
            &[
                Arg::pure_token("force", "FORCE"),
                Arg::pure_token("takeover", "TAKEOVER"),
                GIVE_UP_DATA,
            ],
        )
        .optional()],
        ..CommandSpec::BASE
    },
    cluster_failover,
);

fn cluster_failover(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    if cx.client.is_trusted() && args.left() > 1 {
        return failover_from_primary(cx, args);
    }
    enabled(cx)?;
    if args.left() > 1 {
        return Err(too_many(args));
    }
    forward(cx, args, Admin::failover)
}

/// Handles `[FORCE] REPLICAID id` in the replication stream, by which a primary that shuts down
/// names its successor.
fn failover_from_primary(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let args = rest(args)?;
    let [options @ .., keyword, id] = &args[..] else { return Err(CmdError::Syntax) };
    if !keyword.eq_ignore_ascii_case(b"replicaid") {
        return Err(CmdError::Syntax);
    }
    let command = Admin::failover(options).map_err(refused)?;
    // Ignore the request while loading the AOF: that failover is in the past.
    let is_file = cx.server.conditions.load().contains(Condition::LOADING);
    let view = cx.server.cluster.as_ref().filter(|_| !is_file);
    if view.is_some_and(|view| view.load().my_id().to_text()[..] == **id) {
        let request = Request::Cluster { command, key_stats: local_key_stats(cx, 0) };
        cx.server.control.post(ControlRequest { request, from: None });
    }
    Ok(Reply::Ok)
}

pub const CLUSTER_FORGET: Command = Command::new(
    CommandSpec {
        name: "cluster|forget",
        summary: "Remove a node from the nodes table",
        since: "3.0.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::Exact(3),
        flags: Flags::ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING),
        args: &[Arg::string("node-id")],
        ..CommandSpec::BASE
    },
    cluster_forget,
);

fn cluster_forget(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    forward(cx, args, Admin::forget)
}

pub const CLUSTER_MEET: Command = Command::new(
    CommandSpec {
        name: "cluster|meet",
        summary: "Force a node cluster to handshake with another node",
        since: "3.0.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::AtLeast(4),
        flags: Flags::ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING),
        args: &[
            Arg::string("ip"),
            Arg::int("port"),
            Arg::int("cluster_bus_port").since("4.0.0").optional(),
        ],
        history: &[("4.0.0", "Added the optional `cluster_bus_port` argument.")],
        ..CommandSpec::BASE
    },
    cluster_meet,
);

fn cluster_meet(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    enabled(cx)?;
    if args.left() > 3 {
        return Err(too_many(args));
    }
    forward(cx, args, Admin::meet)
}

pub const CLUSTER_REPLICATE: Command = Command::new(
    CommandSpec {
        name: "cluster|replicate",
        summary: "Reconfigure a node as a replica of the specified master node, or \
            make a replica an empty primary",
        since: "3.0.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::AtLeast(3),
        flags: Flags::ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING),
        args: &[Arg::one_of(
            "args",
            &[
                Arg::string("node-id"),
                Arg::block("no-one", &[Arg::pure_token("no", "NO"), Arg::pure_token("one", "ONE")])
                    .since("9.0.0"),
            ],
        )],
        differs: "A replica that leaves a shard with `min-replicas-to-ack` first waits until its \
                  old primary confirms that the shard no longer needs its data, and the command \
                  fails after five seconds without an answer. NO ONE comes from Valkey 9.",
        ..CommandSpec::BASE
    },
    cluster_replicate,
);

fn cluster_replicate(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    enabled(cx)?;
    if args.left() == 1 {
        return forward(cx, args, Admin::replicate);
    }
    if args.take_word("NO") && args.take_word("ONE") && args.left() == 0 {
        return forward(cx, args, |_| Ok(Admin::ReplicateNoOne));
    }
    Err(too_many(args))
}

pub const CLUSTER_RESET: Command = Command::new(
    CommandSpec {
        name: "cluster|reset",
        summary: "Reset a Redis Cluster node",
        since: "3.0.0",
        complexity: "O(N) where N is the number of known nodes. The command may execute a \
            FLUSHALL as a side effect.",
        group: Group::Cluster,
        arity: Arity::AtLeast(2),
        flags: Flags::ADMIN.union(Flags::NO_SCRIPT).union(Flags::STALE),
        args: &[Arg::one_of(
            "hard_soft",
            &[Arg::pure_token("hard", "HARD"), Arg::pure_token("soft", "SOFT")],
        )
        .optional()],
        ..CommandSpec::BASE
    },
    cluster_reset,
);

fn cluster_reset(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    enabled(cx)?;
    if args.left() > 1 {
        return Err(too_many(args));
    }
    forward(cx, args, Admin::reset)
}

pub const CLUSTER_SAVECONFIG: Command = Command::new(
    CommandSpec {
        name: "cluster|saveconfig",
        summary: "Forces the node to save cluster state on disk",
        since: "3.0.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::Exact(2),
        flags: Flags::ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING),
        ..CommandSpec::BASE
    },
    cluster_saveconfig,
);

fn cluster_saveconfig(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    forward(cx, args, |_| Ok(Admin::SaveConfig))
}

pub const CLUSTER_SET_CONFIG_EPOCH: Command = Command::new(
    CommandSpec {
        name: "cluster|set-config-epoch",
        summary: "Set the configuration epoch in a new node",
        since: "3.0.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::Exact(3),
        flags: Flags::ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING),
        args: &[Arg::int("config-epoch")],
        differs: "It accepts at most 2^48, so that later elections can still raise the epoch.",
        ..CommandSpec::BASE
    },
    cluster_set_config_epoch,
);

fn cluster_set_config_epoch(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    forward(cx, args, Admin::set_config_epoch)
}
