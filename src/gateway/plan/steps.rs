//! The choice of the requests that run in [steps](crate::gateway::steps), and the planning of a
//! step.

use std::sync::Arc;

use super::{Call, Nature, Planned, Planner};
use crate::commands::gateway::rename::NOT_EVICTABLE;
use crate::commands::scripting::UNKNOWN_SCRIPT;
use crate::commands::scripting::stepwise::{needs_steps, tagged_slot};
use crate::gateway::outcome::Class;
use crate::gateway::part::{Payload, Target};
use crate::gateway::reply::{Reply, STEPWISE_ADVICE};
use crate::gateway::round::Kind;
use crate::gateway::steps::{DeletingScript, Keys, Rehearsal, Rename, Step, Steps, Verdict};
use crate::resp::OwnedRequest;
use crate::spec::{CmdError, CmdResult, Flags, Properties};
use crate::state::scripting::scripts::CachedScript;

/// The index of a step, which is not in the batch of the client's requests.
const STEP: usize = usize::MAX;

impl Call<'_> {
    pub(super) fn is_step(&self) -> bool {
        self.index == STEP
    }
}

impl<'p> Planner<'p, '_> {
    /// Whether steps are possible, apart from `gateway-stepwise`. A request inside MULTI is queued
    /// before it gets here.
    fn allows_steps(&self) -> bool {
        self.is_divided() && self.modes.watch.is_none()
    }

    /// Whether `gateway-stepwise` makes this call of a script run in steps.
    pub(super) fn is_for_steps(&self, call: &Call<'_>, script: &CachedScript) -> bool {
        needs_steps(script, call.request) && is_writable_eval(call) && self.allows_steps()
    }

    /// Plans a request whose keys are in several slots, and which cannot be split.
    ///
    /// # Errors
    /// `cross_slot`, unless the request runs in steps.
    #[cold]
    pub(super) fn span_slots(
        &mut self,
        call: &Call<'_>,
        cross_slot: CmdError,
    ) -> CmdResult<Planned> {
        let is_stepwise = self.cx.settings.gateway_stepwise;
        let advice = || CmdError::owned(format!("{cross_slot}. {STEPWISE_ADVICE}"));
        if self.is_rename_for_steps(call) {
            let is_kept = self.modes.verdict == Some(Verdict::NotEvictable);
            return match self.cx.settings.policy_of(self.cx.client.db).may_evict(true) && !is_kept {
                true if is_stepwise => Ok(self.begin_rename(call)),
                true => Err(advice()),
                false => Err(NOT_EVICTABLE),
            };
        }
        if !(is_writable_eval(call) && self.allows_steps()) {
            return Err(cross_slot);
        }
        match self.note_script(call) {
            Some(script) if !self.is_for_steps(call, &script) => Err(cross_slot),
            Some(script) if is_stepwise => Ok(self.begin_script(call, script)),
            Some(_) => Err(advice()),
            // It may be a deleting script. The client loads it, and tries again.
            None if is_stepwise && call.has_digest() => Err(UNKNOWN_SCRIPT),
            None => Err(cross_slot),
        }
    }

    /// Whether this is a RENAME that may run in steps. They can lose an acknowledged value, so the
    /// durability guarantee rules them out.
    fn is_rename_for_steps(&self, call: &Call<'_>) -> bool {
        call.command.spec.has(Properties::RENAMES)
            && self.allows_steps()
            && !self.cx.settings.deployment().is_durable_when_sharded()
    }

    /// Plans a KEYS as a whole SCAN, which is right even while slots move. Returns `None` for any
    /// other request, and if it must go to each shard instead.
    pub(super) fn plan_keys(&mut self, call: &Call<'_>) -> Option<Planned> {
        if !call.command.spec.has(Properties::MATCHES_KEYS) || !self.allows_steps() {
            return None;
        }
        let keys = Keys::new(call.request.arg(1), self.cx)?;
        Some(match self.round.admits(Kind::Alone) {
            true => self.begin_steps(Steps::Keys(keys)),
            false => Planned::Later,
        })
    }

    fn begin_rename(&mut self, call: &Call<'_>) -> Planned {
        match self.round.admits(Kind::Alone) {
            true => self.begin_steps(Steps::Rename(Rename::new(call.request))),
            false => Planned::Later,
        }
    }

    /// Plans a deleting script that is not known to stay in one slot. Returns `None` if it must go
    /// to its primary whole.
    #[cold]
    pub(super) fn plan_deleting_script(
        &mut self,
        call: &Call<'_>,
        script: &Arc<CachedScript>,
    ) -> Option<Planned> {
        match (tagged_slot(call.request), self.modes.verdict.take()) {
            (None, _) | (_, Some(Verdict::InSteps)) => {
                Some(self.begin_script(call, Arc::clone(script)))
            }
            (_, Some(Verdict::Atomic)) => None,
            (Some(_), _) if self.round.kind.is_some() => Some(Planned::Later),
            (Some(slot), _) => {
                // Scripts that wait for a hung shard must not keep an atomic one from running.
                let rehearsal =
                    Rehearsal::new(Arc::clone(script), call.request, slot, self.cx).ok()?;
                self.round.admits(Kind::Alone);
                Some(self.begin_steps(Steps::Rehearsal(rehearsal)))
            }
        }
    }

    #[cold]
    fn begin_script(&mut self, call: &Call<'_>, script: Arc<CachedScript>) -> Planned {
        if !self.round.admits(Kind::Alone) {
            return Planned::Later;
        }
        match DeletingScript::new(script, call.request, self.cx) {
            Ok(script) => self.begin_steps(Steps::Script(Box::new(script))),
            Err(error) => self.fail(&error),
        }
    }

    /// Ends the round with a pause, after which the router starts the first step.
    fn begin_steps(&mut self, steps: Steps) -> Planned {
        self.modes.steps = Some(Box::new(steps));
        self.reply(&b""[..]);
        self.round.keep_last_reply();
        Planned::Added
    }

    /// Adds a step as the round's last request.
    pub fn plan_step(&mut self, step: &'p mut Step) {
        let planned = match step {
            Step::Pause => self.reply(&b""[..]),
            Step::Command(request) => {
                let request: &'p OwnedRequest = request;
                let planned = self.plan(request.as_raw(), STEP);
                self.round.encode_payloads(request.as_raw());
                planned
            }
            Step::Internal { slot, class, encoded } => {
                let flags = if *class == Class::Read { Flags::READONLY } else { Flags::WRITE };
                let part = (Target::Slot(*slot), Payload::Encoded(std::mem::take(encoded)));
                self.add((Kind::Slots, Nature { flags, class: *class }), Reply::Relayed, [part])
            }
        };
        assert_eq!(planned, Planned::Added, "a step is alone in its round");
        self.round.keep_last_reply();
    }
}

fn is_writable_eval(call: &Call<'_>) -> bool {
    call.command.spec.has(Properties::RUNS_TEXT | Properties::RUNS_DIGEST)
        && !call.command.flags.contains(Flags::READONLY)
}
