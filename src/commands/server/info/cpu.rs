//! INFO's CPU section.

use std::sync::atomic::{AtomicU64, Ordering};

use super::field::{Field, Value, always, gauge};
use super::reading::Reading;
use super::rule::Rule;
use crate::state::WorkerStats;

pub(super) const FIELDS: &[Field] = &[
    gauge("used_cpu_sys", "System CPU seconds of the process.", |it| {
        Value::Seconds(it.server.read_memory(it.now).cpu_system_seconds)
    })
    .cumulative(),
    gauge("used_cpu_user", "User CPU seconds of the process.", |it| {
        Value::Seconds(it.server.read_memory(it.now).cpu_user_seconds)
    })
    .cumulative(),
    always("used_cpu_sys_children", "0.000000"),
    always("used_cpu_user_children", "0.000000"),
    gauge(
        "used_cpu_sys_main_thread",
        "System CPU seconds of the busiest worker. That worker saturates first. The value can be \
         a second old.",
        |it| busiest_worker(it, |worker| &worker.cpu_system_micros),
    )
    .cumulative()
    .on_gateway(Rule::Max),
    gauge(
        "used_cpu_user_main_thread",
        "User CPU seconds of the busiest worker. That worker saturates first. The value can be a \
         second old.",
        |it| busiest_worker(it, |worker| &worker.cpu_user_micros),
    )
    .cumulative()
    .on_gateway(Rule::Max),
];

/// The highest CPU time among the workers. It stands in for the time of Redis' main thread, and
/// shows how close a worker is to saturating its core. It only grows.
fn busiest_worker(reading: &Reading<'_>, micros: fn(&WorkerStats) -> &AtomicU64) -> Value {
    let times = reading.server.stats.workers().iter().map(|it| micros(it).load(Ordering::Relaxed));
    Value::Seconds(times.max().unwrap_or(0) as f64 / 1e6)
}
