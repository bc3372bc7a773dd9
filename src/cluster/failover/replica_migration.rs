//! Replica migration: a replica moves from a primary with the most replicas to an orphaned primary,
//! which has no working replica. The cluster can then survive the failure of any primary. A member
//! of a shard with the durability guarantee moves only after it is removed from the member list.

use std::collections::BTreeMap;

use tracing::info;

use super::KEY;
use crate::base::{Millis, NodeId};
use crate::cluster::context::Context;
use crate::cluster::frame::NodeFlags;
use crate::cluster::shard_bridge::Bridge;
use crate::cluster::topology::Node;

/// How long a primary must be orphaned before a replica moves to it. Its own replica may just be
/// restarting.
const DELAY: Millis = Millis(5000);

/// Tracks orphaned primaries, and returns one if this replica is the one to move to it.
pub fn choose_orphan(cx: &mut Context, bridge: &Bridge) -> Option<NodeId> {
    let working = working_replicas(cx);
    let orphans = track_orphans(cx, &working);
    let settings = &cx.settings;
    let me = cx.table.me();
    let primary = me.primary?;
    if !settings.allow_replica_migration || !bridge.may_migrate_replica(cx) || !cx.is_ok() {
        return None;
    }
    if cx.table.get(primary).is_none_or(|primary| primary.has(NodeFlags::FAILING)) {
        return None; // this replica may be needed for the failover
    }
    let well = cx.table.replicas_of(primary).filter(|node| !node.has(NodeFlags::FAILING));
    if well.count() <= settings.migration_barrier as usize {
        return None;
    }
    let (target, since) = orphans.into_iter().next()?;
    if cx.now.since(since) > DELAY && is_the_one_to_move(cx, primary, &working) {
        info!(primary = %target, "replica migration: migrating to orphaned primary");
        return Some(target);
    }
    None
}

/// The orphaned primaries, each with the time it became one. A primary is orphaned if it serves
/// slots and has the MIGRATE_TO flag, but has no working replica.
fn track_orphans(cx: &mut Context, working: &BTreeMap<NodeId, usize>) -> Vec<(NodeId, Millis)> {
    let is_orphan = |node: &Node| {
        node.is_voter()
            && node.has(NodeFlags::MIGRATE_TO)
            && !node.has(NodeFlags::FAIL)
            && !working.contains_key(&node.id)
    };
    let now = cx.now;
    let since = |node: &Node| is_orphan(node).then(|| node.failover.orphaned_since.unwrap_or(now));
    let changed = cx.table.iter().filter(|node| since(node) != node.failover.orphaned_since);
    let changed: Vec<_> = changed.map(|node| (node.id, since(node))).collect();
    for (id, since) in changed {
        cx.table.failover_mut(id, KEY).expect("a known node").orphaned_since = since;
    }
    cx.table.iter().filter_map(|node| Some((node.id, node.failover.orphaned_since?))).collect()
}

/// The number of replicas not marked FAIL, for each primary that has any.
fn working_replicas(cx: &Context) -> BTreeMap<NodeId, usize> {
    let mut counts = BTreeMap::new();
    for node in cx.table.iter().filter(|node| !node.has(NodeFlags::FAIL)) {
        if let Some(primary) = node.primary {
            *counts.entry(primary).or_default() += 1;
        }
    }
    counts
}

/// Whether this replica is the one to move: it has the lowest ID among the replicas of the
/// primaries with the most replicas, and its primary would keep at least one.
fn is_the_one_to_move(cx: &Context, primary: NodeId, working: &BTreeMap<NodeId, usize>) -> bool {
    let most = working.values().copied().max().unwrap_or(0);
    if most < 2 || working.get(&primary) != Some(&most) {
        return false;
    }
    let movable = cx.table.iter().filter(|node| {
        let count = node.primary.and_then(|primary| working.get(&primary));
        !node.has(NodeFlags::FAIL) && count == Some(&most)
    });
    movable.map(|node| node.id).min() == Some(cx.my_id())
}
