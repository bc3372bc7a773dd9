//! An operator's commands, and the shutdown.

use tracing::{info, warn};

use super::Machine;
use crate::base::{Millis, NodeId, ReplId, Slot, SlotSet};
use crate::cluster::admin::{Admin, AdminContext, Failover, membership, slots};
use crate::cluster::error::AdminError;
use crate::cluster::failover::{Observation, handover};
use crate::cluster::frame::{Body, NodeFlags};
use crate::cluster::gossip::{failure, floors};
use crate::cluster::io::Action;
use crate::cluster::ownership::CommandReply;
use crate::cluster::ownership::by_epoch::open_slots;
use crate::cluster::ownership::slot_map;
use crate::cluster::placement::Obstacle;
use crate::cluster::topology::Audience;
use crate::cluster::{migration, shard_bridge};
use crate::resp::Value;
use crate::shard::{self, Problem, Reason};

impl Machine {
    /// Asks a redpoll replica to start a manual failover.
    pub fn request_handover(&mut self, now: Millis, replica: NodeId, out: &mut Vec<Action>) {
        self.begin(now);
        self.bus.send_to(&mut self.cx, replica, Body::MfStart);
        self.finish(out);
    }

    /// On a cache's primary that is about to exit: raises its floor to its last write, unless all
    /// replicas are `current`. Returns whether it did. The driver then waits briefly for
    /// [`Machine::have_peers_answered`].
    pub fn announce_last_write(
        &mut self,
        now: Millis,
        current: &[NodeId],
        out: &mut Vec<Action>,
    ) -> bool {
        self.begin(now);
        let is_announced = self.floor.announce_last_write(&mut self.cx, &mut self.bus, current);
        self.finish(out);
        is_announced
    }

    /// Whether all reachable nodes have answered the pings that this node had sent by that time.
    #[must_use]
    pub fn have_peers_answered(&self, at: Millis) -> bool {
        floors::have_peers_answered(&self.cx, at)
    }

    /// Records whether this process is shutting down. A replica then accepts no handover, and
    /// abandons a manual failover: its final snapshot may lack the primary's last writes.
    pub fn set_shutting_down(&mut self, is_shutting_down: bool) {
        self.is_shutting_down = is_shutting_down;
        if is_shutting_down && self.cx.table.me().is_replica() {
            self.manual.end(&mut self.cx);
        }
    }

    /// Runs a subcommand. The driver sends the reply after it has performed `out`, and after the
    /// save named by [`Machine::awaited_save`].
    ///
    /// # Errors
    /// If the subcommand is invalid in the current state. The state is then unchanged.
    pub fn admin(
        &mut self,
        now: Millis,
        command: &Admin,
        caller: AdminContext<'_>,
        out: &mut Vec<Action>,
    ) -> Result<Value, AdminError> {
        self.begin(now);
        let needed_sync = self.cx.begin_command();
        let answer = self.run_admin(command, caller);
        self.cx.end_command(needed_sync);
        self.finish(out);
        answer
    }

    fn run_admin(&mut self, admin: &Admin, caller: AdminContext<'_>) -> Result<Value, AdminError> {
        let Machine { cx, bus, jobs, log, .. } = self;
        let audience = Audience::internal(caller.tls);
        match admin {
            Admin::BumpEpoch => return Ok(slots::bump_epoch_answer(cx)),
            Admin::CountFailureReports(node) => {
                let reports = failure::live_reports(cx, membership::resolve(cx, node)?);
                return Ok(Value::Int(i64::try_from(reports).unwrap_or(i64::MAX)));
            }
            Admin::Report(topic) => return Ok(self.report().reply(*topic, audience)),
            Admin::Links => return Ok(bus.report_links(cx)),
            Admin::Replicas(node) => return self.report().replicas_reply(node, audience),
            Admin::Migration(command) => {
                if let migration::Command::FromSource { client, message } = command {
                    self.databases.on_source_message(cx, *client, message);
                }
                return migration::run(&mut self.parts(), command);
            }
            Admin::Database(command) => {
                self.databases.run(cx, command)?;
                cx.persisted.reply_at_once();
            }

            Admin::AddSlots(slots) => slots::add_slots(cx, log, slots)?,
            Admin::DelSlots(slots) => slots::del_slots(cx, log, slots)?,
            Admin::FlushSlots if !caller.keys.is_empty() => return Err(AdminError::FlushWithKeys),
            Admin::FlushSlots => slots::flush_slots(cx, log)?,
            Admin::SetSlot(slot, action) => {
                if let Some(primary) = slots::set_slot(cx, jobs, log, *slot, action, caller)? {
                    self.become_replica_of(primary);
                }
            }
            Admin::ReplicatedSetSlot(slot, action) => {
                open_slots::apply_replicated_set_slot(cx, *slot, action)
            }
            Admin::SetConfigEpoch(epoch) => membership::set_config_epoch(cx, *epoch)?,
            Admin::Meet { ip, port, bus_port } => membership::meet(cx, ip, *port, *bus_port),
            Admin::Forget(node) => membership::forget(cx, bus, node)?,
            Admin::Replicate(node) => self.replicate(node, caller)?,
            Admin::ReplicateNoOne => self.replicate_no_one()?,
            Admin::Failover(kind) => self.fail_over(*kind)?,
            Admin::GiveUpData => membership::give_up_data(cx)?,
            Admin::ReplaceLostPrimary => self.replace_lost_primary()?,
            Admin::TakeLostSlots(slots) => self.take_lost_slots(slots, caller)?,
            Admin::AbandonShard => self.abandon_shard(caller)?,
            Admin::DropOutdatedKeys => self.drop_outdated_keys(),
            &Admin::DiscardData { group, term } => {
                cx.send_to_member(shard::Input::DiscardData { group, term });
            }
            &Admin::RestartEmpty { term, ref voters, ref absent } => {
                if cx.member().pending_restart != Some(term) || !caller.keys.is_empty() {
                    return Err(AdminError::CannotRestartEmpty);
                }
                let voters = voters.clone();
                let absent = absent.clone();
                cx.send_to_member(shard::Input::RestartEmpty { term, voters, absent });
            }
            Admin::Reset { hard } => self.reset(*hard, caller)?,
            Admin::SaveConfig => cx.save_durably(),
        }
        Ok(Value::ok())
    }

    fn replicate(&mut self, name: &str, caller: AdminContext<'_>) -> Result<(), AdminError> {
        let id = membership::resolve(&self.cx, name)?;
        if id == self.cx.my_id() {
            return Err(AdminError::ReplicateMyself);
        }
        if self.cx.table.get(id).is_some_and(|node| node.is_replica()) {
            return Err(AdminError::ReplicateReplica);
        }
        let me = self.cx.table.me();
        if me.is_primary() && (me.slot_count > 0 || !caller.keys.is_empty()) {
            return Err(AdminError::ReplicateNotEmpty);
        }
        if self.bridge.is_departing() {
            return Err(AdminError::AlreadyLeaving);
        }
        let problem = self.cx.member().report.as_ref().and_then(|it| it.problem.as_ref());
        if problem == Some(&Problem::ForeignPrimary) {
            self.bridge.await_release(&mut self.cx, &self.log, Some(id), Reason::Operator);
        } else if me.primary != Some(id) {
            self.move_to(id, Reason::Operator);
            self.cx.save_durably();
        }
        Ok(())
    }

    /// CLUSTER REPLICATE NO ONE. Under the durability guarantee, a replica first waits until its
    /// shard has released it.
    fn replicate_no_one(&mut self) -> Result<(), AdminError> {
        if self.bridge.is_departing() {
            return Err(AdminError::AlreadyLeaving);
        }
        if self.cx.table.me().is_primary() {
            return Ok(());
        }
        if self.cx.shard_hard_state().group.current.is_some() {
            self.bridge.await_release(&mut self.cx, &self.log, None, Reason::Operator);
        } else {
            self.leave_for_own_shard();
            self.cx.save_durably();
        }
        Ok(())
    }

    fn replace_lost_primary(&mut self) -> Result<(), AdminError> {
        let lost = self.cx.table.me().primary;
        self.fail_over(Failover::Takeover)?;
        self.record_takeover(lost);
        Ok(())
    }

    /// Tells the lease that this node has just replaced the primary `lost` by an autopilot's step.
    fn record_takeover(&mut self, lost: Option<NodeId>) {
        if let Some(lost) = lost.filter(|_| self.cx.persisted.is_taking_over()) {
            self.lease.on_takeover(&mut self.cx, lost);
        }
    }

    fn take_lost_slots(
        &mut self,
        lost: &SlotSet,
        caller: AdminContext<'_>,
    ) -> Result<(), AdminError> {
        let was_replica = self.cx.table.me().is_replica();
        let owner = lost.iter().find_map(|slot| self.cx.table.owner_id(slot));
        slots::take_lost_slots(&mut self.cx, lost, caller)?;
        self.record_takeover(owner);
        if was_replica {
            self.stop_replicating();
        }
        Ok(())
    }

    /// Begins a new shard at once. Unlike CLUSTER RESET, the node keeps its table. To its group it
    /// looks like a member that has lost its data, and its votes there still bind it.
    fn abandon_shard(&mut self, caller: AdminContext<'_>) -> Result<(), AdminError> {
        let me = self.cx.table.me();
        let has_keys = me.is_primary() && !caller.keys.is_empty();
        let problem = self.shard_report().and_then(|report| report.problem.as_ref());
        if me.slot_count > 0 || (has_keys && !problem.is_some_and(Problem::blocks_writes)) {
            return Err(AdminError::CannotAbandonShard);
        }
        if has_keys {
            self.cx.drop_keys(Slot::all());
        }
        self.leave_for_own_shard();
        self.cx.save_durably();
        Ok(())
    }

    fn fail_over(&mut self, kind: Failover) -> Result<(), AdminError> {
        let me = self.cx.table.me();
        if me.is_primary() {
            return Err(AdminError::FailoverOnPrimary);
        }
        let primary = me.primary.and_then(|id| self.cx.table.get(id));
        let primary = primary.ok_or(AdminError::FailoverUnknownPrimary)?;
        let id = primary.id;
        match kind {
            Failover::Takeover => {
                self.begin_failover(id, true);
                self.manual.skip_votes();
                if shard_bridge::ensure_shard_votes(&mut self.cx, true) {
                    self.take_over();
                }
            }
            Failover::Force => self.begin_failover(id, true),
            Failover::Ask => {
                if primary.has(NodeFlags::FAIL) || primary.gossip.outbound.is_none() {
                    return Err(AdminError::FailoverPrimaryDown);
                }
                self.begin_failover(id, false);
            }
        }
        Ok(())
    }

    fn reset(&mut self, hard: bool, caller: AdminContext<'_>) -> Result<(), AdminError> {
        if self.cx.table.me().is_primary() && !caller.keys.is_empty() {
            return Err(AdminError::ResetWithKeys);
        }
        warn!(hard, "cluster configuration reset by an operator");
        if hard || self.cx.table.me().is_replica() || self.cx.shard_hard_state().requires_quorum {
            // This node leaves its shard, so it needs a new shard ID.
            let shard = ReplId::random(&mut self.cx.rng);
            self.cx.table.set_shard_id(self.cx.my_id(), shard);
        }
        if self.cx.table.me().is_replica() {
            self.stop_replicating();
            self.cx.emit(Action::DropAllKeys);
        }
        self.manual.end(&mut self.cx);
        let slots = self.cx.table.me().slots.clone();
        slot_map::unassign(&mut self.cx, &slots);
        open_slots::close_all(&mut self.cx);
        self.bus.forget_all(&mut self.cx);
        self.databases.reset(&mut self.cx);
        self.cx.table.stop_attracting_replicas();
        if hard {
            self.cx.reset_identity();
            info!(node = %self.cx.my_id(), "hard reset: this node has a new ID");
        }
        self.bridge.cancel_move();
        self.leave_group();
        self.bridge.tick_member_now(&mut self.cx, &self.log);
        self.cx.save_durably();
        self.cx.refresh_state();
        Ok(())
    }

    /// The save, if any, that the reply to the latest admin command must wait for. If that save
    /// fails, the driver replies with an error instead.
    #[must_use]
    pub fn awaited_save(&self) -> Option<u64> {
        self.cx.persisted.awaited()
    }

    /// The number of the command just run, if the driver must not send its reply yet. The reply is
    /// then among those of [`Machine::take_command_replies`], now or after a later step.
    pub fn awaited_command(&mut self) -> Option<u64> {
        self.log.awaited_command()
    }

    /// The deferred replies that are due. The driver sends them after the step's actions.
    pub fn take_command_replies(&mut self) -> Vec<CommandReply> {
        self.log.take_command_replies()
    }

    /// Whether a CLUSTER REPLICATE is waiting. The driver then defers its reply until
    /// [`Machine::take_departure`] has the result.
    #[must_use]
    pub fn is_departing(&self) -> bool {
        self.bridge.is_departing()
    }

    /// The result of the CLUSTER REPLICATE that was waiting, once it has ended.
    pub fn take_departure(&mut self) -> Option<Result<(), AdminError>> {
        self.bridge.take_departure()
    }

    /// Whether a request for a placement is open, so that the driver must report the databases.
    #[must_use]
    pub fn has_placement_wishes(&self) -> bool {
        self.databases.has_wishes()
    }

    /// The result of an operator's request for a placement, once its first version is chosen.
    pub fn take_placement_answer(&mut self) -> Option<Result<(), Obstacle>> {
        self.databases.take_answer()
    }

    /// The bus's part of an [`Observation`].
    #[must_use]
    pub fn observe_handover(&self) -> Observation {
        handover::observe(&self.cx)
    }
}
