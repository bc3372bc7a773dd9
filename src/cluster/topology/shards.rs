//! The roles and shards in the node table. A *shard* is a primary with its replicas, which have one
//! shard ID.

use super::node::Node;
use super::node_table::NodeTable;
use crate::base::{Millis, NodeId, ReplId};
use crate::cluster::frame::NodeFlags;

impl NodeTable {
    /// Whether two different nodes are known to have the same shard ID.
    pub(in crate::cluster) fn shares_shard(&self, one: NodeId, other: NodeId) -> bool {
        let shard = |id| self.get(id).and_then(|node| node.shard);
        one != other && shard(one).is_some() && shard(one) == shard(other)
    }

    pub(in crate::cluster) fn is_in_shard_of(&self, one: NodeId, other: NodeId) -> bool {
        one == other || self.shares_shard(one, other)
    }

    /// The current primary of the shard that `id` is in, as far as gossip tells.
    pub(in crate::cluster) fn shard_primary(&self, id: NodeId) -> Option<NodeId> {
        let id = self.primary_of(self.get(id)?).id;
        let is_candidate = |node: &&Node| node.is_primary() && self.is_in_shard_of(node.id, id);
        let newest = |node: &&Node| (node.config_epoch, node.id == id);
        self.iter().filter(is_candidate).max_by_key(newest).map(|node| node.id)
    }

    pub(in crate::cluster) fn set_shard_id(&mut self, id: NodeId, shard: ReplId) {
        if let Some(node) = self.get_mut(id) {
            node.shard = Some(shard);
        }
    }

    /// Gives a node that has completed its handshake the role that `flags` name.
    pub(in crate::cluster) fn set_first_role(&mut self, id: NodeId, flags: NodeFlags) {
        if let Some(node) = self.get_mut(id) {
            node.role |= flags.role();
        }
    }

    /// Makes a node a primary. If it replaces one, it becomes a target for replica migration.
    pub(in crate::cluster) fn promote(&mut self, id: NodeId, now: Millis) {
        let Some(node) = self.get_mut(id) else { return };
        node.role -= NodeFlags::REPLICA;
        node.role |= NodeFlags::PRIMARY;
        node.promoted_at = now;
        if node.primary.is_some() {
            node.role |= NodeFlags::MIGRATE_TO;
        }
        self.attach(id, None);
    }

    /// Makes a node a replica without slots. [`NodeTable::attach`] then records its primary.
    pub(in crate::cluster) fn demote(&mut self, id: NodeId) {
        self.unassign_all(id);
        let Some(node) = self.get_mut(id) else { return };
        node.role -= NodeFlags::PRIMARY | NodeFlags::MIGRATE_TO;
        node.role |= NodeFlags::REPLICA;
    }

    /// Keeps replica migration from giving this node a replica, after it has left its shard.
    pub(in crate::cluster) fn stop_attracting_replicas(&mut self) {
        self.me_mut().role -= NodeFlags::MIGRATE_TO;
    }

    /// Sets or clears the primary of `id`, and updates MIGRATE_TO on the old and the new primary.
    pub(in crate::cluster) fn attach(&mut self, id: NodeId, primary: Option<NodeId>) {
        let shard = primary.and_then(|primary| self.get(primary)).and_then(|p| p.shard);
        let Some(node) = self.get_mut(id) else { return };
        let before = std::mem::replace(&mut node.primary, primary);
        node.shard = shard.or(node.shard);
        if let Some(before) = before
            && self.replicas_of(before).next().is_none()
            && let Some(before) = self.get_mut(before)
        {
            before.role -= NodeFlags::MIGRATE_TO;
        }
        if let Some(primary) = primary.and_then(|primary| self.get_mut(primary)) {
            primary.role |= NodeFlags::MIGRATE_TO;
        }
    }

    /// Gives the replicas of `primary` its shard ID, except this node if it `stays`. Returns
    /// whether any ID has changed.
    pub(in crate::cluster) fn share_shard_id(&mut self, primary: NodeId, stays: bool) -> bool {
        let Some(shard) = self.get(primary).and_then(|node| node.shard) else { return false };
        let is_other = |node: &&mut Node| {
            node.primary == Some(primary) && node.shard != Some(shard) && !(stays && node.is_me())
        };
        let mut has_changed = false;
        for replica in self.iter_mut().filter(is_other) {
            replica.shard = Some(shard);
            has_changed = true;
        }
        has_changed
    }
}
