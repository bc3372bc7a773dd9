//! Atomic slot migration: the protocol between source and target.
//!
//! The source sends a snapshot of the slots while it keeps serving them, then streams the writes
//! made since. When little is left to send, it pauses writes to the slots. The target receives the
//! rest, requests the slots and takes them in one step. Until then clients cannot see the keys on
//! the target. After any earlier failure, the target drops them and the source keeps serving.
//!
//! # Slot ownership
//! - The source transfers the slots with one message, the grant. It then serves no command for them
//!   until it knows the outcome: [`grant`] has the rules.
//! - The target claims the slots only if the grant arrives soon after its request, and if it
//!   persists the claim soon after that: see [`import`].
//! - The target's replicas receive the keys too, and record the job in an [`ImportState`]. A
//!   promoted replica claims the slots that were granted and drops the keys of the others.
//! - With the durability guarantee, the two shards' logs decide instead: see `ownership::by_log`.
//!
//! The control messages between the nodes are those of Valkey 9.

pub mod command;
pub(super) mod export;
pub(super) mod grant;
pub(super) mod import;
pub mod key_transfers;
mod report;
mod task;
#[cfg(test)]
mod tests;

pub(super) use self::command::read_slot;
pub use self::command::{Command, Fields};
pub(super) use self::task::Tasks;
use super::context::Context;
use super::error::AdminError;
pub use super::error::JobError;
use super::failover::Lease;
use super::frame::NodeFlags;
use super::gossip::Bus;
pub use super::io::{
    ExportCommand, ExportEvent, ImportEvent, Order, PausedSlots, Progress, Route, SourceMessage,
    Stage, TargetMessage, all_of,
};
use super::jobs::{Job, Jobs, Side};
use super::ownership::{ByEpoch, ByLog};
use crate::base::JobId;
use crate::resp::Value;

/// The components that the machine lends to a step of a migration.
pub(super) struct Parts<'a> {
    pub cx: &'a mut Context,
    pub bus: &'a mut Bus,
    pub jobs: &'a mut Jobs,
    pub by_epoch: &'a mut ByEpoch,
    pub log: &'a mut ByLog,
    pub tasks: &'a mut Tasks,
    pub lease: &'a Lease,
}

/// Updates the jobs after a change of slot ownership or role. Must be called before the change
/// is published to the data plane.
pub(super) fn review(parts: &mut Parts<'_>) {
    let Parts { cx, bus, jobs, log, .. } = parts;
    log.follow(cx, bus, jobs);
    let running: Vec<(JobId, bool)> = jobs.running().map(|job| (job.id, job.is_import())).collect();
    for (id, is_import) in running {
        if is_import {
            import::review(cx, jobs, log, id)
        } else {
            export::review(cx, jobs, log, id)
        }
    }
    import::drop_orphans(cx, jobs, log);
}

/// Whether a manual failover to one of this node's replicas may start: not while an export's grant
/// is unresolved. If it may, the jobs fail whose next step is the grant.
///
/// An import must fail before the log is paused. The replicas may already have its grant, and the
/// successor would claim the slots unless it also gets the failure.
pub(super) fn yield_to_manual_failover(cx: &mut Context, jobs: &mut Jobs, log: &mut ByLog) -> bool {
    if let Some(job) = jobs.given().next() {
        tracing::warn!(
            target_node = %job.target,
            "ignoring a manual failover until a migration's target has claimed the granted slots: \
             request it again"
        );
        return false;
    }
    for id in jobs.ids(|job| job.stage == Stage::Paused) {
        log.fail_job(cx, jobs, id, "A failover occurred during slot export");
    }
    for id in jobs.ids(|job| job.stage == Stage::Requested) {
        log.fail_job(cx, jobs, id, import::GRANT_IN_FAILOVER);
    }
    true
}

/// Periodic work: the timeouts of the running jobs.
pub(super) fn tick(parts: &mut Parts<'_>) {
    let running = Vec::from_iter(parts.jobs.running().map(|job| (job.id, job.is_import())));
    for (id, is_import) in running {
        if delays_giving_up(parts, id) {
            parts.log.fail_job(parts.cx, parts.jobs, id, "The other node has failed");
        } else if is_import {
            import::tick(parts, id);
        } else {
            export::tick(parts, id);
        }
    }
}

/// Whether a job still copies keys from or to a failing node, whose shard the autopilot may give up
/// only after the job has ended.
fn delays_giving_up(parts: &mut Parts<'_>, id: JobId) -> bool {
    let Parts { cx, jobs, .. } = parts;
    let has_failed = |id| cx.table.get(id).is_some_and(|node| node.has(NodeFlags::FAILING));
    let is_stuck = |job: &mut Job| {
        !job.stage.is_granted() && [job.source, job.target].into_iter().any(has_failed)
    };
    cx.settings.deployment.gives_up_shards() && jobs.get_mut(id).is_some_and(is_stuck)
}

/// Runs a migration subcommand.
///
/// # Errors
/// If the request is invalid in the node's current state.
pub(super) fn run(parts: &mut Parts<'_>, command: &Command) -> Result<Value, AdminError> {
    let Parts { cx, jobs, log, tasks, .. } = parts;
    match command {
        Command::Report => return Ok(report::report_jobs(cx, jobs)),
        Command::Import(slots) => return tasks.import_slots(cx, jobs, slots),
        Command::ReportImports(name) => return Ok(tasks.report(cx, jobs, name.as_deref())),
        Command::CancelImports(name) => {
            let cancelled = tasks.cancel(cx.now, name.as_deref());
            cancelled.iter().for_each(|id| log.fail_job(cx, jobs, *id, "Cancelled by an operator"));
            return Ok(Value::Int(cancelled.len() as i64));
        }
        Command::Migrate(blocks) => export::migrate_slots(parts, blocks)?,
        Command::GiveUp(names) if log.has_release(names) => log.give_up(cx, jobs, names)?,
        Command::Cancel(names) | Command::GiveUp(names) => export::cancel_jobs(parts, names)?,
        Command::KeysCounted { slot, is_empty } => log.on_keys_counted(cx, jobs, *slot, *is_empty),
        Command::Pause { jobs: names, on } => export::pause(parts, names, *on)?,
        Command::Establish { client, job, source, slots, ranges } => {
            let side = Side::Import { client: *client };
            let nodes = (*source, cx.my_id());
            let job = Job::new(*job, side, nodes, ranges.clone(), cx.now);
            import::establish(parts, job, slots.clone())?;
        }
        Command::FromSource { client, message } => {
            import::on_source_message(parts, *client, message.clone())
        }
        Command::Replicated(record) => import::apply_import_event(parts, record.clone()),
        Command::Flushed => {
            let is_open =
                |job: &Job| !(job.is_logged || job.is_import() && job.stage == Stage::Granted);
            for id in jobs.ids(is_open) {
                log.fail_job(cx, jobs, id, "Data was flushed");
            }
        }
    }
    Ok(Value::ok())
}
