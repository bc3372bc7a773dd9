//! Command flags derived from a script's own flags.
//!
//! EVAL and FCALL may do anything, so their declared flags are of little use. A script with a
//! shebang, and every function, declares whether it writes. Pauses, redirects and admission checks
//! use that declaration.

use super::cache::parse_sha;
use crate::commands::Registered;
use crate::resp::RawRequest;
use crate::script::header::{self, ScriptFlags};
use crate::spec::{Flags, Properties};
use crate::state::Server;

/// The flags of a request: those of its command, or those of the script that it runs. A script that
/// is unknown or declares nothing leaves the command's flags as they are.
pub fn of_request(server: &Server, command: &Registered, request: RawRequest<'_>) -> Flags {
    let script = request.get(1).filter(|_| command.flags.contains(Flags::NO_MANDATORY_KEYS));
    let declared = script.and_then(|script| match command.spec {
        spec if spec.has(Properties::RUNS_TEXT) => header::read(script).ok().map(|it| it.0),
        spec if spec.has(Properties::RUNS_DIGEST) => server.scripts.flags(&parse_sha(script)?),
        spec if spec.has(Properties::RUNS_FUNCTION) => server.functions.flags(script),
        _ => None,
    });
    match declared.filter(|flags| !flags.contains(ScriptFlags::UNDECLARED)) {
        Some(declared) => apply(declared, command.flags),
        None => command.flags,
    }
}

/// The flags of a command, overridden by those that a script declares.
pub(super) fn apply(declared: ScriptFlags, mut flags: Flags) -> Flags {
    let writes = !declared.contains(ScriptFlags::NO_WRITES);
    flags.remove(Flags::MAY_REPLICATE);
    flags.set(Flags::WRITE, writes);
    flags.set(Flags::DENY_OOM, writes && !declared.contains(ScriptFlags::ALLOW_OOM));
    flags.set(Flags::STALE, declared.contains(ScriptFlags::ALLOW_STALE));
    flags
}
