//! Command statistics: calls, durations, and traffic by slot and key, recorded after each batch.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::plan::Step;
use super::requests::Requests;
use super::worker::Worker;
use crate::commands::Effects;
use crate::commands::{CommandRecorder, Registered};
use crate::keyspace::Key;
use crate::resp::OwnedRequest;
use crate::spec::{Flags, Properties};
use crate::state::clients::transaction::Execution;
use crate::state::metrics::hot_keys::Cost;
use crate::state::metrics::stats::Counter;
use crate::state::{BySlot, ClientFlags, ClientShared};

/// A command that waits for the control plane. Its duration is recorded when the reply arrives.
#[derive(Debug)]
pub(super) struct DeferredCommand {
    request: OwnedRequest,
    command: &'static Registered,
    started_at: Instant,
    /// The errors that the control plane has replied with. A transaction can get several.
    pub errors: Vec<String>,
}

impl DeferredCommand {
    /// Captures the request whose reply the connection is waiting for.
    pub(super) fn of(step: &Step<'_>, started_at: Instant) -> Option<Box<DeferredCommand>> {
        let request = step.request.into();
        let command = step.command?;
        Some(Box::new(DeferredCommand { request, command, started_at, errors: Vec::new() }))
    }

    /// Records the command's statistics, now that its reply has arrived.
    pub(super) fn record(&self, worker: &mut Worker, client: &ClientShared) {
        if is_own_query(client, self.command) {
            return;
        }
        let took = worker.clock.read() - self.started_at;
        worker.account(client).command(self.command, self.request.as_raw(), took);
        self.errors.iter().for_each(|error| worker.count_error(error));
    }
}

/// Bytes received from a client, and bytes sent to it in reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Traffic {
    bytes_in: u64,
    bytes_out: u64,
}

/// The traffic of a transaction before EXEC: MULTI, the queued commands and their replies.
fn of_transaction(execution: &Execution) -> Traffic {
    const MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";
    let mut traffic = Traffic { bytes_in: MULTI.len() as u64, bytes_out: b"+OK\r\n".len() as u64 };
    for queued in &execution.transaction.queued {
        let args: Vec<&[u8]> = queued.request.as_raw().args().collect();
        let digits = |number: usize| number.max(1).ilog10() as u64 + 1;
        let arg_bytes = |arg: &&[u8]| 5 + digits(arg.len()) + arg.len() as u64;
        traffic.bytes_in += 3 + digits(args.len()) + args.iter().map(arg_bytes).sum::<u64>();
        traffic.bytes_out += b"+QUEUED\r\n".len() as u64;
    }
    traffic
}

/// Records the traffic of the requests that a batch has run or queued.
#[inline]
pub(super) fn record_traffic(
    account: &CommandRecorder<'_>,
    lane: usize,
    steps: &[Step<'_>],
    keys: &[Key<'_>],
    elapsed: Duration,
    sources: (&Requests, &Option<Execution>),
) {
    record_slots(account, steps, keys, elapsed, sources);
    record_sizes(account, steps, sources.0);
    let is_client = || !account.client.flags().contains(ClientFlags::PRIMARY);
    if account.server.hot_keys.is_running() && is_client() {
        record_hot_keys((account, lane), steps, keys, elapsed, sources);
    }
}

/// Records per-slot execution time and traffic. Does nothing outside cluster mode.
#[inline]
fn record_slots(
    account: &CommandRecorder<'_>,
    steps: &[Step<'_>],
    keys: &[Key<'_>],
    elapsed: Duration,
    (requests, execution): (&Requests, &Option<Execution>),
) {
    if account.server.cluster.is_none() {
        return;
    }
    let called = steps.iter().filter(|step| step.called).count();
    let nanos = elapsed.as_nanos() as u64 / called.max(1) as u64;
    let before = execution.as_ref().map(of_transaction).unwrap_or_default();
    let CommandRecorder { server, settings, stats, .. } = account;
    let is_shared = BySlot::should_share(server.identity.worker_threads, settings.maxmemory);
    let table = if is_shared { &server.stats.shared_by_slot } else { &stats.by_slot };
    let add = |counter: &Counter, amount| match is_shared {
        true => counter.add_shared(amount),
        false => counter.add(amount),
    };
    for (index, step) in steps.iter().enumerate().filter(|(_, step)| step.called) {
        let Some(key) = keys[..step.routed_end].get(step.first_key) else { continue };
        let slot = table.of(key.slot);
        add(&slot.nanos, nanos);
        add(&slot.bytes_in, requests.wire_len_of(index) + before.bytes_in);
        add(&slot.bytes_out, u64::from(step.reply_len) + before.bytes_out);
    }
}

/// Records the large requests and replies of a batch. EXEC records the replies of its commands. A
/// step that was not reached has no reply.
#[inline]
fn record_sizes(account: &CommandRecorder<'_>, steps: &[Step<'_>], requests: &Requests) {
    let (large_request, large_reply) = account.large_sizes();
    for (index, step) in steps.iter().enumerate() {
        let request_len = requests.wire_len_of(index);
        let reply_len = u64::from(step.reply_len);
        if request_len < large_request && reply_len < large_reply {
            continue;
        }
        let Some(command) = step.command else { continue };
        if request_len >= large_request && (step.called || (step.queued && reply_len > 0)) {
            account.log_large_request(command, step.request, request_len);
        }
        if reply_len >= large_reply && step.called {
            account.log_large_reply(command, step.request, reply_len);
        }
    }
}

/// Records the costs of a batch's keys for HOTKEYS.
#[cold]
fn record_hot_keys(
    (account, lane): (&CommandRecorder<'_>, usize),
    steps: &[Step<'_>],
    keys: &[Key<'_>],
    elapsed: Duration,
    (requests, execution): (&Requests, &Option<Execution>),
) {
    let latest = account.server.hot_keys.latest();
    let Some(run) = latest.as_deref() else { return };
    let called = steps.iter().filter(|step| step.called).count();
    let nanos = elapsed.as_nanos() as u64 / called.max(1) as u64;
    let before = execution.as_ref().map(of_transaction).unwrap_or_default();
    let mut recorder = run.recorder(lane);
    for (index, step) in steps.iter().enumerate().filter(|(_, step)| step.called) {
        let own = requests.wire_len_of(index) + u64::from(step.reply_len);
        let bytes = own + before.bytes_in + before.bytes_out;
        recorder.record(&keys[step.first_key..step.routed_end], Cost { nanos, bytes });
    }
}

/// Whether a command without keys is a query of the overview or of another node's autopilot. The
/// statistics omit these, which would otherwise be all that they show of an idle node.
fn is_own_query(client: &ClientShared, command: &Registered) -> bool {
    // Only the gateway's statistics omit the commands that no other client can send.
    let is_peers = client.is_peer() && !command.spec.has(Properties::BETWEEN_NODES);
    (client.is_overview() || is_peers)
        && !command.flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE)
}

/// Counts a batch without keys as internal if it is. Returns whether that is all there is to
/// record.
#[inline]
pub(super) fn record_if_internal(
    account: &CommandRecorder<'_>,
    steps: &[Step<'_>],
    effects: &Effects,
) -> bool {
    let client = account.client;
    if !(client.is_overview() || client.is_peer()) {
        return false;
    }
    let is_omitted =
        steps.iter().filter_map(|step| step.command).all(|it| is_own_query(client, it));
    if is_omitted || client.is_peer() {
        account.stats.internal_commands.add(effects.calls);
    }
    if is_omitted {
        client.last_active.store(account.clock_offset.monotonic(account.now).0, Ordering::Relaxed);
    }
    is_omitted
}

/// Records the calls of a batch and their duration. The duration of a command whose reply is
/// deferred is recorded later, when it is known.
pub(super) fn record_batch(
    account: &CommandRecorder<'_>,
    steps: &[Step<'_>],
    elapsed: Duration,
    is_answered: bool,
) {
    let nanos = elapsed.as_nanos() as u64 / steps.len().max(1) as u64;
    // Runs of the same command are counted in one go: usually the whole batch is one.
    let mut rest =
        steps.iter().filter(|step| step.called).filter_map(|step| step.command).peekable();
    while let Some(command) = rest.next() {
        let mut count = 1;
        while rest.next_if(|next| next.index == command.index).is_some() {
            count += 1;
        }
        account.stats.by_command[command.index].calls.add(count);
        if is_answered {
            account.time(command, nanos, count);
        }
    }
    if let Some(command) = steps.last().and_then(|step| step.command) {
        account.client.record_command(command.index);
    }
    let ended = account.clock_offset.monotonic(account.now).0 + elapsed.as_millis() as u64;
    account.client.last_active.store(ended, Ordering::Relaxed);
    if is_answered && account.is_slow(nanos) {
        let called = steps.iter().filter(|step| step.called);
        for (command, request) in called.filter_map(|it| Some((it.command?, it.request))) {
            account.log_slow(command, request, nanos);
        }
    }
    if is_answered && account.is_spike(nanos) {
        let fast = steps.iter().filter_map(|step| step.command);
        let fast = fast.map(|command| command.flags).all(|flags| flags.contains(Flags::FAST));
        account.record_spike(fast, nanos);
    }
}
