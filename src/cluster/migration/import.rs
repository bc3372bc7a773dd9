//! The target side of a slot migration: accepting an import, and claiming the slots.

use tracing::{info, warn};

use super::{Arrival, Heard, Job, JobError, Order, Record, Side, Stage, Word};
use crate::base::{ConfigEpoch, Epoch, JobId, Millis, NodeId, Slot, SlotSet};
use crate::cluster::admin::AdminError;
use crate::cluster::machine::Machine;
use crate::resp::Value;

/// The interval at which the target sends ACK to sources and repeats its imports to replicas, which
/// may have connected since.
const LIFE_EVERY: Millis = Millis(1000);
const FAILED_OVER: &str = "A failover occurred during slot import";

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
        if slots.iter().any(|slot| self.table.owner_id(slot) != Some(source)) {
            return Err(JobError::OtherOwner.into());
        }
        let arriving = super::arrival::slots_of(&self.table.arriving);
        let is_named = self.jobs.is_running(id);
        if is_named || slots.iter().any(|slot| arriving.contains(slot)) {
            return Err(JobError::AlreadyImporting.into());
        }
        self.add_job(Job::new(id, Side::Import { client }, (source, me), ranges, self.now));
        let record = Record::Establish { job: id, source, slots: slots.clone() };
        self.tell_replicas(&record, "");
        self.table.arriving.insert(id, Arrival { peer: source, slots, granted: None });
        self.save_durably();
        Ok(Value::ok())
    }

    /// Handles a control message from the source, or the loss of its connection.
    pub(super) fn heard_source(&mut self, client: u64, word: Heard) {
        let now = self.now;
        let Some(job) = self.jobs.by_client(client) else { return };
        let (id, stage) = (job.id, job.stage);
        if let Some(job) = self.jobs.get_mut(id) {
            job.heard = now;
        }
        match (word, stage) {
            (Heard::Ack, Stage::WaitingForAck) => self.enter_stage(id, Stage::ReceivingSnapshot),
            _ if stage.is_granted() => {} // the outcome no longer depends on the source
            (Heard::Epoch(epoch), _) => self.heard_epoch(id, epoch),
            (Heard::Ack, _) => {}
            (Heard::SnapshotEof, Stage::WaitingForAck | Stage::ReceivingSnapshot) => {
                self.enter_stage(id, Stage::WaitingForPaused);
                if self.jobs.is_task(id) {
                    self.order(Order::Say { client, word: Word::RequestFunctions });
                }
                self.order(Order::Say { client, word: Word::RequestPause });
            }
            (Heard::Paused, Stage::WaitingForPaused) => {
                self.enter_stage(id, Stage::Requested);
                self.order(Order::Say { client, word: Word::RequestFailover });
            }
            (Heard::Granted, Stage::Requested) => self.take_granted(id),
            (Heard::Broken(reason), _) => self.end_job(id, Stage::Failed, &reason),
            _ => self.end_job(id, Stage::Failed, "Unexpected state machine transition"),
        }
    }

    fn heard_epoch(&mut self, id: JobId, epoch: ConfigEpoch) {
        let is_believed = self.is_within_reach(epoch.0);
        if let Some(job) = self.jobs.get_mut(id).filter(|_| is_believed) {
            job.given_in = epoch;
        }
    }

    /// Takes the granted slots, unless the grant came too long after the request: the source could
    /// then take them back before the claim has reached all nodes.
    fn take_granted(&mut self, id: JobId) {
        let Some(job) = self.jobs.get_mut(id) else { return };
        let (slots, asked, given_in) = (job.slots.clone(), job.since, job.given_in);
        let is_late = self.now.since(asked) > self.settings.half_timeout();
        if is_late || self.manual.replica.is_some() || !self.is_ok() {
            warn!(job = %id, is_late, "slot migration: granted slots were not taken");
            self.end_job(id, Stage::Failed, "The slots were not taken when they were granted");
            return;
        }
        // The claim is announced to all nodes only after it is persisted.
        self.withhold_claims(true);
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
            job.is_import() && job.stage == Stage::Granted && waited > self.settings.half_timeout()
        };
        for job in self.jobs.running().filter(is_late).cloned().collect::<Vec<Job>>() {
            if self.table.get(job.source).is_some() {
                warn!(job = %job.id, "nodes.conf save too slow: granted slots are not claimed");
                self.withhold_claims(true);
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
        } else if slots.iter().any(|slot| self.table.owner_id(slot) != Some(source)) {
            self.end_job(id, Stage::Failed, "Slots are no longer owned by source node");
        }
    }

    pub(super) fn tend_import(&mut self, id: JobId) {
        let (now, patience) = (self.now, self.settings.job_patience);
        let Some(job) = self.jobs.get_mut(id) else { return };
        if !job.stage.is_granted() && now.since(job.heard) > patience {
            self.end_job(id, Stage::Failed, "Timed out after too long with no interaction");
        }
    }

    /// Records that data has arrived on an import connection, which shows that its source is alive.
    pub fn heard_data(&mut self, client: u64, at: Millis) {
        let Some(id) = self.jobs.by_client(client).map(|job| job.id) else { return };
        if let Some(job) = self.jobs.get_mut(id) {
            job.heard = job.heard.max(at);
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
        let arriving = super::arrival::slots_of(&self.table.arriving);
        arriving.iter().filter(|slot| self.table.owner_id(*slot) != Some(served_by)).collect()
    }

    /// Sends a keepalive to each source, and repeats the running imports to the replicas.
    pub(super) fn show_life(&mut self) {
        if self.now.since(self.jobs.showed_life) < LIFE_EVERY {
            return;
        }
        self.jobs.showed_life = self.now;
        let is_begun = |job: &&Job| job.is_import() && job.stage != Stage::WaitingForAck;
        let imports: Vec<Job> = self.jobs.running().filter(is_begun).cloned().collect();
        for job in imports {
            if let Side::Import { client } = job.side {
                self.order(Order::Say { client, word: Word::Ack });
            }
            let record = Record::Establish { job: job.id, source: job.source, slots: job.slots };
            self.tell_replicas(&record, "");
        }
    }

    /// On a replica: applies an import event from its primary.
    pub(super) fn follow_record(&mut self, record: Record) {
        let Some(primary) = self.table.me().primary else { return };
        match record {
            Record::Establish { job, source, slots } => {
                let is_news = !self.table.arriving.contains_key(&job);
                // Imports do not overlap, so there cannot be more of them than slots.
                let is_possible = !slots.is_empty() && self.table.arriving.len() < Slot::COUNT;
                if is_news && is_possible && source != primary {
                    self.table.arriving.insert(job, Arrival { peer: source, slots, granted: None });
                    self.save();
                }
            }
            Record::Granted { job } => {
                let Some(arrival) = self.table.arriving.get_mut(&job) else { return };
                let source = arrival.peer;
                let epoch = self.table.get(source).map(|node| node.config_epoch);
                if let Some(arrival) = self.table.arriving.get_mut(&job) {
                    arrival.granted = epoch;
                }
                self.save();
            }
            Record::Finish { job, stage } => {
                // After a successful import, the primary's slot claim updates this replica.
                if stage != Stage::Success && self.table.arriving.remove(&job).is_some() {
                    self.save();
                }
            }
        }
    }

    /// Removes and returns the imported slots that this replica claims on promotion, in addition to
    /// its primary's: those that the source has granted and not taken back.
    pub(in crate::cluster) fn granted_arrivals(&mut self) -> Vec<Slot> {
        let is_granted = |arrival: &Arrival| {
            let source = self.table.get(arrival.peer);
            arrival.granted.is_some() && source.map(|node| node.config_epoch) <= arrival.granted
        };
        let granted: Vec<JobId> = self
            .table
            .arriving
            .iter()
            .filter(|(_, arrival)| is_granted(arrival))
            .map(|(id, _)| *id)
            .collect();
        let taken = granted.iter().filter_map(|id| self.table.arriving.remove(id));
        taken.flat_map(|arrival| arrival.slots.iter().collect::<Vec<_>>()).collect()
    }

    /// Drops the keys of imports that have no running job: the job has ended, or this node knows it
    /// only from its former primary or from before a restart.
    pub(super) fn drop_orphans(&mut self) {
        let may_drop = self.table.me().is_primary()
            && self.data.is_loaded
            && !self.ledger.is_taking_over()
            && !self.table.arriving.is_empty();
        if !may_drop {
            return;
        }
        let orphans: Vec<JobId> =
            self.table.arriving.keys().copied().filter(|id| !self.jobs.is_running(*id)).collect();
        for id in orphans {
            let Some(arrival) = self.table.arriving.remove(&id) else { continue };
            let me = self.my_id();
            let others = arrival.slots.iter().filter(|slot| self.table.owner_id(*slot) != Some(me));
            let others: Vec<Slot> = others.collect();
            if !others.is_empty() {
                info!(job = %id, "deleting the keys imported by a failed slot migration");
            }
            others.into_iter().for_each(|slot| self.pending.lost.insert(slot));
            self.save();
        }
    }
}
