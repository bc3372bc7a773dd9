//! The source side of a slot migration, up to the write pause. [`super::grant`] has the rest.

use tracing::warn;

use super::{Block, ExportCommand, ExportEvent, Job, JobError, Order, Route, Side, Stage};
use crate::base::{JobId, NodeId, SlotSet};
use crate::cluster::admin::AdminError;
use crate::cluster::machine::Machine;
use crate::resp::Value;

impl Machine {
    /// CLUSTER MIGRATESLOTS. Validates all blocks before it starts the first export.
    pub(super) fn migrate_slots(&mut self, blocks: &[Block]) -> Result<Value, AdminError> {
        self.may_migrate()?;
        let mut targets = Vec::with_capacity(blocks.len());
        let mut seen = SlotSet::empty();
        for block in blocks {
            self.check_block(&block.slots)?;
            if block.slots.iter().any(|slot| seen.contains(slot)) {
                return Err(JobError::BlocksOverlap.into());
            }
            block.slots.iter().for_each(|slot| seen.insert(slot));
            targets.push(self.target_of(&block.target)?);
        }
        for (block, target) in blocks.iter().zip(targets) {
            self.begin_export(block, target);
        }
        Ok(Value::ok())
    }

    /// Checks that this node can take part in an atomic slot migration now.
    pub(super) fn may_migrate(&self) -> Result<(), JobError> {
        if self.table.me().is_replica() {
            return Err(JobError::OnReplica);
        }
        if self.lacks_shard_votes() {
            return Err(JobError::NotLeader);
        }
        match (self.table.importing.is_empty(), self.table.migrating.is_empty()) {
            (false, _) => Err(JobError::ManuallyImported),
            (_, false) => Err(JobError::ManuallyMigrated),
            _ => Ok(()),
        }
    }

    fn check_block(&self, slots: &SlotSet) -> Result<(), JobError> {
        let mut owner = None;
        for slot in slots.iter() {
            let found = self.table.owner_id(slot).ok_or(JobError::NotServed(slot))?;
            if *owner.get_or_insert(found) != found {
                return Err(JobError::SeveralShards);
            }
        }
        if owner != Some(self.my_id()) {
            return Err(JobError::NotMine);
        }
        let unowned = self.slot_state().map(|state| slots.without(&state.owned));
        if let Some(slot) = unowned.and_then(|slots| slots.iter().next()) {
            return Err(JobError::AlreadyMigrating(slot));
        }
        let is_going = |slot| self.jobs.running().any(|job| job.slots.contains(slot));
        match slots.iter().find(|slot| is_going(*slot)) {
            Some(slot) => Err(JobError::AlreadyMigrating(slot)),
            None => Ok(()),
        }
    }

    fn target_of(&self, name: &str) -> Result<NodeId, JobError> {
        let id: NodeId = name.parse().map_err(|_| JobError::InvalidNode(name.to_owned()))?;
        if self.table.get(id).is_none_or(|node| node.is_handshake()) {
            return Err(JobError::UnknownNode(name.to_owned()));
        }
        if self.is_twin(id) {
            return Err(JobError::SameShardId);
        }
        if id == self.my_id() { Err(JobError::ToMyself) } else { Ok(id) }
    }

    fn begin_export(&mut self, block: &Block, target: NodeId) {
        let id = block.name.unwrap_or_else(|| JobId::random(&mut self.rng));
        let (source, now) = (self.my_id(), self.now);
        let address = self.table.get(target).expect("the target was validated").address.clone();
        let route = Route {
            me: source,
            ranges: block.ranges.clone(),
            slots: block.slots.clone(),
            port: address.client_port(self.settings.tls_replication),
            host: address.ip,
        };
        self.add_job(Job::new(id, Side::Export, (source, target), block.ranges.clone(), now));
        self.order(Order::Export(id, ExportCommand::Begin(Box::new(route))));
    }

    /// Handles an event from the connection of an export.
    pub(in crate::cluster) fn on_export_event(&mut self, id: JobId, event: ExportEvent) {
        let now = self.now;
        if self.on_task_event(id, &event) {
            return;
        }
        let Some(job) = self.jobs.get_mut(id) else { return };
        let stage = job.stage;
        let is_from_target = !matches!(event, ExportEvent::Progress(_) | ExportEvent::Lost(_));
        if is_from_target && !stage.is_granted() {
            job.last_received = now;
        }
        match event {
            ExportEvent::Alive => {}
            ExportEvent::TargetLog(log) if stage == Stage::Paused => job.target_log = Some(log),
            ExportEvent::TargetLog(_) => {}
            // Whatever the connection reports, only the target's log ends this job.
            ExportEvent::Refused(reason) | ExportEvent::Lost(reason) if job.awaits_decision() => {
                job.message = reason;
                self.ask_soon(id);
            }
            _ if job.awaits_decision() => {}
            ExportEvent::Progress(progress) => job.progress = progress,
            ExportEvent::Reached(reached) => self.enter_stage(id, reached),
            ExportEvent::WantsPause if stage == Stage::Replicating => {
                self.enter_stage(id, Stage::WaitingToPause);
            }
            ExportEvent::NearlyCaughtUp if stage == Stage::WaitingToPause => self.pause_slots(id),
            ExportEvent::WantsSlots if stage == Stage::Paused => self.grant_slots(id),
            ExportEvent::NearlyCaughtUp => {} // the job has left that stage
            ExportEvent::WantsPause | ExportEvent::WantsSlots => {
                self.end_job(id, Stage::Failed, "Unexpected state machine transition");
            }
            ExportEvent::Refused(_) if stage == Stage::TakingBack => {}
            ExportEvent::Refused(reason) => self.end_job(id, Stage::Failed, &reason),
            ExportEvent::Lost(_) if stage.is_granted() => {
                warn!(job = %id, "connection to migration target lost after the grant");
            }
            ExportEvent::Lost(reason) => self.end_job(id, Stage::Failed, &reason),
        }
    }

    /// Pauses writes to the slots, unless the export is paused or a manual failover is in progress.
    /// The promoted replica would otherwise claim slots that have just been granted to the target.
    fn pause_slots(&mut self, id: JobId) {
        if self.manual.replica.is_some() || self.jobs.get_mut(id).is_some_and(|job| job.is_paused) {
            return;
        }
        self.enter_stage(id, Stage::Paused);
        self.order(Order::Export(id, ExportCommand::Drain));
    }

    /// Whether a manual failover to one of this node's replicas may start: not while a grant is
    /// unresolved. If it may, exports that have paused writes fail.
    pub(in crate::cluster) fn yield_to_manual_failover(&mut self) -> bool {
        if self.given().next().is_some() {
            return false;
        }
        let is_paused = |job: &&Job| job.stage == Stage::Paused;
        let paused: Vec<JobId> = self.jobs.running().filter(is_paused).map(|job| job.id).collect();
        for id in paused {
            self.end_job(id, Stage::Failed, "A failover occurred during slot export");
        }
        true
    }

    pub(super) fn review_export(&mut self, id: JobId) {
        let me = self.my_id();
        let Some(job) = self.jobs.get_mut(id) else { return };
        let (slots, target, is_given) = (job.slots.clone(), job.target, job.is_granted());
        if job.awaits_decision() {
            if self.table.me().is_replica() {
                let message = "A failover occurred: the new primary completes or aborts the export";
                self.end_job(id, Stage::Failed, message);
            }
            return;
        }
        let owned_by =
            |owner: NodeId| slots.iter().all(|slot| self.table.owner_id(slot) == Some(owner));
        if owned_by(me) && self.table.me().is_primary() {
            return;
        }
        let owner = slots.iter().next().and_then(|slot| self.table.owner_id(slot));
        let is_there = owner.is_some_and(|owner| {
            owned_by(owner) && (owner == target || self.shares_shard(owner, target))
        });
        if is_given && is_there {
            self.end_job(id, Stage::Success, "");
        } else {
            self.end_job(id, Stage::Failed, "Slots are no longer owned by myself");
        }
    }

    pub(super) fn tick_export(&mut self, id: JobId) {
        let (now, settings) = (self.now, &self.settings);
        let (timeout, pause_max) = (settings.job_timeout, settings.job_pause_max);
        let Some(job) = self.jobs.get_mut(id) else { return };
        let (waited, silent) = (now.since(job.since), now.since(job.last_received));
        match job.stage {
            _ if job.awaits_decision() => {}
            Stage::Granted | Stage::Unsettled => self.tick_grant(id),
            Stage::TakingBack => {}
            Stage::Paused if waited > pause_max => {
                self.end_job(id, Stage::Failed, "Unpaused before failover completed");
            }
            _ if silent > timeout => {
                let message = "Timed out after too long with no interaction";
                self.end_job(id, Stage::Failed, message);
            }
            _ => {}
        }
    }

    /// Cancels the named exports, or all if `names` is empty.
    pub(super) fn cancel_jobs(&mut self, names: &[String]) -> Result<Value, AdminError> {
        for id in self.exports_named(names)? {
            if self.jobs.get_mut(id).is_some_and(|job| job.awaits_decision()) {
                self.ask_soon(id);
                continue;
            }
            match self.jobs.get_mut(id).map(|job| job.stage) {
                // The operator accepts the loss of any writes that the target has served.
                Some(Stage::Unsettled) => self.take_back(id),
                // The grant is about to be resolved by the normal rules.
                Some(Stage::Granted | Stage::TakingBack) | None => {}
                Some(_) => self.end_job(id, Stage::Cancelled, ""),
            }
        }
        Ok(Value::ok())
    }

    /// Pauses or resumes exports.
    pub(super) fn pause_jobs(&mut self, names: &[String], on: bool) -> Result<Value, AdminError> {
        for id in self.exports_named(names)? {
            if let Some(job) = self.jobs.get_mut(id) {
                job.is_paused = on;
            }
            self.order(Order::Export(id, ExportCommand::Pause(on)));
        }
        Ok(Value::ok())
    }

    pub(in crate::cluster) fn is_exporting(&self) -> bool {
        self.jobs.running().any(|job| !job.is_import())
    }

    fn exports_named(&self, names: &[String]) -> Result<Vec<JobId>, JobError> {
        let exports = || self.jobs.running().filter(|job| !job.is_import());
        if names.is_empty() {
            let all: Vec<JobId> = exports().map(|job| job.id).collect();
            return if all.is_empty() { Err(JobError::NoneOngoing) } else { Ok(all) };
        }
        let find = |name: &String| {
            let found = exports().find(|job| job.id.to_string() == *name);
            found.map(|job| job.id).ok_or_else(|| JobError::NoSuchJob(name.clone()))
        };
        names.iter().map(find).collect()
    }
}
