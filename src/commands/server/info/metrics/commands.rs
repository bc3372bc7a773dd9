//! The metrics per command and per error code. Only the commands that have been called appear.

use std::sync::LazyLock;

use super::exposition::{Exposition, Kind};
use crate::commands::server::info::groups::{CommandTotals, command_totals};
use crate::commands::server::info::reading::Reading;
use crate::commands::server::latency::counts_of;
use crate::state::metrics::histogram::{BUCKETS, bucket_limit, percentile};

/// The number of histogram bounds. They are powers of four, from 1 microsecond to about 4 seconds.
const POWERS: u32 = 12;

static BOUNDS: LazyLock<Vec<String>> =
    LazyLock::new(|| (0..POWERS).map(|power| 4_u64.pow(power).to_string()).collect());

/// For each bucket of a recorded histogram, the exported bucket that includes it.
static COARSE: LazyLock<[usize; BUCKETS]> = LazyLock::new(|| {
    std::array::from_fn(|bucket| {
        (0..POWERS).take_while(|&power| 4_u64.pow(power) * 1000 < bucket_limit(bucket)).count()
    })
});

pub(super) fn write(out: &mut Exposition, reading: &Reading<'_>) {
    let called = command_totals(reading);
    let mut counter = |name, help, value: fn(&CommandTotals) -> u64| {
        let mut family = out.family(name, Kind::Counter, help);
        called.iter().for_each(|it| family.sample(&[("cmd", it.command.spec.name)], value(it)));
    };
    counter("commands_total", "Calls of a command.", |it| it.calls);
    counter("commands_rejected_calls_total", "Calls refused before they ran.", |it| it.rejected);
    counter("commands_failed_calls_total", "Calls that ran and failed.", |it| it.failed);
    let help = "Execution time of a command.";
    let mut family = out.family("commands_duration_seconds_total", Kind::Counter, help);
    for it in &called {
        family.sample(&[("cmd", it.command.spec.name)], (it.nanos / 1000) as f64 / 1e6);
    }
    write_latencies(out, reading, &called);
    let mut family = out.family("errors_total", Kind::Counter, "Error replies, by their code.");
    for (code, count) in reading.server.stats.errors() {
        family.sample(&[("err", &code)], count);
    }
}

fn write_latencies(out: &mut Exposition, reading: &Reading<'_>, called: &[CommandTotals]) {
    let wanted = &reading.settings.latency_tracking_info_percentiles;
    let mut quantiles: Vec<(f64, String)> = wanted.iter().map(|&it| (it, it.to_string())).collect();
    // The setting may repeat a percentile, which would be a duplicate series.
    quantiles.sort_by(|a, b| a.0.total_cmp(&b.0));
    quantiles.dedup();
    let mut histograms = Vec::with_capacity(called.len());
    let help = "Percentiles of a command's execution time since the start, in microseconds.";
    let mut family = out.family("latency_percentiles_usec", Kind::Summary, help);
    for it in called {
        let counts = counts_of(&reading.server.stats, it.command.index);
        let mut coarse = [0_u64; POWERS as usize + 1];
        counts.iter().zip(COARSE.iter()).for_each(|(count, &bucket)| coarse[bucket] += count);
        if coarse.iter().all(|&count| count == 0) {
            continue;
        }
        let name = it.command.spec.name;
        let micros = it.nanos / 1000;
        for (percent, quantile) in &quantiles {
            let micros = percentile(&counts, *percent) as f64 / 1000.0;
            family.sample(&[("cmd", name), ("quantile", quantile)], micros);
        }
        family.totals(&[("cmd", name)], micros, it.calls);
        histograms.push((name, coarse, micros));
    }
    let help = "Execution time of a command, in microseconds.";
    let mut family = out.family("commands_latencies_usec", Kind::Histogram, help);
    for (name, counts, micros) in histograms {
        family.histogram(&[("cmd", name)], &BOUNDS, &counts, micros);
    }
}
