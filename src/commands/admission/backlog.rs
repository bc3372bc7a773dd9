//! The admission check for the bounds of the kept keys.
//!
//! At the first bound only producers get OOM: commands that add to a large kept key, or that create
//! a job beside many others. Workers still start and drain, because their own keys are small or
//! have known names. A job that a worker puts back passes until the second bound, because it would
//! otherwise be lost. At the third no kept key grows. Other keys are never refused here.

use std::sync::atomic::Ordering::Relaxed;

use crate::commands::{Ctx, Registered, keys};
use crate::config::kind::DatabasePolicy;
use crate::keyspace::kept::names::{self, Role};
use crate::keyspace::kept::{Categories, Category, Kept, KeptRules};
use crate::resp::RawRequest;
use crate::spec::{CmdError, CmdResult, Flags, Group, KeyFlags, Properties};
use crate::types::Kind;

/// The kind of growth that a command causes in a kept key, in the order of the bounds that stop it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Growth {
    /// It adds to a counter, a worker's key, or a key that only a database's policy keeps.
    Incidental,
    /// It creates a queue, adds to a small one, or adds a job to a few others.
    Job,
    Backlog,
}

/// Whether a command removes elements of a collection, as a worker does.
pub(in crate::commands) fn takes_elements(command: &Registered) -> bool {
    let only_removes = command.flags.contains(Flags::WRITE)
        && !command.flags.contains(Flags::DENY_OOM)
        && kind_of(command.spec.group).is_some_and(|kind| kind != Kind::String);
    only_removes || command.spec.has(Properties::MOVES_ELEMENTS)
}

/// Records that the client is a worker, if it takes elements from a queue.
pub(in crate::commands) fn note_worker(
    cx: &Ctx<'_>,
    (command, request): (&Registered, RawRequest<'_>),
) {
    let is_queue = || {
        matches!(command.spec.group, Group::List | Group::Stream)
            || request.get(1).is_some_and(names::may_be_of_queue)
    };
    if takes_elements(command) && is_queue() {
        cx.client.shared.takes_jobs.store(true, Relaxed);
    }
}

/// Checks a command that adds about `bytes` to database `db`. Returns whether it adds a job, whose
/// further writes must then pass too, or each refusal would leave a payload behind.
pub(super) fn check(
    cx: &Ctx<'_>,
    db: u8,
    (command, request): (&Registered, RawRequest<'_>),
    bytes: u64,
) -> CmdResult<bool> {
    let mut found = keys::Found::new();
    if takes_elements(command) || keys::find(command, request, &mut found).is_err() {
        return Ok(false);
    }
    let (rules, keyspace) = (KeptRules::of(cx.settings), &cx.server.keyspace);
    let is_cached_string = command.spec.group == Group::String
        && DatabasePolicy::lets_evict(rules.shares.of(db).policy, false)
        && !found.iter().any(|it| names::may_be_job(request.arg(it.0 as usize)));
    if is_cached_string {
        return Ok(false);
    }
    let kept = rules.kept(keyspace, db);
    let written = found.iter().filter(|(_, flags)| !flags.contains(KeyFlags::RO));
    let growth = |name| growth_of(cx, (db, &kept), (command, request), name);
    let Some(growth) = written.filter_map(|it| growth(request.arg(it.0 as usize))).max() else {
        return Ok(false);
    };
    let bounds = rules.bounds(keyspace, db);
    let size = kept.size.bytes + bytes;
    let is_of_worker = || {
        cx.client.shared.takes_jobs.load(Relaxed) || request.args().any(names::is_sent_by_worker)
    };
    let fits = match growth {
        Growth::Incidental => size <= bounds.full,
        Growth::Job => size <= bounds.returns,
        Growth::Backlog => size <= bounds.backlog || (size <= bounds.returns && is_of_worker()),
    };
    if fits {
        return Ok(growth > Growth::Incidental);
    }
    cx.stats.by_database.of(db).rejected_writes.add(1);
    let what = if growth > Growth::Incidental { "waiting jobs" } else { "kept keys" };
    Err(CmdError::owned(format!("OOM command not allowed when database {db} has too many {what}.")))
}

/// The growth of one key that a command writes. `None` if the key is not kept.
fn growth_of(
    cx: &Ctx<'_>,
    (db, kept): (u8, &Kept),
    (command, request): (&Registered, RawRequest<'_>),
    name: &[u8],
) -> Option<Growth> {
    let entry = cx.db.peek_in(db, name);
    let bytes = (entry.map_or(0, |it| it.total_bytes()) + request.bytes_total()) as u64;
    let kind = entry.map(|it| it.kind()).or(kind_of(command.spec.group)).unwrap_or(Kind::String);
    let category = match entry {
        Some(entry) if entry.expiry().is_some() || kind == Kind::String => {
            Category::of(entry, kept.large)
        }
        _ => Category::of_new(name, kind, bytes, kept.large),
    };
    let has_ttl = sets_ttl(command, request) || entry.is_some_and(|it| it.expiry().is_some());
    if !kept.covers(category, has_ttl) {
        return None;
    }
    let is_job = Categories::JOBS.contains(category);
    let is_incidental = (kind == Kind::String && !is_job)
        || names::role_of(name, kind) == Some(Role::Worker)
        || command.spec.has(Properties::UPDATES_ELEMENTS);
    let joins_many =
        is_job && entry.is_none() && kept.sizes.sum(Categories::JOBS).bytes >= kept.large;
    Some(if is_incidental {
        Growth::Incidental
    } else if joins_many || (bytes >= kept.large && entry.is_some() && !is_job) {
        Growth::Backlog
    } else if Categories::QUEUES.contains(category) {
        Growth::Job
    } else {
        Growth::Incidental
    })
}

/// Whether a command stores a string with a TTL.
fn sets_ttl(command: &Registered, request: RawRequest<'_>) -> bool {
    const OPTIONS: [&[u8]; 4] = [b"EX", b"PX", b"EXAT", b"PXAT"];
    let is_option = |arg: &[u8]| OPTIONS.iter().any(|option| arg.eq_ignore_ascii_case(option));
    command.spec.has(Properties::SETS_TTL)
        || (command.spec.has(Properties::SETS_STRING) && request.args().skip(3).any(is_option))
}

/// The kind of value that the commands of a group create, if a queue can have it.
fn kind_of(group: Group) -> Option<Kind> {
    match group {
        Group::String => Some(Kind::String),
        Group::List => Some(Kind::List),
        Group::Set => Some(Kind::Set),
        Group::SortedSet => Some(Kind::Zset),
        Group::Hash => Some(Kind::Hash),
        Group::Stream => Some(Kind::Stream),
        _ => None,
    }
}
