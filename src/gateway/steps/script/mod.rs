//! A deleting script in steps: the gateway's node runs the script, and its commands are steps.
//!
//! A write whose reply the script discards waits for a batch. All such writes run before the next
//! command whose reply the script needs, and before the script's own reply.

mod rehearsal;
mod writes;

use std::sync::Arc;

pub(in crate::gateway) use self::rehearsal::{Rehearsal, Verdict};
use self::writes::{Rule, Write, Writes};
use super::listing::Listing;
use super::{Action, Step, counted, cursor_forms, encode, find_command};
use crate::base::Millis;
use crate::commands::permission::{self, DenialLog};
use crate::commands::scripting::stepwise::{Input, Output, Suspendable, check_command, log};
use crate::gateway::context::Context;
use crate::gateway::merge::may_have_run;
use crate::resp::{OwnedRequest, RawRequest};
use crate::script::{Cleanup, ScriptError, hex_digest};
use crate::spec::{CmdError, CmdResult, Flags, Route};
use crate::state::metrics::incompatible::{Conflict, KeySpan, Reason};
use crate::state::scripting::scripts::CachedScript;

const TIMED_OUT: CmdError =
    CmdError::text("ERR Script killed because it has run in steps for gateway-timeout");
const TOO_MANY_KEYS: CmdError =
    CmdError::text("ERR Script killed because the keys of its steps exceed script-memory-max");
const NO_SCAN: CmdError =
    CmdError::text("ERR KEYS in a script needs SCAN on the gateway, which is disabled");

/// What follows once the pending writes have run.
enum Next {
    Resume(Input),
    /// Let the worker serve its other connections.
    Pause,
    Write(OwnedRequest),
    List(Listing),
    /// The script has ended with this encoded reply.
    Reply(Vec<u8>),
}

/// The step whose reply is awaited.
enum Awaited {
    Pause,
    Batch { is_write: bool },
    Write,
    Page(Listing),
}

pub(in crate::gateway) struct DeletingScript {
    source: Arc<CachedScript>,
    /// `None` once it has failed.
    script: Option<Suspendable>,
    began: Millis,
    writes: Writes,
    awaited: Awaited,
    next: Next,
    has_effect: bool,
    /// The bytes of the script's copy of its request.
    call_bytes: usize,
    /// The largest reply so far. A script keeps the reply to KEYS while it deletes those keys.
    reply_bytes_max: usize,
}

impl DeletingScript {
    /// Prepares the script for an EVAL or EVALSHA that needs steps.
    ///
    /// # Errors
    /// If the worker cannot run another script.
    pub fn new(
        source: Arc<CachedScript>,
        call: RawRequest<'_>,
        cx: &Context<'_>,
    ) -> CmdResult<DeletingScript> {
        let rule = match source.proof.deleting().is_some_and(|it| it.has_removal()) {
            false => Rule::None,
            true if cx.settings.policy_of(cx.client.db).may_evict(false) => Rule::Repeat,
            true => Rule::Postpone(find_command("exists", cx)),
        };
        Ok(DeletingScript {
            script: Some(start(Arc::clone(&source), call, cx)?),
            source,
            began: cx.now,
            writes: Writes::new(rule),
            awaited: Awaited::Pause,
            next: Next::Resume(Input::Continue),
            has_effect: false,
            call_bytes: call.bytes_total(),
            reply_bytes_max: 0,
        })
    }

    pub(super) fn resume(&mut self, reply: Vec<u8>, cx: &Context<'_>) -> Action {
        let awaited = std::mem::replace(&mut self.awaited, Awaited::Pause);
        let is_error = reply.starts_with(b"-");
        if matches!(awaited, Awaited::Write | Awaited::Batch { is_write: true }) {
            self.has_effect |= if is_error { may_have_run(&reply) } else { reply != b":0\r\n" };
        }
        match awaited {
            Awaited::Write | Awaited::Page(_) if is_catchable(&reply) => {
                let error = CmdError::echoing(&[reply[1..].trim_ascii_end()]);
                self.next = Next::Resume(Input::Reply(Err(error)));
            }
            _ if is_error => self.fail(reply),
            Awaited::Pause | Awaited::Batch { .. } => {}
            Awaited::Write => self.pass_on(reply),
            Awaited::Page(mut listing) => match listing.add(&reply) {
                Some(reply) => self.pass_on(reply),
                None => self.next = Next::List(listing),
            },
        }
        self.proceed(cx)
    }

    fn pass_on(&mut self, reply: Vec<u8>) {
        self.reply_bytes_max = self.reply_bytes_max.max(reply.len());
        self.next = Next::Resume(Input::Reply(Ok(reply)));
    }

    /// Ends the script with an encoded error, unless it has failed before.
    fn fail(&mut self, error: Vec<u8>) {
        self.writes.abandon();
        if self.script.take().is_some() {
            self.next = Next::Reply(error);
        }
    }

    /// Chooses the next step, and runs the script as far as that requires.
    fn proceed(&mut self, cx: &Context<'_>) -> Action {
        loop {
            if let Next::Resume(input) = &mut self.next
                && !self.writes.has_pending()
            {
                let input = std::mem::replace(input, Input::Continue);
                match self.run(input, cx) {
                    Ok(next) => self.next = next,
                    Err(error) => self.fail(counted(&error, cx)),
                }
            }
            let has_ended = matches!(self.next, Next::Reply(_));
            if let Some(error) = self.exceeded_limit(cx).filter(|_| !has_ended) {
                self.fail(counted(&error, cx));
                continue;
            }
            if let Some(batch) = self.writes.next_batch(has_ended, cx.client) {
                let command = cx.table.find(batch.as_raw().arg(0));
                let is_write = command.is_some_and(|it| it.flags.contains(Flags::WRITE));
                self.awaited = Awaited::Batch { is_write };
                return Action::Run(Step::Command(batch));
            }
            match std::mem::replace(&mut self.next, Next::Resume(Input::Continue)) {
                next @ Next::Resume(_) => self.next = next,
                Next::Pause => return Action::Run(Step::Pause),
                Next::Write(request) => {
                    self.awaited = Awaited::Write;
                    return Action::Run(Step::Command(request));
                }
                Next::List(listing) => {
                    let request = listing.request();
                    self.awaited = Awaited::Page(listing);
                    return Action::Run(Step::Command(request));
                }
                Next::Reply(reply) => return Action::Reply(reply),
            }
        }
    }

    fn exceeded_limit(&self, cx: &Context<'_>) -> Option<CmdError> {
        if cx.now.since(self.began) >= cx.settings.gateway_timeout {
            return Some(TIMED_OUT);
        }
        (self.kept_bytes() as u64 > cx.settings.script_memory_max).then_some(TOO_MANY_KEYS)
    }

    /// Runs the script until it needs a step, or ends.
    ///
    /// # Errors
    /// An error that the script must not catch.
    fn run(&mut self, mut input: Input, cx: &Context<'_>) -> CmdResult<Next> {
        loop {
            let script = self.script.as_mut().expect("a failed script is not resumed");
            input = match script.resume(input) {
                Output::Call { request, site } => match self.call(request, site, cx)? {
                    Next::Resume(input) if !self.writes.is_full() => input,
                    next => return Ok(next),
                },
                Output::MayRun(request) => Input::Permission(permission::script_may_run(
                    cx.table,
                    request.as_raw(),
                    cx.client,
                )),
                Output::Clock => Input::Time(cx.now.since(self.began)),
                Output::Log(level, text) => {
                    log(level, &text);
                    Input::Continue
                }
                Output::ErrorInResult(text) => {
                    cx.count_error(&String::from_utf8_lossy(&text));
                    Input::Continue
                }
                Output::Pause => return Ok(Next::Pause),
                Output::End(result, lease) => {
                    cx.server.scripts.take_back(cx.client.shared.worker(), lease);
                    return Ok(Next::Reply(result.unwrap_or_else(|error| report(&error, cx))));
                }
            };
        }
    }

    /// Takes a command that the script has called. It has a `site` if it needs no reply.
    fn call(
        &mut self,
        request: OwnedRequest,
        site: Option<usize>,
        cx: &Context<'_>,
    ) -> CmdResult<Next> {
        let Context { server, client, now, .. } = cx;
        let denials = DenialLog { server, client, context: "lua", now: *now };
        let raw = request.as_raw();
        let reject = |error: CmdError| {
            cx.count_error(&error.to_string());
            Next::Resume(Input::Reply(Err(error)))
        };
        let (command, cleanup) = match check_command(cx.table, raw, &denials) {
            Ok(checked) => checked,
            Err(error) => return Ok(reject(error)),
        };
        if command.route == Route::Scan {
            return Ok(Listing::of_scan(raw, cursor_forms(cx)).map_or_else(reject, Next::List));
        }
        if cleanup == Cleanup::Listing {
            let scan = find_command("scan", cx).ok_or(NO_SCAN)?;
            return Ok(Next::List(Listing::of_keys(&scan.called, raw.arg(1), cursor_forms(cx))));
        }
        let write = Write { command, request: raw, cleanup, site };
        self.writes.add(write, cx.client).inspect_err(|_| {
            let conflict = Conflict::new(Reason::NotStepwise, "eval", KeySpan::of([raw.arg(1)]));
            cx.request_gathering(&conflict);
            cx.record_refusal(conflict.of_script(&hex_digest(&self.source.sha)));
        })?;
        Ok(match site {
            Some(_) => Next::Resume(Input::Reply(Ok(b":0\r\n".to_vec()))),
            None => Next::Write(request),
        })
    }

    pub(super) fn has_effect(&self) -> bool {
        self.has_effect
    }

    pub(super) fn listing(&self) -> Option<&Listing> {
        match (&self.next, &self.awaited) {
            (Next::List(listing), _) | (_, Awaited::Page(listing)) => Some(listing),
            _ => None,
        }
    }

    /// The memory of the keys that it keeps outside the interpreter.
    fn kept_bytes(&self) -> usize {
        self.listing().map_or(0, Listing::listed_bytes) + self.writes.heap_bytes()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let requests = self.call_bytes + self.listing().map_or(0, Listing::request_bytes);
        requests + self.reply_bytes_max + self.writes.heap_bytes()
    }
}

/// Prepares a script's coroutine.
fn start(
    script: Arc<CachedScript>,
    call: RawRequest<'_>,
    cx: &Context<'_>,
) -> CmdResult<Suspendable> {
    let permit = cx.scripts.admit()?;
    let lease = cx.server.scripts.lend(cx.client.shared.worker(), cx.settings.script_memory_max);
    Suspendable::new(script, call.into(), cx.client.proto, lease, permit)
}

/// Whether a reply is an error that one server would give too. Any other error ends a script even
/// in `pcall`, or a script that ignores errors would report success for a flush that has failed.
fn is_catchable(reply: &[u8]) -> bool {
    use CmdError::{NotInteger, Syntax, WrongType};
    let is_reply = |error: &CmdError| reply[1..].trim_ascii_end() == &error.wire()[..];
    reply.starts_with(b"-") && [WrongType, Syntax, NotInteger].iter().any(is_reply)
}

/// The reply for a script's error.
fn report(error: &ScriptError, cx: &Context<'_>) -> Vec<u8> {
    let text = CmdError::echoing(&[&error.text]);
    if error.is_counted { encode(&text) } else { counted(&text, cx) }
}
