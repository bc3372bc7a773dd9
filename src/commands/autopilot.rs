//! The PEER subcommands with which autopilots poll and change a node, and the commands' access to
//! the shared configuration.

use std::sync::atomic::Ordering;

use super::gateway::peer::PROVED;
use super::scripting::function::restore_libraries;
use super::{Args, Command, Ctx, Reply, cluster};
use crate::acl::replication_user;
use crate::base::{Slot, SlotSet};
use crate::cluster::Admin;
use crate::cluster::autopilot::{Local, MemoryShortage, ProtectedDatabase, Step, Token};
use crate::config::table::MaxmemoryPolicy;
use crate::keyspace::AllSlots;
use crate::keyspace::compression::Totals;
use crate::keyspace::kept::KeptRules;
use crate::script::Policy;
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec, Flags, Plan};
use crate::state::conditions::Condition;
use crate::state::control::{AutopilotRequest, Request, Secrets, SharedRequest};
use crate::state::shared_config::{Edit, Verb};
use crate::state::{Client, Server};

pub const OUTDATED: &str = "TRYAGAIN The node has changed since its status was read";

pub const STATUS: Command = Command::new(
    CommandSpec {
        name: "peer|status",
        summary: "Report the node's table and state to an autopilot",
        complexity: "O(N) where N is the number of nodes",
        arity: Arity::Exact(2),
        ..PROVED
    },
    |cx, _| {
        let local = local_status(cx);
        post(cx, local, None)
    },
);

pub const IF: Command = Command::new(
    CommandSpec {
        name: "peer|if",
        summary: "Take an autopilot's step, unless the node has changed since its status",
        complexity: "O(N) where N is the number of nodes",
        arity: Arity::Exact(4),
        args: &[Arg::string("token"), Arg::string("step")],
        plan: Plan::AllSlots,
        ..PROVED
    },
    take_step,
);

fn take_step(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let token = serde_json::from_slice(args.bytes()?).map_err(|_| CmdError::Syntax)?;
    let step: Step = serde_json::from_slice(args.bytes()?).map_err(|_| CmdError::Syntax)?;
    let command = step.command().map_err(|_| CmdError::Syntax)?;
    let local = local_status(cx);
    match step {
        Step::Meet { .. } => {}
        _ if is_loading(cx) => return Err(CmdError::Loading),
        _ if !step.is_allowed_by(&local) => {
            return Err(CmdError::text("ERR This node does not have autopilot-give-up-lost"));
        }
        Step::Migrate { slots, room, database_rooms, kept_room, .. } => {
            cluster::may_move_slots(cx)?;
            let rules = KeptRules::of(cx.settings);
            let mut all = cx.db.all_slots(args.plan())?;
            let is_moved =
                |slot: &Slot| slots.iter().any(|it| (it.0..=it.1).contains(&slot.number()));
            let sizes = Slot::all().filter(is_moved).map(all.slot_sizes()).map(|size| size.1);
            if room.is_some_and(|room| sizes.sum::<u64>() > room) {
                return Err(CmdError::text("OOM The target lacks the memory: raise maxmemory"));
            }
            for (db, room) in database_rooms {
                let sizes = Slot::all().filter(is_moved).map(|slot| all.routed_size(db, slot).1);
                if usize::from(db) < all.keyspace().databases() && sizes.sum::<u64>() > room {
                    return Err(CmdError::owned(format!(
                        "OOM The slots would take database {db} over its limit on the target: \
                         raise that limit in maxmemory-databases"
                    )));
                }
            }
            if let Some(room) = kept_room.filter(|room| local.kept_bytes > *room)
                && kept_bytes_in(&mut all, rules, &Slot::all().filter(is_moved).collect()) > room
            {
                return Err(CmdError::text(
                    "OOM The target lacks the room for the jobs and other kept keys of the slots: \
                     let the workers drain the queues, or raise maxmemory",
                ));
            }
        }
        _ => {}
    }
    post(cx, local, Some((token, command)))
}

/// The bytes of the kept keys in some slots. It visits their keys.
fn kept_bytes_in(all: &mut AllSlots<'_, '_>, rules: KeptRules<'_>, slots: &SlotSet) -> u64 {
    let mut bytes = 0;
    all.in_each_database(|all| {
        let kept = rules.kept(all.keyspace(), all.db());
        for slot in slots.iter().filter(|_| kept.size.keys > 0) {
            all.each_routed(slot, usize::MAX, |entry| {
                bytes += if kept.includes(entry) { entry.total_bytes() as u64 } else { 0 };
            });
        }
    });
    bytes
}

pub const FUNCTIONS: Command = Command::new(
    CommandSpec {
        name: "peer|functions",
        summary: "Give function libraries to a shard that is new or has none",
        complexity: "O(N) where N is the number of functions on the payload",
        arity: Arity::Exact(3),
        flags: PROVED
            .flags
            .difference(Flags::LOADING.union(Flags::STALE).union(Flags::ALLOW_BUSY))
            .union(Flags::WRITE),
        args: &[Arg::string("serialized-value")],
        plan: Plan::Exclusive,
        ..PROVED
    },
    |cx, args| {
        let view = cx.view.ok_or(CmdError::ClusterDisabled)?;
        let is_new = Slot::all().filter(|slot| view.is_mine(*slot)).count() <= 1;
        if !is_new && !cx.server.functions.sources().is_empty() {
            return Err(CmdError::text(OUTDATED));
        }
        let payload = args.bytes()?;
        restore_libraries(cx, payload, Policy::Flush)?;
        cx.propagate(&[b"FUNCTION", b"RESTORE", payload, b"FLUSH"]);
        Ok(Reply::Ok)
    },
);

pub const SHARED: Command = Command::new(
    CommandSpec {
        name: "peer|shared",
        summary: "Read the shared configuration, or take part in a change of it",
        complexity: "O(N) where N is the size of the shared configuration",
        arity: Arity::Exact(4),
        args: &[Arg::string("node-id"), Arg::string("message")],
        ..PROVED
    },
    |cx, args| {
        if args.bytes()? != cx.view.ok_or(CmdError::ClusterDisabled)?.my_id().to_text() {
            return Err(CmdError::text("ERR Another node has this address"));
        }
        let message = serde_json::from_slice(args.bytes()?).map_err(|_| CmdError::Syntax)?;
        post_shared(cx, SharedRequest::Peer(message))
    },
);

/// Runs a subcommand as a change of the shared configuration.
pub(super) fn share(cx: &mut Ctx<'_>, args: &Args<'_>, verb: Verb) -> CmdResult<Reply> {
    let args = Secrets(args.request().args().skip(2).map(<[u8]>::to_vec).collect());
    let author = cx.client.user.iter().map(|it| String::from_utf8_lossy(&it.name)).collect();
    let checked_under = std::sync::Arc::clone(&cx.server.autopilot.overlay.load().document);
    post_shared(cx, SharedRequest::Edit(Edit { verb, args, author, checked_under }))
}

fn post_shared(cx: &mut Ctx<'_>, request: SharedRequest) -> CmdResult<Reply> {
    if !cx.settings.has_autopilot() {
        return Err(CmdError::text(
            "ERR Shared users and settings need autopilot-seeds on every node. Without it, change \
             them on each node's own port",
        ));
    }
    cx.post_control_request(Request::Shared(Box::new(request)))
}

/// Whether the client's user may have been revoked by a change that this starting node has not
/// received yet. Always false for the replication user.
#[must_use]
pub fn may_be_revoked(server: &Server, client: &Client) -> bool {
    // Check `is_killed` too: a client whose user has changed is killed just before
    // `USERS_UNCONFIRMED` is cleared, and may still be running a command.
    (server.conditions.load().contains(Condition::USERS_UNCONFIRMED) || client.shared.is_killed())
        && client.user.as_ref().is_some_and(|it| *it.name != *replication_user(&server.settings()))
}

/// Why the node refuses writes because of its disk, as text that follows its name.
#[must_use]
pub fn write_problem(conditions: Condition) -> Option<&'static str> {
    if conditions.contains(Condition::AOF_FAILS) {
        Some("cannot write its append-only file")
    } else {
        conditions.contains(Condition::SAVE_FAILED).then_some("cannot save its snapshot")
    }
}

fn is_loading(cx: &Ctx<'_>) -> bool {
    cx.conditions.intersects(Condition::LOADING | Condition::ASYNC_LOADING) && !is_sync_stalled(cx)
}

/// Whether a cache's replica loads a full sync as it arrives, and the primary has stopped sending.
/// The replica may then replace that primary, which cancels the load, and need not wait for
/// `repl-timeout`.
fn is_sync_stalled(cx: &Ctx<'_>) -> bool {
    let role = cx.server.replication.lock();
    let Some(transfer) = role.upstream.as_ref().and_then(|primary| primary.transfer) else {
        return false;
    };
    let silence = cx.monotonic_now().since(transfer.last_received);
    cx.settings.deployment().prefers_miss_to_wait()
        && transfer.is_diskless
        && silence.0 > cx.settings.cluster_node_timeout.0 / 2
}

fn post(cx: &mut Ctx<'_>, local: Local, command: Option<(Token, Admin)>) -> CmdResult<Reply> {
    cx.post_control_request(Request::Autopilot(Box::new(AutopilotRequest { local, command })))
}

fn protected_databases(cx: &Ctx<'_>) -> Vec<ProtectedDatabase> {
    let keyspace = &cx.server.keyspace;
    let limits = cx.settings.database_limits().filter(|&(db, _)| {
        usize::from(db) < keyspace.databases() && !cx.settings.policy_of(db).may_evict(false)
    });
    let describe = |(db, limit)| ProtectedDatabase { db, bytes: keyspace.counted_bytes(db), limit };
    limits.map(describe).collect()
}

fn local_status(cx: &Ctx<'_>) -> Local {
    let server = cx.server;
    let settings = cx.settings;
    let role = server.replication.lock();
    let link_problem = role.upstream.as_ref().filter(|_| !role.is_linked()).map(|primary| {
        let error = primary.last_error.as_ref().map(|it| format!(" (last error: {it})"));
        format!("it is not in sync with its primary{}", error.unwrap_or_default())
    });
    let upstream = role.upstream.as_ref().and_then(|primary| primary.node);
    let shortage = role.upstream.as_ref().and_then(|primary| primary.shortage);
    drop(role);
    let digest = |source: &[u8]| crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Redis, source);
    let policy = settings.maxmemory_policy;
    let deployment = settings.deployment();
    let (kept_bytes, capacity) = KeptRules::of(settings).total_and_capacity(&server.keyspace);
    Local {
        host: String::from_utf8_lossy(&cx.settings.autopilot_host).into_owned(),
        hosts: server.autopilot.hosts.lock().clone(),
        is_stalling: server.stats.stalls.is_stalling(),
        shape: crate::state::autopilot::shape(settings),
        is_paused: settings.autopilot_paused,
        is_founding: server.autopilot.is_founding.load(Ordering::SeqCst),
        gives_up_lost: deployment.gives_up_shards(),
        has_node_majority: deployment.needs_node_majority(),
        restarts_empty: deployment.restarts_empty(),
        replicas_to_ack: deployment.acks,
        uptime: cx.monotonic_now().since(server.identity.started).0,
        write_problem: write_problem(cx.conditions).map(str::to_owned),
        verdict: server.autopilot.verdict(settings).unwrap_or_default(),
        is_loading: is_loading(cx),
        has_keys: !cluster::local_key_stats(cx, 0).is_empty
            && !server.replication.has_only_queues.load(Ordering::SeqCst),
        kept_bytes,
        kept_room: (settings.maxmemory > 0).then(|| capacity.saturating_sub(kept_bytes)),
        is_login_refused: link_problem.as_ref().is_some_and(|it| {
            ["NOAUTH", "WRONGPASS", "NOPERM"].iter().any(|code| it.contains(code))
        }),
        link_problem,
        upstream,
        memory_shortage: shortage
            .map(|it| MemoryShortage { limit: it.no_room.limit, remedy: it.remedy() }),
        shared_version: server.autopilot.shared_version(),
        used_memory: server.read_memory(cx.now).allocated,
        maxmemory: settings.maxmemory,
        compresses: settings.value_compression,
        compression_savings: Totals::read().saved_bytes(),
        evicts_any_key: policy != MaxmemoryPolicy::NoEviction && !policy.is_volatile(),
        protected: protected_databases(cx),
        functions: server
            .functions
            .sources()
            .iter()
            .map(|it| digest(it))
            .fold(0, u64::wrapping_add),
    }
}
