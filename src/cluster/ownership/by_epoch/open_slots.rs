//! Key-by-key slot migration (CLUSTER SETSLOT), and how its state survives a failover.
//!
//! An operator's tool sets a slot to MIGRATING on the source and IMPORTING on the target, moves
//! its keys, and assigns it to the target. A primary writes each step to its replication stream
//! before any effect of that step. A promoted replica therefore keeps sending ASK redirects for
//! keys that have left, and keeps accepting ASKING for keys that have arrived. If the other shard
//! fails over, the slot's state is updated to name the new primary.

use tracing::{debug, info};

use crate::base::{NodeId, Slot};
use crate::cluster::context::Context;
use crate::cluster::jobs::Jobs;
use crate::cluster::topology::SetSlot;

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
    let table = &mut cx.table;
    match (action, node) {
        (SetSlot::Migrating(_), Some(to)) if is_ours && to != primary => {
            table.migrating.insert(slot, to);
        }
        (SetSlot::Importing(_), Some(from)) if !is_ours && from != primary => {
            table.importing.insert(slot, from);
            table.granted.remove(slot);
        }
        // The primary announces the claim itself. If it fails before that, this replica claims
        // the slot when it is promoted.
        (SetSlot::Node(_), Some(to)) if to == primary && !is_ours => table.granted.insert(slot),
        // The new owner announces its own claim, with an epoch that this node does not know
        // yet.
        (SetSlot::Node(_), Some(to)) if to != primary => {
            table.importing.remove(&slot);
            table.granted.remove(slot);
        }
        _ => debug!(command = action.to_args(slot).join(" "), "ignoring replicated SETSLOT"),
    }
    cx.save();
}

/// Retargets MIGRATING slots after a failover, in which `new` replaced `old` and kept its keys.
pub(super) fn redirect_moves(cx: &mut Context, old: NodeId, new: NodeId) {
    for (slot, target) in &mut cx.table.migrating {
        if *target == old {
            info!(slot = slot.number(), node = %new, "migration target failed over");
            *target = new;
        }
    }
    cx.save();
}

/// Clears the slot's migration state.
pub fn close_slot(cx: &mut Context, slot: Slot) {
    cx.table.migrating.remove(&slot);
    cx.table.importing.remove(&slot);
    cx.table.granted.remove(slot);
    cx.save();
}

/// Drops obsolete migration state: this node's shard must own a MIGRATING slot, and must not
/// own an IMPORTING one.
pub fn close_settled_slots(cx: &mut Context, jobs: &Jobs) {
    let mine = cx.table.served_by();
    let slots = cx.table.get(mine).map(|node| node.slots.clone()).unwrap_or_default();
    let table = &mut cx.table;
    table.migrating.retain(|slot, target| slots.contains(*slot) && *target != mine);
    table.importing.retain(|slot, _| !slots.contains(*slot));
    table.arriving.retain(|id, import| {
        jobs.is_running(*id) || import.slots.iter().any(|slot| !slots.contains(slot))
    });
    let granted = std::mem::take(&mut table.granted);
    table.granted = granted.iter().filter(|slot| !slots.contains(*slot)).collect();
}
