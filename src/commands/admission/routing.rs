//! Cluster routing of one request, checked under the keyspace lock.
//!
//! A worker loads the cluster view after it has taken its shard of the keyspace lock. To remove a
//! slot, the control plane publishes a view without it, then acquires and releases every shard of
//! the lock once. After this barrier, no running batch uses the old view. An ownership transfer is
//! therefore exact without an ownership flag in each slot.
//!
//! The worker also locks its slots first. Otherwise it could miss that a slot is MIGRATING, and
//! create a key for which another worker has already answered ASK.

use crate::base::Slot;
use crate::cluster::redirect::{Refusal, decide};
use crate::cluster::state::State;
use crate::cluster::{ClientRouting, ClusterView, KeyPresence, RoutingFlags};
use crate::commands::gateway::gathering::{PLACEMENT_CHANGED, SHARD_CHANNEL};
use crate::commands::gateway::refusals::USES_DATA;
use crate::commands::{CallContext, Ctx};
use crate::keyspace::Key;
use crate::spec::{CmdError, CmdResult, Flags};
use crate::state::ClientFlags;
use crate::state::clients::client::Client;
use crate::state::clients::client::Selection;
use crate::state::conditions::Condition;

const UNRESOLVED: CmdError = CmdError::text(
    "TRYAGAIN The migration of this key was interrupted, and its target has not answered yet",
);
const HELD: CmdError = CmdError::text("TRYAGAIN The database is moving to another shard");
const NOT_IMPORTED: CmdError = CmdError::text("ERR The import of this connection has ended");
const OTHER_DATABASES_GONE: CmdError =
    CmdError::text("ERR The other databases were turned off, so only database 0 is left: SELECT 0");
const DATABASE_GONE: CmdError =
    CmdError::text("ERR The selected database was turned off by cluster-databases: SELECT another");
const EXPIRY_PAUSED: CmdError = CmdError::text(
    "TRYAGAIN This key of a migrating slot has expired, and cannot be deleted during a pause",
);

/// Checks that this node serves a request with these flags and keys.
///
/// # Errors
/// MOVED, ASK, TRYAGAIN, CROSSSLOT or CLUSTERDOWN.
#[inline]
pub fn check(cx: &mut Ctx<'_>, flags: Flags, keys: &[Key<'_>]) -> CmdResult<()> {
    if is_simply_served(cx, flags, keys) { Ok(()) } else { decide_slowly(cx, flags, keys) }
}

/// Whether this node serves a request with these keys, whatever state their slots are in.
#[inline]
pub(super) fn is_simply_served(cx: &Ctx<'_>, flags: Flags, keys: &[Key<'_>]) -> bool {
    let Some(view) = cx.view else { return true };
    if matches!(cx.client.selection, Selection::Refused { is_counted: false, .. }) {
        return false;
    }
    if view.placement.special.contains(cx.client.db) {
        return !flags.contains(Flags::SHARD_CHANNELS) && is_simply_whole(cx, view, keys);
    }
    let has_database = u32::from(cx.client.db) < cx.settings.cluster_databases;
    let [first, rest @ ..] = keys else { return has_database || !cx.is_sharded() };
    let together = match view.is_single_shard {
        true => view.has_sole_owner && rest.iter().all(|key| view.is_simply_mine(key.slot)),
        false => has_database && rest.iter().all(|key| key.slot == first.slot),
    };
    let down = cx.conditions.contains(Condition::CLUSTER_DOWN);
    !down && together && view.is_simply_mine(first.slot)
}

/// As [`is_simply_served`], in a database that is whole or moving.
#[inline(never)]
fn is_simply_whole(cx: &Ctx<'_>, view: &ClusterView, keys: &[Key<'_>]) -> bool {
    let is_one_slot = || keys.iter().all(|key| key.slot == keys[0].slot);
    view.placement.is_undivided(cx.client.db)
        && !cx.conditions.contains(Condition::CLUSTER_DOWN)
        && view.is_simply_mine(Slot::HOME)
        && usize::from(cx.client.db) < cx.databases()
        && (cx.serves_gateway() || is_one_slot())
}

#[cold]
fn decide_slowly(cx: &mut Ctx<'_>, flags: Flags, keys: &[Key<'_>]) -> CmdResult<()> {
    cx.view.map_or(Ok(()), |view| check_in(view, cx, flags, keys, RoutingFlags::empty()))
}

/// As [`check`], with the latest view. A script needs it for a slot that it has locked late, whose
/// keys may have migrated since its batch began.
///
/// # Errors
/// As [`check`].
pub fn check_latest(cx: &mut Ctx<'_>, flags: Flags, keys: &[Key<'_>]) -> CmdResult<()> {
    check_in_latest(cx, flags, keys, RoutingFlags::empty())
}

/// As [`check_latest`], for a request that uses a database other than the connection's.
///
/// # Errors
/// As [`check`].
pub fn check_across_databases(cx: &mut Ctx<'_>, flags: Flags, keys: &[Key<'_>]) -> CmdResult<()> {
    check_in_latest(cx, flags, keys, RoutingFlags::OTHER_DATABASE)
}

fn check_in_latest(
    cx: &mut Ctx<'_>,
    flags: Flags,
    keys: &[Key<'_>],
    more: RoutingFlags,
) -> CmdResult<()> {
    let latest = cx.view.and(cx.server.cluster.as_ref()).map(|view| view.load());
    latest.map_or(Ok(()), |view| check_in(&view, cx, flags, keys, more))
}

/// `more` has the properties of the request that its command's `flags` do not show.
fn check_in(
    view: &ClusterView,
    cx: &mut Ctx<'_>,
    flags: Flags,
    keys: &[Key<'_>],
    more: RoutingFlags,
) -> CmdResult<()> {
    // A script's SELECT ends with the script, so it does not count.
    if cx.within != CallContext::Script {
        cx.client.count_use_after_refusal(flags, &cx.server.stats.refused_select_clients);
    }
    let uses_database = !keys.is_empty() || flags.contains(Flags::WRITE);
    if uses_database && usize::from(cx.client.db) >= cx.databases() {
        return Err(if cx.databases() == 1 { OTHER_DATABASES_GONE } else { DATABASE_GONE });
    }
    if cx.client.flags.contains(ClientFlags::IMPORTS) {
        if is_imported(view, cx.client, keys) {
            return Ok(());
        }
        // A later move may have brought the keys of an aborted one.
        if view.placement.chosen.version > 0 {
            return Err(NOT_IMPORTED);
        }
    }
    let names_keys =
        !keys.is_empty() && (flags.intersects(USES_DATA) || !flags.contains(Flags::SHARD_CHANNELS));
    if names_keys && view.placement.held == Some(cx.client.db) && view.state == State::Ok {
        return Err(HELD);
    }
    if names_keys && view.placement.whole.contains(cx.client.db) && !view.is_single_shard {
        return check_at_home(view, cx, flags, keys);
    }
    if is_unresolved(view, cx, flags, keys) {
        return Err(UNRESOLVED);
    }
    let client = client_routing(cx);
    let slots = keys.iter().map(|key| key.slot);
    let db = &mut cx.db;
    let decision =
        decide(view, slots, routing_flags(flags) | more, client, || key_presence(db, keys));
    let Err(refusal) = decision else { return Ok(()) };
    if refusal == Refusal::CrossSlot && may_have_been_whole(view, cx.client.db) {
        return Err(cross_slot(cx));
    }
    let is_ask = matches!(refusal, Refusal::Ask { .. });
    if is_ask && cx.settings.min_replicas_to_ack > 0 && view.my_primary.is_none() {
        delete_expired(cx, keys)?;
    }
    cx.effects.redirected = is_ask;
    Err(CmdError::owned(refusal.to_string()))
}

/// Whether the keys belong to the import that a connection brings.
fn is_imported(view: &ClusterView, client: &Client, keys: &[Key<'_>]) -> bool {
    let placement = &view.placement;
    let is_moved =
        placement.importers.contains(&client.shared.id) && placement.is_moving(client.db);
    is_moved
        || keys
            .iter()
            .all(|key| view.arriving.contains(placement.routing_slot(client.db, key.slot)))
}

/// Routes a request with keys in a whole database. A client of the own port keeps its slot map, so
/// it gets ASK where MOVED would change that.
fn check_at_home(
    view: &ClusterView,
    cx: &Ctx<'_>,
    flags: Flags,
    keys: &[Key<'_>],
) -> CmdResult<()> {
    let slot = keys[0].slot;
    let is_gateway = is_for_gateway(cx);
    if flags.contains(Flags::SHARD_CHANNELS) {
        return Err(SHARD_CHANNEL);
    }
    let may_span = is_gateway && view.placement.is_undivided(cx.client.db);
    if !may_span && keys.iter().any(|key| key.slot != slot) {
        return Err(cross_slot(cx));
    }
    let decision =
        decide(view, [Slot::HOME], routing_flags(flags), client_routing(cx), KeyPresence::default);
    decision
        .map_err(|refusal| match refusal {
            Refusal::Moved { endpoint, port, .. } if !is_gateway => {
                match view.owner(slot) == view.owner(Slot::HOME) {
                    true => Refusal::Moved { slot, endpoint, port },
                    false => Refusal::Ask { slot, endpoint, port },
                }
            }
            refusal => refusal,
        })
        .map_err(|refusal| CmdError::owned(refusal.to_string()))
}

/// Whether a request is of a gateway's client, even if another connection has woken it.
fn is_for_gateway(cx: &Ctx<'_>) -> bool {
    cx.serves_gateway() || cx.client.shared.flags().contains(ClientFlags::GATEWAY)
}

fn may_have_been_whole(view: &ClusterView, db: u8) -> bool {
    view.placement.special.contains(db) || view.placement.moved.contains(db)
}

/// The error for keys of several slots. A gateway sends them only if it takes the database for
/// whole.
fn cross_slot(cx: &Ctx<'_>) -> CmdError {
    if is_for_gateway(cx) {
        PLACEMENT_CHANGED
    } else {
        CmdError::owned(Refusal::CrossSlot.to_string())
    }
}

/// Deletes expired keys before an ASK redirect, so that the replicas have the deletion before the
/// redirect is sent. A promoted replica that still stored such a key would treat the target's newer
/// value as a leftover copy and delete it.
fn delete_expired(cx: &mut Ctx<'_>, keys: &[Key<'_>]) -> CmdResult<()> {
    for key in keys {
        cx.db.exists(key);
    }
    cx.report_side_effects();
    let is_stored = keys.iter().any(|key| cx.db.expiry_of(key).is_some());
    if is_stored { Err(EXPIRY_PAUSED) } else { Ok(()) }
}

/// Refuses keys that an interrupted MIGRATE may have copied to its target. An unfenced MIGRATE
/// needs this check, because it would delete the keys here and leave those copies behind.
///
/// # Errors
/// TRYAGAIN.
pub fn check_resolved(cx: &Ctx<'_>, keys: &[Key<'_>]) -> CmdResult<()> {
    let is_refused = cx.view.is_some_and(|view| is_unresolved(view, cx, Flags::WRITE, keys));
    if is_refused { Err(UNRESOLVED) } else { Ok(()) }
}

/// Whether the target of an interrupted MIGRATE may have a copy of one of the keys.
fn is_unresolved(view: &ClusterView, cx: &Ctx<'_>, flags: Flags, keys: &[Key<'_>]) -> bool {
    let Some(slot) = keys.first().map(|key| key.slot) else { return false };
    let applies = cx.settings.min_replicas_to_ack > 0
        && view.state == State::Ok
        && view.my_primary.is_none()
        && view.migrating_to(slot).is_some()
        && keys.iter().all(|key| key.slot == slot)
        && !flags.intersects(Flags::MIGRATES | Flags::SHARD_CHANNELS);
    let unresolved = applies.then(|| cx.server.key_transfers.lock().unresolved(slot)).flatten();
    unresolved.is_some_and(|it| keys.iter().any(|key| it.covers(cx.client.db, key.bytes)))
}

/// As [`check`], for a request that addresses a slot instead of keys.
///
/// # Errors
/// As [`check`].
pub fn check_slot(cx: &Ctx<'_>, flags: Flags, slot: Slot) -> CmdResult<()> {
    let Some(view) = cx.view else { return Ok(()) };
    decide(view, [slot], routing_flags(flags), client_routing(cx), KeyPresence::default)
        .map_err(|refusal| CmdError::owned(refusal.to_string()))
}

fn client_routing(cx: &Ctx<'_>) -> ClientRouting {
    ClientRouting {
        asking: cx.client.flags.contains(ClientFlags::ASKING),
        readonly: cx.client.flags.contains(ClientFlags::READONLY),
        audience: cx.client.shared.audience(),
    }
}

fn routing_flags(flags: Flags) -> RoutingFlags {
    let known = [
        (Flags::WRITE, RoutingFlags::WRITE),
        (Flags::SHARD_CHANNELS, RoutingFlags::PUBSUB_SHARD),
        (Flags::MIGRATES, RoutingFlags::MIGRATE),
        (Flags::ASKING, RoutingFlags::ASKING),
    ];
    let set = known.into_iter().filter(|(flag, _)| flags.contains(*flag));
    set.map(|(_, routing)| routing).collect()
}

/// Counts distinct, present and missing keys without touching them.
fn key_presence(db: &mut crate::keyspace::LockedSlots<'_>, keys: &[Key<'_>]) -> KeyPresence {
    let mut distinct: Vec<&[u8]> = keys.iter().map(|key| key.bytes).collect();
    distinct.sort_unstable();
    distinct.dedup();
    let present = keys.iter().filter(|key| db.peek(key).is_some()).count();
    KeyPresence { distinct: distinct.len(), present, missing: keys.len() - present }
}
