//! Per-command statistics: execution time, the command logs and latency monitor events.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Ctx, Registered};
use crate::base::{ClockOffset, Millis};
use crate::config::Settings;
use crate::resp::RawRequest;
use crate::spec::{Flags, Properties};
use crate::state::metrics::slowlog::cluster_id;
use crate::state::metrics::slowlog::trim_args;
use crate::state::{ClientShared, Histogram, Server, SlowEntry, WorkerStats};

/// Records the statistics of the commands that one client runs.
pub struct CommandRecorder<'a> {
    pub server: &'a Server,
    pub settings: &'a Settings,
    pub stats: &'a WorkerStats,
    /// Unix time.
    pub now: Millis,
    pub clock_offset: ClockOffset,
    /// The connection that sent the command.
    pub client: &'a ClientShared,
}

impl Ctx<'_> {
    /// The statistics recorder for the current client.
    #[must_use]
    pub fn recorder(&self) -> CommandRecorder<'_> {
        CommandRecorder {
            server: self.server,
            settings: self.settings,
            stats: self.stats,
            now: self.now,
            clock_offset: self.clock_offset,
            client: &self.client.shared,
        }
    }
}

impl CommandRecorder<'_> {
    /// Records one command that was timed individually.
    pub fn command(&self, command: &Registered, request: RawRequest<'_>, took: Duration) {
        let nanos = took.as_nanos() as u64;
        self.time(command, nanos, 1);
        if self.is_slow(nanos) {
            self.log_slow(command, request, nanos);
        }
        if self.is_spike(nanos) {
            self.record_spike(command.flags.contains(Flags::FAST), nanos);
        }
    }

    /// Records `count` calls that took `nanos` each.
    #[inline]
    pub fn time(&self, command: &Registered, nanos: u64, count: u64) {
        let stats = &self.stats.by_command[command.index];
        stats.nanos.add(nanos * count);
        if self.settings.latency_tracking {
            let histogram = stats.latency.get_or_init(Histogram::default);
            histogram.record(nanos, count as u32);
        }
    }

    /// Whether this duration reaches the slow log's threshold.
    #[inline]
    #[must_use]
    pub fn is_slow(&self, nanos: u64) -> bool {
        u64::try_from(self.settings.slowlog_log_slower_than)
            .is_ok_and(|least| nanos / 1000 >= least)
    }

    /// Whether this duration reaches the latency monitor's threshold.
    #[inline]
    #[must_use]
    pub fn is_spike(&self, nanos: u64) -> bool {
        let least = self.settings.latency_monitor_threshold.0;
        least > 0 && nanos / 1_000_000 >= least
    }

    #[cold]
    pub fn record_spike(&self, fast: bool, nanos: u64) {
        let event = if fast { "fast-command" } else { "command" };
        self.server.latency.record(event, self.now.as_secs(), nanos / 1_000_000);
    }

    #[cold]
    pub fn log_slow(&self, command: &Registered, request: RawRequest<'_>, nanos: u64) {
        if command.flags.contains(Flags::SKIP_SLOWLOG)
            || command.spec.has(Properties::BETWEEN_NODES)
        {
            return;
        }
        let stats = &self.server.stats;
        let micros = nanos / 1000;
        stats.slow_commands.fetch_add(1, Ordering::Relaxed);
        stats.slow_micros_sum.fetch_add(micros, Ordering::Relaxed);
        stats.slow_micros_max.fetch_max(micros, Ordering::Relaxed);
        let entry = self.entry(command, request, micros);
        self.server.slowlog.add(entry, self.settings.slowlog_max_len as usize);
    }

    /// The minimum sizes at which COMMANDLOG records a request and a reply. A threshold of -1
    /// becomes a size that nothing reaches.
    #[inline]
    #[must_use]
    pub fn large_sizes(&self) -> (u64, u64) {
        let settings = self.settings;
        (
            settings.commandlog_request_larger_than as u64,
            settings.commandlog_reply_larger_than as u64,
        )
    }

    #[cold]
    pub fn log_large_request(&self, command: &Registered, request: RawRequest<'_>, bytes: u64) {
        if !command.flags.contains(Flags::SKIP_SLOWLOG) {
            let max_len = self.settings.commandlog_large_request_max_len as usize;
            self.server.large_requests.add(self.entry(command, request, bytes), max_len);
        }
    }

    #[cold]
    pub fn log_large_reply(&self, command: &Registered, request: RawRequest<'_>, bytes: u64) {
        if !command.flags.contains(Flags::SKIP_SLOWLOG) {
            let max_len = self.settings.commandlog_large_reply_max_len as usize;
            self.server.large_replies.add(self.entry(command, request, bytes), max_len);
        }
    }

    fn entry(&self, command: &Registered, request: RawRequest<'_>, amount: u64) -> SlowEntry {
        SlowEntry {
            id: 0,
            cluster_id: self.server.cluster.as_ref().map_or(0, |view| {
                let view = view.load();
                cluster_id(self.now, view.nodes.iter().filter(|it| it.id < view.my_id()).count())
            }),
            unix_seconds: self.now.as_secs(),
            micros: amount,
            args: trim_args(request.args(), &command.secrets_in(request), self.settings),
            peer: self.client.address().to_owned(),
            client_name: self.client.details.lock().name.to_vec(),
        }
    }
}
