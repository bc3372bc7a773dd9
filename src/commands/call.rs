//! Running one command: its handler, its reply or its error.
//!
//! [`Ctx::call`] runs a command that was admitted, whoever wants it. A command that runs inside
//! another, under the locks that this one holds, is an [`Inner`] on top of that: what EXEC runs,
//! the command of a client that has waited, and what a script calls.
//!
//! # A handler that runs others
//!
//! EXEC does it, and a script's command is to do it the same way, within [`Ctx::enclose`]: there no
//! command waits, and all changes are one unit of effects, which is propagated instead of the
//! handler's own request. For each request:
//!
//! 1. [`Inner::bind`] finds its keys. `None` means that it takes locks which are not held, as for a
//!    key that a script has not declared. Nothing of the request has happened then. With the
//!    keyspace to itself (`Plan::Exclusive`) the handler can run anything.
//! 2. [`Inner::admit`] asks the gates. EXEC names [`Gates::PERMISSION`] alone: the others were
//!    asked about all that is queued before it ran. A script names all of them, and from its first
//!    write on leaves out [`Gates::STATE`], so that it is not stopped halfway.
//! 3. [`Inner::call`] runs it and accounts for it. An error is a value: the handler writes it with
//!    [`Ctx::write_error`], or keeps it to itself and has it counted by [`Ctx::count_error`].
//!
//! Replies go to [`Ctx::out`]. A script gets them from [`Ctx::write_apart`] instead, in the
//! protocol it has chosen; [`ReplyDecoder`](crate::resp::client::ReplyDecoder) reads them. SELECT
//! changes the connection's database: a handler that is not to do that puts it back.

use std::time::Instant;

use bitflags::bitflags;
use smallvec::SmallVec;

use super::admission::{gates, routing};
use super::{Args, Ctx, Followers, Registered, Reply, keys, permission};
use crate::keyspace::Key;
use crate::resp::{Encoder, Proto, RawRequest};
use crate::spec::{CmdError, CmdResult, Flags, Group};
use crate::state::ClientFlags;

impl Ctx<'_> {
    /// Runs a command that was admitted, and writes its reply. `keys` are those of the request, in
    /// the order of its arguments.
    ///
    /// # Errors
    /// The command's. Nothing is written of it: that, or what else becomes of it, is the caller's.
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
        let result = (command.run)(self, &mut args);
        if !self.db.incidents.is_empty() {
            self.settle_incidents();
        }
        if self.followers.contains(Followers::LOGGED) {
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

    /// Shows a command that its client has sent, and that has run, to those who want to see it.
    #[inline]
    pub fn called(
        &mut self,
        command: &'static Registered,
        request: RawRequest<'_>,
        keys: &[Key<'_>],
    ) {
        self.track(command, keys);
        self.show(command, request);
    }

    /// Adds what a command brought about to the unit that is collected.
    fn journalize(&mut self, request: RawRequest<'_>, changed: bool) {
        let instead = self.effects.instead.take();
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

    /// Ends a unit of effects: what follows may be seen without what came before.
    #[inline]
    pub fn end_unit(&mut self) {
        if self.followers.contains(Followers::LOGGED) {
            self.effects.journal.end_unit();
        }
    }

    /// Writes an error as the reply, and counts it.
    #[cold]
    pub fn write_error(&mut self, error: &CmdError) {
        self.count_error(error);
        if self.client.flags.contains(ClientFlags::IMPORTS) {
            self.import_failed(error);
        }
        self.out.error(error.wire());
    }

    /// Counts an error that somebody was told.
    #[cold]
    pub fn count_error(&self, error: &CmdError) {
        self.server.stats.count_error(&error.to_string());
        self.stats.errors.add(1);
    }
}

/// Who wants a command to run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Within {
    /// Its client.
    #[default]
    Nothing,
    Transaction,
    /// A script, which cannot wait for the answers of others.
    Script,
}

impl Ctx<'_> {
    /// Has a handler run other commands: nobody waits meanwhile, and replicas and the append-only
    /// file get what these change instead of the handler's request.
    pub fn enclose<R>(&mut self, within: Within, work: impl FnOnce(&mut Self) -> R) -> R {
        let may_block = std::mem::replace(&mut self.may_block, false);
        let outer = std::mem::replace(&mut self.within, within);
        let result = work(self);
        self.propagate_nothing();
        (self.within, self.may_block) = (outer, may_block);
        result
    }

    /// Has replies written for somebody who speaks `proto`, and returns them.
    pub fn write_apart<R>(
        &mut self,
        proto: Proto,
        work: impl FnOnce(&mut Self) -> R,
    ) -> (R, Encoder) {
        let mut apart = Encoder::new(proto);
        std::mem::swap(self.out, &mut apart);
        let result = work(self);
        std::mem::swap(self.out, &mut apart);
        (result, apart)
    }
}

impl Registered {
    /// Whether the command can run inside another only where this one has the keyspace to itself:
    /// it needs that, changes the database, or works on keys that it does not name, as walks and
    /// scripts do, and so may lock any slot while others are held.
    #[must_use]
    pub fn takes_all(&self) -> bool {
        self.spec.plan.visits_all_slots()
            || self.flags.contains(Flags::SELECTS)
            || self.spec.group == Group::Scripting
    }
}

bitflags! {
    /// What a command inside another is asked for.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Gates: u8 {
        /// The connection's user may do it.
        const PERMISSION = 1 << 0;
        /// The node has memory for it, a disk, replicas and the right role.
        const STATE = 1 << 1;
        /// The node serves its keys.
        const SLOTS = 1 << 2;
    }
}

/// A command that is run inside another, with its keys under the locks that are held.
pub struct Inner<'a> {
    pub command: &'static Registered,
    pub request: RawRequest<'a>,
    db: u8,
    /// In the order of the request.
    pub keys: SmallVec<[Key<'a>; 2]>,
}

impl<'a> Inner<'a> {
    /// Finds the request's keys in database `db`; `None` if it takes locks that are not held. What
    /// makes no sense as keys is the handler's to refuse.
    #[inline]
    pub fn bind(
        cx: &mut Ctx<'_>,
        db: u8,
        command: &'static Registered,
        request: RawRequest<'a>,
    ) -> Option<Inner<'a>> {
        if command.takes_all() && !cx.db.is_whole() {
            return None;
        }
        let mut keys = SmallVec::new();
        let add = |index| cx.db.key_if_locked(db, request.arg(index)).map(|key| keys.push(key));
        match keys::in_a_row(command, request) {
            Some(mut indexes) => indexes.try_for_each(add)?,
            None => keys::in_order(command, request).try_for_each(add)?,
        }
        Some(Inner { command, request, db, keys })
    }

    /// Whether it may run, as far as `gates` are concerned.
    ///
    /// # Errors
    /// What speaks against it, in the words that a client would hear; nobody has been told.
    pub fn admit(&self, cx: &mut Ctx<'_>, gates: Gates) -> CmdResult<()> {
        if gates.contains(Gates::PERMISSION) {
            permission::check(self.command, self.request, cx.client)?;
        }
        let flags = self.command.flags;
        if gates.contains(Gates::STATE) {
            gates::check_inside(cx, flags)?;
        }
        if gates.contains(Gates::SLOTS) {
            routing::check(cx, flags, &self.keys)?;
        }
        Ok(())
    }

    /// Runs it for the connection of the command around it. `lap` is when it begins, and then when
    /// it has ended.
    ///
    /// # Errors
    /// As [`Ctx::call`].
    pub fn call(&self, cx: &mut Ctx<'_>, lap: &mut Instant) -> CmdResult<Reply> {
        let result = self.run(cx, lap);
        cx.effects.calls += 1;
        cx.stats.by_command[self.command.index].calls.add(1);
        cx.called(self.command, self.request, &self.keys);
        result
    }

    /// Runs it again for the connection that `cx` has now, and which has waited: both times are one
    /// call.
    ///
    /// # Errors
    /// As [`Ctx::call`].
    pub fn call_again(&self, cx: &mut Ctx<'_>) -> CmdResult<Reply> {
        let mut lap = (cx.read_clock)();
        self.run(cx, &mut lap)
    }

    /// Runs it, and writes down how long that took unless it has to wait.
    fn run(&self, cx: &mut Ctx<'_>, lap: &mut Instant) -> CmdResult<Reply> {
        if cx.db.is_whole() {
            cx.db.select(self.db);
        }
        crate::state::running::record_nested(self.command.index);
        cx.make_way(self.command.flags);
        let garbage = cx.db.garbage.len();
        let result = cx.call(self.command, self.request, &self.keys);
        // In a transaction, UNLINK and other fast commands must not wait for a large collection.
        if cx.within == Within::Script || !self.command.flags.contains(Flags::FAST) {
            cx.db.limit_garbage(garbage);
        }
        if cx.effects.wanted.is_none() {
            let ended = (cx.read_clock)();
            let took = ended.saturating_duration_since(std::mem::replace(lap, ended));
            cx.account().command(self.command, self.request, took);
        }
        result
    }
}
