//! INFO's Modules, Commandstats, Errorstats, Latencystats, Cluster and Keyspace sections.

use super::super::latency::counts_of;
use super::super::module;
use super::field::{Field, Lines, each, gauge};
use super::reading::Reading;
use super::rule::Rule;
use crate::commands::Registered;
use crate::commands::gateway::is_internal;
use crate::state::metrics::histogram::percentile;
use crate::state::metrics::shard::{Rows, padded};
use crate::state::metrics::stats::Counter;
use crate::state::{CommandStats, WorkerStats};

pub(super) const MODULES: &[Field] =
    &[each("module", "A module whose commands are built in: `ReJSON` and `bf`.", modules)];

pub(super) const COMMANDS: &[Field] =
    &[each("cmdstat_<command>", "A command's calls, time, rejections and failures.", commands)
        .cumulative()
        .with_subfields(&[("usec_per_call", Rule::Mean(&["calls"]))])];

pub(super) const ERRORS: &[Field] =
    &[each("errorstat_<code>", "The number of error replies with this code.", errors).cumulative()];

pub(super) const LATENCIES: &[Field] = &[each(
    "latency_percentiles_usec_<command>",
    "A command's latency in microseconds, at `latency-tracking-info-percentiles`.",
    latencies,
)
.cumulative()
.on_gateway(Rule::Max)];

pub(super) const CLUSTER: &[Field] = &[
    gauge("cluster_enabled", "The setting `cluster-enabled`.", |it| it.view.is_some().into())
        .on_gateway(Rule::Fixed("0")),
    each(
        "redpoll_oldest_release",
        "In a cluster: the oldest release that a node may run, such as `0.7`. Features that need \
         a later one on other nodes wait for it.",
        |lines, it| {
            if let Some(view) = &it.server.cluster {
                lines.put("redpoll_oldest_release", view.load().oldest_release);
            }
        },
    )
    .on_gateway(Rule::Omitted),
];

pub(super) const HOT_KEYS: &[Field] = &[each(
    "hotkeys-tracking-active",
    "Whether HOTKEYS is tracking. It is absent before HOTKEYS START and after HOTKEYS RESET.",
    |lines, it| {
        if it.server.hot_keys.latest().is_some() {
            lines.put("hotkeys-tracking-active", u8::from(it.server.hot_keys.is_running()));
        }
    },
)];

pub(super) const KEYSPACE: &[Field] = &[each(
    "db<n>",
    "The number of keys in a database, of those with a TTL (`expires`), and of hashes with \
     expiring fields (`subexpiry`). `avg_ttl` is the mean TTL in milliseconds, estimated from a \
     sample of the keys that have one, on a replica too, where Redis reports 0.",
    keyspace,
)
.with_subfields(&[("avg_ttl", Rule::Mean(&["expires"]))])];

/// The statistics of the threads that have run or rejected a command. The calling thread is always
/// included, because its command count is updated only after the current batch.
fn active_threads<'a>(reading: &Reading<'a>) -> Vec<&'a WorkerStats> {
    let all = reading.server.stats.workers().iter().enumerate();
    all.filter(|(lane, it)| *lane == reading.lane || it.commands.get() > 0 || it.errors.get() > 0)
        .map(|(_, stats)| stats)
        .collect()
}

/// One command's counters, summed over all threads.
pub(super) struct CommandTotals {
    pub command: &'static Registered,
    pub calls: u64,
    pub nanos: u64,
    pub rejected: u64,
    pub failed: u64,
}

/// The totals of the commands that have been called.
pub(super) fn command_totals(reading: &Reading<'_>) -> Vec<CommandTotals> {
    totals_of(&active_threads(reading), reading)
}

fn totals_of(workers: &[&WorkerStats], reading: &Reading<'_>) -> Vec<CommandTotals> {
    let totals = reading.table.all().iter().map(|command| {
        let sum = |counter: fn(&CommandStats) -> &Counter| {
            workers.iter().map(|it| counter(&it.by_command[command.index]).get()).sum::<u64>()
        };
        let calls = sum(|stats| &stats.calls);
        let nanos = sum(|stats| &stats.nanos);
        let rejected = sum(|stats| &stats.rejected);
        let failed = sum(|stats| &stats.failed);
        CommandTotals { command, calls, nanos, rejected, failed }
    });
    totals.filter(|it| it.calls + it.rejected + it.failed > 0).collect()
}

fn command_row(totals: CommandTotals) -> (String, Vec<u64>) {
    let CommandTotals { command, calls, nanos, rejected, failed } = totals;
    (command.spec.name.to_owned(), vec![calls, nanos, rejected, failed])
}

pub(super) fn command_rows(reading: &Reading<'_>) -> Rows {
    command_totals(reading).into_iter().map(command_row).collect()
}

/// The commands of this node's clients, without those between nodes or from the primary's stream.
pub(super) fn client_command_rows(reading: &Reading<'_>) -> Rows {
    let workers: Vec<_> = reading.server.client_stats().iter().collect();
    let rows = totals_of(&workers, reading).into_iter().map(command_row);
    rows.filter(|(name, _)| !is_internal(name.as_bytes())).collect()
}

fn commands(lines: &mut Lines, reading: &Reading<'_>) {
    let rows = reading.rows(|it| &it.commands, command_rows);
    for command in reading.table.all() {
        let Some(row) = rows.get(command.spec.name) else { continue };
        let [calls, nanos, rejected, failed] = padded(row);
        let micros = nanos / 1000;
        let mean = nanos as f64 / 1000.0 / calls.max(1) as f64;
        lines.put(
            &format!("cmdstat_{}", command.spec.name),
            format_args!(
                "calls={calls},usec={micros},usec_per_call={mean:.2},rejected_calls={rejected},\
                 failed_calls={failed}"
            ),
        );
    }
}

pub(super) fn error_rows(reading: &Reading<'_>) -> Rows {
    reading.server.stats.errors().into_iter().map(|(code, count)| (code, vec![count])).collect()
}

fn errors(lines: &mut Lines, reading: &Reading<'_>) {
    for (code, row) in reading.rows(|it| &it.errors, error_rows) {
        let [count] = padded(&row);
        lines.put(&format!("errorstat_{code}"), format_args!("count={count}"));
    }
}

fn modules(lines: &mut Lines, _: &Reading<'_>) {
    for (name, _) in module::MODULES {
        let rest = "api=1,filters=0,usedby=[],using=[],options=[]";
        lines.put("module", format!("name={name},ver={},{rest}", module::MODULE_VERSION));
    }
}

fn latencies(lines: &mut Lines, reading: &Reading<'_>) {
    let wanted = &reading.settings.latency_tracking_info_percentiles;
    let workers = active_threads(reading);
    let is_timed = |index| workers.iter().any(|it| it.has_latencies(index));
    for command in reading.table.all().iter().filter(|command| is_timed(command.index)) {
        let counts = counts_of(&reading.server.stats, command.index);
        if counts.iter().all(|&count| count == 0) {
            continue;
        }
        let percentiles = wanted.iter().map(|&percent| {
            let micros = percentile(&counts, percent) as f64 / 1000.0;
            format!("p{percent}={micros:.3}")
        });
        let percentiles: Vec<String> = percentiles.collect();
        lines
            .put(&format!("latency_percentiles_usec_{}", command.spec.name), percentiles.join(","));
    }
}

fn keyspace(lines: &mut Lines, reading: &Reading<'_>) {
    let keyspace = &reading.server.keyspace;
    for db in keyspace.database_numbers().filter(|&db| keyspace.is_allocated(db)) {
        let (keys, expires) = keyspace.visible_counts(db);
        if keys > 0 {
            let subexpiry = keyspace.visible_subexpiry(db);
            let ttl = keyspace.mean_ttl(db, reading.now).0;
            let counts =
                format!("keys={keys},expires={expires},avg_ttl={ttl},subexpiry={subexpiry}");
            lines.put(&format!("db{db}"), counts);
        }
    }
}
