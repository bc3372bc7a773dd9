//! A script on a coroutine of its own, which is suspended at each command. It holds no locks and
//! has no session: its owner runs the commands, and resumes it with their replies.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};

use super::keys_and_args;
use crate::base::Millis;
use crate::commands::scripting::host::killed;
use crate::resp::{Encoder, OwnedRequest, Proto};
use crate::script::{
    Deleting, Host, InvalidCall, PropagationTargets, Script, ScriptError, ScriptLogLevel,
};
use crate::spec::{CmdError, CmdResult};
use crate::state::memory::account::ScriptCharge;
use crate::state::scripting::scripts::{CachedScript, Lease};

/// The size of a coroutine's stack. The interpreter stops nested calls at 1.25 MiB.
const STACK_BYTES: usize = 2 << 20;
/// The most scripts that a worker runs in steps. Each has a stack and an interpreter.
const RUNNING_MAX: usize = 64;

const TOO_MANY: CmdError =
    CmdError::text("BUSY This gateway is running too many scripts in steps. Try again");
const NO_STACK: CmdError = CmdError::text("OOM There is no memory for the stack of the script");

/// The number of scripts that a worker runs in steps.
#[derive(Debug, Default)]
pub struct RunningScripts(Rc<()>);

/// One script's share of [`RunningScripts`], which lasts until the permit is dropped.
pub struct Permit {
    _share: Rc<()>,
}

impl RunningScripts {
    #[must_use]
    pub fn count(&self) -> usize {
        Rc::strong_count(&self.0) - 1
    }

    /// Counts one more script.
    ///
    /// # Errors
    /// BUSY, if the worker runs as many as it may.
    pub fn admit(&self) -> CmdResult<Permit> {
        (self.count() < RUNNING_MAX).then(|| Permit { _share: Rc::clone(&self.0) }).ok_or(TOO_MANY)
    }
}

/// The reason why a script has returned control.
pub enum Output {
    /// It needs the [`Input::Reply`] to this command. If it discards that reply, `site` is the
    /// number of the call in the source.
    Call { request: OwnedRequest, site: Option<usize> },
    /// It needs the [`Input::Permission`] for this command.
    MayRun(OwnedRequest),
    /// It needs the [`Input::Time`].
    Clock,
    /// It has called `redis.log`.
    Log(ScriptLogLevel, Vec<u8>),
    /// Its result contains this error, which the error statistics must count.
    ErrorInResult(Vec<u8>),
    /// It has computed for about a millisecond.
    Pause,
    /// It has ended with this encoded result, and no longer needs its interpreter.
    End(Result<Vec<u8>, ScriptError>, Box<Lease>),
}

/// The value with which a script is resumed.
pub enum Input {
    Continue,
    /// A command's encoded reply, or its error.
    Reply(CmdResult<Vec<u8>>),
    /// See [`Host::may_run`].
    Permission(Result<bool, InvalidCall>),
    Time(Millis),
    /// The script must end without a further command.
    Kill,
}

/// A script that has begun or is about to. Dropping it kills the script.
pub struct Suspendable(Coroutine<Input, Output, Output, DefaultStack>);

impl Suspendable {
    /// Prepares the script for a `call` that [needs steps](super::needs_steps). It writes its
    /// result in `proto`.
    ///
    /// # Errors
    /// If the system provides no stack.
    pub fn new(
        script: Arc<CachedScript>,
        call: OwnedRequest,
        proto: Proto,
        mut lease: Box<Lease>,
        permit: Permit,
    ) -> CmdResult<Suspendable> {
        let stack = DefaultStack::new(STACK_BYTES).map_err(|_| NO_STACK)?;
        Ok(Suspendable(Coroutine::with_stack(stack, move |yielder, _| {
            let (keys, args) = keys_and_args(call.as_raw()).expect("the call needs steps");
            let deleting = script.proof.deleting().expect("the script needs steps");
            let body = &deleting.mark(script.body());
            let script = Script { sha: script.sha, body, keys, args };
            let host =
                &mut SuspendingHost { yielder, is_killed: false, memory: ScriptCharge::default() };
            let mut out = Encoder::new(proto);
            let on_error = &mut |text: &[u8]| {
                yielder.suspend(Output::ErrorInResult(text.to_vec()));
            };
            let result = lease.interpreter.run_marked(&script, host, &mut out, on_error);
            drop(permit);
            Output::End(result.map(|()| out.into_bytes()), lease)
        })))
    }

    /// Runs the script until it returns control.
    ///
    /// # Panics
    /// After [`Output::End`].
    pub fn resume(&mut self, input: Input) -> Output {
        let (CoroutineResult::Yield(output) | CoroutineResult::Return(output)) =
            self.0.resume(input);
        output
    }
}

/// The stack has the interpreter's C frames, so it cannot be unwound. The script runs to its end
/// instead, which the interpreter forces within a millisecond.
impl Drop for Suspendable {
    fn drop(&mut self) {
        while self.0.started() && !self.0.done() {
            self.0.resume(Input::Kill);
        }
    }
}

struct SuspendingHost<'a> {
    yielder: &'a Yielder<Input, Output>,
    is_killed: bool,
    memory: ScriptCharge,
}

impl SuspendingHost<'_> {
    fn suspend(&mut self, output: Output) -> Input {
        let input = if self.is_killed { Input::Kill } else { self.yielder.suspend(output) };
        self.is_killed = matches!(input, Input::Kill);
        input
    }
}

impl Host for SuspendingHost<'_> {
    fn call(&mut self, request: &OwnedRequest, reply: &mut Encoder) -> CmdResult<()> {
        let request = request.as_raw();
        let mark = Deleting::read_mark(request.arg(0));
        let name = mark.map_or(request.arg(0), |(_, name)| name);
        let request = OwnedRequest::from_args([name].into_iter().chain(request.args().skip(1)));
        match self.suspend(Output::Call { request, site: mark.map(|(site, _)| site) }) {
            Input::Reply(result) => result.map(|frame| reply.raw(&frame)),
            _ => Err(killed()),
        }
    }

    fn may_run(&mut self, request: &OwnedRequest) -> Result<bool, InvalidCall> {
        match self.suspend(Output::MayRun(request.as_raw().into())) {
            Input::Permission(may_run) => may_run,
            _ => Ok(false),
        }
    }

    fn log(&mut self, importance: ScriptLogLevel, text: &[u8]) {
        self.suspend(Output::Log(importance, text.to_vec()));
    }

    /// Each command is an ordinary request, which its primary always propagates.
    fn set_propagation(&mut self, _: PropagationTargets) {}

    fn clock(&mut self) -> Duration {
        match self.suspend(Output::Clock) {
            Input::Time(time) => time.to_duration(),
            _ => Duration::ZERO,
        }
    }

    fn charge(&mut self, bytes: usize) -> usize {
        self.memory.set(bytes)
    }

    fn should_continue(&mut self) -> bool {
        self.suspend(Output::Pause);
        !self.is_killed
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::commands::Table;
    use crate::commands::scripting::proof::prove;
    use crate::script::Sha;
    use crate::script::header::ScriptFlags;
    use crate::state::scripting::scripts::Scripts;

    fn start(text: &str, running: &RunningScripts) -> Suspendable {
        let mut script =
            CachedScript::new(Sha::default(), text.as_bytes(), ScriptFlags::UNDECLARED, 0);
        script.proof = prove(Table::get(), script.body());
        let call = OwnedRequest::from_args(["EVAL", text, "0"]);
        let lease = Scripts::new(1).lend(0, 1 << 20);
        let permit = running.admit().unwrap();
        Suspendable::new(Arc::new(script), call, Proto::Resp2, lease, permit).unwrap()
    }

    #[test]
    fn dropped_script_ends_although_it_catches_errors() {
        let running = RunningScripts::default();
        for text in [
            "while true do redis.pcall('DEL', 'a') end",
            "while true do pcall(function() while true do end end) end redis.call('DEL', 'a')",
            "while true do pcall(coroutine.wrap(function() redis.call('DEL', 'a') end)) end",
        ] {
            let mut script = start(text, &running);
            assert!(matches!(script.resume(Input::Continue), Output::Call { .. } | Output::Pause));
            assert_eq!(running.count(), 1);
            drop(script);
            assert_eq!(running.count(), 0, "{text}");
        }
        drop(start("redis.call('DEL', 'a')", &running));
        assert_eq!(running.count(), 0);
    }

    #[test]
    fn worker_admits_a_limited_number_of_scripts() {
        let running = RunningScripts::default();
        let mut permits: Vec<_> = (0..RUNNING_MAX).map(|_| running.admit().unwrap()).collect();
        assert_eq!(running.admit().err(), Some(TOO_MANY));
        permits.pop();
        assert!(running.admit().is_ok());
    }
}
