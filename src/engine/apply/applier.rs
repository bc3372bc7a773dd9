//! Execution of a round's writes on one thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::round::{Item, PARTITIONS, Round};
use crate::commands::{CommandRecorder, Ctx, Effects, ReadyKeys, admission};
use crate::engine::command_stats;
use crate::engine::plan::{Batch, Step, prefetch_elements};
use crate::engine::stage::{self, Caller, Locks, Needs};
use crate::engine::worker::Worker;
use crate::keyspace::Key;
use crate::resp::{Encoder, Proto};
use crate::state::metrics::running;
use crate::state::{Client, ClientFlags, ClientShared, Server};

/// The maximum number of writes in a batch.
const WRITES_MAX: usize = 64;

/// A round that is being applied, with the state that its threads share.
pub(super) struct Job {
    pub round: Round,
    /// A bit for each partition that a thread has taken.
    taken: AtomicU32,
    /// The number of partitions that are not finished.
    unfinished: AtomicUsize,
    /// The first request that this node could not run, or `u32::MAX`.
    unsupported: AtomicU32,
    /// A write has failed, and the replica needs a full sync.
    has_diverged: AtomicBool,
    /// The changed keys on which clients are blocked.
    pub ready: Mutex<ReadyKeys>,
}

impl Job {
    pub(super) fn new(round: Round) -> Job {
        Job {
            round,
            taken: AtomicU32::new(0),
            unfinished: AtomicUsize::new(PARTITIONS),
            unsupported: AtomicU32::new(u32::MAX),
            has_diverged: AtomicBool::new(false),
            ready: Mutex::default(),
        }
    }

    pub(super) fn are_partitions_finished(&self) -> bool {
        self.unfinished.load(Ordering::Acquire) == 0
    }

    /// The number of the first request that was not applied, if there is one.
    pub(super) fn first_unapplied(&self) -> Option<usize> {
        let index = self.unsupported.load(Ordering::Relaxed);
        (index != u32::MAX).then_some(index as usize)
    }

    pub(super) fn has_failed(&self) -> bool {
        self.has_diverged.load(Ordering::Relaxed) || self.first_unapplied().is_some()
    }
}

/// One thread's stand-in for the session of the primary link.
pub(super) struct Applier {
    client: Client,
    out: Encoder,
    tickets: u64,
}

impl Applier {
    pub(super) fn new(link: Arc<ClientShared>) -> Applier {
        Applier { client: Client::new(link, true), out: Encoder::new(Proto::Resp2), tickets: 0 }
    }

    /// Applies the partitions that no other thread has taken, trying them in the given order. A
    /// thread that keeps its order finds the same slots in its CPU cache.
    pub(super) fn take_partitions(
        &mut self,
        worker: &mut Worker,
        job: &Job,
        order: impl Iterator<Item = usize>,
    ) {
        for number in order {
            if job.taken.fetch_or(1 << number, Ordering::AcqRel) & (1 << number) == 0 {
                self.apply(worker, job, &job.round.partitions[number]);
                job.unfinished.fetch_sub(1, Ordering::Release);
            }
        }
    }

    /// Applies `items` in order, up to the first request of the round that is not supported.
    pub(super) fn apply(&mut self, worker: &mut Worker, job: &Job, items: &[Item]) {
        let by_database = items.chunk_by(|one, next| one.db == next.db);
        for batch in by_database.flat_map(|items| items.chunks(WRITES_MAX)) {
            let end = job.unsupported.load(Ordering::Relaxed);
            match &batch[..batch.partition_point(|item| item.index < end)] {
                [] => return,
                batch => self.run_batch(worker, job, batch),
            }
        }
    }

    /// Runs writes to one database under one set of slot locks.
    fn run_batch(&mut self, worker: &mut Worker, job: &Job, items: &[Item]) {
        let Applier { client, out, tickets } = self;
        client.db = items[0].db;
        let (_, refs) = worker.lend();
        let stage::WorkerRefs { lane, server, settings, clock, .. } = refs;
        let mut batch = Batch::default();
        job.round.prefetch(items);
        items.iter().for_each(|item| add(&mut batch, server, &job.round, item));
        let Batch { steps, keys, has_elements, .. } = &mut batch;
        let effects = &mut Effects::default();
        let caller = Caller { client, out, tickets, execution: None, effects };
        let locks = Locks { keys, needs: &Needs::default(), ticket: None };
        let entered = stage::enter(refs, caller, locks, |cx, keys| {
            if *has_elements {
                prefetch_elements(steps, keys, &cx.db);
            }
            (run_steps(cx, steps, keys), cx.now, cx.began)
        });
        // No slot is reserved during a round. If one were, the writes would count as unsupported.
        let applied = entered.as_ref().map_or(0, |(applied, ..)| *applied);
        if let Some(first) = items.get(applied) {
            job.unsupported.fetch_min(first.index, Ordering::Relaxed);
        }
        if client.flags.contains(ClientFlags::CLOSE_AFTER_REPLY) {
            job.has_diverged.store(true, Ordering::Relaxed);
        }
        if !effects.ready.is_empty() {
            job.ready.lock().extend(std::mem::take(&mut effects.ready));
        }
        out.clear();
        if let Ok((_, now, began)) = entered {
            let elapsed = clock.read().saturating_duration_since(began);
            let stats = server.stats.worker(lane);
            let client = &*client.shared;
            let clock_offset = clock.offset();
            let recorder = CommandRecorder { server, settings, stats, now, clock_offset, client };
            command_stats::record_batch(&recorder, &steps[..applied], elapsed, true);
            record_slots(&recorder, &job.round, items, &batch, elapsed);
        }
    }
}

/// Adds a write and its keys to a batch.
#[inline]
fn add<'a>(batch: &mut Batch<'a>, server: &Server, round: &'a Round, item: &Item) {
    let command = item.command;
    let request = round.request(item);
    let first_key = batch.keys.len();
    match item.slot {
        Some(slot) => {
            let key = request.arg(1);
            batch.keys.push(Key::new(key, server.keyspace.hash(key), slot));
        }
        None => admission::add_keys(command, request, &server.keyspace, &mut batch.keys),
    }
    batch.has_elements |= command.element.is_some();
    batch.steps.push(Step {
        request,
        command: Some(command),
        flags: command.flags,
        first_key,
        routed_end: batch.keys.len(),
        end_key: batch.keys.len(),
        queued: false,
        called: true,
        reply_len: 0,
        refusal: None,
    });
}

/// Runs the steps up to the first one that this node does not support. Returns their number.
#[inline]
fn run_steps(cx: &mut Ctx<'_>, steps: &[Step<'_>], keys: &[Key<'_>]) -> usize {
    let mark = cx.out.mark();
    for (index, step) in steps.iter().enumerate() {
        let Some(command) = step.command else { return index };
        let keys = &keys[step.first_key..step.end_key];
        running::record(command.index, cx.client.shared.id);
        cx.effects.calls += 1;
        if let Err(error) = cx.call(command, step.request, keys) {
            cx.count_error(&error);
            if cx.effects.unsupported {
                return index;
            }
        }
        cx.out.rewind(mark);
    }
    steps.len()
}

/// Records per-slot execution time and traffic, in cluster mode.
fn record_slots(
    recorder: &CommandRecorder<'_>,
    round: &Round,
    items: &[Item],
    batch: &Batch<'_>,
    elapsed: Duration,
) {
    if recorder.server.cluster.is_none() {
        return;
    }
    let nanos = elapsed.as_nanos() as u64 / items.len() as u64;
    for (item, step) in items.iter().zip(&batch.steps) {
        // A table for each apply thread would take memory, and they work on different slots.
        let slot = recorder.server.stats.shared_by_slot.of(batch.keys[step.first_key].slot);
        slot.nanos.add_shared(nanos);
        slot.bytes_in.add_shared(round.wire_len(item));
    }
}
