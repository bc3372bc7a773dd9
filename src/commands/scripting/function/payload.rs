//! FUNCTION DUMP and RESTORE: all libraries in one payload.

use std::sync::Arc;

use super::{BASE, CHANGE, Loader};
use crate::commands::{Args, Command, Ctx, Reply};
use crate::persist::rdb::dump;
use crate::persist::rdb::functions::{self, PayloadError};
use crate::script::Policy;
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec, Flags, Route};

pub const FUNCTION_DUMP: Command = Command::new(
    CommandSpec {
        name: "function|dump",
        summary: "Dump all functions into a serialized binary payload",
        complexity: "O(N) where N is the number of functions",
        arity: Arity::Exact(2),
        gateway: Some(Route::Any),
        ..BASE
    },
    |cx, _| {
        let sources = cx.server.functions.sources();
        cx.out.bulk(&functions::write(&sources, cx.settings.rdbcompression));
        Ok(Reply::Written)
    },
);

pub const FUNCTION_RESTORE: Command = Command::new(
    CommandSpec {
        name: "function|restore",
        summary: "Restore all the functions on the given payload",
        complexity: "O(N) where N is the number of functions on the payload",
        arity: Arity::AtLeast(3),
        flags: CHANGE.flags.union(Flags::DENY_OOM),
        args: &[
            Arg::string("serialized-value"),
            Arg::one_of(
                "policy",
                &[
                    Arg::pure_token("flush", "FLUSH"),
                    Arg::pure_token("append", "APPEND"),
                    Arg::pure_token("replace", "REPLACE"),
                ],
            )
            .optional(),
        ],
        ..CHANGE
    },
    restore,
);

fn restore(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let payload = args.bytes()?;
    let (policy, name) = match args.token().as_ref().map(|policy| policy.upper()) {
        None | Some(b"APPEND") => (Policy::Append, "APPEND"),
        Some(b"FLUSH") => (Policy::Flush, "FLUSH"),
        Some(b"REPLACE") => (Policy::Replace, "REPLACE"),
        Some(_) => {
            let text = "ERR Wrong restore policy given, value should be either FLUSH, APPEND or \
                        REPLACE.";
            return Err(CmdError::text(text));
        }
    };
    if args.left() > 0 {
        return Err(args.unknown_form());
    }
    let sources = restore_libraries(cx, payload, policy)?;
    if !dump::has_portable_version(payload) {
        // A replica refuses a newer RDB version than its own.
        let payload = functions::write(&sources, cx.settings.rdbcompression);
        cx.propagate(&[b"FUNCTION", b"RESTORE", &payload, name.as_bytes()]);
    }
    Ok(Reply::Ok)
}

/// Loads the libraries of a payload, and returns their sources.
pub(in crate::commands) fn restore_libraries(
    cx: &mut Ctx<'_>,
    payload: &[u8],
    policy: Policy,
) -> CmdResult<Vec<Arc<[u8]>>> {
    let sources = functions::read(payload).map_err(|error| match error {
        PayloadError::Footer => CmdError::text("ERR DUMP payload version or checksum are wrong"),
        PayloadError::Kind => CmdError::text("ERR given type is not a function"),
        PayloadError::Source(_) => CmdError::text("ERR failed loading functions payload"),
    })?;
    let functions = &cx.server.functions;
    let mut libraries = functions.lock(cx.settings.script_memory_max);
    let mut change = libraries.change(policy);
    for source in &sources {
        Loader::of(cx).add(&mut change, source).map_err(|error| restored(&error))?;
    }
    change.commit()?;
    functions.publish(&libraries);
    drop(libraries);
    cx.effects.changes += 1;
    Ok(sources.into_iter().map(Arc::from).collect())
}

/// In the errors of FUNCTION RESTORE, the name of an existing library has no quotes.
fn restored(error: &CmdError) -> CmdError {
    let text = error.to_string();
    match text.strip_prefix("ERR Library '").and_then(|rest| rest.strip_suffix("' already exists"))
    {
        Some(name) => CmdError::owned(format!("ERR Library {name} already exists")),
        None => CmdError::owned(text),
    }
}
