//! Slot ownership: CLUSTER ADDSLOTS, DELSLOTS, FLUSHSLOTS and SETSLOT.

use std::sync::Arc;

use super::keys::waits_for_reservation;
use super::moves::{on_replicated_set_slot, propagate_set_slot, setslot_replicas, take_timeout};
use super::other_databases;
use super::{enabled, forward, local_key_stats, may_move_slots, refused, rest};
use crate::base::{Millis, Slot};
use crate::cluster::Admin;
use crate::cluster::admin::{Change, SetSlot, SetSlotPropagation, propagation, validate_set_slot};
use crate::commands::{Args, Command, Ctx, Observers, Reply, Report, observers};
use crate::keyspace::Garbage;
use crate::replication::WritePosition;
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec, Flags, Group, Plan};
use crate::state::replication::durability::Requirement;
use crate::state::{ClientFlags, Request};

pub const CLUSTER_ADDSLOTS: Command = Command::new(
    CommandSpec {
        name: "cluster|addslots",
        summary: "Assign new hash slots to receiving node",
        since: "3.0.0",
        complexity: "O(N) where N is the total number of hash slot arguments",
        group: Group::Cluster,
        arity: Arity::AtLeast(3),
        flags: Flags::ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING),
        args: &[Arg::int("slot").multiple()],
        ..CommandSpec::BASE
    },
    cluster_addslots,
);

fn cluster_addslots(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    forward(cx, args, Admin::add_slots)
}

pub const CLUSTER_ADDSLOTSRANGE: Command = Command::new(
    CommandSpec {
        name: "cluster|addslotsrange",
        summary: "Assign new hash slots to receiving node",
        since: "7.0.0",
        complexity: "O(N) where N is the total number of the slots between the start slot and \
            end slot arguments.",
        group: Group::Cluster,
        arity: Arity::AtLeast(4),
        flags: Flags::ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING),
        args: &[Arg::block("start-slot_end-slot", &[Arg::int("start-slot"), Arg::int("end-slot")])
            .multiple()],
        ..CommandSpec::BASE
    },
    cluster_addslotsrange,
);

fn cluster_addslotsrange(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    enabled(cx)?;
    if !args.left().is_multiple_of(2) {
        return Err(args.wrong_arity());
    }
    forward(cx, args, Admin::add_slot_ranges)
}

pub const CLUSTER_DELSLOTS: Command = Command::new(
    CommandSpec {
        name: "cluster|delslots",
        summary: "Set hash slots as unbound in receiving node",
        since: "3.0.0",
        complexity: "O(N) where N is the total number of hash slot arguments",
        group: Group::Cluster,
        arity: Arity::AtLeast(3),
        flags: Flags::ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING),
        args: &[Arg::int("slot").multiple()],
        ..CommandSpec::BASE
    },
    cluster_delslots,
);

fn cluster_delslots(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    forward(cx, args, Admin::del_slots)
}

pub const CLUSTER_DELSLOTSRANGE: Command = Command::new(
    CommandSpec {
        name: "cluster|delslotsrange",
        summary: "Set hash slots as unbound in receiving node",
        since: "7.0.0",
        complexity: "O(N) where N is the total number of the slots between the start slot and \
            end slot arguments.",
        group: Group::Cluster,
        arity: Arity::AtLeast(4),
        flags: Flags::ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING),
        args: &[Arg::block("start-slot_end-slot", &[Arg::int("start-slot"), Arg::int("end-slot")])
            .multiple()],
        ..CommandSpec::BASE
    },
    cluster_delslotsrange,
);

fn cluster_delslotsrange(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    enabled(cx)?;
    if !args.left().is_multiple_of(2) {
        return Err(args.wrong_arity());
    }
    forward(cx, args, Admin::del_slot_ranges)
}

pub const CLUSTER_FLUSHSLOTS: Command = Command::new(
    CommandSpec {
        name: "cluster|flushslots",
        summary: "Delete a node's own slots information",
        since: "3.0.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::Exact(2),
        flags: Flags::ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING),
        ..CommandSpec::BASE
    },
    cluster_flushslots,
);

fn cluster_flushslots(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    forward(cx, args, |_| Ok(Admin::FlushSlots))
}

pub const CLUSTER_SETSLOT: Command = Command::new(
    CommandSpec {
        name: "cluster|setslot",
        summary: "Bind a hash slot to a specific node",
        since: "3.0.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::AtLeast(4),
        flags: Flags::ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING),
        args: &[
            Arg::int("slot"),
            Arg::one_of(
                "subcommand",
                &[
                    Arg::string("node-id").token("IMPORTING"),
                    Arg::string("node-id").token("MIGRATING"),
                    Arg::string("node-id").token("NODE"),
                    Arg::pure_token("stable", "STABLE"),
                ],
            ),
            Arg::int("timeout").token("TIMEOUT").since("8.0.0").optional(),
        ],
        plan: Plan::AllSlots,
        differs: "It is propagated to replicas, so that a migration survives a failover to a \
                  redpoll or Valkey replica, and gets TRYAGAIN while a manual failover pauses \
                  writes. Outside MULTI, a primary that takes a slot first waits for its replicas, \
                  or for `min-replicas-to-ack` of them, and replies NOREPLICAS after two seconds \
                  or `TIMEOUT` milliseconds.",
        ..CommandSpec::BASE
    },
    cluster_setslot,
);

fn cluster_setslot(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    if cx.client.flags.contains(ClientFlags::PRIMARY) {
        return on_replicated_set_slot(cx, rest(args)?);
    }
    enabled(cx)?;
    let mut argv = rest(args)?;
    let timeout = take_timeout(&mut argv)?;
    let Admin::SetSlot(slot, action) = Admin::set_slot(&argv).map_err(refused)? else {
        return Err(CmdError::Syntax);
    };
    if waits_for_reservation(cx, slot) {
        return Ok(Reply::Written);
    }
    let view = Arc::clone(cx.view.ok_or(CmdError::ClusterDisabled)?);
    // A migrating slot accepts no new keys, so this count cannot grow.
    let mut keys = cx.db.all_slots(args.plan())?.slot_sizes()(slot).0 as u64;
    if cx.db.has_met_reservation() {
        return Ok(Reply::Written); // the engine retries the command
    }
    let change = validate_set_slot(&*view, slot, &action, || keys).map_err(refused)?;
    let is_move = match change {
        Change::Migrate(_) | Change::Import(_) => true,
        Change::Give(to) => view.owner(slot).is_some_and(|owner| view.node(owner).id != to),
        Change::Close => false,
    };
    if is_move {
        may_move_slots(cx)?;
        super::placement::check_slot_move(cx, slot)?;
        if !cx.server.replication.is_replica() && cx.server.leases.time_to_last_expiry().is_some() {
            return Err(CmdError::text("TRYAGAIN A replica's read lease has not expired yet"));
        }
    }
    let is_arriving = matches!(change, Change::Import(_)) || change == Change::Give(view.my_id());
    if is_arriving && !view.is_mine(slot) && empty_if_lost(cx, args.plan(), slot)? {
        keys = 0;
    }
    if let Change::Migrate(target) = change
        && view.migrating_to(slot).is_none()
    {
        other_databases::check_migrating(cx, args.plan(), slot, target)?;
        if cx.db.has_met_reservation() {
            return Ok(Reply::Written);
        }
    }
    if matches!(action, SetSlot::Migrating(_)) && view.is_certainly_stable(slot) {
        cx.server.key_transfers.lock().begin(slot);
    }
    let notice = propagation(&view, slot, change);
    // If the shard's log records slot ownership, replicas learn of a new owner from that record, so
    // SETSLOT NODE is not propagated.
    let is_logged = view.has_slot_log && matches!(action, SetSlot::Node(_));
    let is_silent = is_logged || notice == SetSlotPropagation::None;
    let listeners = if is_silent { 0 } else { setslot_replicas(cx.server, &view) };
    let propagated =
        if listeners > 0 { Some(propagate_set_slot(cx, slot, &action)?) } else { None };
    let command = Admin::SetSlot(slot, action);
    let key_stats = local_key_stats(cx, keys);
    let request = Request::Cluster { command, key_stats };
    // If the replicas must learn of the change first, wait for them before applying it: a promoted
    // replica must have the keys and know that it owns the slot.
    let required = cx.settings.min_replicas_to_ack as usize;
    let replicas = listeners.max(required);
    if notice != SetSlotPropagation::First || replicas == 0 {
        return cx.post_control_request(request);
    }
    let position = propagated.unwrap_or_else(|| WritePosition::in_log(cx.server.log.end()));
    let need =
        Requirement { position, replicas, is_committed: required > 0, ..Requirement::default() };
    let deadline = timeout.map(|timeout| Millis(cx.now.0.saturating_add(timeout.0)));
    cx.wait_durable(need, deadline, Report::ControlRequest(Box::new(request)))
}

/// Empties a slot whose deletion is still queued, and returns whether it did. The background thread
/// skips a slot that this node imports or owns again, so the stale keys would otherwise reappear.
fn empty_if_lost(cx: &mut Ctx<'_>, plan: Plan, slot: Slot) -> CmdResult<bool> {
    let server = cx.server;
    let observers = Observers::of(cx.server, cx.settings);
    let skipped = cx.view.map(|view| view.placement.special).unwrap_or_default();
    let mut all = cx.db.all_slots(plan)?;
    let is_lost = server.cluster.as_ref().is_some_and(|it| server.garbage.take_lost_slot(it, slot));
    if is_lost {
        observers::delete_slot(server, observers, &mut all, (slot, skipped), |table, bytes| {
            server.garbage.enqueue(vec![Garbage::Table(table, bytes)]);
        });
        server.stats.reset_slot(slot);
    }
    Ok(is_lost)
}
