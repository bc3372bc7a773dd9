//! The host of a running script: its commands pass the same admission checks as a client's.

use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::class::may_be_optimistic;
use super::sharding::{check_effect, is_refusal, note_page};
use crate::base::{Millis, Slot, SlotSet};
use crate::commands::admission::{backlog, limits, node_state, routing};
use crate::commands::suspension::LateLockError;
use crate::commands::{
    AdmissionChecks, Args, Ctx, NestedCommand, Observers, Registered, Requirements, gateway, keys,
    permission,
};
use crate::keyspace::Key;
use crate::resp::{Encoder, OwnedRequest, RawRequest};
use crate::script::header::ScriptFlags;
use crate::script::{Host, InvalidCall, KILLED, PropagationTargets, ScriptLogLevel, ScriptProfile};
use crate::spec::{CmdError, CmdResult, Flags};
use crate::state::ClientFlags;
use crate::state::conditions::Condition;
use crate::state::memory::account::ScriptCharge;
use crate::state::metrics::incompatible::CallOutcome;
use crate::state::scripting::scripts::{Form, Running};

/// One run of a script.
pub struct Run<'r, 'a> {
    cx: &'r mut Ctx<'a>,
    /// The command that runs the script.
    command: &'static Registered,
    request: RawRequest<'r>,
    running: &'r Running,
    flags: ScriptFlags,
    profile: &'r ScriptProfile,
    /// The script's database and declared slots. Set only during probation: the first runs, which
    /// show whether the script stays within those slots.
    declared: Option<Box<(u8, SlotSet)>>,
    /// The script has called a write command, so the node's state (such as OOM) is no longer
    /// checked.
    wrote: bool,
    /// It is a [deleting script](super::stepwise), so it stores nothing.
    only_deletes: bool,
    limits: limits::ScriptLimits,
    /// In a cluster, the slot that all its keys must hash to.
    slot: Option<Slot>,
    /// In a cluster, the slot of its declared keys.
    declared_slot: Option<Slot>,
    /// The connection's database, in which its declared keys were routed.
    db: u8,
    propagation: PropagationTargets,
    memory: ScriptCharge,
    /// When timing started. Unless `is_timed`, that is at the first command, lock wait or poll.
    began: Option<Instant>,
    is_timed: bool,
    /// When the latest command ended, or the host was last polled.
    lap: Instant,
    /// The time spent yielding to other connections. `waited` is the time spent waiting for locks.
    yielded: Duration,
    waited: Duration,
    /// The script has run a command.
    has_called: bool,
    /// The slow script has been logged.
    is_reported: bool,
    /// `script-time-max` has ended the script.
    pub is_timed_out: bool,
}

/// The error texts for commands that a script may not run.
pub(super) mod refusal {
    use crate::spec::CmdError;

    pub const UNKNOWN: CmdError = CmdError::text("ERR Unknown Redis command called from script");
    pub const ARITY: CmdError =
        CmdError::text("ERR Wrong number of args calling Redis command from script");
    pub const STALE: CmdError =
        CmdError::text("ERR Can not execute the command on a stale replica");
    pub const READ_ONLY: CmdError =
        CmdError::text("ERR Write commands are not allowed from read-only scripts.");
    pub const OTHER_SLOT: CmdError =
        CmdError::text("ERR Script attempted to access keys that do not hash to the same slot");
    pub const ELSEWHERE: CmdError =
        CmdError::text("ERR Script attempted to access a non local key in a cluster node");
    pub const CLUSTER_DOWN: CmdError =
        CmdError::text("ERR Script attempted to execute a command while the cluster is down");
    pub const CLUSTER_DOWN_FOR_WRITES: CmdError = CmdError::text(
        "ERR Script attempted to execute a write command while the cluster is down and readonly",
    );
    pub const DEADLOCK: CmdError = CmdError::text(
        "ERR Script deadlock: an undeclared key is locked by a script that waits for this one. \
         Declare all keys, or set script-locking to strict",
    );
}

/// On average, one in this many runs of a quick script is timed.
const TIMED_ONE_IN: u64 = 32;

impl<'r, 'a> Run<'r, 'a> {
    #[inline]
    pub fn new(
        cx: &'r mut Ctx<'a>,
        args: &Args<'r>,
        running: &'r Running,
        (flags, profile, only_deletes): (ScriptFlags, &'r ScriptProfile, bool),
        keys: RawRequest<'_>,
    ) -> Run<'r, 'a> {
        let slot = keys.get(0).filter(|_| cx.is_sharded() || cx.serves_gateway()).map(Slot::of);
        let is_timed = !profile.is_quick() || cx.unix_micros.is_multiple_of(TIMED_ONE_IN);
        let began = is_timed.then(cx.read_clock);
        let lap = began.unwrap_or(cx.began);
        let is_on_probation = profile.is_on_probation()
            && running.form() == Form::Script
            && may_be_optimistic(cx.server, cx.settings, cx.client.db);
        let declared =
            is_on_probation.then(|| Box::new((cx.client.db, keys.args().map(Slot::of).collect())));
        Run {
            db: cx.client.db,
            cx,
            command: args.command(),
            request: args.request(),
            running,
            flags,
            declared,
            profile,
            wrote: false,
            only_deletes,
            limits: limits::ScriptLimits::default(),
            slot,
            declared_slot: slot,
            propagation: PropagationTargets { file: true, replicas: true },
            memory: ScriptCharge::default(),
            began,
            is_timed,
            lap,
            yielded: Duration::ZERO,
            waited: Duration::ZERO,
            has_called: false,
            is_reported: false,
            is_timed_out: false,
        }
    }

    /// Ends the run, and updates the script's profile.
    pub fn finish(&mut self) {
        // Record the duration only for timed or suspended runs. This saves a clock reading in most
        // runs of a quick script.
        if self.is_timed || self.cx.lock.has_reserved() {
            self.read_clock();
            self.profile.record_duration(self.took());
        }
        if self.declared.is_some() {
            self.profile.record_probation_run();
        }
        // If the script has called TIME, spin until the clock advances, so that the next script on
        // these keys sees a later time.
        if let Some(micros) = self.cx.effects.script_time.take() {
            while (self.cx.read_unix_clock)().as_micros() as u64 == micros {
                std::hint::spin_loop();
            }
        }
    }

    fn read_clock(&mut self) {
        self.lap = (self.cx.read_clock)();
        self.began.get_or_insert(self.lap);
    }

    /// The script's run time at the latest clock reading.
    fn took(&self) -> Duration {
        self.began.map_or(Duration::ZERO, |began| self.lap.saturating_duration_since(began))
    }

    /// The script's run time, excluding the time for which it was suspended.
    fn run_time(&self) -> Millis {
        Millis(self.took().saturating_sub(self.yielded + self.waited).as_millis() as u64)
    }

    /// Reads the clock, and returns the time since the previous reading.
    fn next_lap(&mut self) -> Duration {
        let before = self.lap;
        self.read_clock();
        self.lap.saturating_duration_since(before)
    }

    /// Suspends the script if it had used up its time slice at the latest clock reading.
    #[inline]
    fn yield_if_due(&mut self) {
        if self.cx.is_slice_over(self.lap) {
            self.running.describe(self.request.args());
            self.running.record_run_time(self.run_time());
            self.cx.yield_turn(self.running.form().into());
            let suspended = self.next_lap();
            self.yielded += suspended;
        }
    }

    /// When `script-time-max` ends the script, if it applies.
    fn deadline(&self) -> Option<Instant> {
        let limit = self.cx.settings.script_time_max;
        let applies = limit > Millis::ZERO && self.running.is_interruptible();
        self.began.filter(|_| applies)?.checked_add(limit.to_duration().checked_add(self.yielded)?)
    }

    /// Takes the locks that the batch lacks, and waits if another script holds them.
    fn lock_late(&mut self, needed: &Requirements) -> CmdResult<()> {
        if self.began.is_none() {
            self.read_clock();
        }
        let running = self.running;
        let deadline = self.deadline();
        let clock = self.cx.read_clock;
        let request = self.request;
        let may_wait = || {
            running.describe(request.args());
            !running.is_killed() && deadline.is_none_or(|deadline| clock() < deadline)
        };
        let result = self.cx.lock_late(needed, running.form().into(), &may_wait);
        if self.cx.lock.has_reserved() {
            let suspended = self.next_lap();
            self.waited += suspended;
            // No command has seen the batch's time yet, so it can advance to the end of the wait.
            if !self.has_called && self.cx.execution.is_none() {
                let now = (self.cx.read_unix_clock)().as_micros() as u64;
                self.cx.set_time(now.max(self.cx.unix_micros));
            }
        }
        result.map_err(|error| match error {
            LateLockError::Killed if !self.running.is_killed() => {
                self.is_timed_out = true;
                TIMED_OUT
            }
            LateLockError::Killed => killed(),
            LateLockError::Deadlock => {
                self.cx.server.stats.script_deadlock_errors.fetch_add(1, Ordering::Relaxed);
                tracing::warn!("script deadlock: a command on an undeclared key has failed");
                refusal::DEADLOCK
            }
        })
    }

    /// Sends the deferred messages, because there are too many. A script that holds the script
    /// token first locks the whole keyspace, so that no subscriber can see a part of its effects.
    #[cold]
    fn flush_messages(&mut self) -> CmdResult<()> {
        if self.cx.lock.has_token() && !self.cx.db.is_exclusive() {
            self.lock_late(&Requirements { whole: true, ..Requirements::default() })?;
        }
        self.cx.send_deferred();
        Ok(())
    }

    fn find(&self, request: RawRequest<'_>) -> CmdResult<&'static Registered> {
        let command = self.cx.table.find_named_in(request).ok_or(refusal::UNKNOWN)?;
        if !command.spec.arity.accepts(request.len()) {
            self.cx.stats.by_command[command.index].rejected.add(1);
            return Err(refusal::ARITY);
        }
        Ok(command)
    }

    /// The checks that depend only on the command and the script.
    fn check(&self, command: &Registered) -> CmdResult<()> {
        if command.flags.contains(Flags::NO_SCRIPT) {
            return Err(CmdError::NotFromScript);
        }
        let is_stale = self.cx.conditions.contains(Condition::STALE);
        if is_stale && !command.flags.contains(Flags::STALE) && !self.cx.client.is_trusted() {
            return Err(refusal::STALE);
        }
        Ok(())
    }

    fn check_writing(&self, command: &Registered) -> CmdResult<()> {
        let writes = command.flags.intersects(Flags::WRITE.union(Flags::MAY_REPLICATE));
        match writes && self.flags.contains(ScriptFlags::NO_WRITES) {
            true => Err(refusal::READ_ONLY),
            false => Ok(()),
        }
    }

    fn check_permission(
        &self,
        command: &'static Registered,
        request: RawRequest<'_>,
    ) -> CmdResult<()> {
        permission::check(command, request, self.cx.client).map_err(|denied| {
            self.cx.log_denial(command, request, self.command);
            denied_in_script(&denied)
        })
    }

    /// In a sharded cluster, checks that a command's keys share one slot. A script with a shebang
    /// must use the same slot throughout, unless it has `allow-cross-slot-keys`.
    fn check_slots(
        &mut self,
        command: &'static Registered,
        request: RawRequest<'_>,
    ) -> CmdResult<()> {
        if !self.cx.is_sharded() || !command.has_keys || self.cx.is_undivided() {
            return Ok(());
        }
        let is_free = ScriptFlags::UNDECLARED.union(ScriptFlags::ALLOW_CROSS_SLOT);
        let mut slots = keys::in_order(command, request).map(|at| Slot::of(request.arg(at)));
        let Some(first) = slots.next() else { return Ok(()) };
        if slots.any(|slot| slot != first) {
            return Err(refusal::ELSEWHERE);
        }
        let own = *self.slot.get_or_insert(first);
        match own == first || self.flags.intersects(is_free) {
            true => Ok(()),
            false => Err(refusal::OTHER_SLOT),
        }
    }

    /// Checks that the node's state allows the command, and that the node serves its keys.
    fn admit(&mut self, inner: &NestedCommand<'_>) -> CmdResult<()> {
        if !self.wrote {
            let mut flags = inner.command.flags | Flags::STALE | Flags::LOADING;
            flags.set(
                Flags::DENY_OOM,
                flags.contains(Flags::DENY_OOM)
                    && !self.flags.intersects(ScriptFlags::ALLOW_OOM | ScriptFlags::NO_WRITES),
            );
            node_state::check_nested(self.cx, flags)?;
        }
        let is_limited = self.cx.conditions.contains(Condition::NEAR_DATABASE_LIMIT);
        if is_limited && inner.command.flags.contains(Flags::WRITE) && !self.only_deletes {
            let may_refuse = !self.wrote && !self.flags.contains(ScriptFlags::ALLOW_OOM);
            self.limits.check(self.cx, inner, may_refuse)?;
        }
        let leaves_database = self.cx.is_sharded()
            && (self.cx.client.db != self.db
                || self.cx.other_database(inner.command, inner.request).is_some());
        let is_elsewhere = self.cx.is_sharded()
            && inner.keys.first().is_some_and(|key| Some(key.slot) != self.declared_slot);
        // The barrier of a move waits for the script, so its view of a whole database stays valid.
        let is_at_home = (leaves_database || is_elsewhere) && self.cx.is_undivided();
        let routed = if is_at_home {
            inner.admit(self.cx, AdmissionChecks::SLOTS)
        } else if leaves_database {
            routing::check_across_databases(self.cx, inner.command.flags, &inner.keys)
        } else if is_elsewhere {
            routing::check_latest(self.cx, inner.command.flags, &inner.keys)
        } else {
            inner.admit(self.cx, AdmissionChecks::SLOTS)
        };
        routed.map_err(|refused| {
            let text = refused.to_string();
            if leaves_database && text.starts_with("TRYAGAIN ") {
                return refused;
            }
            let is_down = text.starts_with("CLUSTERDOWN The cluster is down");
            match (is_down, inner.command.flags.contains(Flags::WRITE)) {
                (false, _) => refusal::ELSEWHERE,
                (true, true) if self.cx.settings.cluster_allow_reads_when_down => {
                    refusal::CLUSTER_DOWN_FOR_WRITES
                }
                _ => refusal::CLUSTER_DOWN,
            }
        })
    }

    /// During probation, records in the profile if a command leaves the script's declared slots.
    /// Such a command does not always need a new lock, because the batch may already hold the slot
    /// for another request.
    fn check_probation(&self, inner: &NestedCommand<'_>) {
        let Some((db, slots)) = self.declared.as_deref() else { return };
        let is_declared = |key: &Key<'_>| *db == self.cx.client.db && slots.contains(key.slot);
        if inner.command.needs_exclusive_lock(inner.request) || !inner.keys.iter().all(is_declared)
        {
            self.profile.record_undeclared_slot();
        }
    }

    fn bind<'q>(
        &mut self,
        command: &'static Registered,
        request: RawRequest<'q>,
    ) -> CmdResult<NestedCommand<'q>> {
        self.check(command)?;
        self.check_permission(command, request)?;
        self.check_writing(command)?;
        check_effect(self.cx, command)?;
        if self.cx.client.db != self.db && permission::uses_selected_database(command) {
            self.cx.check_placement(self.db, command, request)?;
        }
        if self.cx.serves_gateway() {
            gateway::check_script_call(self.cx, command, request, self.declared_slot)?;
        }
        self.check_slots(command, request)?;
        if self.cx.effects.deferred_messages.as_ref().is_some_and(|kept| kept.is_full()) {
            self.flush_messages()?;
        }
        let inner = loop {
            if let Some(inner) = NestedCommand::bind(self.cx, self.cx.client.db, command, request) {
                break inner;
            }
            self.profile.record_undeclared_slot();
            self.lock_late(&Requirements::missing(self.cx, command, request))?;
            // Check the permission again if the users have changed: the newly locked slot may have
            // data that was written after a revocation.
            let is_outdated = self.cx.client.user_version != self.cx.server.acl.version();
            if is_outdated && self.running.is_interruptible() {
                self.cx.reload_user();
                self.check_permission(command, request)?;
            }
        };
        self.check_probation(&inner);
        self.admit(&inner)?;
        Ok(inner)
    }

    fn run(&mut self, inner: &NestedCommand<'_>) -> CmdResult<()> {
        if inner.command.flags.contains(Flags::WRITE) && !self.wrote {
            self.wrote = true;
            self.running.record_write();
        }
        if inner.command.flags.contains(Flags::PUBSUB.union(Flags::MAY_REPLICATE)) {
            self.running.record_indivisible();
        }
        if inner.command.flags.intersects(Flags::WRITE.union(Flags::MAY_REPLICATE)) {
            self.cx.effects.script_effects += 1;
        }
        // A killed script runs until its next poll, but must not start to write.
        if self.running.is_killed() || self.is_timed_out {
            return Err(killed());
        }
        self.has_called = true;
        let is_logged = self.cx.observers.contains(Observers::LOGGED);
        // A slot export reads the writes to its slots from the replication log. While one runs,
        // writes are logged even if the script has turned propagation off.
        if self.propagation == NO_PROPAGATION && self.cx.server.exports.load(Ordering::Acquire) == 0
        {
            self.cx.observers.remove(Observers::LOGGED);
        }
        if self.began.is_none() {
            self.read_clock();
        }
        let changes = self.cx.effects.changes;
        let result = inner.call(self.cx, &mut self.lap);
        if self.cx.conditions.contains(Condition::NEAR_DATABASE_LIMIT)
            && self.cx.effects.changes != changes
            && backlog::takes_elements(inner.command)
        {
            self.limits.passes_backlog = true;
            backlog::note_worker(self.cx, (inner.command, inner.request));
        }
        self.cx.observers.set(Observers::LOGGED, is_logged);
        result.map(drop)
    }
}

pub(super) const TIMED_OUT: CmdError =
    CmdError::text("ERR Script killed because it has run for script-time-max");

/// The error that a script gets instead of a NOPERM.
pub(super) fn denied_in_script(denied: &CmdError) -> CmdError {
    CmdError::owned(denied.to_string().replacen("NOPERM", "ERR ACL failure in script:", 1))
}

#[cold]
pub(super) fn killed() -> CmdError {
    CmdError::owned(format!("ERR {KILLED}"))
}

const NO_PROPAGATION: PropagationTargets = PropagationTargets { file: false, replicas: false };

/// Writes a script's message into the server's log.
pub fn log(importance: ScriptLogLevel, text: &[u8]) {
    let text = String::from_utf8_lossy(text);
    match importance {
        ScriptLogLevel::Debug | ScriptLogLevel::Verbose => tracing::debug!("{text}"),
        ScriptLogLevel::Notice => tracing::info!("{text}"),
        ScriptLogLevel::Warning => tracing::warn!("{text}"),
    }
}

impl Host for Run<'_, '_> {
    fn call(&mut self, request: &OwnedRequest, reply: &mut Encoder) -> CmdResult<()> {
        let request = request.as_raw();
        let command = self.find(request).inspect_err(|error| self.cx.count_error(error))?;
        let effects = self.cx.effects.script_effects;
        let inner = self.bind(command, request).inspect_err(|error| {
            self.cx.stats.by_command[command.index].rejected.add(1);
            self.cx.count_error(error);
        })?;
        std::mem::swap(self.cx.out, reply);
        let result = self.run(&inner);
        std::mem::swap(self.cx.out, reply);
        if self.cx.client.missed_calls.is_some() {
            note_page(self.cx, &inner, reply);
            // SORT counts as a write, but meets its refusal before it stores anything.
            if result.as_ref().is_err_and(|error| is_refusal(self.cx, error)) {
                self.cx.effects.script_effects = effects;
            }
        }
        self.yield_if_due();
        result.inspect_err(|error| self.cx.count_error(error))
    }

    fn has_waived_error(&self) -> bool {
        let call = self.cx.client.call_conflict.as_ref();
        call.is_some_and(|call| matches!(call.outcome, CallOutcome::Served))
    }

    fn settle_waived_error(&mut self, is_caught: bool) {
        match &mut self.cx.client.call_conflict {
            Some(call) if !is_caught => call.outcome = CallOutcome::Uncaught,
            call => *call = None,
        }
    }

    fn may_run(&mut self, request: &OwnedRequest) -> Result<bool, InvalidCall> {
        permission::script_may_run(self.cx.table, request.as_raw(), self.cx.client)
    }

    fn log(&mut self, importance: ScriptLogLevel, text: &[u8]) {
        log(importance, text);
    }

    fn set_propagation(&mut self, audience: PropagationTargets) {
        self.propagation = audience;
    }

    fn clock(&mut self) -> Duration {
        static FIRST_READING: OnceLock<Instant> = OnceLock::new();
        let now = (self.cx.read_clock)();
        now.saturating_duration_since(*FIRST_READING.get_or_init(|| now))
    }

    fn charge(&mut self, bytes: usize) -> usize {
        let client = &self.cx.client;
        let is_exempt = client.carries_dataset() || client.flags.contains(ClientFlags::NO_EVICT);
        if is_exempt { usize::MAX } else { self.memory.set(bytes) }
    }

    fn should_continue(&mut self) -> bool {
        let threshold = self.cx.settings.busy_reply_threshold;
        self.read_clock();
        self.yield_if_due();
        let ran = self.run_time();
        if !self.is_reported && threshold > Millis::ZERO && ran >= threshold {
            self.is_reported = true;
            let millis = ran.0;
            tracing::warn!(millis, "slow script: SCRIPT KILL ends it if it has not written");
        }
        self.is_timed_out |= self.deadline().is_some_and(|deadline| self.lap >= deadline);
        !self.running.is_killed() && !self.is_timed_out
    }
}
