//! The rehearsal of a deleting script whose declared keys share a hash tag.
//!
//! The braces may show that the script's author has arranged for one slot, or may be a part of JSON
//! in a key. So the gateway first runs the script without running its commands. Each write seems to
//! remove all that it names, because a script does the most if it finds its data.

use std::sync::Arc;

use super::start;
use crate::base::{Millis, Slot};
use crate::commands::admission::each_routed_key;
use crate::commands::permission;
use crate::commands::scripting::stepwise::{Input, Output, Suspendable, cleanup_by};
use crate::gateway::context::Context;
use crate::gateway::steps::{Action, Step};
use crate::resp::{Encoder, RawRequest};
use crate::script::Cleanup;
use crate::spec::{CmdError, CmdResult, Route};
use crate::state::scripting::scripts::CachedScript;

/// A script that has stayed in its slot for so many milliseconds of computation counts as atomic.
/// The invented replies may keep it from ending.
const PAUSES_MAX: u32 = 100;

/// What the first steps of a request have shown about how it must run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::gateway) enum Verdict {
    /// On the primary of its slot. If it leaves that slot nevertheless, it fails.
    Atomic,
    InSteps,
    /// It is a RENAME whose key may not be lost.
    NotEvictable,
}

pub(in crate::gateway) struct Rehearsal {
    script: Suspendable,
    slot: Slot,
    pauses: u32,
    /// KEYS has seemed to find a key. A script may repeat it until it finds none.
    has_listed: bool,
    call_bytes: usize,
}

impl Rehearsal {
    /// # Errors
    /// If the worker cannot run another script.
    pub fn new(
        script: Arc<CachedScript>,
        call: RawRequest<'_>,
        slot: Slot,
        cx: &Context<'_>,
    ) -> CmdResult<Rehearsal> {
        let script = start(script, call, cx)?;
        Ok(Rehearsal { script, slot, pauses: 0, has_listed: false, call_bytes: call.bytes_total() })
    }

    pub(in crate::gateway::steps) fn resume(&mut self, cx: &Context<'_>) -> Action {
        let mut input = Input::Continue;
        loop {
            input = match self.script.resume(input) {
                Output::Call { request, .. } => match self.invent_reply(request.as_raw(), cx) {
                    Some(reply) => Input::Reply(reply),
                    None => return Action::PlanAgain(Verdict::InSteps),
                },
                Output::MayRun(request) => Input::Permission(permission::script_may_run(
                    cx.table,
                    request.as_raw(),
                    cx.client,
                )),
                Output::Clock => Input::Time(Millis(self.pauses.into())),
                Output::Log(..) | Output::ErrorInResult(_) => Input::Continue,
                Output::Pause if self.pauses == PAUSES_MAX => {
                    return Action::PlanAgain(Verdict::Atomic);
                }
                Output::Pause => {
                    self.pauses += 1;
                    return Action::Run(Step::Pause);
                }
                Output::End(_, lease) => {
                    cx.server.scripts.take_back(cx.client.shared.worker(), lease);
                    return Action::PlanAgain(Verdict::Atomic);
                }
            };
        }
    }

    /// `None` if the command leaves the slot.
    fn invent_reply(
        &mut self,
        request: RawRequest<'_>,
        cx: &Context<'_>,
    ) -> Option<CmdResult<Vec<u8>>> {
        let command = cx.table.find_named_in(request);
        let command = command.filter(|it| it.spec.arity.accepts(request.len()));
        let Some((command, cleanup)) = command.and_then(|it| Some((it, cleanup_by(it)?))) else {
            return Some(Err(CmdError::Syntax));
        };
        let mut stays = true;
        each_routed_key(command, request, |key| stays &= Slot::of(key) == self.slot);
        let mut out = Encoder::default();
        match cleanup {
            Cleanup::Deletion => out.int(request.len() as i64 - 1),
            Cleanup::Removal => out.int(request.len() as i64 - 2),
            Cleanup::Listing => {
                let pattern = request.arg(1);
                stays =
                    command.route != Route::Scan && Slot::of_pattern(pattern) == Some(self.slot);
                let is_first = !std::mem::replace(&mut self.has_listed, true);
                out.array(usize::from(is_first));
                if is_first {
                    out.bulk(pattern);
                }
            }
        }
        stays.then(|| Ok(out.into_bytes()))
    }

    pub(in crate::gateway::steps) fn heap_bytes(&self) -> usize {
        self.call_bytes
    }
}
