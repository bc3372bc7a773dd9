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

mod command;
pub mod export;
pub mod grant;
pub mod import;
pub mod key_transfers;
mod report;
mod task;
#[cfg(test)]
mod tests;

pub use self::command::{Block, Command, Fields, SourceMessage};
pub use self::task::Tasks;
use super::context::Context;
use super::error::AdminError;
pub use super::error::JobError;
use super::failover::Lease;
use super::gossip::Bus;
pub use super::io::{
    ExportCommand, ExportEvent, ImportEvent, Order, PausedSlots, Progress, Route, Stage,
    TargetMessage, all_of,
};
use super::jobs::{Job, Jobs};
use super::ownership::ByLog;
use crate::base::JobId;
use crate::resp::Value;

/// Updates the jobs after a change of slot ownership or role. Must be called before the change
/// is published to the data plane.
pub fn review(cx: &mut Context, bus: &mut Bus, jobs: &mut Jobs, log: &mut ByLog) {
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

/// Periodic work: the timeouts of the running jobs.
pub fn tick(
    cx: &mut Context,
    bus: &mut Bus,
    jobs: &mut Jobs,
    log: &mut ByLog,
    lease: &Lease,
    tasks: &Tasks,
) {
    let running: Vec<(JobId, bool)> = jobs.running().map(|job| (job.id, job.is_import())).collect();
    for (id, is_import) in running {
        if is_import {
            import::tick(cx, jobs, log, tasks, id)
        } else {
            export::tick(cx, bus, jobs, log, lease, id)
        }
    }
}

/// Runs a migration subcommand.
///
/// # Errors
/// If the request is invalid in the node's current state.
pub fn run(
    cx: &mut Context,
    bus: &Bus,
    jobs: &mut Jobs,
    log: &mut ByLog,
    tasks: &mut Tasks,
    command: &Command,
) -> Result<Value, AdminError> {
    match command {
        Command::Migrate(blocks) => export::migrate_slots(cx, jobs, log, blocks),
        Command::Report => Ok(report::report_jobs(cx, jobs)),
        Command::Import(slots) => tasks.import_slots(cx, jobs, slots),
        Command::CancelImports(name) => Ok(tasks.cancel(cx, jobs, log, name.as_deref())),
        Command::ReportImports(name) => Ok(tasks.report(cx, jobs, name.as_deref())),
        Command::GiveUp(names) if log.has_release(names) => log.give_up_transfers(cx, jobs, names),
        Command::Cancel(names) | Command::GiveUp(names) => {
            export::cancel_jobs(cx, jobs, log, names)
        }
        Command::KeysCounted { slot, is_empty } => {
            log.on_keys_counted(cx, bus, jobs, *slot, *is_empty);
            Ok(Value::ok())
        }
        Command::Pause { jobs: names, on } => export::pause_jobs(cx, jobs, names, *on),
        Command::Establish { client, job, source, slots, ranges } => {
            let (slots, ranges) = (slots.clone(), ranges.clone());
            import::establish(cx, jobs, log, *client, (*job, *source), slots, ranges)
        }
        Command::FromSource { client, message } => {
            import::on_source_message(cx, jobs, log, tasks, *client, message.clone());
            Ok(Value::ok())
        }
        Command::Replicated(record) => {
            import::apply_import_event(cx, record.clone());
            Ok(Value::ok())
        }
        Command::Flushed => {
            let is_open =
                |job: &Job| !(job.is_logged || job.is_import() && job.stage == Stage::Granted);
            for id in jobs.ids(is_open) {
                log.end_job(cx, jobs, id, Stage::Failed, "Data was flushed");
            }
            Ok(Value::ok())
        }
    }
}

/// Handles an event from the connection of an export, or from a task's request for one.
pub fn on_event(
    cx: &mut Context,
    jobs: &mut Jobs,
    log: &mut ByLog,
    tasks: &mut Tasks,
    id: JobId,
    event: ExportEvent,
) {
    if !tasks.on_event(cx, id, &event) {
        export::on_event(cx, jobs, log, id, event);
    }
}
