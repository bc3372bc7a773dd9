//! Safeguards against tools that move a slot key by key, but know only database 0, as redis-cli
//! does.
//!
//! A slot starts to migrate only if all its keys are in database 0. From then on, routing sends new
//! keys to the target, and refuses the requests that use a second database.
//!
//! An open slot can still have keys in other databases: on the target, and on the source if a write
//! came between that check and the change of the view. So the node also refuses to list or count
//! such a slot for a connection that has never sent SELECT.

use crate::base::{NodeId, Slot};
use crate::commands::Ctx;
use crate::spec::{CmdError, CmdResult, Plan};
use crate::state::clients::client::Selection;

/// Checks that a slot may start to migrate key by key. A tool has opened the slot on the `target`
/// by now.
pub(super) fn check_migrating(
    cx: &mut Ctx<'_>,
    plan: Plan,
    slot: Slot,
    target: NodeId,
) -> CmdResult<()> {
    let Some(db) = other_database(cx, plan, slot)? else { return Ok(()) };
    Err(CmdError::owned(format!(
        "ERR Slot {slot} has keys in database {db}, so it moves only by atomic slot migration: use \
         redpoll cluster reshard, or CLUSTER MIGRATESLOTS. First close the slot on the target: \
         send CLUSTER SETSLOT {slot} STABLE to node {target}, or run redpoll cluster fix"
    )))
}

/// Checks that the client will not take the keys of database 0 for all keys of an open slot.
pub(super) fn check_listing(cx: &mut Ctx<'_>, plan: Plan, slot: Slot) -> CmdResult<()> {
    let is_open = cx.view.is_some_and(|view| view.is_divided(slot));
    if !is_open {
        return Ok(());
    }
    // Look for every client: a tool that then reads INFO keyspace must find each such database.
    let found = other_database(cx, plan, slot)?;
    let Some(db) = found.filter(|_| cx.client.selection == Selection::Initial) else {
        return Ok(());
    };
    Err(CmdError::owned(format!(
        "ERR Slot {slot} is open and has keys in database {db}, which a tool that sends no SELECT \
         would leave behind: run redpoll cluster fix"
    )))
}

/// As [`check_listing`], for a `count` of the slot's keys. `redis-cli --cluster fix` gives a slot
/// to the node with the highest count, which may undo the migration. If the target counts zero, it
/// finishes the migration instead, which is safe.
pub(super) fn check_count(cx: &mut Ctx<'_>, plan: Plan, slot: Slot, count: usize) -> CmdResult<()> {
    let is_target = cx.view.is_some_and(|view| view.importing_from(slot).is_some());
    if is_target && count == 0 { Ok(()) } else { check_listing(cx, plan, slot) }
}

/// A database other than 0 in which the slot has keys. This locks the slot even where it is empty,
/// and so waits for a write that an earlier view has admitted.
fn other_database(cx: &mut Ctx<'_>, plan: Plan, slot: Slot) -> CmdResult<Option<u8>> {
    let mut found = None;
    cx.db.all_slots(plan)?.in_each_database(|all| {
        let db = all.db();
        if db != 0 && found.is_none() {
            all.each_routed(slot, 1, |_| found = Some(db));
        }
    });
    Ok(found)
}
