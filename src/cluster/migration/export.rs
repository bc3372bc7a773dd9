//! The source side of a slot migration, up to the write pause. [`super::grant`] has the rest.

use tracing::warn;

use super::command::Block;
use super::{Parts, grant};
use crate::base::Places;
use crate::base::{JobId, NodeId, Slot, SlotSet};
use crate::cluster::context::Context;
use crate::cluster::database_moves::check_migration;
use crate::cluster::error::JobError;
use crate::cluster::io::{ExportCommand, ExportEvent, Order, Route, Stage, all_of};
use crate::cluster::jobs::{Job, Jobs, Side};
use crate::cluster::ownership::ByLog;
use crate::cluster::ownership::by_log::twins;

/// CLUSTER MIGRATESLOTS. Validates all blocks before it starts the first export.
pub(super) fn migrate_slots(parts: &mut Parts<'_>, blocks: &[Block]) -> Result<(), JobError> {
    let Parts { cx, jobs, .. } = parts;
    may_migrate(cx)?;
    let mut targets = Vec::with_capacity(blocks.len());
    let mut seen = SlotSet::empty();
    for block in blocks {
        check_block(cx, jobs, &block.slots)?;
        if block.slots.iter().any(|slot| seen.contains(slot)) {
            return Err(JobError::BlocksOverlap);
        }
        block.slots.iter().for_each(|slot| seen.insert(slot));
        targets.push(target_of(cx, &block.target)?);
    }
    for (block, target) in blocks.iter().zip(targets) {
        begin_export(cx, jobs, block, target);
    }
    Ok(())
}

/// Checks that this node can take part in an atomic slot migration now.
pub(super) fn may_migrate(cx: &Context) -> Result<(), JobError> {
    if cx.table.me().is_replica() {
        return Err(JobError::OnReplica);
    }
    if cx.settings.single_shard {
        return Err(JobError::SingleShard);
    }
    if cx.lacks_shard_votes() {
        return Err(JobError::NotLeader);
    }
    match (cx.table.open().importing.is_empty(), cx.table.open().migrating.is_empty()) {
        (false, _) => Err(JobError::ManuallyImported),
        (_, false) => Err(JobError::ManuallyMigrated),
        _ => Ok(()),
    }
}

/// The node that owns all of `slots`; `Ok(None)` if the set is empty. Fails at the first slot that
/// has no owner, with that slot, or that has a different owner, with `None`.
pub(super) fn one_owner(cx: &Context, slots: &SlotSet) -> Result<Option<NodeId>, Option<Slot>> {
    slots.iter().try_fold(None, |owner, slot| {
        let found = cx.table.owner_id(slot).ok_or(Some(slot))?;
        if owner.is_none_or(|owner| owner == found) { Ok(Some(found)) } else { Err(None) }
    })
}

fn check_block(cx: &Context, jobs: &Jobs, slots: &SlotSet) -> Result<(), JobError> {
    let error = |slot: Option<Slot>| slot.map_or(JobError::SeveralShards, JobError::NotServed);
    if one_owner(cx, slots).map_err(error)? != Some(cx.my_id()) {
        return Err(JobError::NotMine);
    }
    let unowned = cx.slot_state().and_then(|state| slots.without(&state.owned).iter().next());
    let moving = unowned.or_else(|| slots.iter().find(|slot| jobs.is_moving(*slot)));
    moving.map_or(Ok(()), |slot| Err(JobError::AlreadyMigrating(slot)))
}

fn target_of(cx: &Context, name: &str) -> Result<NodeId, JobError> {
    let id: NodeId = name.parse().map_err(|_| JobError::InvalidNode(name.to_owned()))?;
    cx.table.joined(id).ok_or_else(|| JobError::UnknownNode(name.to_owned()))?;
    if twins::is_twin(cx, id) {
        return Err(JobError::SameShardId);
    }
    if id != cx.my_id() {
        check_migration(cx, id)?;
    }
    if id == cx.my_id() { Err(JobError::ToMyself) } else { Ok(id) }
}

fn begin_export(cx: &mut Context, jobs: &mut Jobs, block: &Block, target: NodeId) {
    let id = block.name.unwrap_or_else(|| JobId::random(&mut cx.rng));
    let source = cx.my_id();
    let now = cx.now;
    let route = route_to(cx, target, block.ranges.clone()).expect("the target was validated");
    jobs.add(cx, Job::new(id, Side::Export, (source, target), block.ranges.clone(), now));
    cx.order(Order::Export(id, ExportCommand::Begin(Box::new(route))));
}

/// The route between this node and `other`, if that is a known node.
pub(super) fn route_to(cx: &Context, other: NodeId, ranges: Vec<(Slot, Slot)>) -> Option<Route> {
    let address = &cx.table.get(other)?.gossip.address;
    let (host, port) = (address.ip.clone(), address.client_port(cx.settings.tls_replication));
    let places = Places::of_slots(all_of(&ranges), cx.placement().whole());
    Some(Route { me: cx.my_id(), places, move_version: None, ranges, host, port })
}

/// Handles an event from the connection of an export, or from a task's request for one.
pub fn on_event(parts: &mut Parts<'_>, id: JobId, event: ExportEvent) {
    let Parts { cx, jobs, log, tasks, .. } = parts;
    if tasks.on_event(cx, id, &event) {
        return;
    }
    let now = cx.now;
    let Some(job) = jobs.get_mut(id) else { return };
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
            log.ask_soon(jobs, id);
        }
        _ if job.awaits_decision() => {}
        ExportEvent::Progress(progress) => job.progress = progress,
        ExportEvent::Reached(reached) => jobs.enter_stage(cx, id, reached),
        ExportEvent::WantsPause if stage == Stage::Replicating => {
            jobs.enter_stage(cx, id, Stage::WaitingToPause);
        }
        ExportEvent::NearlyCaughtUp if stage == Stage::WaitingToPause => pause_slots(cx, jobs, id),
        ExportEvent::WantsSlots if stage == Stage::Paused => grant::grant_slots(cx, jobs, log, id),
        ExportEvent::NearlyCaughtUp => {} // the job has left that stage
        ExportEvent::WantsPause | ExportEvent::WantsSlots => {
            log.fail_job(cx, jobs, id, "Unexpected state machine transition");
        }
        ExportEvent::Refused(_) if stage == Stage::TakingBack => {}
        ExportEvent::Refused(reason) => log.fail_job(cx, jobs, id, &reason),
        ExportEvent::Lost(_) if stage.is_granted() => {
            warn!(job = %id, "connection to migration target lost after the grant");
        }
        ExportEvent::Lost(reason) => log.fail_job(cx, jobs, id, &reason),
    }
}

/// Pauses writes to the slots, unless the export is paused or a manual failover is in progress.
/// The promoted replica would otherwise claim slots that have just been granted to the target.
fn pause_slots(cx: &mut Context, jobs: &mut Jobs, id: JobId) {
    if cx.is_stepping_down() || jobs.get_mut(id).is_some_and(|job| job.is_paused) {
        return;
    }
    jobs.enter_stage(cx, id, Stage::Paused);
    cx.order(Order::Export(id, ExportCommand::Drain));
}

pub(super) fn review(cx: &mut Context, jobs: &mut Jobs, log: &mut ByLog, id: JobId) {
    let me = cx.my_id();
    let Some(job) = jobs.get_mut(id) else { return };
    let slots = job.slots.clone();
    let target = job.target;
    let is_given = job.is_granted();
    if job.awaits_decision() {
        if cx.table.me().is_replica() {
            let message = "A failover occurred: the new primary completes or aborts the export";
            log.fail_job(cx, jobs, id, message);
        }
        return;
    }
    let owned_by = |owner: NodeId| slots.iter().all(|slot| cx.table.owner_id(slot) == Some(owner));
    if owned_by(me) && cx.table.me().is_primary() {
        return;
    }
    let owner = slots.iter().next().and_then(|slot| cx.table.owner_id(slot));
    let is_there = owner.is_some_and(|it| owned_by(it) && cx.table.is_in_shard_of(it, target));
    if is_given && is_there {
        log.end_job(cx, jobs, id, Stage::Success, "");
    } else {
        log.fail_job(cx, jobs, id, "Slots are no longer owned by myself");
    }
}

pub(super) fn tick(parts: &mut Parts<'_>, id: JobId) {
    let Parts { cx, bus, jobs, log, lease, .. } = parts;
    let now = cx.now;
    let settings = &cx.settings;
    let timeout = settings.job_timeout;
    let pause_max = settings.job_pause_max;
    let Some(job) = jobs.get_mut(id) else { return };
    let waited = now.since(job.since);
    let silent = now.since(job.last_received);
    match job.stage {
        _ if job.awaits_decision() => {}
        Stage::Granted | Stage::Unsettled => grant::tick(cx, bus, jobs, lease, id),
        Stage::TakingBack => {}
        Stage::Paused if waited > pause_max => {
            log.fail_job(cx, jobs, id, "Unpaused before failover completed");
        }
        _ if silent > timeout => {
            log.fail_job(cx, jobs, id, "Timed out after too long with no interaction");
        }
        _ => {}
    }
}

/// Cancels the named exports, or all if `names` is empty.
pub(super) fn cancel_jobs(parts: &mut Parts<'_>, names: &[String]) -> Result<(), JobError> {
    let Parts { cx, jobs, log, .. } = parts;
    for id in exports_named(jobs, names)? {
        if jobs.get_mut(id).is_some_and(|job| job.awaits_decision()) {
            log.ask_soon(jobs, id);
            continue;
        }
        match jobs.get_mut(id).map(|job| job.stage) {
            // The operator accepts the loss of any writes that the target has served.
            Some(Stage::Unsettled) => grant::take_back(cx, jobs, id),
            // The grant is about to be resolved by the normal rules.
            Some(Stage::Granted | Stage::TakingBack) | None => {}
            Some(_) => log.end_job(cx, jobs, id, Stage::Cancelled, ""),
        }
    }
    Ok(())
}

/// Pauses or resumes exports.
pub(super) fn pause(parts: &mut Parts<'_>, names: &[String], on: bool) -> Result<(), JobError> {
    let Parts { cx, jobs, .. } = parts;
    for id in exports_named(jobs, names)? {
        if let Some(job) = jobs.get_mut(id) {
            job.is_paused = on;
        }
        cx.order(Order::Export(id, ExportCommand::Pause(on)));
    }
    Ok(())
}

fn exports_named(jobs: &Jobs, names: &[String]) -> Result<Vec<JobId>, JobError> {
    let exports = || jobs.running().filter(|job| !job.is_import());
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
