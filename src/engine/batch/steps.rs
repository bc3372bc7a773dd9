//! Execution of a batch's requests. Each is run, queued for EXEC or rejected, and gets its reply.

use std::time::{Duration, Instant};

use super::{pace, value_size};
use crate::base::Millis;
use crate::cluster::ClusterView;
use crate::commands::admission::confirmation::{self, ReplyKind};
use crate::commands::admission::{self, AdmissionRequest, Refusal};
use crate::commands::gateway::{local_reads, refusals};
use crate::commands::{Ctx, Observers, Registered, Retry, parse_database, reply_limit};
use crate::engine::clock::Clock;
use crate::engine::eviction::Allowance;
use crate::engine::flow_control::{is_sentinel_message, may_write};
use crate::engine::plan::Step;
use crate::engine::serve;
use crate::engine::wait::{KeyWait, Reason, Replies, need_of_writes};
use crate::keyspace::Key;
use crate::replication::WritePosition;
use crate::resp::{Mark, RawRequest};
use crate::shard::ReadIndex;
use crate::spec::{Flags, Group as Family, Plan, Properties, Route};
use crate::state::ClientFlags;
use crate::state::conditions::Condition;
use crate::state::replication::durability::{Requirement, Tenure};

/// A batch ends once it has propagated this many bytes, because flow control acts between batches.
const PROPAGATED_MAX: usize = 1 << 20;

/// The outcome of running a batch.
pub(super) struct BatchOutcome {
    /// The number of requests consumed; the rest go into the next batch. Zero if the first must
    /// wait.
    pub taken: usize,
    /// The command that has to wait for the end of a pause.
    pub paused: Option<&'static Registered>,
    /// The wait of a blocking command that found its keys empty.
    pub blocked: Option<KeyWait>,
    /// The durability requirement for the batch's writes.
    pub need: Option<Requirement>,
    /// Reply positions. Recorded only if writes must be durable before they are acknowledged.
    pub replies: Replies,
    /// The byte after the log's end, if a reply needs confirmation. It is read under the locks.
    pub barrier: Option<WritePosition>,
    /// The log's end, if the batch has writes and none of them changed anything; otherwise zero.
    /// Such a DEL may acknowledge what another client's DEL has done.
    pub observed_offset: u64,
    /// The node's tenure as primary when the batch ran. Set only together with `need`.
    pub tenure: Tenure,
    pub now: Millis,
    /// The time `now` on the monotonic clock.
    pub began: Instant,
    /// The time for which the requests ran.
    pub elapsed: Duration,
    /// The cluster as the commands saw it.
    pub view: Option<*const ClusterView>,
    /// See [`DeferredReplies::is_local`](crate::engine::wait::DeferredReplies::is_local).
    pub is_local: bool,
}

impl BatchOutcome {
    /// The state before the first step.
    #[inline]
    fn new(cx: &Ctx<'_>) -> BatchOutcome {
        // Data imported by a slot migration is made durable once, at the end of the import.
        let need = need_of_writes(cx.observers.contains(Observers::LOGGED), cx.server, cx.settings)
            .filter(|_| !cx.client.flags.contains(ClientFlags::IMPORTS));
        BatchOutcome {
            taken: 0,
            paused: None,
            blocked: None,
            need,
            replies: Replies::default(),
            barrier: None,
            observed_offset: 0,
            tenure: Tenure::default(),
            now: cx.now,
            began: cx.began,
            elapsed: Duration::ZERO,
            view: cx.view.map(std::sync::Arc::as_ptr),
            // `redis-cli --cluster add-node` restores functions before the node can have a replica.
            is_local: need.is_some() && cx.view.is_some_and(|view| view.is_unjoined()),
        }
    }

    /// Records the tenure and, if a reply needs confirmation, the end of the log.
    fn record_log_end(&mut self, cx: &Ctx<'_>) {
        self.tenure = cx.server.durability.tenure();
        let beyond_end = || WritePosition::in_log(ReadIndex::barrier(cx.server.log.end()));
        self.barrier = self.replies.need_confirmation().then(beyond_end);
    }
}

/// Runs the requests in order. After each one, serves the clients blocked on keys that it made
/// ready. Stops early after a suspension, and when the requests have used up the `allowance`.
#[inline]
pub(super) fn run(
    cx: &mut Ctx<'_>,
    steps: &mut [Step<'_>],
    keys: &[Key<'_>],
    clock: &Clock,
    allowance: Option<Allowance>,
) -> BatchOutcome {
    let mut ran = BatchOutcome::new(cx);
    ran.need.take_if(|_| writes_only_sentinel_messages(steps));
    // Checked under the locks: no command of a killed client follows the kill.
    let is_killed = cx.client.shared.is_killed() && !cx.client.defers_kill;
    let steps = if is_killed { &mut [] } else { steps };
    let output_max = reply_limit::bytes_max(cx.server, cx.settings, cx.client.flags);
    cx.out.set_limit(output_max);
    let len = steps.len();
    for step in &mut *steps {
        // Planning assumed that MULTI succeeds. If it failed, the rest is planned again.
        let is_misplanned = step.queued && !cx.client.flags.contains(ClientFlags::MULTI);
        if is_misplanned
            || (ran.taken > 0 && pace::ends_batch(cx))
            || value_size::must_leave(cx, step, keys, (ran.taken, len))
        {
            break;
        }
        let changes = cx.effects.changes;
        let written = cx.out.len();
        if ran.need.is_some() {
            ran.replies.begin(cx.out);
        }
        if !execute(cx, step, keys, output_max) {
            ran.paused = step.command;
            break;
        }
        if cx.effects.retry.is_some() {
            withdraw(cx, ran.taken);
            break;
        }
        ran.taken += 1;
        step.reply_len = cx.out.len().saturating_sub(written) as u32;
        cx.end_unit();
        if ran.need.is_some() {
            ran.replies.defer(reason_to_defer(cx, step, changes));
        }
        write_pushes(cx, &mut ran);
        if let Some(wanted) = cx.effects.block_request.take() {
            let command = step.command.expect("only a command can ask to wait");
            cx.client.set(ClientFlags::TIMED, wanted.deadline.is_some());
            ran.blocked = Some(KeyWait::begin(cx, wanted, command, step.request));
        }
        // A replica serves its blocked clients after the batch, outside the primary's stream.
        let is_trusted = cx.client.is_trusted();
        if (is_trusted && cx.effects.unsupported)
            || (!cx.effects.ready.is_empty() && (is_trusted || !serve::under_locks(cx, clock)))
            || runs_no_further_script(cx)
            || cx.lock.has_reserved()
            || cx.effects.awaiting.is_some()
            || allowance.is_some_and(Allowance::is_used_up)
            || cx.effects.journal.size() >= PROPAGATED_MAX
        {
            break;
        }
    }
    if ran.need.is_some() {
        ran.record_log_end(cx);
    }
    if cx.conditions.contains(Condition::REPLICA)
        && !cx.client.is_trusted()
        && steps[..ran.taken].iter().any(reads_data)
    {
        cx.server.replication.reads.note();
    }
    let is_unchanged = cx.observers.contains(Observers::LOGGED) && cx.effects.journal.is_empty();
    if is_unchanged && steps[..ran.taken].iter().any(is_write) {
        ran.observed_offset = cx.server.log.end();
    }
    if cx.effects.read_limits.is_some() {
        let reads = steps[..ran.taken].iter().filter(|step| step.called);
        let reads = reads.filter(|step| step.command.is_some_and(|it| it.is_local_read));
        local_reads::report(cx, reads.map(|step| &keys[step.first_key..step.end_key]));
    } else if cx.server.leases.is_active() {
        cx.effects.reveals_whole_log = steps[..ran.taken].iter().any(reveals_whole_log);
    }
    ran
}

/// Whether a request's reply may depend on writes outside its keys' slots, or on an eviction.
///
/// That includes the start of a subscription or of tracking: the client misses the pushes for all
/// earlier writes, so its next read must show them. RESET and PUBLISH write pending pushes.
fn reveals_whole_log(step: &Step<'_>) -> bool {
    let Some(command) = step.command.filter(|_| step.called) else { return false };
    is_write(step)
        || step.flags.contains(Flags::PUBSUB)
        || (step.flags.contains(Flags::READONLY) && step.end_key == step.first_key)
        || matches!(command.spec.plan, Plan::Script | Plan::Transaction)
        || matches!(command.spec.plan, Plan::Patterns | Plan::AllSlots)
        || matches!(command.route, Route::Tracking | Route::Reset)
}

/// Whether a request has run, and may have read the dataset.
fn reads_data(step: &Step<'_>) -> bool {
    let is_script = step.command.is_some_and(|it| it.spec.plan == Plan::Script);
    step.called
        && (step.flags.contains(Flags::READONLY) || step.end_key > step.first_key || is_script)
}

/// Whether a request is a write, or a script or transaction that may have one.
fn is_write(step: &Step<'_>) -> bool {
    may_write(step.flags) || step.command.is_some_and(|it| it.spec.plan == Plan::Transaction)
}

/// The reason why the reply of the request that has just run waits, if it does. `changes` is the
/// batch's number of changes before that request.
#[inline(never)]
fn reason_to_defer(cx: &mut Ctx<'_>, step: &Step<'_>, changes: u64) -> Option<Reason> {
    let is_redirected = std::mem::take(&mut cx.effects.redirected);
    let is_linearizable = std::mem::take(&mut cx.effects.is_linearizable);
    let is_changed = cx.effects.changes != changes;
    // CLIENT REPLY may have suppressed the reply, which then reports nothing.
    let has_reply = step.reply_len > 0 || cx.effects.awaiting.is_some();
    let is_confirmed = has_reply
        && cx.settings.min_replicas_to_ack > 0
        && !cx.conditions.contains(Condition::REPLICA);
    let may_write = |command| {
        let asked = AdmissionRequest { command, request: &step.request, flags: step.flags };
        step.called && ReplyKind::of(cx, asked) == ReplyKind::Write
    };
    // Check for a read first, because PFCOUNT also counts as a change if it caches its result.
    if is_linearizable && is_confirmed {
        Some(Reason::LinearizableRead)
    } else if is_changed {
        // The reply of a RENAME's step has the only copy of a value, so no error may replace it.
        step.command
            .is_none_or(|it| !it.spec.has(Properties::TAKES_VALUE))
            .then_some(Reason::Changed)
    } else if is_redirected {
        is_confirmed.then_some(Reason::Redirect)
    } else {
        (is_confirmed && step.command.is_some_and(may_write)).then_some(Reason::Unchanged)
    }
}

/// Whether a batch has a sentinel's message, and no command on data. Its replies must not wait for
/// replicas: the same connection relays the shard votes that a commit may depend on.
fn writes_only_sentinel_messages(steps: &[Step<'_>]) -> bool {
    let is_message = |step: &Step<'_>| is_sentinel_message(step.flags, step.request);
    let is_harmless =
        |step: &Step<'_>| !is_write(step) && ReplyKind::of_flags(step.flags) == ReplyKind::Other;
    steps.iter().all(|step| is_message(step) || is_harmless(step)) && steps.iter().any(is_message)
}

/// Whether a batch that may have more scripts must end. The reply of a blocked client that it has
/// served must not wait for a long script, and no request follows an interrupted script.
#[inline]
fn runs_no_further_script(cx: &Ctx<'_>) -> bool {
    cx.suspender.is_some()
        && (!cx.effects.served.is_empty()
            || cx.client.flags.contains(ClientFlags::CLOSE_AFTER_REPLY))
}

/// Ends the batch before a request that must be retried. If other requests have run, the retry is
/// cancelled, and the request just starts the next batch.
#[cold]
fn withdraw(cx: &mut Ctx<'_>, taken: usize) {
    cx.end_unit();
    cx.effects.calls -= 1;
    cx.effects.retry.take_if(|_| taken > 0);
}

/// Runs or queues one planned request and writes its reply. Returns false if the request must wait
/// for a pause to end.
#[inline]
fn execute(cx: &mut Ctx<'_>, step: &mut Step<'_>, keys: &[Key<'_>], output_max: usize) -> bool {
    let mark = cx.out.mark();
    match admit(cx, step, &keys[step.first_key..step.routed_end]) {
        Ok(command) if step.queued => queue(cx, command, step.request),
        Ok(command) => {
            crate::state::metrics::running::record(command.index, cx.client.shared.id);
            step.called = true;
            cx.effects.calls += 1;
            cx.expire_on_local_write(step.flags);
            let own = &keys[step.first_key..step.end_key];
            let measurement = pace::Measurement::begin(cx, command, output_max);
            if let Err(error) = cx.call(command, step.request, own) {
                cx.write_error(&error);
            }
            if cx.db.has_met_reservation() {
                discard_iteration(cx, mark);
            }
            if let Some(measurement) = measurement {
                measurement.end(cx, command, mark, output_max);
            }
            if cx.effects.retry.is_some() {
                return true; // keep one-shot flags such as ASKING for the retry
            }
            // Report the call only now, so that EXEC appears after the commands that it ran.
            cx.after_call(command, step.request, own);
        }
        Err(Refusal::Paused) => return false,
        Err(refusal) => reject(cx, step, &refusal),
    }
    if cx.client.is_trusted() {
        mute(cx, mark); // of `POST_COMMAND_FLAGS`, this client has only `REPLY_OFF`
    } else if cx.client.flags.intersects(POST_COMMAND_FLAGS) {
        settle_flags(cx, mark, step);
    }
    true
}

/// Discards the reply of a command that has visited a reserved slot, such as KEYS. Under the
/// exclusive lock the retry cannot meet a reservation.
#[cold]
fn discard_iteration(cx: &mut Ctx<'_>, mark: Mark) {
    cx.out.rewind(mark);
    cx.effects.retry = Some(Retry::Exclusive);
}

/// Writes the invalidations that a command caused for its own connection, after its reply. They
/// are sent even if NOACK replaces that reply.
#[inline]
fn write_pushes(cx: &mut Ctx<'_>, ran: &mut BatchOutcome) {
    if cx.effects.pushes.is_empty() {
        return;
    }
    if ran.need.is_some() {
        ran.replies.begin(cx.out);
    }
    for push in std::mem::take(&mut cx.effects.pushes) {
        cx.out.value(&push);
    }
}

/// Runs the admission checks and returns the command if it may run now.
#[inline]
fn admit(
    cx: &mut Ctx<'_>,
    step: &Step<'_>,
    keys: &[Key<'_>],
) -> Result<&'static Registered, Refusal> {
    let command = match (step.command, &step.refusal) {
        (Some(command), None) => command,
        (_, refusal) => {
            let error = refusal.as_deref().expect("a request without a command is refused");
            return Err(Refusal::Condition(error.clone()));
        }
    };
    let asked = AdmissionRequest { command, request: &step.request, flags: step.flags };
    if cx.client.flags.contains(ClientFlags::GATEWAY) {
        refusals::admit(cx, asked, !keys.is_empty())?;
        if cx.conditions.contains(Condition::REPLICA) && local_reads::admit(cx, command, keys) {
            return Ok(command);
        }
    }
    admission::under_locks(cx, asked, keys)?;
    if cx.settings.linearizable_reads && !step.queued {
        confirmation::admit_read(cx, asked, keys)?;
    }
    Ok(command)
}

/// Queues a request for EXEC.
#[cold]
fn queue(cx: &mut Ctx<'_>, command: &'static Registered, request: RawRequest<'_>) {
    if command.flags.contains(Flags::SELECTS) {
        let db = request.get(1).and_then(|db| parse_database(db, cx.databases()));
        cx.client.transaction.db = db.or(cx.client.transaction.db);
    }
    let transaction = &mut cx.client.transaction;
    transaction.only_reads &= pace::is_read(command);
    // If a watched key has changed, EXEC will run nothing.
    if !cx.client.watching.watcher.is_touched() {
        transaction.queue(
            request.into(),
            command.index,
            command.flags,
            command.needs_exclusive_lock(request),
        );
    }
    let bytes = transaction.heap_bytes() as u64;
    cx.client.publish_queue();
    if bytes > cx.settings.client_query_buffer_limit && !cx.client.is_trusted() {
        tracing::warn!(client = cx.client.shared.id, bytes, "transaction too large: client closed");
        cx.client.set(ClientFlags::CLOSE_AFTER_REPLY, true);
    }
    cx.out.simple("QUEUED");
}

/// Writes the error for a rejected request. Inside MULTI, this also fails the transaction.
#[cold]
fn reject(cx: &mut Ctx<'_>, step: &Step<'_>, refusal: &Refusal) {
    // The gateway sends such a request again, and the node that takes it counts it.
    let is_rerouted =
        matches!(refusal, Refusal::Redirect(error) if refusals::applies(cx, step.command, error));
    if let Some(command) = step.command.filter(|_| !is_rerouted) {
        cx.stats.by_command[command.index].rejected.add(1);
    }
    if cx.client.flags.contains(ClientFlags::MULTI) {
        cx.client.transaction.failed = true;
    }
    if let (Refusal::Condition(error), Some(command)) = (refusal, step.command)
        && error.is_noperm()
    {
        cx.log_denial(command, step.request, command);
    }
    let executes = step.command.is_some_and(|command| command.spec.plan == Plan::Transaction);
    let (Refusal::Condition(error) | Refusal::Redirect(error)) = refusal else { return };
    if cx.client.is_trusted() {
        let name = step.command.map_or("an unknown command", |command| command.spec.name);
        cx.propagation_failed(name, error);
    }
    match refusal {
        _ if refusals::applies(cx, step.command, error) => refusals::refuse(cx, error),
        Refusal::Condition(error) if executes => cx.write_error(&error.of_exec()),
        _ => cx.write_error(error),
    }
}

/// Client flags that need processing after each command.
const POST_COMMAND_FLAGS: ClientFlags = ClientFlags::ASKING
    .union(ClientFlags::ASKING_NEXT)
    .union(ClientFlags::REPLY_OFF)
    .union(ClientFlags::REPLY_SKIP)
    .union(ClientFlags::REPLY_SKIP_NEXT)
    .union(ClientFlags::CACHING)
    .union(ClientFlags::POSTPONED);

/// Flags of commands that reply with pushes, which are sent even under CLIENT REPLY OFF or SKIP.
const PUSHES: Flags = Flags::PUBSUB.union(Flags::WHILE_SUBSCRIBED);

/// Drops the reply that was written since `mark`.
#[inline]
fn mute(cx: &mut Ctx<'_>, mark: Mark) {
    cx.effects.muted = true;
    cx.out.rewind(mark);
    // Deferred replies move to the mark, and are dropped when they arrive.
    for gap in &mut cx.effects.deferred_positions {
        gap.place = mark;
    }
}

#[cold]
fn settle_flags(cx: &mut Ctx<'_>, mark: Mark, step: &Step<'_>) {
    let command = step.command;
    let pushes = step.called && step.flags.contains(PUSHES);
    let flags = cx.client.flags;
    // Inside MULTI, ASKING applies to the whole transaction.
    let kept = flags.contains(ClientFlags::ASKING | ClientFlags::MULTI);
    cx.client.set(ClientFlags::ASKING, kept || flags.contains(ClientFlags::ASKING_NEXT));
    cx.client.set(ClientFlags::ASKING_NEXT.union(ClientFlags::POSTPONED), false);
    // CLIENT CACHING also lasts for a whole transaction, and across CLIENT subcommands.
    let is_kept = flags.contains(ClientFlags::MULTI)
        || command.is_some_and(|it| it.is_subcommand && it.spec.group == Family::Connection);
    cx.client.set(ClientFlags::CACHING, is_kept && flags.contains(ClientFlags::CACHING));
    cx.effects.muted = false;
    if cx.client.is_muted() && !pushes {
        mute(cx, mark);
    }
    // SKIP takes effect with the command after the one that asked for it.
    cx.client.set(ClientFlags::REPLY_SKIP, flags.contains(ClientFlags::REPLY_SKIP_NEXT));
    cx.client.set(ClientFlags::REPLY_SKIP_NEXT, false);
}
