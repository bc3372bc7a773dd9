//! The source's side of an ownership transfer: `Release`, the grant, and `Finish` or `Reclaim`.
//!
//! Only the target's committed decision closes a transfer, or an operator who accepts the loss.
//! Timeouts, lost connections and cancellations make the source ask for that decision.
//!
//! If the target keeps no slots in its log, the source still commits `Release` before the grant.
//! The rules of `migration::grant` then end the job, and the job's end closes the transfer.

use tracing::{info, warn};

use super::{ByLog, Step, claims, peers};
use crate::base::{JobId, Millis, NodeId, SlotSet};
use crate::cluster::context::Context;
use crate::cluster::error::JobError;
use crate::cluster::frame::TransferMessage;
use crate::cluster::io::{ExportCommand, Order, Stage};
use crate::cluster::jobs::{Job, Jobs, Side};
use crate::cluster::ownership::ranges_for_log;
use crate::cluster::ownership::slot_map::{self, Announce, ClaimEpoch};
use crate::cluster::topology::nodes_conf::ranges;
use crate::shard::slots::{Release, SlotEntry, SlotLogId, SlotState, TransferId};

/// The interval at which the source repeats its request for the decision.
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
        let is_committed = false;
        let is_overdue = false;
        OpenTransfer { since: now, asked_at: now, delay, is_committed, is_overdue, paused }
    }

    pub(super) fn rewind(&mut self, now: Millis) {
        (self.since, self.asked_at) = (self.since.min(now), self.asked_at.min(now));
    }
}

/// Whether `names` includes the job of a release. An empty list matches every release.
fn is_named(release: &Release, names: &[String]) -> bool {
    names.is_empty() || release.job.is_some_and(|job| names.contains(&job.to_string()))
}

impl ByLog {
    /// Releases the slots of an export whose target has all the data. The job fails if this node
    /// stops being a primary, so the target's copy has every write to the slots in this node's log.
    pub fn release_export(&mut self, cx: &mut Context, jobs: &mut Jobs, id: JobId) {
        let leading = self.leading(cx);
        let epoch = cx.table.me().config_epoch;
        let now = cx.now;
        let Some(job) = jobs.get_mut(id) else { return };
        let Some((term, state)) = leading.filter(|it| job.slots.without(&it.1.owned).is_empty())
        else {
            return self.fail_job(cx, jobs, id, NOT_RELEASED);
        };
        let transfer = state.next_transfer(term);
        job.transfer = Some(transfer);
        job.is_logged = true;
        job.granted_in = epoch;
        job.last_received = now;
        job.is_outside_guarantee = job.target_log.is_none();
        let Job { slots, target, target_log, .. } = job.clone();
        jobs.enter_stage(cx, id, Stage::Granted);
        self.release(cx, transfer, Release { job: Some(id), slots, target, target_log, epoch });
    }

    pub(super) fn release(&mut self, cx: &mut Context, id: TransferId, release: Release) {
        let open = OpenTransfer::new(&release, cx.now, cx.settings.half_timeout());
        self.open.insert(id, open);
        let grant = Step::Grant(id, release.job);
        self.append(cx, SlotEntry::Release(id, release), [grant]);
    }

    /// Sends the grant for a committed `Release`.
    pub(super) fn grant_released(
        &mut self,
        cx: &mut Context,
        jobs: &mut Jobs,
        state: &SlotState,
        id: TransferId,
        job: Option<JobId>,
    ) {
        let Some(release) = state.releases.get(&id).filter(|release| release.job == job) else {
            return; // the entry did not fit the log, or the transfer is closed already
        };
        let now = cx.now;
        let epoch = release.epoch;
        if let Some(open) = self.open.get_mut(&id) {
            open.is_committed = true;
            open.asked_at = now;
        }
        let Some(name) = job else {
            if let Some((slot, target)) = release.slots.iter().next().zip(release.target_log) {
                let grant = TransferMessage::Grant { id, target, slot, epoch };
                peers::send_message(cx, release.target, grant);
            }
            return;
        };
        let Some(job) = jobs.get_mut(name).filter(|job| job.stage != Stage::TakingBack) else {
            return;
        };
        job.last_received = now;
        if release.target_log.is_some() {
            cx.order(Order::Export(name, ExportCommand::Transfer(id)));
        }
        cx.order(Order::Export(name, ExportCommand::Grant(epoch)));
    }

    /// Makes the next tick ask for the decision about an export.
    pub fn ask_soon(&mut self, jobs: &mut Jobs, job: JobId) {
        let transfer = jobs.get_mut(job).and_then(|job| job.transfer);
        if let Some(open) = transfer.and_then(|id| self.open.get_mut(&id)) {
            open.delay = Millis::ZERO;
        }
    }

    /// Takes over the open transfers of earlier terms, and drops the records of closed ones.
    pub(super) fn track_releases(&mut self, cx: &mut Context, jobs: &mut Jobs, state: &SlotState) {
        self.open.retain(|id, _| state.releases.contains_key(id));
        // The member drops an entry if its term has ended just before the request.
        let is_dropped = |job: &&Job| {
            let release = job.transfer.and_then(|id| state.releases.get(&id));
            job.is_logged && release.is_none_or(|release| release.job != Some(job.id))
        };
        for id in jobs.given().filter(is_dropped).map(|job| job.id).collect::<Vec<JobId>>() {
            jobs.get_mut(id).into_iter().for_each(|job| job.transfer = None);
            self.fail_job(cx, jobs, id, NOT_RELEASED);
        }
        for (id, release) in &state.releases {
            let open = || OpenTransfer::new(release, cx.now, Millis::ZERO);
            self.open.entry(*id).or_insert_with(open);
            let Some(name) = release.job.filter(|job| !jobs.is_running(*job)) else {
                continue;
            };
            let nodes = (cx.my_id(), release.target);
            let job = Job {
                stage: Stage::Granted,
                granted_in: release.epoch,
                transfer: Some(*id),
                target_log: release.target_log,
                is_logged: true,
                is_outside_guarantee: release.target_log.is_none(),
                ..Job::new(name, Side::Export, nodes, ranges(&release.slots), cx.now)
            };
            jobs.add(cx, job);
        }
    }

    pub(super) fn tick_releases(&mut self, cx: &mut Context, jobs: &mut Jobs, state: &SlotState) {
        let now = cx.now;
        let timeout = cx.settings.grant_timeout();
        for (id, release) in state.releases.iter().filter(|(_, it)| it.target_log.is_some()) {
            let Some(open) = self.open.get_mut(id) else { continue };
            let is_due = now.since(open.asked_at) >= open.delay;
            let is_committed = open.is_committed;
            if !open.is_overdue && now.since(open.since) > timeout {
                open.is_overdue = true;
                open.paused = None;
                cx.refresh_view();
                warn!(node = %release.target, slots = %ranges_for_log(&release.slots),
                    "slots are unavailable until the migration's target reports its decision; \
                    if that shard is lost, run CLUSTER CANCELSLOTMIGRATIONS GIVE-UP-DATA");
                release.job.into_iter().for_each(|job| jobs.enter_stage(cx, job, Stage::Unsettled));
            }
            if is_due && is_committed {
                self.ask_for_decision(cx, *id);
            } else if is_due {
                self.after_barrier(cx, Step::Ask(*id));
            }
        }
    }

    /// Asks for the decision about a committed `Release`. Gossip may not know the target's current
    /// primary, so every primary that keeps slots in its log gets the question.
    pub(super) fn ask_for_decision(&mut self, cx: &mut Context, id: TransferId) {
        let Some(state) = cx.slot_state() else { return };
        let target = state.releases.get(&id).and_then(|release| release.target_log);
        let Some((target, open)) = target.zip(self.open.get_mut(&id)) else { return };
        open.is_committed = true;
        open.asked_at = cx.now;
        open.delay = if open.is_overdue { Millis::from_secs(1) } else { ASK_INTERVAL };
        let primaries = cx.table.iter().filter(|node| node.is_primary()).map(|node| node.id);
        let asked: Vec<_> =
            primaries.filter(|node| self.has_slot_log(*node) == Some(true)).collect();
        for node in asked {
            peers::send_message(cx, node, TransferMessage::Ask { id, target });
        }
    }

    /// Handles the target's decision. `from` is the sender and its log.
    pub(super) fn on_decision(
        &mut self,
        cx: &mut Context,
        jobs: &mut Jobs,
        (from, target): (NodeId, SlotLogId),
        id: TransferId,
        is_acquired: bool,
    ) {
        let Some((term, state)) = self.leading(cx) else { return };
        let Some(release) = state.releases.get(&id).filter(|it| it.target_log == Some(target))
        else {
            return;
        };
        let other = state.releases.keys().copied().find(|open| *open != id);
        let lowest = other.unwrap_or_else(|| state.next_transfer(term));
        let closed = Step::Send(from, TransferMessage::Closed { lowest });
        // If the config epoch has risen since the release, this node's claims omitted the slots.
        let is_later = release.epoch < cx.table.me().config_epoch;
        let steps = is_later.then_some(Step::Announce).into_iter().chain([closed]);
        if is_acquired {
            self.append(cx, SlotEntry::Finish(id), steps);
            self.hand_over(cx, &release.slots, Some(from));
            self.end_released_job(cx, jobs, release, Stage::Success, "");
        } else {
            self.append(cx, SlotEntry::Reclaim(id), steps);
            let message = "The target aborted the transfer";
            self.end_released_job(cx, jobs, release, Stage::Failed, message);
        }
    }

    /// Ends the job of a transfer that has been closed. The reason that the target gave on the
    /// connection replaces the message of a failure.
    fn end_released_job(
        &mut self,
        cx: &mut Context,
        jobs: &mut Jobs,
        release: &Release,
        stage: Stage,
        message: &str,
    ) {
        let Some(job) = release.job.and_then(|job| jobs.get_mut(job)) else { return };
        let has_reason = stage == Stage::Failed && !job.message.is_empty();
        let message = if has_reason { job.message.clone() } else { message.to_owned() };
        // The transfer is closed, so the end of the job must not close it again.
        job.transfer = None;
        let id = job.id;
        self.end_job(cx, jobs, id, stage, &message);
    }

    /// Closes the transfer of an export that gossip or a timeout has ended.
    fn close_inferred(&mut self, cx: &mut Context, id: TransferId, stage: Stage) {
        let Some((_, state)) = self.leading(cx) else { return };
        let Some(release) = state.releases.get(&id).filter(|it| it.target_log.is_none()) else {
            return;
        };
        if stage == Stage::Success {
            self.append(cx, SlotEntry::Finish(id), []);
            self.hand_over(cx, &release.slots, Some(release.target));
        } else {
            // Clients keep waiting until the entry is in the log.
            let pause = |open: &mut OpenTransfer| open.paused = Some(release.slots.clone());
            self.open.entry(id).and_modify(pause);
            self.append(cx, SlotEntry::Reclaim(id), []);
        }
    }

    /// CLUSTER CANCELSLOTMIGRATIONS GIVE-UP-DATA: closes the named transfers, or all, without the
    /// target's decision. Slots that a live node has claimed stay with it; the others return.
    pub fn give_up(
        &mut self,
        cx: &mut Context,
        jobs: &mut Jobs,
        names: &[String],
    ) -> Result<(), JobError> {
        let (_, state) = self.leading(cx).ok_or(JobError::NotLeader)?;
        for (id, release) in state.releases.iter().filter(|(_, release)| is_named(release, names)) {
            let slots = ranges_for_log(&release.slots);
            if let Some(owner) = claims::live_claimant(cx, &release.slots) {
                info!(%owner, %slots, "GIVE-UP-DATA: released slots stay with their new owner");
                self.append(cx, SlotEntry::Finish(*id), []);
                self.hand_over(cx, &release.slots, Some(owner));
                self.end_released_job(cx, jobs, release, Stage::Success, "");
            } else {
                warn!(%slots, "GIVE-UP-DATA: taking slots back, the target's writes are lost");
                slot_map::renew_claim(cx, ClaimEpoch::Overriding, Announce::Broadcast);
                let assign = Step::Assign { slots: release.slots.clone(), bump: true };
                self.append(cx, SlotEntry::Reclaim(*id), [assign]);
                self.end_released_job(cx, jobs, release, Stage::Cancelled, "");
            }
        }
        self.reply_after_commit(cx, SlotEntry::Barrier, None);
        Ok(())
    }

    /// Ends a job with the final `stage`, and closes its transfer if gossip or a timeout has
    /// decided.
    pub fn end_job(
        &mut self,
        cx: &mut Context,
        jobs: &mut Jobs,
        id: JobId,
        stage: Stage,
        message: &str,
    ) {
        if let Some(transfer) = jobs.end(cx, id, stage, message) {
            self.close_inferred(cx, transfer, stage);
        }
    }

    pub fn fail_job(&mut self, cx: &mut Context, jobs: &mut Jobs, id: JobId, message: &str) {
        self.end_job(cx, jobs, id, Stage::Failed, message);
    }

    /// Whether the log has an open transfer of one of the named jobs, or any if `names` is empty.
    pub fn has_release(&self, names: &[String]) -> bool {
        let state = self.status.state.as_ref();
        state.is_some_and(|state| state.releases.values().any(|it| is_named(it, names)))
    }
}
