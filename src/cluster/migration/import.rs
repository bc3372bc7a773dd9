//! The target side of a slot migration: accepting an import, and claiming the slots.

use tracing::{info, warn};

use super::{
    ImportEvent, ImportState, Job, JobError, Order, Side, SourceMessage, Stage, TargetMessage,
};
use crate::base::{ConfigEpoch, Epoch, JobId, Millis, NodeId, Slot, SlotSet};
use crate::cluster::admin::AdminError;
use crate::cluster::machine::Machine;
use crate::resp::Value;
use crate::shard::Problem;

/// The interval at which the target sends ACK to sources and repeats its imports to replicas, which
/// may have connected since.
const KEEPALIVE_INTERVAL: Millis = Millis(1000);
const FAILED_OVER: &str = "A failover occurred during slot import";
const GRANT_LATE: &str = "The source's grant took more than half of cluster-node-timeout: check \
    its disk and the network, then repeat the migration";
const GRANT_IN_FAILOVER: &str = "The target was in a manual failover when the slots were granted: \
    repeat the migration when the failover has ended";
const GRANT_WHILE_DOWN: &str = "The target saw the cluster as down when the slots were granted: \
    repeat the migration when its CLUSTER INFO has cluster_state:ok";

impl Machine {
    /// Starts an import at the request of a source. The reply waits until the import state is
    /// persisted, so that a restart does not mistake the imported keys for this node's own.
    pub(super) fn establish(
        &mut self,
        client: u64,
        (id, source): (JobId, NodeId),
        slots: SlotSet,
        ranges: Vec<(Slot, Slot)>,
    ) -> Result<Value, AdminError> {
        self.may_migrate()?;
        let me = self.my_id();
        if source == me {
            return Err(JobError::FromMyself.into());
        }
        if self.table.get(source).is_none_or(|node| node.is_handshake()) {
            return Err(JobError::UnknownSource.into());
        }
        if self.is_twin(source) {
            return Err(JobError::SameShardId.into());
        }
        if slots.iter().any(|slot| self.table.owner_id(slot) != Some(source)) {
            return Err(JobError::OtherOwner.into());
        }
        if let Some(slot) = slots.intersection(&self.held_slots()).iter().next() {
            return Err(JobError::StillHeld(slot).into());
        }
        let arriving = super::import_state::slots_of(&self.table.arriving);
        let is_named = self.jobs.is_running(id);
        if is_named || slots.iter().any(|slot| arriving.contains(slot)) {
            return Err(JobError::AlreadyImporting.into());
        }
        self.add_job(Job::new(id, Side::Import { client }, (source, me), ranges, self.now));
        let record = ImportEvent::Establish { job: id, source, slots: slots.clone() };
        self.propagate_import_event(&record, "");
        self.log_import(&slots);
        self.table.arriving.insert(id, ImportState { peer: source, slots, granted: None });
        self.save_durably();
        Ok(Value::ok())
    }

    /// Asks the source to pause its writes, once this shard may take slots.
    fn request_pause(&mut self, id: JobId, client: u64) {
        if !self.may_take_slots() {
            return;
        }
        self.enter_stage(id, Stage::WaitingForPaused);
        if self.jobs.is_task(id) {
            self.order(Order::SendToSource { client, message: TargetMessage::RequestFunctions });
        }
        self.order(Order::SendToSource { client, message: TargetMessage::RequestPause });
    }

    /// Handles a control message from the source, or the loss of its connection.
    pub(super) fn on_source_message(&mut self, client: u64, message: SourceMessage) {
        let now = self.now;
        let Some(job) = self.jobs.by_client(client) else { return };
        let (id, stage, source) = (job.id, job.stage, job.source);
        if let Some(job) = self.jobs.get_mut(id) {
            job.last_received = now;
        }
        match (message, stage) {
            (SourceMessage::Ack, Stage::WaitingForAck) => {
                self.enter_stage(id, Stage::ReceivingSnapshot)
            }
            _ if stage.is_granted() => {} // the outcome no longer depends on the source
            (SourceMessage::Epoch(epoch), _) => self.on_source_epoch(id, epoch),
            (SourceMessage::Ack, _) => {}
            (SourceMessage::SnapshotEof, Stage::WaitingForAck | Stage::ReceivingSnapshot) => {
                self.enter_stage(id, Stage::WaitingForGuarantee);
                self.request_pause(id, client);
            }
            (SourceMessage::Paused, Stage::WaitingForPaused) => {
                self.enter_stage(id, Stage::Requested);
                self.expect_question(source);
                if let Some(log) = self.slot_state().map(|state| state.id) {
                    self.order(Order::SendToSource {
                        client,
                        message: TargetMessage::SlotLog(log),
                    });
                }
                self.order(Order::SendToSource { client, message: TargetMessage::RequestFailover });
            }
            (SourceMessage::Transfer(transfer), Stage::Requested) => {
                if let Some(job) = self.jobs.get_mut(id) {
                    job.transfer = Some(transfer);
                }
            }
            (SourceMessage::Granted, Stage::Requested) => self.take_granted(id),
            (SourceMessage::Broken(reason), _) => self.end_job(id, Stage::Failed, &reason),
            _ => self.end_job(id, Stage::Failed, "Unexpected state machine transition"),
        }
    }

    fn on_source_epoch(&mut self, id: JobId, epoch: ConfigEpoch) {
        let is_plausible = self.is_plausible_epoch(epoch.0);
        if let Some(job) = self.jobs.get_mut(id).filter(|_| is_plausible) {
            job.granted_in = epoch;
        }
    }

    /// Takes the granted slots, unless the grant came too long after the request: the source could
    /// then take them back before the claim has reached all nodes.
    fn take_granted(&mut self, id: JobId) {
        let Some(job) = self.jobs.get_mut(id) else { return };
        let (slots, asked, given_in) = (job.slots.clone(), job.since, job.granted_in);
        let is_transfer = job.transfer.is_some();
        job.is_outside_guarantee = !is_transfer;
        // A source that has released the slots in its log never takes them back by itself.
        let is_late = !is_transfer && self.now.since(asked) > self.settings.half_timeout();
        let refusals = [
            (is_late, GRANT_LATE),
            (self.manual.replica.is_some(), GRANT_IN_FAILOVER),
            (!self.is_ok(), GRANT_WHILE_DOWN),
        ];
        if let Some((_, reason)) = refusals.into_iter().find(|(applies, _)| *applies) {
            warn!(job = %id, reason, "slot migration: granted slots were not taken");
            return self.end_job(id, Stage::Failed, reason);
        }
        if is_transfer || self.slot_state().is_some() || self.lacks_slot_state() {
            return self.acquire_import(id);
        }
        // The claim is announced to all nodes only after it is persisted.
        self.defer_claims(true);
        let me = self.my_id();
        slots.iter().for_each(|slot| self.table.assign(slot, me));
        // The source may have just raised its epoch, without announcing it to any other node.
        self.raise_epoch(self.current_epoch.max(Epoch(given_in.0)));
        if self.bump_epoch().is_none() && self.table.me().config_epoch <= given_in {
            self.take_epoch(self.current_epoch.next());
        }
        self.pending.state = true;
        info!(job = %id, slots = slots.len(), "slot migration: took ownership of the slots");
        self.enter_stage(id, Stage::Granted);
    }

    /// Withdraws claims that took too long to persist, because the source may be about to take the
    /// slots back. The keys stay until the withdrawal is persisted too.
    pub(in crate::cluster) fn give_back_late_slots(&mut self) {
        let is_late = |job: &&Job| {
            let waited = self.now.since(job.since);
            let may_return = job.is_import() && job.transfer.is_none();
            may_return && job.stage == Stage::Granted && waited > self.settings.half_timeout()
        };
        for job in self.jobs.running().filter(is_late).cloned().collect::<Vec<Job>>() {
            if self.table.get(job.source).is_some() {
                warn!(job = %job.id, "nodes.conf save too slow: granted slots are not claimed");
                self.defer_claims(true);
                job.slots.iter().for_each(|slot| self.table.assign(slot, job.source));
                self.enter_stage(job.id, Stage::TakingBack);
            }
        }
    }

    /// Called once slot ownership is persisted and announced: this node starts serving the slots
    /// that it has taken. Until then the source could still take them back.
    pub(in crate::cluster) fn serve_taken(&mut self) {
        let is_taken = |job: &&Job| job.is_import() && job.stage == Stage::Granted;
        let taken: Vec<JobId> = self.jobs.running().filter(is_taken).map(|job| job.id).collect();
        taken.into_iter().for_each(|id| self.end_job(id, Stage::Success, ""));
    }

    pub(super) fn review_import(&mut self, id: JobId) {
        let Some(job) = self.jobs.get_mut(id) else { return };
        let (slots, source, stage) = (job.slots.clone(), job.source, job.stage);
        if stage == Stage::Granted {
            let owner = self.table.served_by();
            if slots.iter().any(|slot| self.table.owner_id(slot) != Some(owner)) {
                self.end_job(id, Stage::Failed, "The source has taken the slots back");
            }
        } else if self.table.me().is_replica() {
            self.end_job(id, Stage::Failed, FAILED_OVER);
        } else if stage != Stage::Acquiring
            && slots.iter().any(|slot| self.table.owner_id(slot) != Some(source))
        {
            self.end_job(id, Stage::Failed, "Slots are no longer owned by source node");
        }
    }

    /// What keeps this shard from acknowledging writes, and so from ending an import's snapshot.
    fn write_problem(&self) -> Option<&Problem> {
        let problem = self.bridge.output.report.as_ref()?.problem.as_ref()?;
        let lacks_replicas =
            matches!(problem, Problem::TooFewReplicas { .. } | Problem::Unassigned);
        let applies = problem.blocks_writes() || lacks_replicas;
        (applies && self.settings.replicas_to_ack > 0).then_some(problem)
    }

    pub(super) fn tick_import(&mut self, id: JobId) {
        let (now, timeout) = (self.now, self.settings.job_timeout);
        let guarantee_timeout = self.grant_timeout();
        let problem = self.write_problem().map(Problem::reason);
        let Some(job) = self.jobs.get_mut(id) else { return };
        let is_copying = matches!(job.stage, Stage::WaitingForAck | Stage::ReceivingSnapshot);
        if problem.is_none() {
            job.last_writable = now;
        }
        let is_stalled = is_copying && now.since(job.last_writable) > guarantee_timeout;
        if !job.stage.is_granted() && now.since(job.last_received) > timeout {
            self.end_job(id, Stage::Failed, "Timed out after too long with no interaction");
        } else if let Some(reason) = problem.filter(|_| is_stalled) {
            let message = format!("The target's shard cannot acknowledge writes: {reason}");
            self.end_job(id, Stage::Failed, &message);
        } else if let (Stage::WaitingForGuarantee, Side::Import { client }) = (job.stage, job.side)
        {
            match now.since(job.since) > guarantee_timeout {
                true => self.end_job(id, Stage::Failed, &JobError::GuaranteeStarting.to_string()),
                false => self.request_pause(id, client),
            }
        }
    }

    /// Records that data has arrived on an import connection, which shows that its source is alive.
    pub fn on_import_data(&mut self, client: u64, at: Millis) {
        let Some(id) = self.jobs.by_client(client).map(|job| job.id) else { return };
        if let Some(job) = self.jobs.get_mut(id) {
            job.last_received = job.last_received.max(at);
        }
    }

    /// The client ID and job of each running import.
    pub fn importers(&self) -> impl Iterator<Item = (u64, JobId)> {
        self.jobs.running().filter_map(|job| match job.side {
            Side::Import { client } => Some((client, job.id)),
            Side::Export => None,
        })
    }

    /// Slots that are being imported and that this shard does not own. Clients cannot see their
    /// keys.
    pub(in crate::cluster) fn hidden_slots(&self) -> SlotSet {
        let served_by = self.table.served_by();
        let arriving = super::import_state::slots_of(&self.table.arriving);
        arriving.iter().filter(|slot| self.table.owner_id(*slot) != Some(served_by)).collect()
    }

    /// Sends a keepalive to each source, and repeats the running imports to the replicas.
    pub(super) fn send_import_keepalives(&mut self) {
        if self.now.since(self.jobs.keepalive_sent) < KEEPALIVE_INTERVAL {
            return;
        }
        self.jobs.keepalive_sent = self.now;
        let is_begun = |job: &&Job| job.is_import() && job.stage != Stage::WaitingForAck;
        let imports: Vec<Job> = self.jobs.running().filter(is_begun).cloned().collect();
        for job in imports {
            if let Side::Import { client } = job.side {
                self.order(Order::SendToSource { client, message: TargetMessage::Ack });
            }
            let record =
                ImportEvent::Establish { job: job.id, source: job.source, slots: job.slots };
            self.propagate_import_event(&record, "");
        }
    }

    /// On a replica: applies an import event from its primary.
    pub(super) fn apply_import_event(&mut self, record: ImportEvent) {
        let Some(primary) = self.table.me().primary else { return };
        match record {
            ImportEvent::Establish { job, source, slots } => {
                let is_new = !self.table.arriving.contains_key(&job);
                // Imports do not overlap, so there cannot be more of them than slots.
                let is_possible = !slots.is_empty() && self.table.arriving.len() < Slot::COUNT;
                if is_new && is_possible && source != primary {
                    self.table
                        .arriving
                        .insert(job, ImportState { peer: source, slots, granted: None });
                    self.save();
                }
            }
            ImportEvent::Granted { job } => {
                let Some(import) = self.table.arriving.get_mut(&job) else { return };
                let source = import.peer;
                let epoch = self.table.get(source).map(|node| node.config_epoch);
                if let Some(import) = self.table.arriving.get_mut(&job) {
                    import.granted = epoch;
                }
                self.save();
            }
            ImportEvent::Finish { job, stage } => {
                // After a successful import, the primary's slot claim updates this replica.
                if stage != Stage::Success && self.table.arriving.remove(&job).is_some() {
                    self.save();
                }
            }
        }
    }

    /// Removes and returns the imported slots that this replica claims on promotion, in addition to
    /// its primary's: those that the source has granted and not taken back.
    pub(in crate::cluster) fn take_granted_imports(&mut self) -> Vec<Slot> {
        let is_granted = |import: &ImportState| {
            let source = self.table.get(import.peer);
            import.granted.is_some() && source.map(|node| node.config_epoch) <= import.granted
        };
        let granted: Vec<JobId> = self
            .table
            .arriving
            .iter()
            .filter(|(_, import)| is_granted(import))
            .map(|(id, _)| *id)
            .collect();
        let taken = granted.iter().filter_map(|id| self.table.arriving.remove(id));
        taken.flat_map(|import| import.slots.iter().collect::<Vec<_>>()).collect()
    }

    /// Drops the keys of imports that have no running job: the job has ended, or this node knows it
    /// only from its former primary or from before a restart.
    pub(super) fn drop_orphans(&mut self) {
        let may_drop = self.table.me().is_primary()
            && self.bridge.is_loaded
            && !self.persisted.is_taking_over()
            && !self.table.arriving.is_empty();
        if !may_drop {
            return;
        }
        let orphans: Vec<JobId> =
            self.table.arriving.keys().copied().filter(|id| !self.jobs.is_running(*id)).collect();
        for id in orphans {
            let Some(import) = self.table.arriving.remove(&id) else { continue };
            if self.jobs.iter().all(|job| job.id != id) {
                self.expect_question(import.peer); // a predecessor may have requested the slots
            }
            let me = self.my_id();
            let others = import.slots.iter().filter(|slot| self.table.owner_id(*slot) != Some(me));
            let others: Vec<Slot> = others.collect();
            if !others.is_empty() {
                info!(job = %id, "deleting the keys imported by a failed slot migration");
            }
            others.into_iter().for_each(|slot| self.pending.lost.insert(slot));
            self.save();
        }
    }
}
