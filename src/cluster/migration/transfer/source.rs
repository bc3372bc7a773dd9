//! The source's side of an ownership transfer: `Release`, the grant, and `Finish` or `Reclaim`.
//!
//! Only the target's committed decision closes a transfer, or an operator who accepts the loss.
//! Timeouts, lost connections and cancellations make the source ask for that decision.
//!
//! If the target keeps no slots in its log, the source still commits `Release` before the grant.
//! The rules of [`super::super::grant`] then end the job, and the job's end closes the transfer.

use tracing::{info, warn};

use super::Step;
use super::message::TransferMessage;
use crate::base::{ConfigEpoch, JobId, Millis, NodeId, SlotSet};
use crate::cluster::admin::AdminError;
use crate::cluster::machine::Machine;
use crate::cluster::migration::{ExportCommand, Job, JobError, Order, Side, Stage};
use crate::cluster::nodes_conf::ranges;
use crate::cluster::slots::ranges_for_log;
use crate::resp::Value;
use crate::shard::Term;
use crate::shard::slots::{Release, SlotEntry, SlotLogId, SlotState, TransferId};

/// The interval at which the source repeats its question for the decision.
const ASK_INTERVAL: Millis = Millis(300);
const NOT_RELEASED: &str = "The shard's log could not release the slots";

/// The leader's progress with an open transfer in its log.
#[derive(Clone, Debug)]
pub(super) struct OpenTransfer {
    since: Millis,
    /// When the source last asked for the decision, or released the slots.
    asked_at: Millis,
    /// How long the source waits after `asked_at`.
    delay: Millis,
    /// The `Release` is known to be committed.
    is_committed: bool,
    /// The decision has taken so long that clients get errors.
    is_overdue: bool,
    /// The slots that are paused for the transfer. If gossip decides, the job pauses them instead.
    pub paused: Option<SlotSet>,
}

impl OpenTransfer {
    fn new(release: &Release, now: Millis, delay: Millis) -> OpenTransfer {
        let paused = release.target_log.map(|_| release.slots.clone());
        let (is_committed, is_overdue) = (false, false);
        OpenTransfer { since: now, asked_at: now, delay, is_committed, is_overdue, paused }
    }

    pub(super) fn rewind(&mut self, now: Millis) {
        (self.since, self.asked_at) = (self.since.min(now), self.asked_at.min(now));
    }
}

impl Machine {
    /// Releases the slots of an export whose target has all the data. The job fails if this node
    /// stops being a primary, so the copy has every write that its log has.
    pub(in crate::cluster::migration) fn release_export(&mut self, id: JobId) {
        let (leading, epoch, now) = (self.leading(), self.table.me().config_epoch, self.now);
        let Some(job) = self.jobs.get_mut(id) else { return };
        let Some((term, state)) = leading.filter(|it| job.slots.without(&it.1.owned).is_empty())
        else {
            return self.end_job(id, Stage::Failed, NOT_RELEASED);
        };
        let transfer = state.next_transfer(term);
        (job.transfer, job.is_logged) = (Some(transfer), true);
        (job.granted_in, job.last_received) = (epoch, now);
        job.is_outside_guarantee = job.target_log.is_none();
        let Job { slots, target, target_log, .. } = job.clone();
        self.enter_stage(id, Stage::Granted);
        self.release(transfer, Release { job: Some(id), slots, target, target_log, epoch });
    }

    pub(super) fn release(&mut self, id: TransferId, release: Release) {
        let open = OpenTransfer::new(&release, self.now, self.settings.half_timeout());
        self.transfers.open.insert(id, open);
        let grant = Step::Grant(id, release.job);
        self.append(SlotEntry::Release(id, release), [grant]);
    }

    /// Sends the grant for a committed `Release`.
    pub(super) fn grant_released(&mut self, state: &SlotState, id: TransferId, job: Option<JobId>) {
        let Some(release) = state.releases.get(&id).filter(|release| release.job == job) else {
            return; // the entry did not fit the log, or the transfer is closed already
        };
        let (now, epoch) = (self.now, release.epoch);
        if let Some(open) = self.transfers.open.get_mut(&id) {
            (open.is_committed, open.asked_at) = (true, now);
        }
        let Some(name) = job else {
            if let Some((slot, target)) = release.slots.iter().next().zip(release.target_log) {
                let grant = TransferMessage::Grant { id, target, slot, epoch };
                self.send_transfer_message(release.target, grant);
            }
            return;
        };
        let Some(job) = self.jobs.get_mut(name).filter(|job| job.stage != Stage::TakingBack) else {
            return;
        };
        job.last_received = now;
        if release.target_log.is_some() {
            self.order(Order::Export(name, ExportCommand::Transfer(id)));
        }
        self.order(Order::Export(name, ExportCommand::Grant(epoch)));
    }

    /// Makes the next tick ask for the decision about an export.
    pub(in crate::cluster::migration) fn ask_soon(&mut self, job: JobId) {
        let transfer = self.jobs.get_mut(job).and_then(|job| job.transfer);
        if let Some(open) = transfer.and_then(|id| self.transfers.open.get_mut(&id)) {
            open.delay = Millis::ZERO;
        }
    }

    /// Takes over the open transfers of earlier terms, and drops the records of closed ones.
    pub(super) fn track_releases(&mut self, state: &SlotState) {
        self.transfers.open.retain(|id, _| state.releases.contains_key(id));
        // The member drops an entry if its term has ended just before the request.
        let is_dropped = |job: &&Job| {
            let release = job.transfer.and_then(|id| state.releases.get(&id));
            job.is_logged && release.is_none_or(|release| release.job != Some(job.id))
        };
        for id in self.given().filter(is_dropped).map(|job| job.id).collect::<Vec<JobId>>() {
            self.jobs.get_mut(id).into_iter().for_each(|job| job.transfer = None);
            self.end_job(id, Stage::Failed, NOT_RELEASED);
        }
        for (id, release) in &state.releases {
            let open = || OpenTransfer::new(release, self.now, Millis::ZERO);
            self.transfers.open.entry(*id).or_insert_with(open);
            let Some(name) = release.job.filter(|job| !self.jobs.is_running(*job)) else {
                continue;
            };
            let nodes = (self.my_id(), release.target);
            self.add_job(Job {
                stage: Stage::Granted,
                granted_in: release.epoch,
                transfer: Some(*id),
                target_log: release.target_log,
                is_logged: true,
                is_outside_guarantee: release.target_log.is_none(),
                ..Job::new(name, Side::Export, nodes, ranges(&release.slots), self.now)
            });
        }
    }

    /// The log no longer has its transfers, because the guarantee has ended. Gossip and timeouts
    /// decide about the granted exports.
    pub(super) fn forget_releases(&mut self) {
        self.transfers.open.clear();
        for job in self.jobs.list.iter_mut().filter(|job| job.is_granted() && job.is_logged) {
            (job.transfer, job.target_log, job.is_logged) = (None, None, false);
            (job.is_outside_guarantee, self.pending.save) = (true, true);
        }
    }

    pub(super) fn tick_releases(&mut self, state: &SlotState) {
        let (now, timeout) = (self.now, self.grant_timeout());
        for (id, release) in state.releases.iter().filter(|(_, it)| it.target_log.is_some()) {
            let Some(open) = self.transfers.open.get_mut(id) else { continue };
            let (is_due, is_committed) =
                (now.since(open.asked_at) >= open.delay, open.is_committed);
            if !open.is_overdue && now.since(open.since) > timeout {
                (open.is_overdue, open.paused, self.pending.view) = (true, None, true);
                warn!(node = %release.target, slots = %ranges_for_log(&release.slots),
                    "slots are unavailable until the migration's target reports its decision; \
                    if that shard is lost, run CLUSTER CANCELSLOTMIGRATIONS GIVE-UP-DATA");
                release.job.into_iter().for_each(|job| self.enter_stage(job, Stage::Unsettled));
            }
            if is_due && is_committed {
                self.ask_for_decision(state, *id);
            } else if is_due {
                self.after_barrier(Step::Ask(*id));
            }
        }
    }

    /// Asks for the decision about a committed `Release`. Gossip may not know the target's current
    /// primary, so every primary that keeps slots in its log gets the question.
    pub(super) fn ask_for_decision(&mut self, state: &SlotState, id: TransferId) {
        let target = state.releases.get(&id).and_then(|release| release.target_log);
        let Some((target, open)) = target.zip(self.transfers.open.get_mut(&id)) else { return };
        (open.is_committed, open.asked_at) = (true, self.now);
        open.delay = if open.is_overdue { Millis::from_secs(1) } else { ASK_INTERVAL };
        let primaries = self.table.iter().filter(|node| node.is_primary()).map(|node| node.id);
        let asked: Vec<_> =
            primaries.filter(|node| self.has_slot_log(*node) == Some(true)).collect();
        for node in asked {
            self.send_transfer_message(node, TransferMessage::Ask { id, target });
        }
    }

    /// Handles the target's decision. `from` is the sender and its log.
    pub(super) fn on_decision(
        &mut self,
        (term, state): (Term, &SlotState),
        (from, target): (NodeId, SlotLogId),
        id: TransferId,
        is_acquired: bool,
    ) {
        let Some(release) = state.releases.get(&id).filter(|it| it.target_log == Some(target))
        else {
            return;
        };
        let other = state.releases.keys().copied().find(|open| *open != id);
        let lowest = other.unwrap_or_else(|| state.next_transfer(term));
        let closed = Step::Send(from, TransferMessage::Closed { lowest });
        // In a later config epoch, this node's claims have omitted the slots.
        let is_later = release.epoch < self.table.me().config_epoch;
        let steps = is_later.then_some(Step::Announce).into_iter().chain([closed]);
        if is_acquired {
            self.append(SlotEntry::Finish(id), steps);
            self.hand_over(&release.slots, Some(from));
            self.end_released_job(release, Stage::Success, "");
        } else {
            self.append(SlotEntry::Reclaim(id), steps);
            self.end_released_job(release, Stage::Failed, "The target aborted the transfer");
        }
    }

    /// Ends the job of a transfer that has been closed. The reason that the target gave on the
    /// connection replaces the message of a failure.
    fn end_released_job(&mut self, release: &Release, stage: Stage, message: &str) {
        let Some(job) = release.job.and_then(|job| self.jobs.get_mut(job)) else { return };
        let has_reason = stage == Stage::Failed && !job.message.is_empty();
        let message = if has_reason { job.message.clone() } else { message.to_owned() };
        // The transfer is closed, so the end of the job must not close it again.
        job.transfer = None;
        let id = job.id;
        self.end_job(id, stage, &message);
    }

    /// Closes the transfer of an export that gossip or a timeout has ended.
    pub(in crate::cluster::migration) fn close_inferred(&mut self, id: TransferId, stage: Stage) {
        let Some((_, state)) = self.leading() else { return };
        let Some(release) = state.releases.get(&id).filter(|it| it.target_log.is_none()) else {
            return;
        };
        if stage == Stage::Success {
            self.append(SlotEntry::Finish(id), []);
            self.hand_over(&release.slots, Some(release.target));
        } else {
            // Clients keep waiting until the entry is in the log.
            let pause = |open: &mut OpenTransfer| open.paused = Some(release.slots.clone());
            self.transfers.open.entry(id).and_modify(pause);
            self.append(SlotEntry::Reclaim(id), []);
        }
    }

    /// The slots that a key-by-key migration released before config epoch `epoch`.
    pub(in crate::cluster::migration) fn released_before(
        &self,
        epoch: ConfigEpoch,
    ) -> Vec<&SlotSet> {
        let state = self.slot_state().filter(|_| self.table.me().is_primary());
        let releases = state.into_iter().flat_map(|state| state.releases.values());
        releases.filter(|it| it.job.is_none() && it.epoch < epoch).map(|it| &it.slots).collect()
    }

    /// CLUSTER CANCELSLOTMIGRATIONS GIVE-UP-DATA: closes the named transfers, or all, without the
    /// target's decision. Slots that a live node has claimed stay with it; the others return.
    pub(in crate::cluster::migration) fn give_up_transfers(
        &mut self,
        names: &[String],
    ) -> Result<Value, AdminError> {
        let is_named = |release: &Release| {
            names.is_empty() || release.job.is_some_and(|job| names.contains(&job.to_string()))
        };
        if !self.slot_state().is_some_and(|state| state.releases.values().any(is_named)) {
            return self.cancel_jobs(names);
        }
        let (_, state) = self.leading().ok_or(JobError::NotLeader)?;
        for (id, release) in state.releases.iter().filter(|(_, release)| is_named(release)) {
            let slots = ranges_for_log(&release.slots);
            if let Some(owner) = self.live_claimant(&release.slots) {
                info!(%owner, %slots, "GIVE-UP-DATA: released slots stay with their new owner");
                self.append(SlotEntry::Finish(*id), []);
                self.hand_over(&release.slots, Some(owner));
                self.end_released_job(release, Stage::Success, "");
            } else {
                warn!(%slots, "GIVE-UP-DATA: taking slots back, the target's writes are lost");
                self.take_overriding_epoch();
                let assign = Step::Assign { slots: release.slots.clone(), bump: true };
                self.append(SlotEntry::Reclaim(*id), [assign]);
                self.end_released_job(release, Stage::Cancelled, "");
            }
        }
        Ok(self.reply_after_commit(SlotEntry::Barrier, None))
    }
}
