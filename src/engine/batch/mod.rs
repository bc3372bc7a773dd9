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
mod pace;
mod postpone;
mod steps;
mod value_size;

use steps::BatchOutcome;

use super::clock::Clock;
use super::command_stats::{self, DeferredCommand};
use super::plan::{Batch, PlanContext, prefetch_elements, take_execution};
use super::serve;
use super::session::Session;
use super::stage::{self, Caller, Locks, Stack};
use super::wait::{DeferredReplies, Outcome, Wait};
use super::worker::Worker;
use crate::commands::{CommandRecorder, Effects, ReadyKeys, Registered, Retry, reply_limit};
use crate::keyspace::{Scope, Ticket};
use crate::spec::CmdError;
use crate::spec::Flags;
use crate::state::clients::transaction::Execution;
use crate::state::memory::account::{Rule, record_closure};
use crate::state::{Client, ClientFlags, Server};

/// Runs the next batch of the session's parsed requests. Returns the number of requests consumed,
/// or `None` if the batch cannot run on this stack.
pub(super) fn run(session: &mut Session, worker: &mut Worker, stack: Stack<'_>) -> Option<usize> {
    if !session.client.is_authorized() && !logins::may_continue(session, worker) {
        return Some(0);
    }
    let mut options = RetryOptions::default();
    if let Some(error) = &session.refusal {
        options = RetryOptions::refusing(error);
    }
    loop {
        match run_once(session, worker, stack, &options) {
            Ok(taken) => {
                if options.refusal.is_some() && taken > 0 {
                    session.refusal = None;
                }
                session.queued = None;
                return Some(taken);
            }
            Err(Retry::OnCoroutine) => return None,
            Err(Retry::UserChanged) => {
                session.look_up_user(worker, worker.server.acl.version());
                if session.client.flags.contains(ClientFlags::CLOSE_AFTER_REPLY) {
                    return Some(0);
                }
            }
            Err(Retry::Granted) => {
                session.queued = None;
                return Some(0);
            }
            Err(Retry::Alone) => options.one_by_one = true,
            Err(Retry::Exclusive) => options.exclusive = true,
            // Retry with the first request only: perhaps only a later one needs the reserved slots.
            Err(Retry::After(_) | Retry::Behind(_)) if !options.one_by_one => {
                options.one_by_one = true;
            }
            Err(Retry::Behind(older)) => {
                postpone::wait_behind(session, worker, &older);
                return Some(0);
            }
            Err(Retry::After(reservation)) => {
                let refusal = postpone::wait(session, worker, &reservation);
                if refusal.is_none() {
                    return Some(0);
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
    #[cold]
    fn refusing(error: &CmdError) -> RetryOptions {
        RetryOptions { exclusive: false, one_by_one: true, refusal: Some(error.clone()) }
    }

    #[inline]
    fn apply(&self, batch: &mut Batch<'_>) {
        batch.needs.exclusive |= self.exclusive;
        if let Some(error) = &self.refusal {
            batch.refuse(error.clone());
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
    stack: Stack<'_>,
    options: &RetryOptions,
) -> Result<usize, Retry> {
    let execution = take_execution(&mut session.client, &session.requests, worker.table);
    let effects = &mut Effects::default();
    match attempt(session, worker, (stack, options), &execution, effects) {
        Ok(Some(ran)) => Ok(conclude(session, worker, (stack, execution), ran, effects)),
        Ok(None) => Ok(0),
        Err(retry) => Err(abandon(session, execution, retry)),
    }
}

/// Plans a batch, runs it and records its statistics. Returns `None` if it has no request.
#[inline(always)]
fn attempt(
    session: &mut Session,
    worker: &mut Worker,
    (stack, options): (Stack<'_>, &RetryOptions),
    execution: &Option<Execution>,
    effects: &mut Effects,
) -> Result<Option<BatchOutcome>, Retry> {
    let Session { client, requests, out, tickets, pending_stream, queued, .. } = session;
    let (driver, mut refs) = worker.lend();
    refs.suspender = stack.suspender();
    let stage::WorkerRefs { lane, server, table, settings, clock, .. } = refs;
    let one_by_one = options.one_by_one;
    let may_suspend = !matches!(stack, Stack::Worker);
    let mut batch = Batch::default();
    let planned = execution.as_ref();
    let context =
        PlanContext { server, table, settings, execution: planned, one_by_one, may_suspend };
    batch.plan(context, client, requests);
    if batch.needs.suspends && !may_suspend {
        return Err(Retry::OnCoroutine);
    }
    if batch.hostile {
        close_hostile(client);
    }
    if batch.steps.is_empty() {
        return Ok(None);
    }
    options.apply(&mut batch);
    batch.await_eviction(client, &refs)?;
    let allowance = batch.enforce_maxmemory(client, out, driver, &mut refs).or(session.allowance);
    let Batch { steps, keys, needs, has_elements, .. } = &mut batch;
    let caller = Caller { client, out, tickets, execution: planned, effects };
    let locks = Locks { keys, needs, ticket: queued.as_ref() };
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
    let outcome = entered.and_then(|ran| effects.retry.map_or(Ok(ran), Err));
    if let (Err(Retry::After(_)), true) = (&outcome, one_by_one) {
        // If the handler asked for the retry, it needs more than its keys: queue for all slots.
        let locks = effects.retry.is_none().then_some(Locks { keys, needs, ticket: None });
        enqueue(queued, server, locks.map_or(Scope::WHOLE, |it| it.scope(client.db)), clock);
    }
    let mut ran = outcome?;
    if ran.taken > 0 {
        if !client.flags.contains(ClientFlags::GATEWAY)
            && !server.own_port_use.is_noted(client.db)
            && !keys.is_empty()
        {
            note_own_port_use(server, client, steps[0].command);
        }
        let elapsed = clock.read().saturating_duration_since(ran.began);
        let deferred =
            effects.awaiting.and_then(|_| DeferredCommand::of(&steps[ran.taken - 1], ran.began));
        let stats = server.stats.worker(lane);
        let client = &*client.shared;
        let clock_offset = clock.offset();
        let account =
            CommandRecorder { server, settings, stats, now: ran.now, clock_offset, client };
        let is_answered = ran.blocked.is_none() && deferred.is_none();
        let steps_taken = &steps[..ran.taken];
        if !(keys.is_empty() && command_stats::record_if_internal(&account, steps_taken, effects)) {
            command_stats::record_batch(&account, steps_taken, elapsed, is_answered);
        }
        command_stats::record_traffic(&account, lane, steps, keys, elapsed, (requests, execution));
        session.deferred_command = deferred;
        if !clock.is_frozen_at(ran.began) {
            ran.elapsed = elapsed;
        }
    }
    Ok(Some(ran))
}

/// Enters a request into the queue of those that wait for reservations, unless it is there already.
#[cold]
fn enqueue(ticket: &mut Option<Ticket>, server: &Server, scope: Scope, clock: &Clock) {
    if ticket.is_none() {
        let queue = server.keyspace.keyspace_lock().reservations().queue();
        *ticket = queue.join(scope, clock.unix_now(), None);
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
    (stack, execution): (Stack<'_>, Option<Execution>),
    ran: BatchOutcome,
    effects: &mut Effects,
) -> usize {
    let taken = ran.taken;
    let view = ran.view;
    let began = ran.began;
    session.spend(ran.elapsed);
    session.client.shared.commands.add(effects.calls);
    // Pushes and deferred replies are checked against the limit when they are sent.
    session.out.set_limit(usize::MAX);
    if session.out.is_over_limit() {
        let client = &session.client.shared;
        match session.wanted_reply_bytes() {
            0 => reply_limit::record_excess(&worker.server, client),
            bytes => record_closure(&worker.server, client, Rule::NoRoomForReply, bytes),
        }
        session.killed = true;
    }
    let ready = settle(session, &worker.server, execution, ran, effects);
    if view.is_some_and(|seen| worker.view_has_changed(seen)) {
        session.view_changed(&worker.server);
    }
    if !ready.is_empty() {
        serve::separately(worker, ready);
    }
    // On a coroutine, the thread's own worker state helps active expiry after the turn instead.
    if !session.client.is_trusted() && stack.suspender().is_none() {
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
    if session.write_turn.is_some() {
        session.charge_turn(server, effects.journal.size() as u64);
    }
    session.requests.advance(ran.taken);
    if let Some(execution) = execution {
        server.watches.remove(&execution.watching);
    }
    session.client.logged_to = session.client.logged_to.and(effects.logged_to);
    let reply_offset = effects.logged_to.map_or(ran.observed_offset, |it| it.reply_offset());
    session.client.reply_offset = session.client.reply_offset.max(reply_offset);
    session.placeholders.open(&effects.deferred_positions, &mut session.out);
    session.muted = effects.muted;
    if ran.need.is_some() && ran.blocked.is_none() {
        let position = effects.logged_to.or(ran.barrier);
        let tenure = ran.tenure;
        let is_local = ran.is_local;
        defer(session, DeferredReplies { position, tenure, is_local, replies: ran.replies });
    }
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

/// Records a batch with keys, unless it only carries them between nodes.
#[inline(never)]
fn note_own_port_use(server: &Server, client: &Client, first: Option<&Registered>) {
    let of_tools = Flags::MIGRATES | Flags::ASKING | Flags::ADMIN;
    if !client.carries_dataset() && first.is_some_and(|it| !it.flags.intersects(of_tools)) {
        server.own_port_use.note(client);
    }
}

/// Adds a batch's replies to the session's deferred replies.
#[inline(never)]
fn defer(session: &mut Session, next: DeferredReplies) {
    match &mut session.deferred_replies {
        Some(earlier) => {
            earlier.position = next.position.or(earlier.position);
            earlier.is_local &= next.is_local;
            earlier.replies.extend(next.replies);
        }
        None => session.deferred_replies = next.position.is_some().then_some(next),
    }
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
        client.transaction = transaction;
        client.watching = watching;
        client.publish_queue();
        client.publish_watches();
    }
}
