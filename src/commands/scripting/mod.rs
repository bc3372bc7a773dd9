//! Lua scripts and functions: EVAL, FCALL and their variants, SCRIPT and FUNCTION.
//!
//! A script runs under the locks of its declared keys. If it accesses other keys, its writes are
//! rolled back and it is retried under the exclusive lock: see [`undo_log`].

mod eval;
mod fcall;
pub mod flags;
pub mod function;
mod host;
pub mod proof;
mod run;
mod script;
mod undo_log;

pub use eval::is_quick;

use super::Command;

pub const COMMANDS: &[&Command] = &[
    &eval::EVAL,
    &eval::EVALSHA,
    &eval::EVAL_RO,
    &eval::EVALSHA_RO,
    &fcall::FCALL,
    &fcall::FCALL_RO,
    &function::FUNCTION,
    &function::FUNCTION_DELETE,
    &function::FUNCTION_DUMP,
    &function::FUNCTION_FLUSH,
    &function::FUNCTION_HELP,
    &function::FUNCTION_KILL,
    &function::FUNCTION_LIST,
    &function::FUNCTION_LOAD,
    &function::FUNCTION_RESTORE,
    &function::FUNCTION_STATS,
    &script::SCRIPT,
    &script::SCRIPT_DEBUG,
    &script::SCRIPT_EXISTS,
    &script::SCRIPT_FLUSH,
    &script::SCRIPT_HELP,
    &script::SCRIPT_KILL,
    &script::SCRIPT_LOAD,
    &script::SCRIPT_SHOW,
];
