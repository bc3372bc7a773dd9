//! Batch execution. A batch is a run of consecutive requests of one connection that execute under
//! one set of locks.
//!
//! 1. Planning ([`super::plan`]) looks up commands and keys. It stops before a request that must
//!    run alone.
//! 2. Locking ([`super::stage`]) takes the slot locks in ascending order and prefetches.
//! 3. The requests run in the client's order ([`steps`]).
//! 4. The engine records statistics and sets what the connection waits for next.
//!
//! Batching never reorders requests. Whatever its size, a batch costs one acquisition of the
//! keyspace lock, one lock per slot and two clock readings.

mod logins;
mod maxmemory;
mod postpone;
mod steps;
mod value_size;

use steps::BatchOutcome;

use super::command_stats::{self, DeferredCommand};
use super::plan::{Batch, PlanContext, prefetch_elements, take_execution};
use super::serve;
use super::session::Session;
use super::stage::{self, Caller, Locks};
use super::wait::{DeferredReplies, Outcome, Wait};
use super::worker::Worker;
use crate::commands::{CommandRecorder, Effects, ReadyKeys, Registered, Retry, reply_limit};
use crate::spec::CmdError;
use crate::state::clients::transaction::Execution;
use crate::state::{Client, ClientFlags, Server};

/// Runs the next batch of the session's parsed requests. Returns the number of requests consumed.
pub(super) fn run(session: &mut Session, worker: &mut Worker) -> usize {
    if !session.client.is_authorized() && !logins::may_continue(session, worker) {
        return 0;
    }
    let mut options = RetryOptions::default();
    loop {
        match run_once(session, worker, &options) {
            Ok(taken) => return taken,
            Err(Retry::Alone) => options.one_by_one = true,
            Err(Retry::Exclusive) => options.exclusive = true,
            Err(Retry::Offload { work }) => {
                postpone::offload(session, &worker.server, work);
                return 1;
            }
            // Retry with the first request only: perhaps only a later one needs the reserved slots.
            Err(Retry::After(_)) if !options.one_by_one => options.one_by_one = true,
            Err(Retry::After(reservation)) => {
                let refusal = postpone::wait(session, worker, &reservation);
                if refusal.is_none() {
                    return 0;
                }
                options = RetryOptions { exclusive: false, one_by_one: true, refusal };
            }
        }
    }
}

/// Options for retrying a batch that could not run.
#[derive(Default)]
struct RetryOptions {
    /// Take the keyspace lock exclusively.
    exclusive: bool,
    /// Run only the first request.
    one_by_one: bool,
    /// Reply to the first request with this error instead of running it.
    refusal: Option<CmdError>,
}

impl RetryOptions {
    #[inline]
    fn apply(&self, group: &mut Batch<'_>) {
        group.exclusive |= self.exclusive;
        if self.one_by_one {
            group.keep_first();
        }
        if let Some(error) = &self.refusal {
            group.refuse(error.clone());
        }
    }
}

/// Makes one attempt for [`run`] with the given options. The batch is built and dropped in place,
/// because moving it would copy ten kilobytes.
///
/// # Errors
/// Returns how to retry if the first request cannot run with these options. The attempt has then
/// had no effect.
fn run_once(
    session: &mut Session,
    worker: &mut Worker,
    options: &RetryOptions,
) -> Result<usize, Retry> {
    let Session { client, requests, out, tickets, pending_stream, deferred_command, .. } = session;
    let execution = take_execution(client, requests, worker.table);
    let (driver, mut refs) = worker.lend();
    let stage::WorkerRefs { lane, server, table, settings, clock, .. } = refs;
    let effects = &mut Effects::default();
    let outcome = {
        let mut group = Batch::default();
        let context = PlanContext { server, table, settings, execution: execution.as_ref() };
        group.plan(context, client, requests);
        if group.hostile {
            close_hostile(client);
        }
        if group.steps.is_empty() {
            return Ok(0);
        }
        options.apply(&mut group);
        let allowance = group.enforce_maxmemory(client, out, driver, &mut refs);

        let Batch { steps, keys, exclusive, has_elements, .. } = &mut group;
        let caller = Caller { client, out, tickets, execution: execution.as_ref(), effects };
        let locks = Locks { keys, exclusive: *exclusive };
        let entered = stage::enter(refs, caller, locks, |cx, keys| {
            if *has_elements {
                prefetch_elements(steps, keys, &cx.db);
            }
            let ran = steps::run(cx, steps, keys, clock, allowance);
            if let Some(stream) = pending_stream {
                stream.record(requests, ran.taken, cx);
            }
            ran
        });

        let outcome = entered.map_err(Retry::After);
        let outcome = outcome.and_then(|ran| effects.retry.map_or(Ok(ran), Err));
        if let Ok(ran) = &outcome
            && ran.taken > 0
        {
            let elapsed = clock.read().saturating_duration_since(ran.began);
            *deferred_command =
                effects.awaiting.and_then(|_| DeferredCommand::of(&steps[0], ran.began));
            let (stats, client) = (server.stats.worker(lane), &*client.shared);
            let account = CommandRecorder { server, settings, stats, now: ran.now, client };
            let is_answered = ran.blocked.is_none() && deferred_command.is_none();
            command_stats::record_batch(&account, &steps[..ran.taken], elapsed, is_answered);
            command_stats::record_slots(&account, steps, keys, elapsed, (requests, &execution));
        }
        outcome
    };
    match outcome {
        Ok(ran) => Ok(conclude(session, worker, execution, ran, effects)),
        Err(retry) => Err(abandon(session, execution, retry)),
    }
}

/// Restores the session after an attempt that must be retried. Returns `retry`.
fn abandon(session: &mut Session, execution: Option<Execution>, retry: Retry) -> Retry {
    restore_transaction(&mut session.client, execution);
    session.out.set_limit(usize::MAX);
    retry
}

/// Finishes a batch and serves the blocked clients whose keys it made ready. Returns the number of
/// requests consumed.
#[inline]
fn conclude(
    session: &mut Session,
    worker: &mut Worker,
    execution: Option<Execution>,
    ran: BatchOutcome,
    effects: &mut Effects,
) -> usize {
    let (taken, view, began) = (ran.taken, ran.view, ran.began);
    // Pushes and deferred replies are checked against the limit when they are sent.
    session.out.set_limit(usize::MAX);
    if session.out.is_over_limit() {
        reply_limit::record_excess(&worker.server, &session.client.shared);
        session.killed = true;
    }
    let ready = settle(session, &worker.server, execution, ran, effects);
    if view.is_some_and(|seen| worker.view_has_changed(seen)) {
        session.view_changed(&worker.server);
    }
    if !ready.is_empty() {
        serve::separately(worker, ready);
    }
    if !session.client.is_trusted() {
        worker.assist_expiry(began);
    }
    taken
}

/// Advances the session past the executed requests and sets what it waits for next. Returns the
/// ready keys whose blocked clients could not be served under the batch's locks.
#[inline]
fn settle(
    session: &mut Session,
    server: &Server,
    execution: Option<Execution>,
    ran: BatchOutcome,
    effects: &mut Effects,
) -> ReadyKeys {
    if ran.taken == 0 {
        postpone(session, execution, ran.paused);
        return std::mem::take(&mut effects.ready);
    }
    session.requests.advance(ran.taken);
    if let Some(execution) = execution {
        server.watches.remove(&execution.watching);
    }
    session.client.logged_to = session.client.logged_to.and(effects.logged_to);
    session.placeholders.open(&effects.deferred_positions, &mut session.out);
    session.muted = effects.muted;
    let replies = ran.replies;
    session.deferred_replies =
        ran.need.and(effects.logged_to).map(|position| DeferredReplies { position, replies });
    if let Some(wait) = ran.blocked {
        session.wait_for(Wait::Keys(wait));
    } else if let Some(ticket) = effects.awaiting.or(session.placeholders.first()) {
        session.wait_for(Wait::Reply(ticket));
    } else if let Some(wanted) = effects.durability_request.take() {
        let outcome = Outcome::Report(wanted.report);
        session.wait_for_durability(server, wanted.need, wanted.deadline, outcome);
    }
    std::mem::take(&mut effects.ready)
}

/// Closes a connection that sent an HTTP request, which suggests a cross-protocol attack.
#[cold]
fn close_hostile(client: &mut Client) {
    let id = client.shared.id;
    tracing::warn!(client = id, "possible cross-protocol attack: client closed");
    client.set(ClientFlags::CLOSE_AFTER_REPLY, true);
}

/// Postpones the connection's next command until the pause ends, and restores its transaction.
#[cold]
fn postpone(
    session: &mut Session,
    execution: Option<Execution>,
    command: Option<&'static Registered>,
) {
    let client = &mut session.client;
    if let Some(command) = command {
        client.shared.record_command(command.index);
    }
    restore_transaction(client, execution);
    client.set(ClientFlags::POSTPONED, true);
    session.wait_for(Wait::Pause);
}

/// Returns a transaction to the connection after EXEC could not run it.
#[cold]
fn restore_transaction(client: &mut Client, execution: Option<Execution>) {
    if let Some(Execution { transaction, watching }) = execution {
        client.set(ClientFlags::MULTI, true);
        (client.transaction, client.watching) = (transaction, watching);
        client.publish_queue();
    }
}
