//! Serving those who wait in blocking commands.
//!
//! The command that made a key ready serves those who wait for it, first come first served, before
//! the next command of its connection: under the locks it holds if these are enough, and otherwise
//! right after with locks of their own. The waiter's thread only hears the outcome.

use std::sync::Arc;

use smallvec::SmallVec;

use super::clock::Clock;
use super::stage::{self, Caller, Locks};
use super::worker::Worker;
use crate::base::Slot;
use crate::commands::admission::routing;
use crate::commands::{Ctx, Effects, Inner, Ready, keys, reply_limit};
use crate::keyspace::{Claim, Key};
use crate::resp::{Encoder, Proto, Value};
use crate::spec::CmdError;
use crate::state::waiters::{Call, Place, Served, Waiter};
use crate::state::watches::Name;
use crate::state::{Client, Mail, Server};

/// What became of an attempt to serve somebody.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    /// It is answered, or its wait was over.
    Over,
    /// There is nothing for it.
    Nothing,
    /// It needs slots that are not locked.
    NeedsLocks,
}

impl Attempt {
    /// The place behind which other waiters of the key may still be served.
    fn leaves_off_at(self, server: &Server, name: &Name, place: &Place) -> Place {
        let skips_line =
            self == Attempt::Nothing && !(place.is_of_group() && server.waiters.has_claimers(name));
        if skips_line { place.end_of_line() } else { place.clone() }
    }
}

/// Serves those who wait for what the commands so far made ready; false if that needs other locks.
#[cold]
pub(super) fn under_locks(cx: &mut Ctx<'_>, clock: &Clock) -> bool {
    // What has expired since the group began, as in a long transaction, is nobody's.
    (cx.now, cx.unix_micros) = clock.time();
    cx.db.now = cx.now;
    while let Some(name) = cx.effects.ready.first().cloned() {
        let mut last = None;
        while let Some(waiter) = cx.server.waiters.next(&name, last.as_ref()) {
            let attempt = attempt(cx, &waiter, &name);
            if attempt == Attempt::NeedsLocks {
                return false;
            }
            last = Some(attempt.leaves_off_at(cx.server, &name, &waiter.place));
        }
        cx.effects.ready.take_first();
    }
    true
}

/// Serves those who wait for `ready`, each with locks of its own.
#[cold]
pub(super) fn apart(worker: &mut Worker, mut ready: Ready) {
    while let Some(name) = ready.take_first() {
        let mut last = None;
        while let Some(waiter) = worker.server.waiters.next(&name, last.as_ref()) {
            let found = with_locks_of(worker, &waiter, &name, |cx| {
                let attempt = attempt(cx, &waiter, &name);
                debug_assert_ne!(attempt, Attempt::NeedsLocks, "all its slots are locked");
                (attempt, std::mem::take(&mut cx.effects.ready))
            });
            let (attempt, found) = found.unwrap_or((Attempt::Over, Ready::default()));
            last = Some(attempt.leaves_off_at(&worker.server, &name, &waiter.place));
            ready.extend(found);
        }
    }
}

/// Looks again whether a waiting connection is still waiting in the right place, and whether
/// something became ready that nobody served.
#[cold]
pub(super) fn recheck(worker: &mut Worker, waiter: &Arc<Waiter>) {
    for name in &waiter.names {
        let found = with_locks_of(worker, waiter, name, |cx| {
            redirect_away(cx, waiter, name);
            attempt(cx, waiter, name);
            std::mem::take(&mut cx.effects.ready)
        });
        apart(worker, found.unwrap_or_default());
    }
}

/// Answers a waiter whose keys are served by another node by now.
fn redirect_away(cx: &mut Ctx<'_>, waiter: &Arc<Waiter>, name: &Name) {
    let mut slot = waiter.call.lock();
    let Some(call) = slot.as_ref() else { return };
    let command = cx.table.by_index(call.command).expect("it was entered by its number");
    let key = cx.db.key_in(name.db, &name.key);
    if let Err(error) = routing::check(cx, command.flags, &[key]) {
        let proto = call.proto;
        *slot = None;
        drop(slot);
        answer_error(cx, waiter, proto, &error);
    }
}

/// Runs `work` with the slots of a waiter's keys and of `name` locked; `None` if the wait is over,
/// or the slots are claimed.
fn with_locks_of<R>(
    worker: &mut Worker,
    waiter: &Waiter,
    name: &Name,
    work: impl FnOnce(&mut Ctx<'_>) -> R,
) -> Option<R> {
    let (request, command, db) = {
        let call = waiter.call.lock();
        let call = call.as_ref()?;
        (call.request.clone(), call.command, call.db)
    };
    let command = worker.table.by_index(command).expect("it was entered by its number");
    let (_, lent) = worker.lend();
    let keyspace = &lent.server.keyspace;
    let key_of = |bytes| Key::new(bytes, keyspace.hash(bytes), Slot::of(bytes));
    let request = request.as_raw();
    let mut bound: SmallVec<[Key<'_>; 8]> = SmallVec::new();
    bound.push(key_of(&name.key));
    bound.extend(keys::in_order(command, request).map(|index| key_of(request.arg(index))));
    let mut client = Client::guest(Arc::clone(&waiter.client), db, Proto::Resp2);
    let (mut out, mut tickets) = (Encoder::default(), 0);
    let mut effects = Effects::default();
    let caller = Caller {
        client: &mut client,
        out: &mut out,
        tickets: &mut tickets,
        execution: None,
        effects: &mut effects,
    };
    let locks = Locks { keys: &mut bound, exclusive: false };
    match stage::enter(lent, caller, locks, |cx, _| work(cx)) {
        Ok(result) => Some(result),
        Err(claim) => {
            look_again_after(&worker.server, waiter, &claim);
            None
        }
    }
}

/// Has a waiting connection look at its keys again when those have left who work on them for long.
#[cold]
fn look_again_after(server: &Server, waiter: &Waiter, claim: &Claim) {
    let client = Arc::clone(&waiter.client);
    let word = Box::new(move || client.post(Mail::Recheck));
    if !server.keyspace.gate().claims().tell_of_end(claim, word) {
        waiter.client.post(Mail::Recheck);
    }
}

/// Runs a waiter's command again for the key that is ready.
fn attempt(cx: &mut Ctx<'_>, waiter: &Arc<Waiter>, name: &Name) -> Attempt {
    if !cx.db.may_touch(name.db, &name.key) {
        return Attempt::NeedsLocks;
    }
    // Taken out while it runs, and put back if it has to wait on.
    let mut slot = waiter.call.lock();
    let Some(call) = slot.take() else { return Attempt::Over };
    let ready = cx.db.key_in(name.db, &name.key);
    if cx.db.kind(&ready) != Some(call.kind) {
        if let Some(error) = &call.if_gone {
            answer_error(cx, waiter, call.proto, error);
            return Attempt::Over;
        }
        *slot = Some(call);
        return Attempt::Nothing;
    }
    let command = cx.table.by_index(call.command).expect("it was entered by its number");
    let attempt = match Inner::bind(cx, call.db, command, call.request.as_raw()) {
        Some(inner) => run_again(cx, waiter, &call, name, &inner),
        None => Attempt::NeedsLocks,
    };
    if attempt != Attempt::Over {
        *slot = Some(call);
    }
    attempt
}

/// Runs a waiter's command, and has it answered unless there is nothing for it.
fn run_again(
    cx: &mut Ctx<'_>,
    waiter: &Arc<Waiter>,
    call: &Call,
    name: &Name,
    inner: &Inner<'_>,
) -> Attempt {
    // The handler sees the waiting connection; its own one comes back right after.
    let mut guest = Client::guest(Arc::clone(&waiter.client), call.db, call.proto);
    std::mem::swap(cx.client, &mut guest);
    let before = cx.woken_by.replace(name.clone());
    let outer_pushes = std::mem::take(&mut cx.effects.pushes);
    let (is_ok, out) = cx.write_apart(call.proto, |cx| {
        cx.out.set_limit(reply_limit::bytes_max(cx.server, cx.settings, waiter.client.flags()));
        let result = inner.call_again(cx);
        if let Err(error) = &result {
            cx.write_error(error);
        }
        result.is_ok()
    });
    cx.end_unit();
    cx.woken_by = before;
    std::mem::swap(cx.client, &mut guest);
    let pushes = std::mem::replace(&mut cx.effects.pushes, outer_pushes);
    if let Some(wanted) = cx.effects.wanted.take() {
        if waiter.retry.as_ref().zip(wanted.retry_at).is_some_and(|(retry, at)| retry.advance(at)) {
            // The waiter's own thread sets its timer.
            waiter.client.post(Mail::Recheck);
        }
        pushes.into_iter().for_each(|push| waiter.client.post(Mail::Push(push)));
        return Attempt::Nothing;
    }
    tracing::trace!(client = waiter.client.id, ok = is_ok, "waiting client served");
    answer(cx, waiter, out, pushes);
    Attempt::Over
}

fn answer_error(cx: &mut Ctx<'_>, waiter: &Arc<Waiter>, proto: Proto, error: &CmdError) {
    let mut out = Encoder::new(proto);
    out.error(error.wire());
    answer(cx, waiter, out, Vec::new());
}

/// Has the outcome sent to a waiter whose call was taken out, once the log has it. `pushes` are
/// the invalidations that its command caused for it; they follow the reply.
fn answer(cx: &mut Ctx<'_>, waiter: &Arc<Waiter>, out: Encoder, pushes: Vec<Arc<Value>>) {
    cx.server.waiters.leave(waiter);
    if out.is_over_limit() {
        reply_limit::record_excess(cx.server, &waiter.client);
        return waiter.client.post(Mail::Kill);
    }
    let reply = out.into_bytes().into();
    let pushes = pushes.into_iter().map(|push| (Arc::clone(&waiter.client), push)).collect();
    cx.effects.served.push(Served { waiter: Arc::clone(waiter), reply, pushes });
}
