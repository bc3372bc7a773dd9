//! L3: Lua scripting. [`Interpreter`] compiles and runs scripts; [`Host`] is their interface to the
//! server.
//!
//! Scripts get the same libraries as in Redis (`cjson`, `cmsgpack`, `struct`, `bit`, `os.clock`,
//! and the table `redis`, which Valkey calls `server`), in a sandbox (`sandbox`) that they cannot
//! modify or escape.

mod arguments;
mod compiled;
mod convert;
mod functions;
pub mod header;
mod interpreter;
mod libraries;
mod lua;
mod pool_state;
mod profile;
mod proof;
mod random;
mod sandbox;

pub use functions::{Arguments, Change, Directory, Function, Libraries, Library, Origin, Policy};
pub use interpreter::{Interpreter, Script, ScriptError, Sha, hex_digest};
pub use pool_state::PoolState;
pub use profile::ScriptProfile;
pub use proof::{CallSite, Cleanup, CommandKeys, Deleting, Proof};
pub use random::Random;

use std::time::Duration;

use crate::resp::{Encoder, OwnedRequest};
use crate::spec::CmdError;

/// The error of a killed script.
pub const KILLED: &str = "Script killed by user with SCRIPT KILL...";

/// The destinations to which a script's writes are propagated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PropagationTargets {
    pub file: bool,
    pub replicas: bool,
}

/// The level of a `redis.log` message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptLogLevel {
    Debug,
    Verbose,
    Notice,
    Warning,
}

/// The reason why a request is not a valid call of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidCall {
    UnknownCommand,
    WrongArity,
}

/// The server's interface to a running script.
pub trait Host {
    /// Runs a command, and writes its reply in the protocol version of `reply`.
    ///
    /// # Errors
    /// The command's error, or the reason why the script may not run it.
    fn call(&mut self, request: &OwnedRequest, reply: &mut Encoder) -> Result<(), CmdError>;

    /// Whether the latest command has run, although a stricter server would have refused it. The
    /// interpreter then calls [`Host::settle_waived_error`].
    fn has_waived_error(&self) -> bool {
        false
    }

    /// Reports whether the script would have caught that error with a `pcall`.
    fn settle_waived_error(&mut self, _is_caught: bool) {}

    /// Whether the script's user may run a command.
    ///
    /// # Errors
    /// If no user could run the request.
    fn may_run(&mut self, request: &OwnedRequest) -> Result<bool, InvalidCall>;

    fn log(&mut self, importance: ScriptLogLevel, text: &[u8]);

    /// Sets the destinations of the script's following writes.
    fn set_propagation(&mut self, audience: PropagationTargets);

    /// The time on a monotonic clock, for `os.clock`. Unlike TIME, it advances during a script.
    fn clock(&mut self) -> Duration;

    /// Records that the script has taken `bytes` of memory since it began. Returns how many more
    /// the container has room for, or `usize::MAX` if only `script-memory-max` applies.
    fn charge(&mut self, _bytes: usize) -> usize {
        usize::MAX
    }

    /// Called about once per millisecond. Returning false kills the script.
    fn should_continue(&mut self) -> bool;
}

#[cfg(test)]
mod tests;
