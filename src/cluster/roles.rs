//! Role changes between primary and replica, of other nodes and of this node.

use tracing::info;

use super::flags::NodeFlags;
use super::frame::Header;
use super::io::Action;
use super::machine::Machine;
use super::node::Node;
use crate::base::{Millis, NodeId};

impl Machine {
    /// Updates the sender's role from its header.
    pub(super) fn update_role(&mut self, sender: NodeId, header: &Header) {
        let Some(node) = self.table.get(sender) else { return };
        let Some(primary) = header.primary else {
            if !node.is_primary() {
                self.becomes_primary(sender);
            }
            return;
        };
        // Two links connect two nodes, so a header from before a promotion can arrive after
        // the claim. It would take the slots away again, and send replicas back to a failed node.
        let is_replaced = |old: &Node| old.has(NodeFlags::FAIL) && old.slot_count == 0;
        if node.is_voter()
            && header.config_epoch < node.config_epoch
            && self.table.get(primary).is_some_and(is_replaced)
        {
            return;
        }
        if !node.is_replica() {
            self.learn_of_successor(sender, primary, header);
            let addr = self.table.addr(sender);
            info!(node = %sender, %addr, primary = %primary, "node changed role to replica");
            self.table.unassign_all(sender);
            self.release_lease_grants(sender);
            let node = self.table.get_mut(sender).expect("looked up above");
            node.flags -= NodeFlags::PRIMARY | NodeFlags::MIGRATE_TO;
            node.flags |= NodeFlags::REPLICA;
            // A primary that announced its own failure has now been replaced. If the flag stayed
            // until its next PONG and it were promoted before that, its slots would count as lost.
            if node.own_fail_at.take().is_some() {
                node.flags -= NodeFlags::FAIL;
            }
            self.save();
            self.pending.state = true;
        }
        let stored = self.table.get(sender).and_then(|node| node.primary);
        if stored != Some(primary) && primary != sender && self.table.get(primary).is_some() {
            self.attach(sender, Some(primary));
            self.save();
            if self.shares_shard(sender, primary) {
                self.redirect_moves(sender, primary);
            }
        }
        if self.table.me().primary == Some(sender) {
            self.avoid_chained_replication(sender);
        }
    }

    /// Passes the slots of a demoted primary to the replica that has replaced it. A replica's
    /// header has its primary's slots and config epoch, and may arrive before that primary's own
    /// claim. The slots would have no owner until then, and clients would get CLUSTERDOWN.
    fn learn_of_successor(&mut self, old: NodeId, new: NodeId, header: &Header) {
        let Some(node) = self.table.get(old).filter(|node| node.is_voter()) else { return };
        let was_its_replica = self.table.get(new).is_some_and(|it| it.primary == Some(old));
        if was_its_replica && header.config_epoch > node.config_epoch {
            let left_behind = node.slots.without(&header.slots);
            let slots = node.slots.without(&left_behind).without(&self.table.not_claimed);
            self.on_update(new, header.config_epoch, &slots);
        }
    }

    /// Avoids chained replication: if this node's primary has become a replica, this node
    /// replicates from that replica's primary instead.
    fn avoid_chained_replication(&mut self, primary: NodeId) {
        let grand = self.table.get(primary).and_then(|node| node.primary);
        if let Some(grand) = grand.filter(|grand| *grand != self.my_id()) {
            self.become_replica_of(grand);
        }
    }

    /// Records that another node has become a primary.
    pub(super) fn becomes_primary(&mut self, id: NodeId) {
        let addr = self.table.addr(id);
        let Some(node) = self.table.get_mut(id) else { return };
        info!(node = %id, %addr, "node changed role to primary");
        node.flags -= NodeFlags::REPLICA;
        node.flags |= NodeFlags::PRIMARY;
        let before = node.primary;
        if before.is_some() {
            node.flags |= NodeFlags::MIGRATE_TO; // it replaces a primary that had replicas
        }
        self.attach(id, None);
        let has_failed =
            |id: &NodeId| self.table.get(*id).is_some_and(|it| it.has(NodeFlags::FAIL));
        if let Some(before) = before.filter(has_failed) {
            self.redirect_moves(before, id);
        }
        self.save();
        self.pending.state = true;
    }

    /// Sets or clears the primary of `id`, and updates MIGRATE_TO on the old and the new primary.
    pub(super) fn attach(&mut self, id: NodeId, primary: Option<NodeId>) {
        let shard = primary.and_then(|primary| self.table.get(primary)).and_then(|p| p.shard);
        let Some(node) = self.table.get_mut(id) else { return };
        let before = std::mem::replace(&mut node.primary, primary);
        node.shard = shard.or(node.shard);
        if let Some(before) = before
            && self.table.replicas_of(before).next().is_none()
            && let Some(before) = self.table.get_mut(before)
        {
            before.flags -= NodeFlags::MIGRATE_TO;
        }
        if let Some(primary) = primary.and_then(|primary| self.table.get_mut(primary)) {
            primary.flags |= NodeFlags::MIGRATE_TO;
        }
    }

    /// Copies a primary's shard ID to its replicas, in case this node learned of them first.
    pub(super) fn share_shard(&mut self, primary: NodeId) {
        let Some(shard) = self.table.get(primary).and_then(|node| node.shard) else { return };
        // A member decides only when it knows whether its log has slots.
        let waits =
            self.shard_hard_state().group.active().is_some() && !self.bridge.knows_logged_slots;
        let me = self.table.me();
        if me.primary == Some(primary) && me.shard != Some(shard) && !waits {
            self.leave_with_primary();
        }
        // A member of a group does not move with a primary that has gone to another shard.
        let stays = self.shard_hard_state().group.active().is_some()
            && (waits || self.table.get(primary).is_some_and(Node::is_replica));
        let is_other = |node: &&mut Node| {
            node.primary == Some(primary) && node.shard != Some(shard) && !(stays && node.is_me())
        };
        let mut changed = false;
        for replica in self.table.iter_mut().filter(is_other) {
            replica.shard = Some(shard);
            changed = true;
        }
        if changed {
            self.save();
        }
    }

    /// Handles a shard ID that this member's primary took before the member had loaded its log.
    pub(super) fn review_shard_after_loading(&mut self) {
        let is_known =
            std::mem::replace(&mut self.bridge.knows_logged_slots, self.bridge.is_loaded);
        let is_due = !is_known && self.shard_hard_state().group.active().is_some();
        if let Some(primary) = self.table.me().primary.filter(|_| is_due) {
            self.share_shard(primary);
        }
    }

    /// Makes this node a replica of `primary` at once, whatever its role was. Only
    /// [`super::leaving`] calls this for a node of another shard.
    pub(super) fn switch_primary(&mut self, primary: NodeId) {
        let me = self.my_id();
        assert_ne!(primary, me, "a node does not replicate itself");
        info!(primary = %primary, "reconfiguring this node as a replica");
        // Keep the slot migration state if this node stays in the same shard.
        if !self.shares_shard(me, primary) {
            self.forget_open_slots();
        }
        let migrating = std::mem::take(&mut self.table.migrating);
        self.table.unassign_all(me);
        let node = self.table.me_mut();
        node.flags -= NodeFlags::PRIMARY | NodeFlags::MIGRATE_TO;
        node.flags |= NodeFlags::REPLICA;
        self.attach(me, Some(primary));
        self.table.migrating = migrating;
        self.close_settled_slots();
        let was_paused = std::mem::take(&mut self.manual).replica.is_some();
        self.end_takeover_wait();
        self.cancel_move();
        self.persisted.discard_pending_claim();
        self.end_lease();
        self.save_soon();
        self.pending.state = true;
        self.tick_member_now();
        self.replicate_from(primary);
        if was_paused {
            // Only now: a log that grew on this node as primary would rule out a partial resync.
            self.resume_writes();
        }
        self.send_pongs(|_| true); // the next pings may be far off
    }

    /// Asks the driver to replicate from the primary's current address.
    pub(super) fn replicate_from(&mut self, primary: NodeId) {
        let Some(node) = self.table.get(primary) else { return };
        let (ip, port) =
            (node.address.ip.clone(), node.address.client_port(self.settings.tls_replication));
        self.outbox.push(Action::ReplicateFrom { node: primary, ip, port });
    }

    /// Takes this node's replication offset. Other nodes leave a replica with offset 0 out of
    /// CLUSTER SLOTS, so a replica that has dropped its data tells them at once.
    pub(super) fn record_replication(&mut self, offset: u64, data_age: Millis) {
        let before = std::mem::replace(&mut self.table.me_mut().replication_offset, offset);
        self.data_age = data_age;
        if offset == 0 && before > 0 && self.table.me().is_replica() {
            self.send_pongs(|_| true);
        }
    }

    /// Resumes replication after a restart, if `nodes.conf` lists this node as a replica.
    pub(super) fn resume_replication(&mut self) {
        if let Some(primary) = self.table.me().primary {
            self.replicate_from(primary);
        }
    }

    /// Promotes this replica to primary, with its old primary's slots.
    pub(super) fn promote(&mut self) {
        let me = self.my_id();
        let Some(old) = self.table.me().primary else { return };
        let (epoch, offset) = (self.table.me().config_epoch.0, self.table.me().replication_offset);
        info!(old_primary = %old, epoch, offset, "promoted to primary");
        self.defer_takeover();
        let slots = self.table.get(old).map(|node| node.slots.clone()).unwrap_or_default();
        let mut granted = std::mem::take(&mut self.table.granted);
        self.take_granted_imports().into_iter().for_each(|slot| granted.insert(slot));
        let migrating = self.table.migrating.clone();
        self.stop_replicating();
        slots.iter().chain(granted.iter()).for_each(|slot| self.table.assign(slot, me));
        self.table.migrating = migrating;
        self.close_settled_slots();
        self.pending.state = true;
        self.end_manual_failover();
    }

    /// Makes this node a primary without slots.
    pub(super) fn stop_replicating(&mut self) {
        let me = self.my_id();
        let node = self.table.me_mut();
        node.flags -= NodeFlags::REPLICA;
        node.flags |= NodeFlags::PRIMARY;
        if node.primary.is_some() {
            node.flags |= NodeFlags::MIGRATE_TO;
        }
        self.attach(me, None);
        self.cancel_move();
        self.outbox.push(Action::StopReplicating);
        self.save();
        self.pending.state = true;
    }
}
