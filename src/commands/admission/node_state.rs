//! Admission checks on the node's state: memory, disk, replication, loading and pauses.

use super::Refusal;
use crate::commands::gateway::refusals;
use crate::commands::{Ctx, Registered, autopilot};
use crate::spec::{CmdError, CmdResult, Flags};
use crate::state::conditions::{Condition, Obstacle};

/// An admission check, with the node conditions that activate it.
struct Check {
    /// The check is skipped unless one of these conditions is set.
    on: Condition,
    run: fn(&Ctx<'_>, Flags) -> CmdResult<()>,
    /// The reason that INFO lists in `refusal_reasons`. `None` if the check's refusals are normal
    /// for the node's role.
    obstacle: Option<Obstacle>,
}

/// The checks, in order of precedence of their errors.
const CHECKS: &[Check] = &[
    Check {
        on: Condition::OUT_OF_MEMORY,
        run: check_memory,
        obstacle: Some(Obstacle::OutOfMemory),
    },
    Check {
        on: Condition::SAVE_FAILED,
        run: check_last_save,
        obstacle: Some(Obstacle::SaveFailed),
    },
    Check {
        on: Condition::AOF_FAILS.union(Condition::AOF_BEHIND),
        run: check_aof,
        obstacle: Some(Obstacle::AofFailed),
    },
    Check {
        on: Condition::FEW_REPLICAS,
        run: check_min_replicas,
        obstacle: Some(Obstacle::FewReplicas),
    },
    Check { on: Condition::READ_ONLY, run: check_read_only, obstacle: None },
    Check { on: Condition::STALE, run: check_stale, obstacle: Some(Obstacle::Stale) },
    Check {
        on: Condition::LEADERLESS,
        run: check_shard_quorum,
        obstacle: Some(Obstacle::Leaderless),
    },
    Check { on: Condition::LOADING, run: check_loading, obstacle: Some(Obstacle::Loading) },
    Check { on: Condition::ASYNC_LOADING, run: check_async_loading, obstacle: None },
    Check {
        on: Condition::USERS_UNCONFIRMED,
        run: check_users,
        obstacle: Some(Obstacle::UsersUnconfirmed),
    },
];

/// Conditions under which some commands wait.
const PAUSES: Condition =
    Condition::FROZEN.union(Condition::LEASE_EXPIRED).union(Condition::SLOTS_PAUSED);

/// All conditions that activate a check, a pause or a redirect to the primary.
const CHECKED_CONDITIONS: Condition = {
    let mut any = PAUSES.union(Condition::REPLICA).union(Condition::NEAR_DATABASE_LIMIT);
    let mut at = 0;
    while at < CHECKS.len() {
        any = any.union(CHECKS[at].on);
        at += 1;
    }
    any
};

/// The refusal reasons of the checks that these conditions activate.
pub(in crate::commands) fn obstacles(conditions: Condition) -> impl Iterator<Item = Obstacle> {
    let active = CHECKS.iter().filter(move |check| conditions.intersects(check.on));
    active.filter_map(|check| check.obstacle)
}

/// Whether a command with these flags can skip all checks and pauses.
#[inline]
pub(super) fn can_skip_checks(cx: &Ctx<'_>, flags: Flags) -> bool {
    !cx.conditions.intersects(CHECKED_CONDITIONS) && !flags.contains(Flags::PROTECTED)
}

/// Checks whether a command may run now. `flags` combines the flags of all commands that it will
/// run. Commands from this node's primary pass all checks. A command waits for a pause only if no
/// check refuses it.
pub(super) fn check(cx: &Ctx<'_>, command: &Registered, flags: Flags) -> Result<(), Refusal> {
    if cx.client.is_trusted() {
        exit_if_replica_cannot_persist(cx, flags);
        // Only CLIENT PAUSE, of either mode, pauses the replication stream, and not during a load.
        let is_held = cx.conditions.contains(Condition::REPLICA.union(Condition::PAUSE_WRITES))
            && !cx.conditions.contains(Condition::LOADING)
            && is_paused(flags, Condition::PAUSE_WRITES);
        return if is_held { Err(Refusal::Paused) } else { Ok(()) };
    }
    let flags = refusals::checked_flags(cx, command, flags);
    debug_is_enabled(cx, command).map_err(Refusal::Condition)?;
    for check in CHECKS.iter().filter(|check| cx.conditions.intersects(check.on)) {
        (check.run)(cx, flags).map_err(Refusal::Condition)?;
    }
    let waits = is_paused(flags, cx.conditions) || may_read_outdated_keys(cx, flags);
    if waits { Err(Refusal::Paused) } else { Ok(()) }
}

/// Whether a read must wait for the lease as a write does. This node may be returning from a pause
/// in which its keys were given up, or its shard has elected another primary.
fn may_read_outdated_keys(cx: &Ctx<'_>, flags: Flags) -> bool {
    cx.conditions.contains(Condition::LEASE_EXPIRED)
        && !cx.conditions.contains(Condition::CLUSTER_DOWN)
        && flags.intersects(Flags::READONLY.union(Flags::NO_MANDATORY_KEYS))
        && cx.settings.deployment().pauses_reads_without_lease()
}

/// Repeats the checks for a command that turns out to need more than its own flags declare, such as
/// a script with declared flags.
pub(in crate::commands) fn check_declared(cx: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    if cx.client.is_trusted() {
        return Ok(());
    }
    let mut concerned = CHECKS.iter().filter(|check| cx.conditions.intersects(check.on));
    concerned.try_for_each(|check| (check.run)(cx, flags))
}

/// Runs the checks for a nested command. The outer command has already waited for any pause. The
/// checks run in reverse order, so that conditions that affect all commands take precedence over
/// those that depend on a command's flags.
pub(in crate::commands) fn check_nested(cx: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    if cx.client.is_trusted() {
        return Ok(());
    }
    let mut concerned = CHECKS.iter().rev().filter(|check| cx.conditions.intersects(check.on));
    concerned.try_for_each(|check| (check.run)(cx, flags))
}

/// Whether a command with these flags has to wait.
fn is_paused(flags: Flags, conditions: Condition) -> bool {
    let pauses = Flags::WRITE.union(Flags::MAY_REPLICATE);
    let is_lease_expired = conditions.contains(Condition::LEASE_EXPIRED)
        && !conditions.contains(Condition::CLUSTER_DOWN);
    // A script without declared flags may write too.
    let may_write = flags.contains(Flags::WRITE)
        || flags.contains(Flags::MAY_REPLICATE.union(Flags::NO_MANDATORY_KEYS));
    conditions.contains(Condition::PAUSE_ALL)
        || (is_lease_expired && may_write)
        || (conditions.intersects(Condition::FROZEN) && flags.intersects(pauses))
}

/// Exits if this replica cannot persist its primary's writes, as Redis does, unless
/// `replica-ignore-disk-write-errors` is set.
fn exit_if_replica_cannot_persist(cx: &Ctx<'_>, flags: Flags) {
    let fails = cx.conditions.intersects(Condition::AOF_FAILS.union(Condition::SAVE_FAILED));
    let is_stream =
        cx.conditions.contains(Condition::REPLICA) && !cx.conditions.contains(Condition::LOADING);
    let ignores_errors = cx.settings.replica_ignore_disk_write_errors;
    if fails && is_stream && flags.contains(Flags::WRITE) && !ignores_errors {
        tracing::error!("replica is unable to write the primary's commands to disk: exiting");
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

fn check_memory(cx: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    // Do not refuse while writes are paused: eviction is suspended too, and may free enough memory
    // after the pause.
    if cx.conditions.intersects(Condition::FROZEN) || !flags.contains(Flags::DENY_OOM) {
        return Ok(());
    }
    cx.stats.by_database.of(cx.client.db).rejected_writes.add(1);
    Err(CmdError::OutOfMemory)
}

/// The flags of the commands that are refused while disk writes fail.
const WRITTEN: Flags = Flags::WRITE.union(Flags::HEALTH_CHECK);

fn check_last_save(_: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    refuse(flags, WRITTEN, SAVE_FAILED)
}

const SAVE_FAILED: CmdError = CmdError::text(
    "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to \
     disk. Commands that may modify the data set are disabled, because this instance is \
     configured to report errors during writes if RDB snapshotting fails \
     (stop-writes-on-bgsave-error option). Please check the Redis logs for details about the RDB \
     error.",
);

fn check_aof(cx: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    if !flags.intersects(WRITTEN) {
        return Ok(());
    }
    let failure = cx.server.aof.failure();
    let failure = failure.as_deref().unwrap_or("the disk cannot keep up with the writes");
    Err(CmdError::owned(format!("MISCONF Errors writing to the AOF file: {failure}")))
}

fn check_min_replicas(_: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    refuse(flags, Flags::WRITE, CmdError::FewReplicas)
}

fn check_read_only(_: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    refuse(flags, Flags::WRITE, CmdError::ReadOnly)
}

fn check_stale(_: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    if flags.contains(Flags::STALE) { Ok(()) } else { Err(CmdError::PrimaryDown) }
}

/// Refuses reads and writes until the shard has a leader. The error code is LOADING, because
/// clients treat that as temporary and retry.
fn check_shard_quorum(_: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    let message = "LOADING Waiting for the other shard members, which may have newer data";
    refuse(flags, Flags::READONLY.union(Flags::WRITE), CmdError::text(message))
}

fn check_loading(_: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    if flags.contains(Flags::LOADING) { Ok(()) } else { Err(CmdError::Loading) }
}

fn check_async_loading(_: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    refuse(flags, Flags::NO_ASYNC_LOADING, CmdError::Loading)
}

/// Limits a user that may have been revoked to logging in and reading the node's state. PEER
/// commands are exempt, because they do not depend on an ACL user.
fn check_users(cx: &Ctx<'_>, flags: Flags) -> CmdResult<()> {
    let uses_data = Flags::READONLY | Flags::WRITE | Flags::NO_MANDATORY_KEYS | Flags::PUBSUB;
    let is_harmless = !flags.intersects(uses_data | Flags::ADMIN)
        && flags.intersects(Flags::LOADING | Flags::STALE | Flags::HEALTH_CHECK);
    let is_peer = flags.contains(Flags::NO_AUTH | Flags::NO_MULTI | Flags::SYSTEM)
        && !flags.intersects(uses_data);
    if is_harmless || is_peer || !autopilot::may_be_revoked(cx.server, cx.client) {
        return Ok(());
    }
    Err(CmdError::text(
        "LOADING Waiting for the other nodes, which may have newer users. Only the replication \
         user works meanwhile: log in with primaryuser and primaryauth",
    ))
}
