//! The reply of `CLUSTER GETSLOTMIGRATIONS`.

use crate::base::Millis;
use crate::cluster::context::Context;
use crate::cluster::io::Stage;
use crate::cluster::jobs::{Job, Jobs, Side};
use crate::cluster::topology::nodes_conf::join_ranges;
use crate::resp::Value;

/// A job as GETSLOTMIGRATIONS shows it: Valkey's fields in Valkey's order, then redpoll's own.
fn describe(job: &Job, now: Millis, wants_guarantee: bool) -> Value {
    let text = |text: &str| Value::bulk(text.as_bytes());
    let number = |number: u64| Value::Int(i64::try_from(number).unwrap_or(i64::MAX));
    let seconds = |at: Millis| number(at.0 / 1000);
    let operation = if job.side == Side::Export { "EXPORT" } else { "IMPORT" };
    let progress = &job.progress;
    let left = progress.bytes_total.saturating_sub(progress.bytes_done);
    let seconds_left = match (job.stage.is_over(), progress.bytes_per_second) {
        (true, _) => 0,
        (false, 0) => -1,
        (false, rate) => i64::try_from(left.div_ceil(rate)).unwrap_or(i64::MAX),
    };
    let is_held = matches!(job.stage, Stage::Paused | Stage::Granted);
    let pause = if is_held { job.write_pause + now.since(job.since) } else { job.write_pause };
    let fields = [
        ("name", text(&job.id.to_string())),
        ("operation", text(operation)),
        ("slot_ranges", text(&join_ranges(&job.ranges, " "))),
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

pub(super) fn report_jobs(cx: &Context, jobs: &Jobs) -> Value {
    let is_wanted = cx.settings.deployment.acks > 0;
    Value::Array(jobs.iter().map(|job| describe(job, cx.now, is_wanted)).collect())
}
