//! Dispatch of the migration subcommands, and the reply of `CLUSTER GETSLOTMIGRATIONS`.

use super::{Command, Job, JobError, Side, Stage};
use crate::base::Millis;
use crate::cluster::admin::AdminError;
use crate::cluster::machine::Machine;
use crate::resp::Value;

impl Machine {
    /// Runs a migration subcommand.
    ///
    /// # Errors
    /// If the request is invalid in the node's current state.
    pub(in crate::cluster) fn run_migration(
        &mut self,
        command: &Command,
    ) -> Result<Value, AdminError> {
        match command {
            Command::Migrate(blocks) => self.migrate_slots(blocks),
            Command::Report => {
                let is_wanted = self.settings.replicas_to_ack > 0;
                let jobs = self.jobs.iter().map(|job| describe(job, self.now, is_wanted));
                Ok(Value::Array(jobs.collect()))
            }
            Command::Import(slots) => self.import_slots(slots),
            Command::CancelImports(name) => Ok(self.cancel_tasks(name.as_deref())),
            Command::ReportImports(name) => Ok(self.report_tasks(name.as_deref())),
            Command::Cancel(names) => self.cancel_jobs(names),
            Command::GiveUp(names) => self.give_up_transfers(names),
            Command::KeysCounted { slot, is_empty } => {
                self.on_keys_counted(*slot, *is_empty);
                Ok(Value::ok())
            }
            Command::Pause { jobs, on } => self.pause_jobs(jobs, *on),
            Command::Establish { client, job, source, slots, ranges } => {
                self.establish(*client, (*job, *source), slots.clone(), ranges.clone())
            }
            Command::FromSource { client, message } => {
                self.on_source_message(*client, message.clone());
                Ok(Value::ok())
            }
            Command::Replicated(record) => {
                self.apply_import_event(record.clone());
                Ok(Value::ok())
            }
            Command::Flushed => {
                let is_open =
                    |job: &&Job| !(job.is_logged || job.is_import() && job.stage == Stage::Granted);
                let running: Vec<_> =
                    self.jobs.running().filter(is_open).map(|job| job.id).collect();
                for id in running {
                    self.end_job(id, Stage::Failed, "Data was flushed");
                }
                Ok(Value::ok())
            }
        }
    }

    /// Fails if an atomic migration is running, during which SETSLOT is not allowed.
    pub(in crate::cluster) fn no_job_runs(&self) -> Result<(), JobError> {
        match self.jobs.running().next() {
            None => Ok(()),
            Some(job) if job.is_import() => Err(JobError::ImportInProgress),
            Some(_) => Err(JobError::ExportInProgress),
        }
    }
}

/// A job as GETSLOTMIGRATIONS shows it: Valkey's fields in Valkey's order, then redpoll's own.
fn describe(job: &Job, now: Millis, wants_guarantee: bool) -> Value {
    let text = |text: &str| Value::bulk(text.as_bytes());
    let number = |number: u64| Value::Int(i64::try_from(number).unwrap_or(i64::MAX));
    let seconds = |at: Millis| number(at.0 / 1000);
    let ranges: Vec<String> =
        job.ranges.iter().map(|(first, last)| format!("{first}-{last}")).collect();
    let operation = if job.side == Side::Export { "EXPORT" } else { "IMPORT" };
    let progress = &job.progress;
    let left = progress.bytes_total.saturating_sub(progress.bytes_done);
    let seconds_left = match (job.stage.is_over(), progress.bytes_per_second) {
        (true, _) => 0,
        (false, 0) => -1,
        (false, rate) => i64::try_from(left.div_ceil(rate)).unwrap_or(i64::MAX),
    };
    let is_held = matches!(job.stage, super::Stage::Paused | super::Stage::Granted);
    let pause = if is_held { job.write_pause + now.since(job.since) } else { job.write_pause };
    let fields = [
        ("name", text(&job.id.to_string())),
        ("operation", text(operation)),
        ("slot_ranges", text(&ranges.join(" "))),
        ("target_node", text(&job.target.to_string())),
        ("source_node", text(&job.source.to_string())),
        ("create_time", seconds(job.created)),
        ("last_update_time", seconds(job.since)),
        ("last_ack_time", seconds(job.last_received)),
        ("state", text(job.stage.name())),
        ("message", text(&job.message)),
        ("cow_size", Value::Int(0)),
        ("remaining_repl_size", number(progress.bytes_behind)),
        ("halted", Value::Int(i64::from(job.is_paused))),
        ("keys_done", number(progress.keys_done)),
        ("keys_total", number(progress.keys_total)),
        ("bytes_done", number(progress.bytes_done)),
        ("bytes_total", number(progress.bytes_total)),
        ("bytes_per_second", number(progress.bytes_per_second)),
        ("seconds_left", Value::Int(seconds_left)),
        ("write_pause_ms", number(pause.0)),
    ];
    let outside = ("outside_guarantee", Value::Int(i64::from(job.is_outside_guarantee)));
    let fields = fields.into_iter().chain(wants_guarantee.then_some(outside));
    Value::Map(fields.map(|(name, value)| (text(name), value)).collect())
}
