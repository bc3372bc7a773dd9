//! The admission check for the limits of `maxmemory-databases`, which also runs that of [the kept
//! keys](super::backlog).
//!
//! A limit refuses the commands that `maxmemory` refuses, so reads, pops and deletions work. It
//! refuses no key of a migration, because the cluster could otherwise not finish moving a slot.

use std::collections::BTreeMap;

use super::{AdmissionRequest, backlog, with_queued};
use crate::commands::{Ctx, NestedCommand, Registered, parse_database, scripting};
use crate::resp::RawRequest;
use crate::spec::{CmdError, CmdResult, Flags, Plan, Properties};
use crate::state::ClientFlags;
use crate::state::conditions::Condition;
use crate::state::memory::databases::{LIMIT_MARGIN, with_margin};

/// A script's call of at least this size is always checked.
const LARGE_CALL: usize = 16 * 1024;

/// Checks a request, and each command that it runs if it is EXEC, in the database that it writes.
pub(super) fn check(cx: &Ctx<'_>, asked: AdmissionRequest<'_>) -> CmdResult<()> {
    if !cx.conditions.contains(Condition::NEAR_DATABASE_LIMIT) || cx.client.carries_dataset() {
        return Ok(());
    }
    let is_exec = asked.command.spec.plan == Plan::Transaction;
    let is_queued = !is_exec && cx.client.flags.contains(ClientFlags::MULTI);
    let transaction = &cx.client.transaction;
    let mut db = transaction.db.filter(|_| is_queued).unwrap_or(cx.client.db);
    let mut stored = BTreeMap::new();
    // A worker's transaction takes a job before it stores it elsewhere. Only EXEC can know that.
    let checks_backlog =
        !is_queued && !with_queued(cx, asked).any(|(command, _)| backlog::takes_elements(command));
    for (command, request) in with_queued(cx, asked) {
        if command.flags.contains(Flags::SELECTS) {
            db = request.get(1).and_then(|it| parse_database(it, cx.databases())).unwrap_or(db);
        }
        backlog::note_worker(cx, (command, request));
        let flags = scripting::flags::of_request(cx.server, command, request);
        let Some(db) = written_database(cx, db, (command, request), flags) else { continue };
        let added =
            stored.entry(db).or_insert(if is_queued { transaction.stored_bytes } else { 0 });
        let is_set = command.spec.has(Properties::SETS_STRING);
        let replaced = is_set.then(|| cx.db.peek_in(db, request.arg(1))).flatten();
        *added += request.bytes_total().saturating_sub(replaced.map_or(0, |it| it.total_bytes()));
        check_full(cx, db)?;
        cx.check_fits_database(db, request.bytes_total())?;
        cx.check_addition(db, *added as u64)?;
        if checks_backlog {
            backlog::check(cx, db, (command, request), *added as u64)?;
        }
    }
    Ok(())
}

/// The database to which a command with these flags adds memory, if it runs in `db`.
fn written_database(
    cx: &Ctx<'_>,
    db: u8,
    (command, request): (&Registered, RawRequest<'_>),
    flags: Flags,
) -> Option<u8> {
    // MOVE adds no memory to the node, but to its destination.
    let destination = command.target_place(request, cx.databases()).map(|place| place.db);
    let written = destination.or(flags.contains(Flags::DENY_OOM).then_some(db));
    written.filter(|_| !flags.contains(Flags::ASKING))
}

/// Checks that a database is within its limit, or can evict a key.
fn check_full(cx: &Ctx<'_>, db: u8) -> CmdResult<()> {
    let is_over = cx.settings.limit_of(db).is_some_and(|limit| cx.server.exceeds(db, limit));
    match is_over && !cx.server.has_evictable_key(cx.settings, db) {
        true => Err(cx.refuse_over_limit(db)),
        false => Ok(()),
    }
}

/// The state of the checks on one script's writes.
///
/// A script should not stop halfway, and a worker's script stores the job that it has just popped.
/// So it is checked at its first write to a database, and again only once it has itself added a
/// tenth of the limit.
#[derive(Default)]
pub(in crate::commands) struct ScriptLimits {
    /// Each database that the script has written, with its size before that.
    written: Vec<(u8, u64)>,
    /// The calls until the next measurement, which costs a step for each locked slot.
    unmeasured: usize,
    /// The script has taken elements, or has been allowed to add a job, so it may finish that work.
    pub passes_backlog: bool,
}

impl ScriptLimits {
    /// Checks a write of a script that may store data. `may_refuse` is false after an earlier
    /// write, and with `allow-oom`.
    #[cold]
    pub fn check(
        &mut self,
        cx: &Ctx<'_>,
        inner: &NestedCommand<'_>,
        may_refuse: bool,
    ) -> CmdResult<()> {
        if cx.client.carries_dataset() {
            return Ok(());
        }
        let call = (inner.command, inner.request);
        let grown = written_database(cx, cx.client.db, call, inner.command.flags);
        let db = grown.unwrap_or(cx.client.db);
        let bytes = grown.map_or(0, |_| inner.request.bytes_total());
        if grown.is_some() && may_refuse {
            check_full(cx, db)?;
        }
        self.check_growth(cx, db, bytes)?;
        if grown.is_some() && !self.passes_backlog {
            self.passes_backlog = backlog::check(cx, db, call, bytes as u64)?;
        }
        Ok(())
    }

    fn check_growth(&mut self, cx: &Ctx<'_>, db: u8, bytes: usize) -> CmdResult<()> {
        let Some(limit) = cx.settings.limit_of(db) else { return Ok(()) };
        let Some(&(_, before)) = self.written.iter().find(|it| it.0 == db) else {
            cx.check_addition(db, bytes as u64)?;
            self.written.push((db, cx.database_bytes(db)));
            return Ok(());
        };
        if bytes == 0 || (self.unmeasured > 0 && bytes < LARGE_CALL) {
            self.unmeasured = self.unmeasured.saturating_sub(1);
            return Ok(());
        }
        let size = cx.database_bytes(db);
        let own = size.saturating_sub(before);
        let unevictable = size.min(cx.server.unevictable_bytes(cx.settings, db) + own);
        if own + bytes as u64 >= limit / LIMIT_MARGIN
            && unevictable + bytes as u64 > with_margin(limit)
        {
            return Err(cx.refuse_over_limit(db));
        }
        self.unmeasured = cx.db.slot_count() / 16;
        Ok(())
    }
}

impl Ctx<'_> {
    /// The size of a database, with the changes of this batch.
    fn database_bytes(&self, db: u8) -> u64 {
        self.server.keyspace.counted_bytes(db).saturating_add_signed(self.db.growth(db))
    }

    /// Checks that a value of this length is not larger than a database's whole limit. It would
    /// evict all other keys of that database in vain, or keep memory that others need.
    ///
    /// # Errors
    /// OOM.
    #[inline]
    pub(in crate::commands) fn check_fits_database(&self, db: u8, len: usize) -> CmdResult<()> {
        let is_too_large = self.settings.limit_of(db).is_some_and(|limit| len as u64 > limit);
        match is_too_large && !self.client.carries_dataset() {
            true => Err(self.refuse_over_limit(db)),
            false => Ok(()),
        }
    }

    /// Checks that so many bytes, beside those that a database cannot evict, exceed its limit by at
    /// most a tenth.
    ///
    /// # Errors
    /// OOM.
    pub(in crate::commands) fn check_addition(&self, db: u8, bytes: u64) -> CmdResult<()> {
        let Some(limit) = self.settings.limit_of(db) else { return Ok(()) };
        self.check_total(db, bytes, || {
            let size = self.database_bytes(db);
            if size + bytes > limit { self.unevictable_as(db, db) } else { size }
        })
    }

    /// Checks that database `db` may get all keys of `source`, in place of its own.
    ///
    /// # Errors
    /// OOM.
    pub(in crate::commands) fn check_swap(&self, source: u8, db: u8) -> CmdResult<()> {
        self.check_total(db, 0, || self.unevictable_as(source, db))
    }

    /// The bytes of `source` that database `db` could not evict now. Nothing can evict what this
    /// batch has added before it ends.
    fn unevictable_as(&self, source: u8, db: u8) -> u64 {
        let counted = self.server.unevictable_bytes_as(self.settings, source, db);
        counted.saturating_add_signed(self.db.growth(source)).min(self.database_bytes(source))
    }

    fn check_total(&self, db: u8, bytes: u64, unevictable: impl FnOnce() -> u64) -> CmdResult<()> {
        let limit = self.settings.limit_of(db).filter(|_| !self.client.carries_dataset());
        match limit.is_some_and(|limit| unevictable() + bytes > with_margin(limit)) {
            true => Err(self.refuse_over_limit(db)),
            false => Ok(()),
        }
    }

    #[cold]
    fn refuse_over_limit(&self, db: u8) -> CmdError {
        self.stats.by_database.of(db).rejected_writes.add(1);
        CmdError::owned(format!("OOM command not allowed when database {db} is over its limit."))
    }
}
