//! Slot assignment by command: ADDSLOTS, DELSLOTS, FLUSHSLOTS, SETSLOT, and a lost shard's slots.

use tracing::{debug, info, warn};

use super::AdminContext;
use crate::base::{NodeId, ReplId, Slot, SlotSet};
use crate::cluster::context::Context;
use crate::cluster::database_moves::check_unassignment;
use crate::cluster::error::AdminError;
use crate::cluster::error::JobError;
use crate::cluster::jobs::Jobs;
use crate::cluster::ownership::by_epoch::open_slots;
use crate::cluster::ownership::slot_map::{self, Announce, ClaimEpoch};
use crate::cluster::ownership::{ByLog, ranges_for_log};
use crate::cluster::topology::{Change, SetSlot, validate_set_slot};
use crate::resp::Value;

/// Validates all slots before any is changed: none may be repeated or rejected by `refuse`.
fn check_slots(
    slots: &[Slot],
    refuse: impl Fn(Slot) -> Option<AdminError>,
) -> Result<SlotSet, AdminError> {
    let mut seen = SlotSet::empty();
    for &slot in slots {
        if let Some(refusal) = refuse(slot) {
            return Err(refusal);
        }
        if seen.contains(slot) {
            return Err(AdminError::SlotTwice(slot));
        }
        seen.insert(slot);
    }
    Ok(seen)
}

pub fn add_slots(cx: &mut Context, log: &mut ByLog, slots: &[Slot]) -> Result<(), AdminError> {
    let slots =
        check_slots(slots, |slot| cx.table.owner_id(slot).map(|_| AdminError::SlotBusy(slot)))?;
    if log.add_slots(cx, &slots)? {
        info!(slots = slots.len(), ranges = %ranges_for_log(&slots),
                "slots added by an operator");
        return Ok(());
    }
    claim_without_import(cx, &slots);
    slots.iter().for_each(|slot| open_slots::stop_importing(cx, slot));
    slots_changed(cx, "added", &slots);
    Ok(())
}

/// Claims slots by an operator's decision alone. No source drops its claim because of the reply, so
/// the reply does not wait for the disk, and a script that adds one slot at a time stays fast.
fn claim_without_import(cx: &mut Context, slots: &SlotSet) {
    slot_map::claim(cx, slots, ClaimEpoch::Unchanged, Announce::Broadcast);
    cx.persisted.reply_at_once();
}

pub fn del_slots(cx: &mut Context, log: &mut ByLog, slots: &[Slot]) -> Result<(), AdminError> {
    let slots = check_slots(slots, |slot| match cx.table.owner_id(slot) {
        Some(_) => None,
        None => Some(AdminError::SlotUnassigned(slot)),
    })?;
    check_unassignment(cx, &slots)?;
    log.remove_slots(cx, &slots)?;
    slot_map::unassign(cx, &slots);
    slots_changed(cx, "deleted", &slots);
    Ok(())
}

pub fn flush_slots(cx: &mut Context, log: &mut ByLog) -> Result<(), AdminError> {
    let slots = cx.table.me().slots.clone();
    check_unassignment(cx, &slots)?;
    log.remove_slots(cx, &Slot::all().collect())?;
    slot_map::unassign(cx, &slots);
    slots_changed(cx, "flushed", &slots);
    Ok(())
}

/// Takes the slots of a lost primary without their keys. A node without slots begins a new shard,
/// so that no returning member counts as a copy. The epoch also beats one that the lost primary
/// took without announcing it.
pub fn take_lost_slots(
    cx: &mut Context,
    slots: &SlotSet,
    caller: AdminContext<'_>,
) -> Result<(), AdminError> {
    let begins_shard = cx.table.me().slot_count == 0;
    let is_empty = match begins_shard {
        true => caller.keys.is_empty(),
        false => slots.iter().all(|slot| caller.keys.count_in_slot(slot) == 0),
    };
    if !is_empty || !cx.is_guarantee_off() || slots.is_empty() {
        return Err(AdminError::CannotTakeLostSlots);
    }
    warn!(slots = slots.len(), ranges = %ranges_for_log(slots),
        "taking the slots of a lost shard, without its keys");
    if !begins_shard {
        slot_map::claim(cx, slots, ClaimEpoch::Overriding, Announce::Broadcast);
        return Ok(());
    }
    slot_map::claim(cx, slots, ClaimEpoch::Overriding, Announce::Takeover);
    let shard = ReplId::random(&mut cx.rng);
    cx.table.set_shard_id(cx.my_id(), shard);
    open_slots::close_all(cx);
    Ok(())
}

fn slots_changed(cx: &mut Context, verb: &str, slots: &SlotSet) {
    info!(slots = slots.len(), ranges = %ranges_for_log(slots), "slots {verb} by an operator");
    cx.save();
    cx.refresh_state();
}

/// Returns the node to replicate from, if this node has given its last slot to it.
pub fn set_slot(
    cx: &mut Context,
    jobs: &Jobs,
    log: &mut ByLog,
    slot: Slot,
    action: &SetSlot,
    caller: AdminContext<'_>,
) -> Result<Option<NodeId>, AdminError> {
    jobs.require_none()?;
    let change = validate_set_slot(&cx.table, slot, action, || caller.keys.count_in_slot(slot))?;
    if !matches!(change, Change::Close) && cx.placement().open.is_some() {
        return Err(JobError::DatabaseMoves.into());
    }
    if log.set_slot(cx, slot, change, caller.keys.count_in_slot(slot) == 0)? {
        return Ok(None);
    }
    let mut primary = None;
    match change {
        Change::Migrate(target) => open_slots::set_migrating(cx, slot, target),
        Change::Import(source) => open_slots::set_importing(cx, slot, source),
        Change::Close => open_slots::close_slot(cx, slot),
        Change::Give(to) => primary = give_slot(cx, slot, to, caller).then_some(to),
    }
    debug!(command = action.to_args(slot).join(" "), "slot migration state changed");
    cx.save();
    cx.refresh_state();
    Ok(primary)
}

/// SETSLOT NODE: the last step of a slot migration. The tool sends it to the target and the
/// source, then to the other nodes. Returns whether this node must become a replica of `to`.
fn give_slot(cx: &mut Context, slot: Slot, to: NodeId, caller: AdminContext<'_>) -> bool {
    let me = cx.my_id();
    let was_mine = cx.table.owner_id(slot) == Some(me);
    let is_empty = caller.keys.count_in_slot(slot) == 0;
    let migrating = cx.table.open().migrating.get(&slot).copied();
    let slots = SlotSet::from_iter([slot]);
    if to == me && cx.table.open().importing.contains_key(&slot) {
        // The claim must beat the source's, and other nodes should see it before they redirect
        // more clients to the source.
        slot_map::claim(cx, &slots, ClaimEpoch::HIGHEST, Announce::Broadcast);
        open_slots::stop_importing(cx, slot);
    } else if to == me && !was_mine {
        claim_without_import(cx, &slots);
    } else {
        slot_map::record_owner(cx, &slot.into(), Some(to));
    }
    if was_mine && to != me {
        // The slot was empty when checked, but a concurrent command may have added a key since.
        cx.drop_keys([slot]);
    }
    if let Some(target) = migrating.filter(|_| !is_empty && to == me) {
        open_slots::set_migrating(cx, slot, target); // still owned here, and not empty
    }
    let emptied = was_mine && to != me && cx.table.me().slot_count == 0;
    emptied && cx.settings.allow_replica_migration
}

pub fn bump_epoch_answer(cx: &mut Context) -> Value {
    let answer = match ClaimEpoch::HIGHEST.resolve(cx) {
        Some(epoch) => {
            slot_map::renew_claim(cx, ClaimEpoch::HIGHEST, Announce::WithNextPings);
            format!("BUMPED {epoch}")
        }
        None => format!("STILL {}", cx.table.me().config_epoch),
    };
    Value::Simple(answer.into())
}
