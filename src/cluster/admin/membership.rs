//! Membership and role subcommands: MEET, FORGET, REPLICATE, FAILOVER, RESET, SET-CONFIG-EPOCH.

use tracing::{info, warn};

use super::{AdminContext, AdminError, Failover};
use crate::base::{ConfigEpoch, Epoch, NodeId, ReplId};
use crate::cluster::flags::NodeFlags;
use crate::cluster::io::Action;
use crate::cluster::machine::Machine;
use crate::cluster::node::Address;
use crate::resp::Value;
use crate::shard::{self, Problem, Reason};

impl Machine {
    pub(super) fn meet(&mut self, ip: &str, port: u16, bus_port: u16) -> Value {
        let address = Address::from_wire(ip.to_owned(), port, 0, bus_port, self.settings.tls_bus);
        self.start_handshake(address, NodeFlags::MEET);
        Value::ok()
    }

    pub(super) fn forget(&mut self, name: &str) -> Result<Value, AdminError> {
        let id = match self.resolve(name) {
            Ok(id) => id,
            // A peer that got the FORGET first has already propagated it to this node.
            Err(error) => match name.parse::<NodeId>() {
                Ok(id) if self.blacklist.contains_key(&id) || self.is_shard_member(id) => {
                    self.declare_lost(id);
                    return Ok(Value::ok());
                }
                _ => return Err(error),
            },
        };
        if id == self.my_id() {
            return Err(AdminError::ForgetMyself);
        }
        if self.table.me().primary == Some(id) {
            return Err(AdminError::ForgetMyPrimary);
        }
        self.blacklist.insert(id, self.now + self.settings.blacklist_ttl);
        self.declare_lost(id);
        self.remove_node(id);
        Ok(Value::ok())
    }

    pub(super) fn replicate(
        &mut self,
        name: &str,
        cx: AdminContext<'_>,
    ) -> Result<Value, AdminError> {
        let id = self.resolve(name)?;
        if id == self.my_id() {
            return Err(AdminError::ReplicateMyself);
        }
        if self.table.get(id).is_some_and(|node| node.is_replica()) {
            return Err(AdminError::ReplicateReplica);
        }
        let me = self.table.me();
        if me.is_primary() && (me.slot_count > 0 || !cx.keys.is_empty()) {
            return Err(AdminError::ReplicateNotEmpty);
        }
        if !self.settings.can_replicate {
            return Err(AdminError::NoReplication);
        }
        if self.is_departing() {
            return Err(AdminError::AlreadyLeaving);
        }
        let problem = self.bridge.output.report.as_ref().and_then(|it| it.problem.as_ref());
        if problem == Some(&Problem::ForeignPrimary) {
            self.await_release(Some(id), Reason::Operator);
        } else if me.primary != Some(id) {
            self.move_to(id, Reason::Operator);
            self.save_durably();
        }
        Ok(Value::ok())
    }

    /// CLUSTER REPLICATE NO ONE. A member of a group first waits for its release.
    pub(super) fn replicate_no_one(&mut self) -> Result<Value, AdminError> {
        if self.is_departing() {
            return Err(AdminError::AlreadyLeaving);
        }
        if self.table.me().is_primary() {
            return Ok(Value::ok());
        }
        if self.shard_hard_state().group.current.is_some() {
            self.await_release(None, Reason::Operator);
        } else {
            self.leave_for_own_shard();
            self.save_durably();
        }
        Ok(Value::ok())
    }

    pub(super) fn fail_over(&mut self, kind: Failover) -> Result<Value, AdminError> {
        let me = self.table.me();
        if me.is_primary() {
            return Err(AdminError::FailoverOnPrimary);
        }
        let primary = me.primary.and_then(|id| self.table.get(id));
        let primary = primary.ok_or(AdminError::FailoverUnknownPrimary)?;
        let id = primary.id;
        match kind {
            Failover::Takeover => {
                self.start_manual_failover(id, true);
                self.manual.skips_votes = true;
                if self.ensure_shard_votes(true) {
                    self.take_over();
                }
            }
            Failover::Force => self.start_manual_failover(id, true),
            Failover::Ask => {
                if primary.has(NodeFlags::FAIL) || primary.outbound.is_none() {
                    return Err(AdminError::FailoverPrimaryDown);
                }
                self.start_manual_failover(id, false);
            }
        }
        Ok(Value::ok())
    }

    /// CLUSTER FAILOVER GIVE-UP-DATA: forces a failover to this node, although other members may
    /// have acknowledged writes that it lacks.
    pub(super) fn give_up_data(&mut self) -> Result<Value, AdminError> {
        if self.is_guarantee_off() {
            return Err(AdminError::NoGuarantee);
        }
        warn!("GIVE-UP-DATA: forcing a failover, acknowledged writes may be lost");
        self.outbox.push(Action::Member(shard::Input::ForceLead));
        Ok(Value::ok())
    }

    /// Takes over the primary's slots without failover votes (CLUSTER FAILOVER TAKEOVER).
    pub(in crate::cluster) fn take_over(&mut self) {
        warn!("TAKEOVER: taking over from the primary without a failover election");
        self.bump_own_epoch();
        self.promote();
    }

    /// Always takes a new config epoch, which a takeover needs. A replica has no config epoch of
    /// its own to compare, as `bump_epoch` does.
    pub(in crate::cluster) fn bump_own_epoch(&mut self) {
        let epoch = Epoch(self.table.max_epoch(self.current_epoch)).next();
        self.take_epoch(epoch);
    }

    pub(super) fn reset(&mut self, hard: bool, cx: AdminContext<'_>) -> Result<Value, AdminError> {
        if self.table.me().is_primary() && !cx.keys.is_empty() {
            return Err(AdminError::ResetWithKeys);
        }
        warn!(hard, "cluster configuration reset by an operator");
        if hard || self.table.me().is_replica() || self.shard_hard_state().requires_quorum {
            // This node leaves its shard, so it needs a new shard ID.
            let shard = ReplId::random(&mut self.rng);
            self.table.me_mut().shard = Some(shard);
        }
        if self.table.me().is_replica() {
            self.stop_replicating();
            self.outbox.push(Action::DropAllKeys);
        }
        self.end_manual_failover();
        let me = self.my_id();
        self.table.unassign_all(me);
        self.forget_open_slots();
        for id in self.table.ids() {
            if id != me {
                self.remove_node(id);
            }
        }
        self.blacklist.clear();
        self.table.me_mut().flags -= NodeFlags::MIGRATE_TO;
        if hard {
            self.current_epoch = Epoch(0);
            self.last_vote_epoch = Epoch(0);
            self.table.me_mut().config_epoch = ConfigEpoch(0);
            self.table.rename_me(&mut self.rng);
            self.persisted.reset();
            info!(node = %self.my_id(), "hard reset: this node has a new ID");
        }
        self.cancel_move();
        self.leave_group();
        self.tick_member_now();
        self.save_durably();
        self.pending.state = true;
        Ok(Value::ok())
    }

    pub(super) fn set_config_epoch(&mut self, epoch: u64) -> Result<Value, AdminError> {
        if self.table.node_count() > 1 {
            return Err(AdminError::EpochWithOthers);
        }
        if self.table.me().config_epoch != ConfigEpoch(0) {
            return Err(AdminError::EpochIsSet);
        }
        self.defer_claims(false);
        self.table.me_mut().config_epoch = ConfigEpoch(epoch);
        let current = self.current_epoch.max(Epoch(epoch));
        self.raise_epoch(current);
        Ok(Value::ok())
    }
}
