//! The host of a running script: its commands pass the same admission checks as a client's.

use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::undo_log::UndoLog;
use crate::base::{Millis, Slot};
use crate::commands::{
    AdmissionChecks, Args, Ctx, NestedCommand, Observers, Registered, Retry, keys, permission,
};
use crate::resp::{Encoder, OwnedRequest, RawRequest};
use crate::script::header::ScriptFlags;
use crate::script::{Host, PropagationTargets, ScriptLogLevel, ScriptProfile};
use crate::spec::{CmdError, CmdResult, Flags};
use crate::state::conditions::Condition;
use crate::state::scripting::scripts::Running;

/// One run of a script.
pub struct Run<'r, 'a> {
    cx: &'r mut Ctx<'a>,
    /// The command that runs the script.
    command: &'static Registered,
    request: RawRequest<'r>,
    running: &'r Running,
    flags: ScriptFlags,
    images: UndoLog,
    /// Set once the script must be retried. The rest of this run is discarded.
    retry: Option<Retry>,
    /// The script may be offloaded to the long-script thread, as long as it can be rolled back.
    may_offload: bool,
    profile: &'r ScriptProfile,
    /// The script has called a write command, so admission checks may no longer reject it.
    wrote: bool,
    /// In a cluster, the slot that all its keys must hash to.
    slot: Option<Slot>,
    propagation: PropagationTargets,
    /// When timing started. A quick script is mostly timed from its first command, or not at all.
    began: Option<Instant>,
    is_timed: bool,
    /// When the latest command ended, or the host was last polled.
    lap: Instant,
    /// The slow script has been logged.
    is_reported: bool,
}

/// The error texts for commands that a script may not run.
mod refusal {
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
    pub const NO_COMMAND: CmdError =
        CmdError::text("ERR The user executing the script can't run this command or subcommand");
    pub const NO_KEY: CmdError = CmdError::text(
        "ERR The user executing the script can't access at least one of the keys mentioned in the \
         command arguments",
    );
    pub const NO_DATABASE: CmdError =
        CmdError::text("ERR ACL failure in script: No permissions to access database");
    pub const NO_CHANNEL: CmdError = CmdError::text(
        "ERR The user executing the script can't publish to the channel mentioned in the command",
    );
}

/// The error for the commands of a script that will be retried. No client sees it.
const WILL_RETRY: CmdError = CmdError::text("ERR The script will be retried");

/// The longest time that other clients wait for a script before it is offloaded.
pub(super) const SHORT: Duration = Duration::from_millis(10);
/// One of so many runs of a quick script is timed.
const TIMED_ONE_IN: u64 = 32;

/// Whether a command can be rolled back: it changes only the keys that it names.
fn is_revocable(command: &Registered) -> bool {
    !command.flags.contains(Flags::WRITE) || !command.needs_exclusive_lock()
}

impl<'r, 'a> Run<'r, 'a> {
    #[inline]
    pub fn new(
        cx: &'r mut Ctx<'a>,
        args: &Args<'r>,
        running: &'r Running,
        (flags, profile): (ScriptFlags, &'r ScriptProfile),
        keys: RawRequest<'_>,
    ) -> Run<'r, 'a> {
        let slot = keys.get(0).filter(|_| cx.view.is_some()).map(Slot::of);
        let is_timed = !profile.is_quick() || cx.unix_micros.is_multiple_of(TIMED_ONE_IN);
        let began = is_timed.then(cx.read_clock);
        let lap = began.unwrap_or(cx.began);
        Run {
            may_offload: cx.may_offload,
            cx,
            command: args.command(),
            request: args.request(),
            running,
            flags,
            images: UndoLog::default(),
            retry: None,
            profile,
            wrote: false,
            slot,
            propagation: PropagationTargets { file: true, replicas: true },
            began,
            is_timed,
            lap,
            is_reported: false,
        }
    }

    /// Ends the run. If the script must be retried, rolls back its writes and returns the retry
    /// mode.
    pub fn finish(&mut self) -> Option<Retry> {
        if self.retry.is_some() {
            self.cx.discard_deferred();
            std::mem::take(&mut self.images).restore(self.cx);
            self.cx.db.side_effects.clear(); // nothing came to be
            return self.retry;
        }
        self.cx.send_deferred();
        // The time since the last reading is less than one poll interval, and a quick script needs
        // to be timed only occasionally.
        if self.is_timed {
            self.read_clock();
            self.profile.record_duration(self.took());
        }
        if self.took() >= SHORT {
            self.profile.record_long();
        } else if !self.profile.is_short() {
            self.profile.record_short();
        }
        self.retry
    }

    fn read_clock(&mut self) {
        self.lap = (self.cx.read_clock)();
        self.began.get_or_insert(self.lap);
    }

    /// The script's run time at the latest clock reading.
    fn took(&self) -> Duration {
        self.began.map_or(Duration::ZERO, |began| self.lap.saturating_duration_since(began))
    }

    /// Aborts the script so that it is retried.
    fn abort_for_retry(&mut self, retry: Retry) -> CmdError {
        self.retry = Some(retry);
        WILL_RETRY
    }

    /// Moves a slow script to a thread for long scripts, if it can still be rolled back.
    fn offload_if_slow(&mut self, took: Duration) -> bool {
        let leaves = self.may_offload && took >= SHORT && self.retry.is_none();
        if leaves {
            self.retry = Some(Retry::Offload { work: self.running.form().into() });
        }
        leaves
    }

    fn find(&self, request: RawRequest<'_>) -> CmdResult<&'static Registered> {
        let command = self.cx.table.find_named_in(request).ok_or(refusal::UNKNOWN)?;
        if !command.spec.arity.accepts(request.len()) {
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
            match denied {
                CmdError::NoPermKey => refusal::NO_KEY,
                CmdError::NoPermChannel => refusal::NO_CHANNEL,
                CmdError::NoPermDatabase => refusal::NO_DATABASE,
                _ => refusal::NO_COMMAND,
            }
        })
    }

    /// In a cluster a script with a shebang keeps to one slot.
    fn check_slots(
        &mut self,
        command: &'static Registered,
        request: RawRequest<'_>,
    ) -> CmdResult<()> {
        if self.cx.view.is_none() || !command.has_keys {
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
            crate::commands::admission::node_state::check_nested(self.cx, flags)?;
        }
        inner.admit(self.cx, AdmissionChecks::SLOTS).map_err(|refused| {
            let is_down = refused.to_string().starts_with("CLUSTERDOWN The cluster is down");
            match (is_down, inner.command.flags.contains(Flags::WRITE)) {
                (false, _) => refusal::ELSEWHERE,
                (true, true) if self.cx.settings.cluster_allow_reads_when_down => {
                    refusal::CLUSTER_DOWN_FOR_WRITES
                }
                _ => refusal::CLUSTER_DOWN,
            }
        })
    }

    /// Adds the keys that a command will change to the undo log, while a retry is still possible.
    fn save_undo(&mut self, inner: &NestedCommand<'_>) -> CmdResult<()> {
        let is_exclusive = self.cx.db.is_exclusive();
        if is_exclusive && !self.may_offload {
            return Ok(());
        }
        let has_room =
            self.cx.effects.deferred_messages.as_ref().is_none_or(|kept| !kept.is_full());
        if has_room && is_revocable(inner.command) && self.is_in_undo_log(inner) {
            return Ok(());
        }
        if !is_exclusive {
            return Err(self.abort_for_retry(Retry::Exclusive));
        }
        if !self.profile.is_short() {
            let work = self.running.form().into();
            return Err(self.abort_for_retry(Retry::Offload { work }));
        }
        self.may_offload = false;
        self.cx.send_deferred();
        Ok(())
    }

    /// Whether the undo log has every key that a command will change.
    fn is_in_undo_log(&mut self, inner: &NestedCommand<'_>) -> bool {
        let db = self.cx.client.db;
        !inner.command.flags.contains(Flags::WRITE)
            || inner.keys.iter().all(|key| self.images.take(self.cx, db, key))
    }

    fn bind<'q>(
        &mut self,
        command: &'static Registered,
        request: RawRequest<'q>,
    ) -> CmdResult<NestedCommand<'q>> {
        self.check(command)?;
        self.check_permission(command, request)?;
        self.check_writing(command)?;
        self.check_slots(command, request)?;
        let inner = NestedCommand::bind(self.cx, self.cx.client.db, command, request);
        let inner = inner.ok_or_else(|| self.abort_for_retry(Retry::Exclusive))?;
        self.admit(&inner)?;
        self.save_undo(&inner)?;
        Ok(inner)
    }

    fn run(&mut self, inner: &NestedCommand<'_>) -> CmdResult<()> {
        if inner.command.flags.contains(Flags::WRITE) && !self.wrote {
            self.wrote = true;
            self.running.record_write();
        }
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
        let result = inner.call(self.cx, &mut self.lap);
        self.cx.observers.set(Observers::LOGGED, is_logged);
        result.map(drop)
    }
}

const NO_PROPAGATION: PropagationTargets = PropagationTargets { file: false, replicas: false };

/// Writes a script's message into the server's log.
pub(super) fn log(importance: ScriptLogLevel, text: &[u8]) {
    let text = String::from_utf8_lossy(text);
    match importance {
        ScriptLogLevel::Debug | ScriptLogLevel::Verbose => tracing::debug!("{text}"),
        ScriptLogLevel::Notice => tracing::info!("{text}"),
        ScriptLogLevel::Warning => tracing::warn!("{text}"),
    }
}

impl Host for Run<'_, '_> {
    fn call(&mut self, request: &OwnedRequest, reply: &mut Encoder) -> CmdResult<()> {
        if self.retry.is_some() {
            return Err(WILL_RETRY);
        }
        let request = request.as_raw();
        let command = self.find(request).inspect_err(|error| self.cx.count_error(error))?;
        let inner = self.bind(command, request).inspect_err(|error| {
            if self.retry.is_none() {
                self.cx.stats.by_command[command.index].rejected.add(1);
                self.cx.count_error(error);
            }
        })?;
        std::mem::swap(self.cx.out, reply);
        let result = self.run(&inner);
        std::mem::swap(self.cx.out, reply);
        if self.offload_if_slow(self.took()) {
            return Err(WILL_RETRY);
        }
        result.inspect_err(|error| self.cx.count_error(error))
    }

    fn may_run(&mut self, request: &OwnedRequest) -> Option<bool> {
        let request = request.as_raw();
        let command = self.cx.table.find_named_in(request)?;
        Some(permission::check(command, request, self.cx.client).is_ok())
    }

    fn log(&mut self, importance: ScriptLogLevel, text: &[u8]) {
        if self.retry.is_none() {
            log(importance, text);
        }
    }

    fn set_propagation(&mut self, audience: PropagationTargets) {
        self.propagation = audience;
    }

    fn clock(&mut self) -> Duration {
        static FIRST_READING: OnceLock<Instant> = OnceLock::new();
        let now = (self.cx.read_clock)();
        now.saturating_duration_since(*FIRST_READING.get_or_init(|| now))
    }

    fn should_continue(&mut self) -> bool {
        self.running.describe(self.request.args());
        let threshold = self.cx.settings.busy_reply_threshold;
        self.read_clock();
        let took = self.took();
        if !self.is_reported
            && threshold > Millis::ZERO
            && took.as_millis() >= u128::from(threshold.0)
        {
            self.is_reported = true;
            let millis = took.as_millis() as u64;
            tracing::warn!(millis, "slow script: SCRIPT KILL ends it if it has not written");
        }
        let limit = self.cx.settings.script_time_max;
        let is_late = limit > Millis::ZERO && took.as_millis() >= u128::from(limit.0);
        let is_free = !self.wrote && !self.cx.client.is_trusted();
        !(self.offload_if_slow(took)
            || self.retry.is_some()
            || self.running.is_killed()
            || (is_late && is_free))
    }
}
