//! The target side of a slot migration: accepting an import, and claiming the slots.

use tracing::{info, warn};

use super::{Parts, export};
use crate::base::{JobId, Slot, SlotSet};
use crate::cluster::context::Context;
use crate::cluster::database_moves::check_migration;
use crate::cluster::error::JobError;
use crate::cluster::io::{ImportEvent, Order, SourceMessage, Stage, TargetMessage};
use crate::cluster::jobs::{self, Job, Jobs, Side};
use crate::cluster::ownership::ByLog;
use crate::cluster::ownership::by_epoch::open_slots;
use crate::cluster::ownership::by_log::{self, target, twins};
use crate::cluster::ownership::slot_map::{self, Announce, ClaimEpoch};
use crate::cluster::topology::{ImportState, slots_of};

const FAILED_OVER: &str = "A failover occurred during slot import";
const GRANT_LATE: &str = "The source's grant took more than half of cluster-node-timeout: check \
    its disk and the network, then repeat the migration";
pub(super) const GRANT_IN_FAILOVER: &str = "The target was in a manual failover when the slots \
    were granted: repeat the migration when the failover has ended";
const GRANT_WHILE_DOWN: &str = "The target saw the cluster as down when the slots were granted: \
    repeat the migration when its CLUSTER INFO has cluster_state:ok";

/// Starts an import at the request of a source. The reply waits until the import state is
/// persisted, so that a restart does not mistake the imported keys for this node's own.
pub(super) fn establish(parts: &mut Parts<'_>, job: Job, slots: SlotSet) -> Result<(), JobError> {
    let Parts { cx, jobs, log, .. } = parts;
    export::may_migrate(cx)?;
    // The replicas would not learn of the import, because the log is paused.
    if cx.is_stepping_down() {
        return Err(JobError::TargetInFailover);
    }
    let id = job.id;
    let source = job.source;
    if source == cx.my_id() {
        return Err(JobError::FromMyself);
    }
    cx.table.joined(source).ok_or(JobError::UnknownSource)?;
    if twins::is_twin(cx, source) {
        return Err(JobError::SameShardId);
    }
    check_migration(cx, source)?;
    if slots.iter().any(|slot| cx.table.owner_id(slot) != Some(source)) {
        return Err(JobError::OtherOwner);
    }
    if let Some(slot) = slots.intersection(&by_log::held_slots(cx)).iter().next() {
        return Err(JobError::StillHeld(slot));
    }
    let arriving = slots_of(&cx.table.open().arriving);
    let is_named = jobs.is_running(id);
    if is_named || slots.iter().any(|slot| arriving.contains(slot)) {
        return Err(JobError::AlreadyImporting);
    }
    jobs.add(cx, job);
    let record = ImportEvent::Establish { job: id, source, slots: slots.clone() };
    jobs::propagate_import_event(cx, &record, "");
    log.log_import(cx, &slots);
    open_slots::set_import(cx, id, ImportState { peer: source, slots, granted: None });
    cx.save_durably();
    Ok(())
}

/// Asks the source to pause its writes, once this shard may take slots.
fn request_pause(parts: &mut Parts<'_>, id: JobId, client: u64) {
    let Parts { cx, jobs, log, tasks, .. } = parts;
    if !log.may_take_slots(cx) {
        return;
    }
    jobs.enter_stage(cx, id, Stage::WaitingForPaused);
    if tasks.contains(id) {
        cx.order(Order::SendToSource { client, message: TargetMessage::RequestFunctions });
    }
    cx.order(Order::SendToSource { client, message: TargetMessage::RequestPause });
}

/// Handles a control message from the source, or the loss of its connection.
pub(super) fn on_source_message(parts: &mut Parts<'_>, client: u64, message: SourceMessage) {
    let Parts { cx, jobs, log, .. } = parts;
    let Some(job) = jobs.by_client(client) else { return };
    let id = job.id;
    let stage = job.stage;
    let source = job.source;
    job.last_received = cx.now;
    match (message, stage) {
        (SourceMessage::Ack, Stage::WaitingForAck) => {
            jobs.enter_stage(cx, id, Stage::ReceivingSnapshot)
        }
        _ if stage.is_granted() => {} // the outcome no longer depends on the source
        (SourceMessage::Epoch(epoch), _) if cx.is_plausible_epoch(epoch.0) => {
            job.granted_in = epoch
        }
        (SourceMessage::Ack | SourceMessage::Epoch(_), _) => {}
        (SourceMessage::SnapshotEof, Stage::WaitingForAck | Stage::ReceivingSnapshot) => {
            jobs.enter_stage(cx, id, Stage::WaitingForGuarantee);
            request_pause(parts, id, client);
        }
        (SourceMessage::Paused, Stage::WaitingForPaused) if cx.is_stepping_down() => {
            log.fail_job(cx, jobs, id, GRANT_IN_FAILOVER)
        }
        (SourceMessage::Paused, Stage::WaitingForPaused) => {
            jobs.enter_stage(cx, id, Stage::Requested);
            log.expect_question(cx, source);
            if let Some(id) = cx.slot_state().map(|state| state.id) {
                cx.order(Order::SendToSource { client, message: TargetMessage::SlotLog(id) });
            }
            cx.order(Order::SendToSource { client, message: TargetMessage::RequestFailover });
        }
        (SourceMessage::Transfer(transfer), Stage::Requested) => job.transfer = Some(transfer),
        (SourceMessage::Granted, Stage::Requested) => take_granted(cx, jobs, log, id),
        (SourceMessage::Broken(reason), _) => log.fail_job(cx, jobs, id, &reason),
        _ => log.fail_job(cx, jobs, id, "Unexpected state machine transition"),
    }
}

/// Takes the granted slots, unless the grant came too long after the request: the source could
/// then take them back before the claim has reached all nodes.
fn take_granted(cx: &mut Context, jobs: &mut Jobs, log: &mut ByLog, id: JobId) {
    let Some(job) = jobs.get_mut(id) else { return };
    let slots = job.slots.clone();
    let asked = job.since;
    let given_in = job.granted_in;
    let is_transfer = job.transfer.is_some();
    job.is_outside_guarantee = !is_transfer;
    // A source that has released the slots in its log never takes them back by itself.
    let is_late = !is_transfer && cx.now.since(asked) > cx.settings.half_timeout();
    debug_assert!(!cx.is_stepping_down(), "no grant is requested in a manual failover");
    let refusals = [(is_late, GRANT_LATE), (!cx.is_ok(), GRANT_WHILE_DOWN)];
    if let Some((_, reason)) = refusals.into_iter().find(|(applies, _)| *applies) {
        warn!(job = %id, reason, "slot migration: granted slots were not taken");
        return log.fail_job(cx, jobs, id, reason);
    }
    if is_transfer || log.decides(cx) {
        return log.acquire_import(cx, jobs, id);
    }
    // The source may have just raised its epoch, without announcing it to any other node.
    slot_map::claim(cx, &slots, ClaimEpoch::Above(given_in), Announce::Broadcast);
    info!(job = %id, slots = slots.len(), "slot migration: took ownership of the slots");
    jobs.enter_stage(cx, id, Stage::Granted);
}

/// Withdraws claims that took too long to persist, because the source may be about to take the
/// slots back. The keys stay until the withdrawal is persisted too.
pub fn give_back_late_slots(cx: &mut Context, jobs: &mut Jobs) {
    let is_late = |job: &&Job| {
        let waited = cx.now.since(job.since);
        let may_return = job.is_import() && job.transfer.is_none();
        may_return && job.stage == Stage::Granted && waited > cx.settings.half_timeout()
    };
    for job in jobs.running().filter(is_late).cloned().collect::<Vec<Job>>() {
        if cx.table.get(job.source).is_some() {
            warn!(job = %job.id, "nodes.conf save too slow: granted slots are not claimed");
            slot_map::renew_claim(cx, ClaimEpoch::Unchanged, Announce::Broadcast);
            slot_map::record_owner(cx, &job.slots, Some(job.source));
            jobs.enter_stage(cx, job.id, Stage::TakingBack);
        }
    }
}

/// Called once slot ownership is persisted and announced: this node starts serving the slots
/// that it has taken. Until then the source could still take them back.
pub fn serve_taken(cx: &mut Context, jobs: &mut Jobs, log: &mut ByLog) {
    let taken = jobs.ids(|job| job.is_import() && job.stage == Stage::Granted);
    taken.into_iter().for_each(|id| log.end_job(cx, jobs, id, Stage::Success, ""));
}

pub(super) fn review(cx: &mut Context, jobs: &mut Jobs, log: &mut ByLog, id: JobId) {
    let Some(job) = jobs.get_mut(id) else { return };
    let slots = job.slots.clone();
    let source = job.source;
    let stage = job.stage;
    if stage == Stage::Granted {
        let owner = cx.table.served_by();
        if slots.iter().any(|slot| cx.table.owner_id(slot) != Some(owner)) {
            log.fail_job(cx, jobs, id, "The source has taken the slots back");
        }
    } else if cx.table.me().is_replica() {
        log.fail_job(cx, jobs, id, FAILED_OVER);
    } else if stage != Stage::Acquiring
        && slots.iter().any(|slot| cx.table.owner_id(slot) != Some(source))
    {
        log.fail_job(cx, jobs, id, "Slots are no longer owned by source node");
    }
}

pub(super) fn tick(parts: &mut Parts<'_>, id: JobId) {
    let Parts { cx, jobs, log, .. } = parts;
    let now = cx.now;
    let timeout = cx.settings.job_timeout;
    let guarantee_timeout = cx.settings.grant_timeout();
    let problem = target::write_problem(cx);
    let Some(job) = jobs.get_mut(id) else { return };
    let is_copying = matches!(job.stage, Stage::WaitingForAck | Stage::ReceivingSnapshot);
    if problem.is_none() {
        job.last_writable = now;
    }
    let is_stalled = is_copying && now.since(job.last_writable) > guarantee_timeout;
    if !job.stage.is_granted() && now.since(job.last_received) > timeout {
        log.fail_job(cx, jobs, id, "Timed out after too long with no interaction");
    } else if let Some(reason) = problem.filter(|_| is_stalled) {
        let message = format!("The target's shard cannot acknowledge writes: {reason}");
        log.fail_job(cx, jobs, id, &message);
    } else if let (Stage::WaitingForGuarantee, Side::Import { client }) = (job.stage, job.side) {
        match now.since(job.since) > guarantee_timeout {
            true => log.fail_job(cx, jobs, id, &JobError::GuaranteeStarting.to_string()),
            false => request_pause(parts, id, client),
        }
    }
}

/// Slots that are being imported and that this shard does not own. Clients cannot see their
/// keys.
pub fn hidden_slots(cx: &Context) -> SlotSet {
    let served_by = cx.table.served_by();
    let arriving = slots_of(&cx.table.open().arriving);
    arriving.iter().filter(|slot| cx.table.owner_id(*slot) != Some(served_by)).collect()
}

/// On a replica: applies an import event from its primary.
pub(super) fn apply_import_event(parts: &mut Parts<'_>, record: ImportEvent) {
    let Parts { cx, by_epoch, .. } = parts;
    let Some(primary) = cx.table.me().primary else { return };
    match record {
        ImportEvent::Establish { job, source, slots } => {
            let is_new = !cx.table.open().arriving.contains_key(&job);
            // Imports do not overlap, so there cannot be more of them than slots.
            let is_possible = !slots.is_empty() && cx.table.open().arriving.len() < Slot::COUNT;
            if is_new && is_possible && source != primary {
                open_slots::set_import(cx, job, ImportState { peer: source, slots, granted: None });
                cx.save();
            }
        }
        ImportEvent::Granted { job } => {
            let Some(import) = cx.table.open().arriving.get(&job).cloned() else { return };
            let granted = cx.table.get(import.peer).map(|node| node.config_epoch);
            open_slots::set_import(cx, job, ImportState { granted, ..import });
            cx.save();
        }
        ImportEvent::Finish { job, stage } => {
            // After a successful import, the primary's slot claim updates this replica.
            if stage != Stage::Success
                && let Some(import) = open_slots::remove_import(cx, job)
            {
                // A slot log has its own record of the imported keys.
                if !cx.keeps_slots_in_log() {
                    by_epoch.expect_deletion(cx, import.slots);
                }
                cx.save();
            }
        }
    }
}

/// Drops the keys of imports that have no running job: the job has ended, or this node knows it
/// only from its former primary or from before a restart.
pub(super) fn drop_orphans(cx: &mut Context, jobs: &Jobs, log: &mut ByLog) {
    let may_drop = cx.table.me().is_primary()
        && cx.dataset.is_loaded
        && !cx.persisted.is_taking_over()
        && !cx.table.open().arriving.is_empty();
    if !may_drop {
        return;
    }
    let orphans: Vec<JobId> =
        cx.table.open().arriving.keys().copied().filter(|id| !jobs.is_running(*id)).collect();
    for id in orphans {
        let Some(import) = open_slots::remove_import(cx, id) else { continue };
        if jobs.iter().all(|job| job.id != id) {
            log.expect_question(cx, import.peer); // a predecessor may have requested the slots
        }
        let me = cx.my_id();
        let others = import.slots.iter().filter(|slot| cx.table.owner_id(*slot) != Some(me));
        let others: Vec<Slot> = others.collect();
        if !others.is_empty() {
            info!(job = %id, "deleting the keys imported by a failed slot migration");
        }
        cx.drop_keys(others);
        cx.save();
    }
}
