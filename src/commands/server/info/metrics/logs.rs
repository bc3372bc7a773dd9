//! The metrics of the command logs and the latency monitor. They show no command's arguments.

use super::exposition::{Exposition, Kind};
use crate::state::Server;

pub(super) fn write(out: &mut Exposition, server: &Server) {
    out.gauge("slowlog_length", "Entries in the slow log.", server.slowlog.len());
    let (id, micros) = server.slowlog.newest(1).first().map_or((0, 0), |it| (it.id, it.micros));
    out.gauge("slowlog_last_id", "The ID of the slow log's newest entry.", id);
    let help = "Execution time of the slow log's newest entry.";
    out.gauge("last_slow_execution_duration_seconds", help, micros as f64 / 1e6);
    let logs = [
        ("commandlog_slow_length", &server.slowlog),
        ("commandlog_large_request_length", &server.large_requests),
        ("commandlog_large_reply_length", &server.large_replies),
    ];
    logs.iter().for_each(|(name, log)| out.gauge(name, "Entries in a command log.", log.len()));
    let events = server.latency.all();
    let latest = || events.iter().filter_map(|(name, it)| Some((*name, *it.samples.back()?)));
    let help = "Unix time of an event's latest latency spike.";
    let mut family = out.family("latency_spike_last", Kind::Gauge, help);
    latest().for_each(|(name, (at, _))| family.sample(&[("event_name", name)], at));
    let help = "Duration of an event's latest latency spike.";
    let mut family = out.family("latency_spike_duration_seconds", Kind::Gauge, help);
    for (name, (_, millis)) in latest() {
        family.sample(&[("event_name", name)], millis as f64 / 1e3);
    }
}
