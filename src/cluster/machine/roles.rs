//! This node's role changes. Each concerns most components, in an order that matters.

use tracing::info;

use super::Machine;
use crate::base::{ConfigEpoch, NodeId, ReplId, Slot};
use crate::cluster::failover::{Candidacy, candidate, manual};
use crate::cluster::gossip::floors;
use crate::cluster::io::{Action, OldData};
use crate::cluster::ownership::by_epoch::open_slots;
use crate::cluster::ownership::slot_map::{self, Announce, ClaimEpoch};
use crate::cluster::shard_bridge::leaving;
use crate::shard::{self, HardState, Reason};

impl Machine {
    /// Makes this node a replica of `primary` at once, whatever its role was. Only
    /// [`Machine::leave_for`] calls this for a node of another shard.
    pub(super) fn switch_primary(&mut self, primary: NodeId) {
        let me = self.cx.my_id();
        assert_ne!(primary, me, "a node does not replicate itself");
        info!(primary = %primary, "reconfiguring this node as a replica");
        let old_data = self.judge_old_data(primary);
        self.cx.dataset.had_keys &= old_data == OldData::SameShard;
        self.cx.dataset.is_foreign |= old_data != OldData::SameShard;
        self.cx.dataset.is_from_start = false;
        if self.cx.table.me().is_primary() {
            self.cx.dataset.forget_progress();
        }
        // Keep the slot migration state if this node stays in the same shard.
        if !self.cx.table.shares_shard(me, primary) {
            open_slots::close_all(&mut self.cx);
        }
        let migrating = self.cx.table.open().migrating.clone();
        self.cx.table.demote(me);
        self.cx.table.attach(me, Some(primary));
        open_slots::restore_migrating(&mut self.cx, migrating);
        open_slots::close_settled_slots(&mut self.cx, &self.jobs);
        let was_paused = self.manual.abandon(&mut self.cx);
        self.wait.end(&mut self.cx, &mut self.bus);
        self.bridge.cancel_move();
        self.cx.persisted.discard_pending_claim();
        self.lease.end(&mut self.cx);
        self.cx.save_soon();
        self.cx.refresh_state();
        self.bridge.tick_member_now(&mut self.cx, &self.log);
        self.cx.replicate_from(primary, old_data);
        if was_paused {
            // Resume only after the demotion: one more local write would rule out a partial resync.
            manual::resume_writes(&mut self.cx);
        }
        self.bus.send_pongs(&mut self.cx, |_| true); // the next pings may be far off
    }

    fn judge_old_data(&self, primary: NodeId) -> OldData {
        let table = &self.cx.table;
        let me = self.cx.table.me();
        if me.primary == Some(primary) || table.shares_shard(me.id, primary) {
            OldData::SameShard
        } else if self.cx.settings.deployment.drops_outdated_keys() {
            OldData::Obsolete
        } else {
            OldData::OtherShard
        }
    }

    /// Deletes the keys of a cache's replica, if they do not reach the floor or its stream has made
    /// no progress for a node timeout. So a late request does not delete the keys of a newer sync.
    pub(super) fn drop_outdated_keys(&mut self) {
        let is_outdated = self.cx.settings.deployment.drops_outdated_keys()
            && (self.is_below_floor() || self.cx.is_stream_stalled());
        if let Some(primary) = self.cx.table.me().primary.filter(|_| is_outdated) {
            self.cx.replicate_from(primary, OldData::Outdated);
        }
    }

    /// Promotes this replica to primary, with its old primary's slots.
    pub(super) fn promote(&mut self) {
        let Some(old) = self.cx.table.me().primary else { return };
        let epoch = self.cx.table.me().config_epoch.0;
        let offset = self.cx.table.me().gossip.replication_offset;
        info!(old_primary = %old, epoch, offset, "promoted to primary");
        let slots = self.cx.table.get(old).map(|node| node.slots.clone()).unwrap_or_default();
        let granted = open_slots::take_granted(&mut self.cx);
        let migrating = self.cx.table.open().migrating.clone();
        let slots = slots.union(&granted);
        slot_map::claim(&mut self.cx, &slots, ClaimEpoch::Unchanged, Announce::Takeover);
        self.stop_replicating();
        open_slots::restore_migrating(&mut self.cx, migrating);
        open_slots::close_settled_slots(&mut self.cx, &self.jobs);
        self.cx.refresh_state();
        self.manual.end(&mut self.cx);
    }

    /// Makes this node a primary without slots.
    pub(super) fn stop_replicating(&mut self) {
        let (me, replaced) = (self.cx.my_id(), self.cx.table.me().primary);
        self.cx.table.promote(me, self.cx.now);
        floors::inherit(&mut self.cx, me, replaced);
        self.bridge.cancel_move();
        self.cx.emit(Action::StopReplicating);
        self.cx.dataset.dropped_while_promoting.get_or_insert_default();
        self.cx.save();
        self.cx.refresh_state();
    }

    /// Makes this node a replica of `primary`, because gossip says so. A member of a group waits to
    /// be released if `primary` is in another shard.
    pub(super) fn become_replica_of(&mut self, primary: NodeId) {
        self.move_to(primary, Reason::Gossip);
    }

    /// Makes this node a replica of `target`: at once, or when its group has released it.
    pub(super) fn move_to(&mut self, target: NodeId, reason: Reason) {
        if self.cx.table.shares_shard(self.cx.my_id(), target) {
            self.switch_primary(target);
        } else if leaving::needs_release(&self.cx, reason) {
            self.bridge.await_release(&mut self.cx, &self.log, Some(target), reason);
        } else {
            self.leave_for(target);
        }
    }

    /// Leaves the group without waiting to be released.
    pub(super) fn leave_group(&mut self) {
        self.bridge.leave_group(&mut self.cx);
        self.log.forget_slot_state(&mut self.cx, &mut self.bus, &mut self.jobs);
        self.cx.send_to_member(shard::Input::LeftShard { me: self.cx.my_id() });
    }

    fn leave_any_group(&mut self) {
        let has_state = *self.cx.shard_hard_state() != HardState::default();
        if has_state || self.cx.settings.deployment.acks > 0 {
            self.leave_group();
        }
    }

    /// Handles a new shard ID of another node.
    pub(super) fn on_shard_id(&mut self, id: NodeId) {
        let Some(node) = self.cx.table.get(id).filter(|it| it.shard.is_some()) else { return };
        if self.bridge.leaves_with(&self.cx, node) {
            self.leave_group();
            self.bridge.tick_member_now(&mut self.cx, &self.log);
        }
        self.bridge.share_shard(&mut self.cx, id);
    }

    pub(super) fn leave_for(&mut self, target: NodeId) {
        self.leave_any_group();
        self.switch_primary(target);
    }

    /// Makes this replica, or this primary without slots, the empty primary of a new shard.
    pub(super) fn leave_for_own_shard(&mut self) {
        info!("reconfiguring this node as an empty primary");
        // Take a new config epoch: a replica does not save its own, so it is 0 after a restart,
        // while the peers remember the old value.
        if self.cx.table.me().config_epoch == ConfigEpoch(0) {
            slot_map::renew_claim(&mut self.cx, ClaimEpoch::New, Announce::Broadcast);
        }
        self.leave_any_group();
        self.cx.table.set_shard_id(self.cx.my_id(), ReplId::random(&mut self.cx.rng));
        if self.cx.table.me().is_replica() {
            self.stop_replicating();
            self.cx.emit(Action::DropAllKeys);
        }
        self.bridge.cancel_move();
        self.cx.table.stop_attracting_replicas();
        self.manual.end(&mut self.cx);
        self.wait.end(&mut self.cx, &mut self.bus);
        open_slots::close_all(&mut self.cx);
        self.bridge.tick_member_now(&mut self.cx, &self.log);
        self.bus.send_pongs(&mut self.cx, |_| true);
    }

    /// Takes over the primary's slots without failover votes (CLUSTER FAILOVER TAKEOVER).
    pub(super) fn take_over(&mut self) {
        candidate::skip_election(&mut self.cx);
        self.promote();
    }

    /// Makes this node the primary of a single shard that restarts empty, whatever its role was.
    pub(super) fn take_all_slots(&mut self) {
        info!("taking all slots, as the primary of a shard that restarts empty");
        let is_replica = self.cx.table.me().is_replica();
        let announce = if is_replica { Announce::Takeover } else { Announce::Broadcast };
        slot_map::claim(&mut self.cx, &Slot::all().collect(), ClaimEpoch::Overriding, announce);
        if is_replica {
            self.stop_replicating();
        }
        self.manual.end(&mut self.cx);
        self.wait.end(&mut self.cx, &mut self.bus);
    }

    /// Completes the pending move, once the group has released this node.
    pub(super) fn review_move(&mut self) {
        let Some(released) = self.bridge.take_released_move(&self.cx, &self.log) else { return };
        match released.target {
            Some(primary) => self.leave_for(primary),
            None => self.leave_for_own_shard(),
        }
        self.cx.save_durably();
    }

    /// Advances this replica's election, and promotes it if it needs no failover votes.
    pub(super) fn campaign(&mut self) {
        if self.candidacy.run(&mut self.cx, &mut self.bus, &self.bridge, &self.manual) {
            self.promote();
        }
    }

    /// This replica's primary, if the replica may begin a planned failover without an operator.
    pub(super) fn primary_to_relieve(&self) -> Option<NodeId> {
        let is_able = !self.is_shutting_down && !self.cx.settings.replica_no_failover;
        self.cx.table.me().primary.filter(|_| is_able && !self.manual.is_running())
    }

    /// Starts CLUSTER FAILOVER on a replica. With `force`, the primary is not involved.
    pub(super) fn begin_failover(&mut self, primary: NodeId, force: bool) {
        self.candidacy = Candidacy::default();
        self.manual.start(&mut self.cx, &mut self.bus, primary, force);
    }
}
