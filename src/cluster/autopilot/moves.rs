//! The slot-moving step of reconciliation: one migration that drains a shard or evens out the
//! slots.

use std::cmp::Reverse;

use super::Local;
use super::inventory::{Inventory, Shard};
use super::reason::Reason;
use super::status::{Status, ranges_of};
use super::step::{Plan, Step};
use super::verdict::State;
use crate::base::{Slot, SlotSet};
use crate::cluster::balance::{self, Owned, Precision, Share};

/// Slots move if a shard is more than this many percent off its share.
const TOLERANCE: usize = 2;
/// The slot limit of one migration. More slots may move if they fit in [`BATCH_BYTES`].
const BATCH_SLOTS: u64 = 256;
const BATCH_BYTES: u64 = 32 << 20;

pub(super) fn plan(inventory: &Inventory<'_>) -> Option<Plan> {
    let is_draining = inventory.others.iter().any(Shard::has_slots);
    let share = Slot::COUNT / inventory.targets.len().max(1);
    let is_off = |shard: &Shard<'_>| shard.slots.abs_diff(share) > (share * TOLERANCE / 100).max(1);
    if !is_draining && !inventory.targets.iter().any(is_off) {
        return None;
    }
    if inventory.live().any(|node| node.moves_database) {
        let doing = "waiting for a database to move".to_owned();
        return Some(State::Working.because(Reason::Activity(doing)).into());
    }
    let (from, to, slots) = next_pair(inventory)?;
    let source = from.me.name();
    let target = to.me.name();
    let has = from.me.slot_count();
    // A target refuses slots while it sees the cluster as down, as a new node does for some seconds
    // after it has joined.
    if to.is_down {
        return Some(State::Working.because(Reason::TargetSeesClusterDown { target }).into());
    }
    // Gateways load functions only on shards with slots. So a new shard first gets one slot, and
    // its functions are compared before and after that.
    if to.me.slot_count() <= 1 && to.local.functions != inventory.me.local.functions {
        return Some(Plan::step(
            to,
            Step::CopyFunctions,
            format!("copying the functions to {target}"),
        ));
    }
    let slot_bytes = (from.local.used_memory / has.max(1) as u64).max(1);
    let most = if to.me.slots.is_empty() { 1 } else { BATCH_SLOTS.max(BATCH_BYTES / slot_bytes) };
    let slots: SlotSet = slots.iter().take(most as usize).collect();
    // If the target may evict any key, being full is normal.
    let is_limited = to.local.maxmemory > 0 && !to.local.evicts_any_key;
    let room = is_limited.then(|| {
        let free = to.local.maxmemory.saturating_sub(to.local.used_memory);
        room_for(&from.local, &to.local, free)
    });
    // This assumes slots of equal size. Only the source knows their real size, and checks again.
    if room.is_some_and(|room| slot_bytes.saturating_mul(slots.len() as u64) > room) {
        let could_compress = from.local.compression_savings > 0 && !to.local.compresses;
        let reason = Reason::TargetFull { source, target, could_compress };
        return Some(State::Blocked.because(reason).into());
    }
    let database_rooms = database_rooms(&from.local, &to.local);
    let is_full = |&&(db, room): &&(u8, u64)| {
        let bytes = from.local.protected.iter().find(|it| it.db == db).map_or(0, |it| it.bytes);
        (bytes / has.max(1) as u64).saturating_mul(slots.len() as u64) > room
    };
    if let Some(&(db, _)) = database_rooms.iter().find(is_full) {
        return Some(State::Blocked.because(Reason::DatabaseFull { source, target, db }).into());
    }
    let kept_room = to.local.kept_room.map(|free| room_for(&from.local, &to.local, free));
    let kept = (from.local.kept_bytes / has.max(1) as u64).saturating_mul(slots.len() as u64);
    if kept_room.is_some_and(|room| kept > room) {
        return Some(State::Blocked.because(Reason::KeptKeysFull { source, target }).into());
    }
    let slots = ranges_of(&slots);
    let doing = format!("moving slots from {source}, which has {has}, to {target}");
    let step = Step::Migrate { to: to.me.id, slots, room, database_rooms, kept_room };
    Some(Plan::step(from, step, doing))
}

/// The room of each protected database on the target.
fn database_rooms(source: &Local, target: &Local) -> Vec<(u8, u64)> {
    let free = target.protected.iter().map(|it| (it.db, it.limit.saturating_sub(it.bytes)));
    free.map(|(db, free)| (db, room_for(source, target, free))).collect()
}

/// Memory that is `free` on the target, in the bytes that the source stores. Compressed values grow
/// on a target that does not compress.
fn room_for(source: &Local, target: &Local, free: u64) -> u64 {
    if target.compresses || source.compression_savings == 0 {
        return free;
    }
    let stored = u128::from(source.used_memory);
    (u128::from(free) * stored / (stored + u128::from(source.compression_savings))) as u64
}

/// The source, target and slots of the next migration: of those that would balance the cluster, the
/// largest one to the shard with the fewest slots. A smaller one may be only the remainder of a
/// division, which each round's plan has again, so the slots would move one at a time.
fn next_pair<'a>(inventory: &Inventory<'a>) -> Option<(&'a Status, &'a Status, SlotSet)> {
    let mut owned = Vec::new();
    let mut shares = Vec::new();
    for (shards, weight) in [(&inventory.targets, 1.0), (&inventory.others, 0.0)] {
        for entry in shards.iter().map(|shard| shard.primary.entry) {
            owned.extend(entry.each_slot().map(|slot| Owned { slot, owner: entry.id, size: 1 }));
            shares.push(Share { node: entry.id, weight });
        }
    }
    // The same order in each round keeps the ranges of consecutive migrations together.
    shares.sort_by_key(|share| share.node);
    // Slot 0 has the whole databases, so it moves only to drain its shard.
    let is_drained = |id| shares.iter().any(|share| share.node == id && share.weight == 0.0);
    if inventory.me.uses_placement {
        owned.retain(|it| it.slot != Slot::HOME || is_drained(it.owner));
    }
    let moves = balance::balance(&owned, &shares, Precision { threshold: 0.0, target: 0.0 });
    let status = |id| inventory.poll.get(id);
    let pairs = balance::by_pair(&moves).into_iter();
    let pairs = pairs.filter_map(|(from, to, slots)| Some((status(from)?, status(to)?, slots)));
    pairs.min_by_key(|(_, to, slots)| (to.me.slot_count(), Reverse(slots.len())))
}
