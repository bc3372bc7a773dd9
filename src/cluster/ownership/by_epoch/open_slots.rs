//! Key-by-key slot migration (CLUSTER SETSLOT), and how its state survives a failover.
//!
//! An operator's tool sets a slot to MIGRATING on the source and IMPORTING on the target, moves
//! its keys, and assigns it to the target. A primary writes each step to its replication stream
//! before any effect of that step. A promoted replica therefore keeps sending ASK redirects for
//! keys that have left, and keeps accepting ASKING for keys that have arrived. If the other shard
//! fails over, the slot's state is updated to name the new primary.

use std::collections::BTreeMap;

use tracing::{debug, info};

use crate::base::{JobId, NodeId, Slot, SlotSet};
use crate::cluster::context::Context;
use crate::cluster::jobs::Jobs;
use crate::cluster::ownership::KEY;
use crate::cluster::topology::{ImportState, OpenSlots, SetSlot, slots_of};

/// On a replica: applies a SETSLOT from the replication stream. It ignores one that contradicts
/// its own table: the primary may know other nodes, and roles may have changed since.
pub fn apply_replicated_set_slot(cx: &mut Context, slot: Slot, action: &SetSlot) {
    let Some(primary) = cx.table.me().primary else { return };
    let (SetSlot::Migrating(name) | SetSlot::Importing(name) | SetSlot::Node(name)) = action else {
        close_slot(cx, slot);
        return;
    };
    let node = name.parse().ok().filter(|id| cx.table.get(*id).is_some());
    let is_ours = cx.table.owner_id(slot) == Some(primary);
    let open = cx.table.open_mut(KEY);
    match (action, node) {
        (SetSlot::Migrating(_), Some(to)) if is_ours && to != primary => {
            open.migrating.insert(slot, to);
        }
        (SetSlot::Importing(_), Some(from)) if !is_ours && from != primary => {
            open.importing.insert(slot, from);
            open.granted.remove(slot);
        }
        // The primary announces the claim itself. If it fails before that, this replica claims
        // the slot when it is promoted.
        (SetSlot::Node(_), Some(to)) if to == primary && !is_ours => open.granted.insert(slot),
        // The new owner announces its own claim, with an epoch that this node does not know
        // yet.
        (SetSlot::Node(_), Some(to)) if to != primary => {
            open.importing.remove(&slot);
            open.granted.remove(slot);
        }
        _ => debug!(command = action.to_args(slot).join(" "), "ignoring replicated SETSLOT"),
    }
    cx.save();
}

/// Retargets MIGRATING slots after a failover, in which `new` replaced `old` and kept its keys.
pub(super) fn redirect_moves(cx: &mut Context, old: NodeId, new: NodeId) {
    for (slot, target) in &mut cx.table.open_mut(KEY).migrating {
        if *target == old {
            info!(slot = slot.number(), node = %new, "migration target failed over");
            *target = new;
        }
    }
    cx.save();
}

pub fn set_migrating(cx: &mut Context, slot: Slot, target: NodeId) {
    cx.table.open_mut(KEY).migrating.insert(slot, target);
}

pub fn set_importing(cx: &mut Context, slot: Slot, source: NodeId) {
    cx.table.open_mut(KEY).importing.insert(slot, source);
}

pub fn stop_importing(cx: &mut Context, slot: Slot) {
    cx.table.open_mut(KEY).importing.remove(&slot);
}

/// Sets the MIGRATING slots again after a failover, whose reassignment of the slots closed them.
pub fn restore_migrating(cx: &mut Context, migrating: BTreeMap<Slot, NodeId>) {
    cx.table.open_mut(KEY).migrating = migrating;
}

/// Records the state of an atomic migration to this node or its primary.
pub fn set_import(cx: &mut Context, job: JobId, import: ImportState) {
    cx.table.open_mut(KEY).arriving.insert(job, import);
}

pub fn remove_import(cx: &mut Context, job: JobId) -> Option<ImportState> {
    cx.table.open_mut(KEY).arriving.remove(&job)
}

/// Removes and returns the imported slots that this replica claims on promotion, in addition to
/// its primary's: those that the source has granted and not taken back.
pub fn take_granted(cx: &mut Context) -> SlotSet {
    let is_granted = |import: &ImportState| {
        let source = cx.table.get(import.peer);
        import.granted.is_some() && source.map(|node| node.config_epoch) <= import.granted
    };
    let imports = cx.table.open().arriving.clone();
    let (granted, others) = imports.into_iter().partition(|it| is_granted(&it.1));
    let open = cx.table.open_mut(KEY);
    open.arriving = others;
    std::mem::take(&mut open.granted).union(&slots_of(&granted))
}

/// Clears all slot migration state, when this node leaves its shard.
pub fn close_all(cx: &mut Context) {
    *cx.table.open_mut(KEY) = OpenSlots::default();
}

/// Clears the slot's migration state.
pub fn close_slot(cx: &mut Context, slot: Slot) {
    let open = cx.table.open_mut(KEY);
    open.migrating.remove(&slot);
    open.importing.remove(&slot);
    open.granted.remove(slot);
    cx.save();
}

/// Drops obsolete migration state: this node's shard must own a MIGRATING slot, and must not
/// own an IMPORTING one.
pub fn close_settled_slots(cx: &mut Context, jobs: &Jobs) {
    let mine = cx.table.served_by();
    let slots = cx.table.get(mine).map(|node| node.slots.clone()).unwrap_or_default();
    let open = cx.table.open_mut(KEY);
    open.migrating.retain(|slot, target| slots.contains(*slot) && *target != mine);
    open.importing.retain(|slot, _| !slots.contains(*slot));
    open.arriving.retain(|id, import| {
        jobs.is_running(*id) || import.slots.iter().any(|slot| !slots.contains(slot))
    });
    let granted = std::mem::take(&mut open.granted);
    open.granted = granted.iter().filter(|slot| !slots.contains(*slot)).collect();
}
