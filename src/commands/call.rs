//! Command execution: calling a handler, writing its reply or error, and nested commands.
//!
//! [`Ctx::call`] runs any command that has passed the admission checks. [`NestedCommand`] builds on
//! it for a nested command, which runs inside another command and under that command's locks.
//! Commands queued for EXEC, commands of woken blocked clients and calls from scripts are nested.
//!
//! # Handlers that run other commands
//!
//! EXEC and the script commands run nested commands within [`Ctx::run_nested`]. There no command
//! blocks, and the changes are propagated as one MULTI/EXEC block instead of the handler's own
//! request. The steps for each request are:
//!
//! 1. [`NestedCommand::bind`] finds its keys. It returns `None` if the request needs locks that are
//!    not held, for example for a key that a script has not declared. The request has had no effect
//!    at that point. A script then calls [`Ctx::lock_late`]. A handler with the exclusive lock
//!    (`Plan::Exclusive`) can run anything.
//! 2. [`NestedCommand::admit`] runs the admission checks. EXEC passes only
//!    [`AdmissionChecks::PERMISSION`], because the other checks ran for the whole queue before EXEC
//!    started. A script runs all checks, mostly without `admit`. It skips those of the node's state
//!    after its first write, so that it is not stopped halfway.
//! 3. [`NestedCommand::call`] runs the command and records its statistics. It returns an error as a
//!    value. The handler either sends it with [`Ctx::write_error`], or consumes it and counts it
//!    with [`Ctx::count_error`].
//!
//! Replies go to [`Ctx::out`]. A script captures them with [`Ctx::capture_replies`] instead, in the
//! protocol version that it chose, and parses them with
//! [`ReplyDecoder`](crate::resp::client::ReplyDecoder). SELECT changes the connection's database,
//! so a handler that must not do that restores it afterwards.

use std::time::Instant;

use bitflags::bitflags;
use smallvec::SmallVec;

use super::admission::{node_state, routing};
use super::{Args, Ctx, Observers, Registered, Reply, keys, permission};
use crate::commands::gateway::gathering::GATHERING;
use crate::commands::gateway::refusals;
use crate::keyspace::Key;
use crate::resp::{Encoder, Proto, RawRequest};
use crate::spec::{CmdError, CmdResult, Flags};
use crate::state::ClientFlags;

impl Ctx<'_> {
    /// Runs an admitted command and writes its reply. `keys` are the request's keys in argument
    /// order.
    ///
    /// # Errors
    /// The command's error. It is not written to the output: the caller decides what to do with it.
    #[inline]
    pub fn call(
        &mut self,
        command: &'static Registered,
        request: RawRequest<'_>,
        keys: &[Key<'_>],
    ) -> CmdResult<Reply> {
        let mark = self.out.mark();
        let before = self.effects.changes;
        let mut args = Args::new(request, keys, command);
        let imports = self.client.flags.contains(ClientFlags::IMPORTS);
        if imports {
            self.server.keyspace.compressor().note_loaded(request.bytes_total());
        }
        let is_skipped =
            if imports { self.skips_import(command, request, keys) } else { Ok(false) };
        let result = match is_skipped {
            Ok(false) => (command.run)(self, &mut args),
            skipped => skipped.map(|_| Reply::Nil),
        };
        if !self.db.side_effects.is_empty() {
            self.report_side_effects();
        }
        if self.observers.contains(Observers::LOGGED) {
            let changed = self.effects.changes != before;
            self.journalize(request, changed);
        }
        match &result {
            Ok(reply) => reply.encode(self.out),
            Err(error) => {
                self.out.rewind(mark);
                self.stats.by_command[command.index].failed.add(1);
                if self.client.is_trusted() {
                    self.propagation_failed(command.spec.name, error);
                }
            }
        }
        result
    }

    /// Reports an executed command to client-side caching and to MONITOR.
    #[inline]
    pub fn after_call(
        &mut self,
        command: &'static Registered,
        request: RawRequest<'_>,
        keys: &[Key<'_>],
    ) {
        self.track(command, keys);
        self.show(command, request);
    }

    /// Adds the commands to propagate for `request` to the journal's current block.
    fn journalize(&mut self, request: RawRequest<'_>, changed: bool) {
        let instead = self.effects.rewritten.take();
        let forced = std::mem::take(&mut self.effects.forced);
        let db = self.client.db;
        match instead {
            Some(requests) => {
                for request in requests {
                    self.effects.journal.add_request(db, request.as_raw());
                }
            }
            None if changed || forced => self.effects.journal.add_request(db, request),
            None => {}
        }
    }

    /// Ends the current block of propagated commands. Commands after this point are not atomic with
    /// those before it.
    #[inline]
    pub fn end_unit(&mut self) {
        if self.observers.contains(Observers::LOGGED) {
            self.effects.journal.end_unit();
        }
    }

    /// Writes an error as the reply, and counts it.
    #[cold]
    pub fn write_error(&mut self, error: &CmdError) {
        // A refusal makes the gateway repeat the request.
        if self.within == CallContext::TopLevel && self.serves_gateway() && *error == GATHERING {
            return refusals::refuse(self, error);
        }
        self.count_error(error);
        if self.client.flags.contains(ClientFlags::IMPORTS) {
            self.import_failed(error);
        }
        self.out.error(error.wire());
    }

    /// Counts an error reply in the statistics.
    #[cold]
    pub fn count_error(&self, error: &CmdError) {
        if !self.client.shared.is_overview() {
            self.server.stats.count_error(self.lane, &error.to_string());
        }
    }
}

/// The context in which a command runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CallContext {
    /// Top level: the client sent the command directly.
    #[default]
    TopLevel,
    Transaction,
    /// A script, which cannot wait for a deferred reply.
    Script,
}

impl Ctx<'_> {
    /// Runs `work`, in which a handler runs nested commands. They cannot block, and their changes
    /// are propagated instead of the handler's request.
    pub fn run_nested<R>(&mut self, within: CallContext, work: impl FnOnce(&mut Self) -> R) -> R {
        let may_block = std::mem::replace(&mut self.may_block, false);
        let outer = std::mem::replace(&mut self.within, within);
        let result = work(self);
        self.propagate_nothing();
        self.within = outer;
        self.may_block = may_block;
        result
    }

    /// Makes lookups use a database. What they have counted so far belongs to the previous one.
    #[inline]
    fn select_for_lookups(&mut self, db: u8) {
        if db != self.db.db() {
            let counted = self.db.counters.take_lookups();
            self.stats.by_database.of(self.db.db()).add(&counted);
            self.db.select(db);
        }
    }

    /// Runs `work` with a separate encoder for `proto`, and returns the captured replies.
    pub fn capture_replies<R>(
        &mut self,
        proto: Proto,
        work: impl FnOnce(&mut Self) -> R,
    ) -> (R, Encoder) {
        let mut nested_out = Encoder::new(proto);
        std::mem::swap(self.out, &mut nested_out);
        let result = work(self);
        std::mem::swap(self.out, &mut nested_out);
        (result, nested_out)
    }
}

bitflags! {
    /// The admission checks to run for a nested command.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct AdmissionChecks: u8 {
        /// The connection's user has the ACL permissions.
        const PERMISSION = 1 << 0;
        /// The node's state allows the command: memory, disk, replicas and role.
        const STATE = 1 << 1;
        /// The node serves the slots of the command's keys.
        const SLOTS = 1 << 2;
    }
}

/// A nested command, with its keys bound to the locks that the outer command holds.
pub struct NestedCommand<'a> {
    pub command: &'static Registered,
    pub request: RawRequest<'a>,
    db: u8,
    /// In the order of the request.
    pub keys: SmallVec<Key<'a>, 2>,
}

impl<'a> NestedCommand<'a> {
    /// Finds the request's keys in database `db`. Returns `None` if the request needs locks that
    /// are not held. Invalid key arguments are left for the handler to reject.
    #[inline]
    pub fn bind(
        cx: &mut Ctx<'_>,
        db: u8,
        command: &'static Registered,
        request: RawRequest<'a>,
    ) -> Option<NestedCommand<'a>> {
        if command.needs_exclusive_lock(request) && !cx.db.is_exclusive() {
            return None;
        }
        let target = command.target_place(request, cx.server.keyspace.databases());
        if target.is_some_and(|place| !cx.db.has(place)) {
            return None;
        }
        let mut keys = SmallVec::new();
        let add = |index| cx.db.key_if_locked(db, request.arg(index)).map(|key| keys.push(key));
        match keys::evenly_spaced(command, request) {
            Some(mut indexes) => indexes.try_for_each(add)?,
            None => keys::in_order(command, request).try_for_each(add)?,
        }
        Some(NestedCommand { command, request, db, keys })
    }

    /// Runs the admission checks that `checks` selects.
    ///
    /// # Errors
    /// The error that a client would get. It has not been sent or counted.
    pub fn admit(&self, cx: &mut Ctx<'_>, checks: AdmissionChecks) -> CmdResult<()> {
        if checks.contains(AdmissionChecks::PERMISSION) {
            permission::check(self.command, self.request, cx.client)?;
        }
        let flags = self.command.flags;
        if checks.contains(AdmissionChecks::STATE) {
            node_state::check_nested(cx, flags)?;
        }
        if checks.contains(AdmissionChecks::SLOTS) {
            routing::check(cx, flags, &self.keys)?;
        }
        Ok(())
    }

    /// Runs the command for the outer command's client. `lap` holds the start time on entry and the
    /// end time on return.
    ///
    /// # Errors
    /// As [`Ctx::call`].
    pub fn call(&self, cx: &mut Ctx<'_>, lap: &mut Instant) -> CmdResult<Reply> {
        let result = self.run(cx, lap);
        self.report(cx);
        result
    }

    /// Counts a call that has run, and reports it to client-side caching and to MONITOR.
    #[inline]
    pub fn report(&self, cx: &mut Ctx<'_>) {
        cx.effects.calls += 1;
        cx.stats.by_command[self.command.index].calls.add(1);
        cx.after_call(self.command, self.request, &self.keys);
    }

    /// Runs the command again for a woken blocked client, which must be the current client of `cx`.
    /// Both runs count as one call.
    ///
    /// # Errors
    /// As [`Ctx::call`].
    pub fn call_again(&self, cx: &mut Ctx<'_>) -> CmdResult<Reply> {
        let mut lap = (cx.read_clock)();
        let outer = cx.db.set_no_touch(cx.client.flags.contains(ClientFlags::NO_TOUCH));
        let result = self.run(cx, &mut lap);
        cx.db.set_no_touch(outer);
        result
    }

    /// Runs the command and, unless it blocks, records its duration.
    ///
    /// # Errors
    /// As [`Ctx::call`].
    pub fn run(&self, cx: &mut Ctx<'_>, lap: &mut Instant) -> CmdResult<Reply> {
        let outer_db = cx.db.db();
        cx.select_for_lookups(self.db);
        crate::state::metrics::running::record_nested(self.command.index);
        cx.expire_on_local_write(self.command.flags);
        let garbage = cx.db.garbage.len();
        let written = cx.out.len();
        let result = cx.call(self.command, self.request, &self.keys);
        cx.select_for_lookups(outer_db);
        // In a transaction, fast commands such as UNLINK must not free a large value inline.
        if cx.within == CallContext::Script || !self.command.flags.contains(Flags::FAST) {
            cx.db.limit_garbage(garbage);
        }
        if cx.effects.block_request.is_none() {
            let ended = (cx.read_clock)();
            let took = ended.saturating_duration_since(std::mem::replace(lap, ended));
            let recorder = cx.recorder();
            let bytes = cx.out.len().saturating_sub(written) as u64;
            recorder.command(self.command, self.request, took);
            if bytes >= recorder.large_sizes().1 && cx.within != CallContext::Script {
                recorder.log_large_reply(self.command, self.request, bytes);
            }
        }
        result
    }
}
