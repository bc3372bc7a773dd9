//! L3: Lua scripts. [`Interpreter`] compiles and runs them, [`Host`] is what they see of the
//! server.
//!
//! Scripts get the libraries that Redis' have (`cjson`, `cmsgpack`, `struct`, `bit`, `os.clock`,
//! the table `redis`, which Valkey calls `server`), in a sandbox (`sandbox`) that they cannot
//! change or leave.

mod arguments;
mod convert;
mod functions;
mod habits;
pub mod header;
mod interpreter;
mod libraries;
mod lua;
mod random;
mod sandbox;

pub use functions::{Arguments, Change, Function, Libraries, Library, Origin, Policy};
pub use habits::Habits;
pub use interpreter::{Interpreter, Script, ScriptError, Sha};
pub use random::Random;

use std::time::Duration;

use crate::resp::{Encoder, OwnedRequest};
use crate::spec::CmdError;

/// What a script that was killed ends with.
pub const KILLED: &str = "Script killed by user with SCRIPT KILL...";

/// The destinations to which a script's writes are propagated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Audience {
    pub file: bool,
    pub replicas: bool,
}

/// How important a script finds what it logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Importance {
    Debug,
    Verbose,
    Notice,
    Warning,
}

/// What a running script sees of the server.
pub trait Host {
    /// Runs a command, and writes its reply in the version that `reply` has.
    ///
    /// # Errors
    /// The command's, or why it may not run.
    fn call(&mut self, request: &OwnedRequest, reply: &mut Encoder) -> Result<(), CmdError>;

    /// Whether the script's user may run a command; `None` if there is none.
    fn may_run(&mut self, request: &OwnedRequest) -> Option<bool>;

    fn log(&mut self, importance: Importance, text: &[u8]);

    /// From now on writes go to these.
    fn set_audience(&mut self, audience: Audience);

    /// The time on a monotonic clock, for `os.clock`. Unlike TIME, it advances during a script.
    fn clock(&mut self) -> Duration;

    /// Asked about every millisecond; false ends the script.
    fn goes_on(&mut self) -> bool;
}

#[cfg(test)]
mod tests;
