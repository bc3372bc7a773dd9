//! Atomic slot migration: the operator's commands, and the `CLUSTER SYNCSLOTS` control messages
//! between nodes.
//!
//! The source connects to the target as a client. After `SYNCSLOTS ESTABLISH` it sends ordinary
//! commands, which are propagated to the target's replicas and AOF as usual. The target sends no
//! replies. It sends its own control messages as commands on the same connection.

use std::sync::Arc;

use super::placement;
use super::{enabled, forward, may_move_slots, rest};
use crate::base::Places;
use crate::base::number::parse_i64;
use crate::base::{ConfigEpoch, JobId, Slot};
use crate::cluster::Admin;
use crate::cluster::admin::AdminError;
use crate::cluster::migration::{
    Command as Wanted, Fields, ImportEvent, JobError, SourceMessage, Stage, all_of,
};
use crate::commands::{Args, Command, Ctx, Observers, Reply, Report, observers};
use crate::config::table::Fsync;
use crate::replication::WritePosition;
use crate::replication::journal::encode;
use crate::resp::Value;
use crate::spec::{
    Arg, Arity, CmdError, CmdResult, CommandSpec, DatabaseUse, Flags, Group, Plan, Properties,
};
use crate::state::conditions::Condition;
use crate::state::control::LocalKeyStats;
use crate::state::persistence::aof::Phase;
use crate::state::replication::durability::Requirement;
use crate::state::{ClientFlags, ControlRequest, Request};

const FLAGS: Flags = Flags::ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING);

pub const CLUSTER_MIGRATESLOTS: Command = Command::new(
    CommandSpec {
        name: "cluster|migrateslots",
        summary: "Start an atomic migration of slots and their keys to other nodes",
        since: "9.0.0",
        complexity: "O(N) where N is the total number of the slots between the start slot and \
            end slot arguments.",
        group: Group::Cluster,
        arity: Arity::AtLeast(4),
        flags: FLAGS,
        args: &[Arg::block(
            "migration",
            &[
                Arg::block("start-slot_end-slot", &[Arg::int("start-slot"), Arg::int("end-slot")])
                    .token("SLOTSRANGE")
                    .multiple(),
                Arg::string("node-id").token("NODE"),
                Arg::string("name").token("NAME").optional(),
            ],
        )
        .multiple()],
        databases: DatabaseUse::All,
        ..CommandSpec::BASE
    },
    cluster_migrateslots,
);

fn cluster_migrateslots(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    may_move_slots(cx)?;
    forward(cx, args, |argv| Wanted::migrate(argv).map(Admin::Migration))
}

pub const CLUSTER_GETSLOTMIGRATIONS: Command = Command::new(
    CommandSpec {
        name: "cluster|getslotmigrations",
        summary: "Return the atomic slot migrations from and to this node",
        since: "9.0.0",
        complexity: "O(N) where N is the number of migrations that are remembered",
        group: Group::Cluster,
        arity: Arity::Exact(2),
        flags: FLAGS,
        tips: &["nondeterministic_output"],
        ..CommandSpec::BASE
    },
    cluster_getslotmigrations,
);

fn cluster_getslotmigrations(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    forward(cx, args, |_| Ok(Admin::Migration(Wanted::Report)))
}

const JOBS: &[Arg] = &[Arg::string("name").optional().multiple()];

pub const CLUSTER_CANCELSLOTMIGRATIONS: Command = Command::new(
    CommandSpec {
        name: "cluster|cancelslotmigrations",
        summary: "Cancel all or the named slot migrations from this node",
        since: "9.0.0",
        complexity: "O(N) where N is the number of migrations",
        group: Group::Cluster,
        arity: Arity::AtLeast(2),
        flags: FLAGS,
        args: &[
            Arg::pure_token("give-up-data", "GIVE-UP-DATA").optional(),
            Arg::string("name").optional().multiple(),
        ],
        databases: DatabaseUse::All,
        ..CommandSpec::BASE
    },
    cluster_cancelslotmigrations,
);

fn cluster_cancelslotmigrations(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    forward(cx, args, |argv| {
        Ok(Admin::Migration(match argv {
            [first, more @ ..] if first.eq_ignore_ascii_case(b"give-up-data") => {
                Wanted::GiveUp(names(more))
            }
            _ => Wanted::Cancel(names(argv)),
        }))
    })
}

pub const CLUSTER_PAUSESLOTMIGRATIONS: Command = Command::new(
    CommandSpec {
        name: "cluster|pauseslotmigrations",
        summary: "Pause all or the named slot migrations from this node",
        since: "9.0.0",
        complexity: "O(N) where N is the number of migrations",
        group: Group::Cluster,
        arity: Arity::AtLeast(2),
        flags: FLAGS,
        args: JOBS,
        ..CommandSpec::BASE
    },
    cluster_pauseslotmigrations,
);

fn cluster_pauseslotmigrations(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    forward(cx, args, |argv| Ok(Admin::Migration(Wanted::Pause { jobs: names(argv), on: true })))
}

pub const CLUSTER_RESUMESLOTMIGRATIONS: Command = Command::new(
    CommandSpec {
        name: "cluster|resumeslotmigrations",
        summary: "Resume paused slot migrations",
        since: "9.0.0",
        complexity: "O(N) where N is the number of migrations",
        group: Group::Cluster,
        arity: Arity::AtLeast(2),
        flags: FLAGS,
        args: JOBS,
        ..CommandSpec::BASE
    },
    cluster_resumeslotmigrations,
);

fn cluster_resumeslotmigrations(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    forward(cx, args, |argv| Ok(Admin::Migration(Wanted::Pause { jobs: names(argv), on: false })))
}

pub const CLUSTER_MIGRATION: Command = Command::new(
    CommandSpec {
        name: "cluster|migration",
        summary: "Import slots from another node by atomic slot migration",
        since: "8.4.0",
        complexity: "O(N) where N is the total number of the slots between the start slot and \
            end slot arguments.",
        group: Group::Cluster,
        arity: Arity::AtLeast(4),
        flags: FLAGS,
        args: &[Arg::one_of(
            "subcommand",
            &[
                Arg::block("start-slot_end-slot", &[Arg::int("start-slot"), Arg::int("end-slot")])
                    .token("IMPORT")
                    .multiple(),
                Arg::block("cancel", WHICH).token("CANCEL"),
                Arg::block("status", WHICH).token("STATUS"),
            ],
        )],
        databases: DatabaseUse::All,
        differs: "It lets the tools of Redis 8.4 start a migration, but cannot move slots to or \
                  from a Redis node.",
        ..CommandSpec::BASE
    },
    cluster_migration,
);

const WHICH: &[Arg] =
    &[Arg::one_of("which", &[Arg::string("task-id").token("ID"), Arg::pure_token("all", "ALL")])];

fn cluster_migration(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    forward(cx, args, |argv| Wanted::parse_migration(argv).map(Admin::Migration))
}

fn names(args: &[&[u8]]) -> Vec<String> {
    args.iter().map(|arg| String::from_utf8_lossy(arg).into_owned()).collect()
}

pub const CLUSTER_SYNCSLOTS: Command = Command::new(
    CommandSpec {
        name: "cluster|syncslots",
        summary: "Internal command for atomic slot migration between nodes",
        since: "9.0.0",
        complexity: "O(N) where N is the number of slots",
        group: Group::Cluster,
        arity: Arity::AtLeast(3),
        flags: FLAGS.union(Flags::SYSTEM),
        args: &[Arg::string("word").multiple()],
        plan: Plan::Exclusive,
        properties: Properties::BETWEEN_NODES,
        ..CommandSpec::BASE
    },
    cluster_syncslots,
);

fn cluster_syncslots(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let argv = rest(args)?;
    let (arg, more) = argv.split_first().expect("arity");
    if cx.client.is_trusted() {
        return on_primary_notice(cx, arg, more);
    }
    enabled(cx)?;
    let message = match arg.to_ascii_lowercase().as_slice() {
        b"establish" => return establish(cx, args.plan(), more),
        b"move" => return placement::establish(cx, args.plan(), more),
        b"watch" => return placement::import_watch(cx, more),
        b"capa" => match capability(more) {
            Some(message) if cx.client.flags.contains(ClientFlags::IMPORTS) => message,
            _ => return Ok(Reply::Written), // Other capabilities are ignored.
        },
        b"ack" => SourceMessage::Ack,
        b"snapshot-eof" => SourceMessage::SnapshotEof,
        b"paused" => SourceMessage::Paused,
        b"failover-granted" => SourceMessage::Granted,
        _ => return Err(CmdError::Syntax),
    };
    if !cx.client.flags.contains(ClientFlags::IMPORTS) {
        let arg = String::from_utf8_lossy(arg).to_uppercase();
        return Err(CmdError::owned(format!(
            "ERR CLUSTER SYNCSLOTS {arg} should only be used by slot migration clients"
        )));
    }
    // From now on the source gets control messages instead of replies.
    cx.client.set(ClientFlags::REPLY_OFF, true);
    forward_control_message(cx, message)
}

/// Parses `EPOCH n` or `TRANSFER id`, which Valkey nodes do not send.
fn capability(args: &[&[u8]]) -> Option<SourceMessage> {
    let [name, value] = args else { return None };
    if name.eq_ignore_ascii_case(b"transfer") {
        return std::str::from_utf8(value).ok()?.parse().ok().map(SourceMessage::Transfer);
    }
    let epoch = parse_i64(value).filter(|_| name.eq_ignore_ascii_case(b"epoch"))?;
    u64::try_from(epoch).ok().map(|epoch| SourceMessage::Epoch(ConfigEpoch(epoch)))
}

/// Handles a source's request to start an import.
fn establish(cx: &mut Ctx<'_>, plan: Plan, args: &[&[u8]]) -> CmdResult<Reply> {
    let refused = |error: AdminError| CmdError::owned(format!("ERR {error}"));
    let Fields { job, source, ranges, .. } = Fields::read(args).map_err(refused)?;
    let source = source.filter(|_| !ranges.is_empty()).ok_or(CmdError::Syntax)?;
    may_move_slots(cx)?;
    let slots = all_of(&ranges);
    // Refuse slots that this shard's log still holds, because their old keys are not deleted below.
    // The cluster state machine's own check is not enough: the log may release the slots before
    // that check runs.
    let is_kept = |slot: &Slot| {
        cx.view.is_some_and(|view| {
            let is_foreign = view.my_primary.is_none() && !view.is_mine(*slot);
            is_foreign && view.held.contains(*slot) && view.importing_from(*slot).is_none()
        })
    };
    if let Some(slot) = slots.iter().find(is_kept) {
        return Err(refused(JobError::StillHeld(slot).into()));
    }
    empty_foreign(cx, plan, slots.iter())?;
    cx.client.set(ClientFlags::IMPORTS, true);
    // Exempt the source from `maxmemory-clients`, because its buffers must hold whole values.
    cx.server.clients.stop_counting(&cx.client.shared);
    let client = cx.client.shared.id;
    cx.post_control_request(request(Wanted::Establish { client, job, source, slots, ranges }))
}

/// Empties the slots that another node owns and that this node is not importing, so that stale keys
/// do not reappear among the imported ones. The request may still be refused, so a replica keeps
/// all its keys, and any node keeps those of slots without an owner.
fn empty_foreign(cx: &mut Ctx<'_>, plan: Plan, slots: impl Iterator<Item = Slot>) -> CmdResult<()> {
    let Some(view) = cx.view.filter(|view| !view.node(view.me).is_replica) else { return Ok(()) };
    let is_foreign = |slot: &Slot| {
        view.owner(*slot).is_some_and(|owner| owner != view.me)
            && view.importing_from(*slot).is_none()
            && !view.arriving.contains(*slot)
    };
    // The cluster machine refuses the import during a move, whose keys must stay.
    if view.placement.chosen.open.is_some() {
        return Ok(());
    }
    empty_places(
        cx,
        plan,
        &Places::of_slots(slots.filter(is_foreign).collect(), view.placement.whole),
    )
}

pub(super) fn empty_places(cx: &mut Ctx<'_>, plan: Plan, places: &Places) -> CmdResult<()> {
    let (server, observers) = (cx.server, Observers::of(cx.server, cx.settings));
    observers::delete_places(server, observers, &mut cx.db.all_slots(plan)?, places, |table, _| {
        drop(table)
    });
    server.keyspace.hidden_slots().forget_evicted(places);
    Ok(())
}

/// Forwards a control message to the cluster machine once the writes before it are durable enough.
fn forward_control_message(cx: &mut Ctx<'_>, message: SourceMessage) -> CmdResult<Reply> {
    let client = cx.client.shared.id;
    let mut need = Requirement { position: cx.client.logged_to, ..Requirement::default() };
    match message {
        SourceMessage::SnapshotEof | SourceMessage::Paused => {
            need.position = cx.server.log.write_position();
            // The source's clients are paused during the last step, so this node waits only for the
            // durability of a normal write.
            let fsync = cx.settings.appendfsync;
            let is_last = message == SourceMessage::Paused;
            let is_synced = if is_last { fsync == Fsync::Always } else { fsync != Fsync::No };
            need.on_disk = is_synced && cx.server.aof.phase() == Phase::On;
            need.replicas = cx.settings.min_replicas_to_ack as usize;
            need.is_committed = need.replicas > 0;
            let is_move = placement::imported_move(cx).is_some();
            if is_move {
                placement::check_evictions(cx)?;
            }
            // A move has no grant that waits for the replicas.
            if !is_last || is_move {
                // Let the replicas catch up now: the grant will wait for them while clients are
                // paused. No timeout ends this wait, so it must not need a replica that is lost.
                need.connected_replicas =
                    cx.server.count_redpoll_replicas().try_into().unwrap_or(u16::MAX);
            }
        }
        SourceMessage::Granted => {
            let view = cx.view.ok_or(CmdError::ClusterDisabled)?;
            let job = view.importers.iter().find(|(id, _)| *id == client).map(|(_, job)| *job);
            let kin = cx.server.count_redpoll_replicas();
            if let Some(job) = job.filter(|_| kin > 0 && !view.has_slot_log) {
                need.position = propagate_grant(cx, job);
                need.replicas = kin;
            }
        }
        // These go through `wait_durable` like `Granted`, which could otherwise overtake them.
        SourceMessage::Epoch(_) | SourceMessage::Transfer(_) => {}
        SourceMessage::Ack | SourceMessage::Broken(_) => {
            let request = request(Wanted::FromSource { client, message });
            cx.server.control.post(ControlRequest { request, from: None });
            return Ok(Reply::Written);
        }
    }
    let report = Report::ControlRequest(Box::new(request(Wanted::FromSource { client, message })));
    cx.wait_durable(need, None, report)
}

/// Propagates the grant to the replicas before the new slot claim is announced, so that a promoted
/// replica knows that it owns these slots. This is unnecessary if the shard's log records slot
/// ownership.
fn propagate_grant(cx: &Ctx<'_>, job: JobId) -> WritePosition {
    let args = ImportEvent::Granted { job }.to_args("");
    let mut command = Vec::new();
    encode(&mut command, args.iter().map(String::as_bytes));
    WritePosition::in_log(cx.server.log.append_if_active(&command))
}

/// Handles the primary's notice of an import into this shard. The notice is ignored in an AOF,
/// where it is obsolete.
fn on_primary_notice(cx: &mut Ctx<'_>, arg: &[u8], more: &[&[u8]]) -> CmdResult<Reply> {
    let is_file = cx.server.conditions.load().contains(Condition::LOADING);
    if is_file || cx.server.cluster.is_none() {
        return Ok(Reply::Ok);
    }
    let is_establish = arg.eq_ignore_ascii_case(b"establish");
    if !is_establish && !arg.eq_ignore_ascii_case(b"finish") {
        return Ok(Reply::Ok); // Valkey's other control messages do not concern a replica.
    }
    let Ok(fields) = Fields::read(more) else { return Err(CmdError::Syntax) };
    let Fields { job, source, ranges, state } = fields;
    let record = match (source, state.as_deref()) {
        (Some(source), _) if is_establish => {
            ImportEvent::Establish { job, source, slots: all_of(&ranges) }
        }
        (_, Some(b"granted")) => ImportEvent::Granted { job },
        (_, Some(b"success")) => ImportEvent::Finish { job, stage: Stage::Success },
        _ => ImportEvent::Finish { job, stage: Stage::Failed },
    };
    cx.post_control_request(request(Wanted::Replicated(record)))
}

fn request(wanted: Wanted) -> Request {
    let key_stats = LocalKeyStats { keys_in_slot: 0, is_empty: false };
    Request::Cluster { command: Admin::Migration(wanted), key_stats }
}

impl Ctx<'_> {
    /// Fails the import, because a command from its source has failed.
    #[cold]
    pub fn import_failed(&mut self, error: &CmdError) {
        tracing::warn!(client = self.client.shared.id, %error, "slot migration: a command failed");
        let reason = match error {
            CmdError::OutOfMemory => "Ran out of memory (OOM) during slot import",
            _ => "Failed to process command during slot migration. Check logs for more information",
        };
        // Replies are off, and the connection closes before the cluster machine can send its
        // refusal. Send the same error line from here, so that the source learns the cause.
        let flags = self.client.flags;
        if flags.contains(ClientFlags::REPLY_OFF) && !flags.contains(ClientFlags::CLOSE_AFTER_REPLY)
        {
            let line = match error {
                CmdError::OutOfMemory => format!("ERR {reason}"),
                _ => format!("ERR Failed to process command during slot migration: {error}"),
            };
            self.effects.pushes.push(Arc::new(Value::Error(line.into())));
        }
        self.client.set(ClientFlags::CLOSE_AFTER_REPLY, true);
        self.server.on_import_source_closed(self.client.shared.id, reason);
    }

    /// Notifies the running migrations that all keys are being flushed, including the migrating
    /// ones.
    pub fn flushes_migrations(&self) {
        let concerned = |view: &Arc<crate::cluster::ClusterView>| {
            view.is_exporting || !view.importers.is_empty()
        };
        if self.view.is_some_and(concerned) {
            self.server
                .control
                .post(ControlRequest { request: request(Wanted::Flushed), from: None });
        }
    }
}

impl crate::state::Server {
    /// Reports that an import's source connection has closed.
    pub fn on_import_source_closed(&self, client: u64, reason: &str) {
        let message = SourceMessage::Broken(reason.to_owned());
        self.control.post(ControlRequest {
            request: request(Wanted::FromSource { client, message }),
            from: None,
        });
    }
}
