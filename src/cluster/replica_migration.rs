//! Replica migration: a replica moves from a primary with the most replicas to an orphaned primary,
//! which has no working replica. The cluster can then survive the failure of any primary. A member
//! of a shard with the durability guarantee moves only after it is removed from the member list.

use std::collections::BTreeMap;

use tracing::info;

use super::flags::NodeFlags;
use super::machine::Machine;
use super::node::Node;
use crate::base::{Millis, NodeId};
use crate::shard::Reason;

/// How long a primary must be orphaned before a replica moves to it. Its own may be restarting.
const DELAY: Millis = Millis(5000);

impl Machine {
    /// Tracks orphaned primaries, and moves this replica to one if it is the replica chosen to
    /// move.
    pub(super) fn migrate_replica(&mut self) {
        let working = self.working_replicas();
        let orphans = self.track_orphans(&working);
        let settings = &self.settings;
        let me = self.table.me();
        let Some(primary) = me.primary else { return };
        if !settings.allow_replica_migration || !self.may_migrate_replica() || !self.health.is_ok()
        {
            return;
        }
        if self.table.get(primary).is_none_or(|primary| primary.has(NodeFlags::FAILING)) {
            return; // this replica may be needed for the failover
        }
        let well = self.table.replicas_of(primary).filter(|node| !node.has(NodeFlags::FAILING));
        if well.count() <= settings.migration_barrier as usize {
            return;
        }
        let Some((target, since)) = orphans.into_iter().next() else { return };
        if self.now.since(since) > DELAY && self.is_the_one_to_move(primary, &working) {
            info!(primary = %target, "replica migration: migrating to orphaned primary");
            self.move_to(target, Reason::Migration);
        }
    }

    /// The orphaned primaries, each with the time it became one. A primary is orphaned if it serves
    /// slots and has the MIGRATE_TO flag, but has no working replica.
    fn track_orphans(&mut self, working: &BTreeMap<NodeId, usize>) -> Vec<(NodeId, Millis)> {
        let is_orphan = |node: &Node| {
            node.is_voter()
                && node.has(NodeFlags::MIGRATE_TO)
                && !node.has(NodeFlags::FAIL)
                && !working.contains_key(&node.id)
        };
        let now = self.now;
        for node in self.table.iter_mut() {
            node.orphaned_since = is_orphan(node).then(|| node.orphaned_since.unwrap_or(now));
        }
        self.table.iter().filter_map(|node| Some((node.id, node.orphaned_since?))).collect()
    }

    /// The number of replicas not marked FAIL, for each primary that has any.
    fn working_replicas(&self) -> BTreeMap<NodeId, usize> {
        let mut counts = BTreeMap::new();
        for node in self.table.iter().filter(|node| !node.has(NodeFlags::FAIL)) {
            if let Some(primary) = node.primary {
                *counts.entry(primary).or_default() += 1;
            }
        }
        counts
    }

    /// Whether this replica is the one to move: it has the lowest ID among the replicas of the
    /// primaries with the most replicas, and its primary would keep at least one.
    fn is_the_one_to_move(&self, primary: NodeId, working: &BTreeMap<NodeId, usize>) -> bool {
        let most = working.values().copied().max().unwrap_or(0);
        if most < 2 || working.get(&primary) != Some(&most) {
            return false;
        }
        let movable = self.table.iter().filter(|node| {
            let count = node.primary.and_then(|primary| working.get(&primary));
            !node.has(NodeFlags::FAIL) && count == Some(&most)
        });
        movable.map(|node| node.id).min() == Some(self.my_id())
    }
}
