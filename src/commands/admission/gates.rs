//! What the state of the node forbids: memory, disks, replication, loading; and what waits for the
//! end of a pause.

use super::Refusal;
use crate::commands::{Ctx, Registered};
use crate::spec::{CmdError, CmdResult, Flags};
use crate::state::conditions::Condition;

/// Something that may be the matter with the node, and whom it concerns.
struct Gate {
    /// Without any of these everybody passes.
    on: Condition,
    pass: fn(&Ctx<'_>, Flags) -> CmdResult<()>,
}

/// In the order in which refusals win.
const GATES: &[Gate] = &[
    Gate { on: Condition::OUT_OF_MEMORY, pass: memory_is_left },
    Gate { on: Condition::SAVE_FAILED, pass: disk_takes_snapshots },
    Gate { on: Condition::AOF_FAILS.union(Condition::AOF_BEHIND), pass: disk_takes_writes },
    Gate { on: Condition::FEW_REPLICAS, pass: replicas_are_enough },
    Gate { on: Condition::READ_ONLY, pass: primary_is_here },
    Gate { on: Condition::STALE, pass: data_is_fresh },
    Gate { on: Condition::LEADERLESS, pass: group_agrees },
    Gate { on: Condition::LOADING, pass: dataset_is_loaded },
    Gate { on: Condition::ASYNC_LOADING, pass: dataset_is_not_replaced },
];

/// Conditions under which some commands wait.
const PAUSES: Condition =
    Condition::STANDSTILL.union(Condition::UNSURE).union(Condition::SLOTS_HELD);

/// Conditions under which anybody is asked at all: those of the gates, and of pauses.
const SUSPICIOUS: Condition = {
    let (mut any, mut at) = (PAUSES, 0);
    while at < GATES.len() {
        any = any.union(GATES[at].on);
        at += 1;
    }
    any
};

/// Whether no gate and no pause can concern a command with these flags.
#[inline]
pub(super) fn are_open(cx: &Ctx<'_>, flags: Flags) -> bool {
    !cx.conditions.intersects(SUSPICIOUS) && !flags.contains(Flags::PROTECTED)
}

/// Whether a command may run now; `flags` are those of all that it will run. What comes from this
/// node's primary passes all gates. Only what no gate refuses waits for the end of a pause.
pub(super) fn check(cx: &Ctx<'_>, command: &Registered, flags: Flags) -> Result<(), Refusal> {
    if cx.client.is_trusted() {
        disk_takes_the_stream(cx, flags);
        return Ok(());
    }
    debug_is_enabled(cx, command).map_err(Refusal::Condition)?;
    for gate in GATES.iter().filter(|gate| cx.conditions.intersects(gate.on)) {
        (gate.pass)(cx, flags).map_err(Refusal::Condition)?;
    }
    if is_paused(flags, cx.conditions) { Err(Refusal::Paused) } else { Ok(()) }
}

/// Whether a command may run that is asked for more than its own flags say, now that it is known
/// what it will do.
pub(in crate::commands) fn check_declared(cx: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    if cx.client.is_trusted() {
        return Ok(());
    }
    let mut concerned = GATES.iter().filter(|gate| cx.conditions.intersects(gate.on));
    concerned.try_for_each(|gate| (gate.pass)(cx, flags))
}

/// Whether a command may run that another one calls, which has waited for the end of any pause. The
/// last gate is asked first: what holds whatever a command needs wins over what it needs.
pub(in crate::commands) fn check_inside(cx: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    if cx.client.is_trusted() {
        return Ok(());
    }
    let mut concerned = GATES.iter().rev().filter(|gate| cx.conditions.intersects(gate.on));
    concerned.try_for_each(|gate| (gate.pass)(cx, flags))
}

/// Whether a command with these flags has to wait.
fn is_paused(flags: Flags, conditions: Condition) -> bool {
    let pauses = Flags::WRITE.union(Flags::MAY_REPLICATE);
    let is_unsure =
        conditions.contains(Condition::UNSURE) && !conditions.contains(Condition::CLUSTER_DOWN);
    // A script that declares nothing may write, too.
    let may_write = flags.contains(Flags::WRITE)
        || flags.contains(Flags::MAY_REPLICATE.union(Flags::NO_MANDATORY_KEYS));
    conditions.contains(Condition::PAUSE_ALL)
        || (is_unsure && may_write)
        || (conditions.intersects(Condition::STANDSTILL) && flags.intersects(pauses))
}

/// A replica whose disk does not take what its primary has it write ends, as Redis does, unless it
/// was told to go on.
fn disk_takes_the_stream(cx: &Ctx<'_>, flags: Flags) {
    let fails = cx.conditions.intersects(Condition::AOF_FAILS.union(Condition::SAVE_FAILED));
    let is_stream =
        cx.conditions.contains(Condition::REPLICA) && !cx.conditions.contains(Condition::LOADING);
    let goes_on = cx.settings.replica_ignore_disk_write_errors;
    if fails && is_stream && flags.contains(Flags::WRITE) && !goes_on {
        tracing::error!("the primary's writes cannot be kept on the disk: exiting");
        std::process::exit(1);
    }
}

fn debug_is_enabled(cx: &Ctx<'_>, command: &Registered) -> CmdResult<()> {
    if !command.flags.contains(Flags::PROTECTED)
        || cx.settings.enable_debug_command.allows(cx.client.caller())
    {
        return Ok(());
    }
    let name = command.spec.container().to_uppercase();
    let option = command.spec.container();
    Err(CmdError::owned(format!(
        "ERR {name} command not allowed. If the enable-{option}-command option is set to \
         \"local\", \
         you can run it from a local connection, otherwise you need to set this option in the \
         configuration file, and then restart the server."
    )))
}

/// Refuses commands with any of these flags.
fn refuse(flags: Flags, any_of: Flags, error: CmdError) -> CmdResult<()> {
    if flags.intersects(any_of) { Err(error) } else { Ok(()) }
}

fn memory_is_left(cx: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    // During a standstill nothing could be evicted: that may be another matter when it is over.
    if cx.conditions.intersects(Condition::STANDSTILL) {
        return Ok(());
    }
    refuse(flags, Flags::DENY_OOM, CmdError::OutOfMemory)
}

/// What a disk that takes no writes makes fail.
const WRITTEN: Flags = Flags::WRITE.union(Flags::TELLS_HEALTH);

fn disk_takes_snapshots(_: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    refuse(flags, WRITTEN, SAVE_FAILED)
}

const SAVE_FAILED: CmdError = CmdError::text(
    "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to \
     disk. Commands that may modify the data set are disabled, because this instance is \
     configured to report errors during writes if RDB snapshotting fails \
     (stop-writes-on-bgsave-error option). Please check the Redis logs for details about the RDB \
     error.",
);

fn disk_takes_writes(cx: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    if !flags.intersects(WRITTEN) {
        return Ok(());
    }
    let failure = cx.server.aof.failure();
    let failure = failure.as_deref().unwrap_or("the disk does not keep up");
    Err(CmdError::owned(format!("MISCONF Errors writing to the AOF file: {failure}")))
}

fn replicas_are_enough(_: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    refuse(flags, Flags::WRITE, CmdError::FewReplicas)
}

fn primary_is_here(_: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    refuse(flags, Flags::WRITE, CmdError::ReadOnly)
}

fn data_is_fresh(_: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    if flags.contains(Flags::STALE) { Ok(()) } else { Err(CmdError::PrimaryDown) }
}

/// Clients take this code for a server that is about to have its data, and ask again.
fn group_agrees(_: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    let told = "LOADING This server waits for the others of its group, which may have newer data";
    refuse(flags, Flags::READONLY.union(Flags::WRITE), CmdError::text(told))
}

fn dataset_is_loaded(_: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    if flags.contains(Flags::LOADING) { Ok(()) } else { Err(CmdError::Loading) }
}

fn dataset_is_not_replaced(_: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    refuse(flags, Flags::NO_ASYNC_LOADING, CmdError::Loading)
}
