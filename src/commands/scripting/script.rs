//! SCRIPT: the script cache, and killing a script that runs too long.

use super::cache::{ScriptCache, parse_sha};
use crate::commands::{Args, Command, Ctx, Reply, help};
use crate::keyspace::Reservations;
use crate::spec::{
    Arg, Arity, CmdError, CmdResult, CommandSpec, Flags, Group, Merge, Properties, Route,
};
use crate::state::scripting::scripts::{Form, Unkillable};

const BASE: CommandSpec = CommandSpec {
    since: "2.6.0",
    complexity: "O(1)",
    group: Group::Scripting,
    flags: Flags::NO_SCRIPT,
    ..CommandSpec::BASE
};

pub const SCRIPT: Command = Command::new(
    CommandSpec {
        name: "script",
        summary: "A container for Lua scripts management commands",
        complexity: "Depends on subcommand.",
        categories: Some(crate::spec::Categories::empty()),
        arity: Arity::AtLeast(2),
        flags: Flags::empty(),
        ..BASE
    },
    |_, args| Err(args.wrong_arity()),
);

pub const SCRIPT_LOAD: Command = Command::new(
    CommandSpec {
        name: "script|load",
        summary: "Load the specified Lua script into the script cache.",
        complexity: "O(N) with N being the length in bytes of the script body.",
        arity: Arity::Exact(3),
        flags: Flags::NO_SCRIPT.union(Flags::STALE),
        args: &[Arg::string("script")],
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        gateway: Some(Route::Answering(Merge::Any)),
        differs: "It may take effect in the middle of another client's transaction, so that one \
                  EVALSHA there gets NOSCRIPT and a later one finds the script.",
        properties: Properties::LOADS_SCRIPT,
        ..BASE
    },
    load,
);

fn load(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let sha = ScriptCache::of(cx).add(args.bytes()?, true, cx.lane, cx.settings)?;
    cx.out.bulk(&crate::script::hex_digest(&sha));
    Ok(Reply::Written)
}

pub const SCRIPT_EXISTS: Command = Command::new(
    CommandSpec {
        name: "script|exists",
        summary: "Check existence of scripts in the script cache.",
        complexity: "O(N) with N being the number of scripts to check (so checking a single script \
            is an O(1) operation).",
        arity: Arity::AtLeast(3),
        args: &[Arg::string("sha1").multiple()],
        tips: &["request_policy:all_shards", "response_policy:agg_logical_and"],
        gateway: Some(Route::Answering(Merge::Min)),
        ..BASE
    },
    exists,
);

fn exists(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    cx.out.array(args.left());
    while args.left() > 0 {
        let known = parse_sha(args.bytes()?)
            .and_then(|sha| cx.server.scripts.find(&sha, cx.monotonic_now()));
        cx.out.int(i64::from(known.is_some()));
    }
    Ok(Reply::Written)
}

pub const SCRIPT_SHOW: Command = Command::new(
    CommandSpec {
        name: "script|show",
        summary: "Show the text of a script in the script cache.",
        since: "8.0.0",
        arity: Arity::Exact(3),
        args: &[Arg::string("sha1")],
        gateway: Some(Route::Any),
        ..BASE
    },
    show,
);

fn show(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let known =
        parse_sha(args.bytes()?).and_then(|sha| cx.server.scripts.find(&sha, cx.monotonic_now()));
    let known = known.ok_or(CmdError::text("NOSCRIPT No matching script."))?;
    cx.out.bulk(&known.text);
    Ok(Reply::Written)
}

pub const SCRIPT_FLUSH: Command = Command::new(
    CommandSpec {
        name: "script|flush",
        summary: "Remove all the scripts from the script cache.",
        complexity: "O(N) with N being the number of scripts in cache",
        arity: Arity::AtLeast(2),
        args: &[Arg::one_of(
            "async",
            &[Arg::pure_token("async", "ASYNC"), Arg::pure_token("sync", "SYNC")],
        )
        .since("6.2.0")
        .optional()],
        history: &[("6.2.0", "Added the `ASYNC` and `SYNC` flushing mode modifiers.")],
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        // A running transaction must not lose a script that it has yet to call.
        plan: crate::spec::Plan::Exclusive,
        properties: Properties::FLUSHES_SCRIPTS,
        ..BASE
    },
    flush,
);

/// Empties the script cache. SYNC and ASYNC behave alike.
fn flush(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let is_known = match args.token() {
        None => true,
        Some(mode) => matches!(mode.upper(), b"ASYNC" | b"SYNC") && args.left() == 0,
    };
    if !is_known {
        return Err(CmdError::text("ERR SCRIPT FLUSH only support SYNC|ASYNC option"));
    }
    drop(cx.server.scripts.flush());
    Ok(Reply::Ok)
}

pub const SCRIPT_KILL: Command = Command::new(
    CommandSpec {
        name: "script|kill",
        summary: "Kill the script currently in execution.",
        arity: Arity::Exact(2),
        flags: Flags::NO_SCRIPT.union(Flags::ALLOW_BUSY),
        tips: &["request_policy:all_shards", "response_policy:one_succeeded"],
        differs: "Several scripts can run at once. It ends each one that has run for \
                  `busy-reply-threshold` without writing.",
        properties: Properties::KILLS_SCRIPT,
        ..BASE
    },
    |cx, _| kill_form(cx, Form::Script),
);

/// The shared implementation of SCRIPT KILL and FUNCTION KILL.
pub(super) fn kill_form(cx: &mut Ctx<'_>, form: Form) -> CmdResult<Reply> {
    let threshold = cx.settings.busy_reply_threshold;
    let outcome = cx.server.scripts.kill(cx.now, threshold, form);
    // A running script may not have reached `busy-reply-threshold` yet, so wait and retry.
    if outcome == Err(Unkillable::NotBusy) && cx.waits_for_reservation(Reservations::first) {
        return Ok(Reply::Written);
    }
    match outcome {
        Ok(()) => Ok(Reply::Ok),
        Err(Unkillable::Other) => Err(CmdError::text(match form {
            Form::Function => {
                "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN \
                 NOSAVE."
            }
            Form::Script => {
                "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN \
                 NOSAVE."
            }
        })),
        Err(Unkillable::NotBusy) => {
            Err(CmdError::text("NOTBUSY No scripts in execution right now."))
        }
        Err(Unkillable::Wrote) => Err(CmdError::text(
            "UNKILLABLE Sorry the script already executed write commands against the dataset. You \
             can either wait the script termination or kill the server in a hard way using the \
             SHUTDOWN NOSAVE command.",
        )),
        Err(Unkillable::ByPrimary) => Err(CmdError::text(
            "UNKILLABLE The busy script was sent by a master instance in the context of \
             replication and cannot be killed.",
        )),
    }
}

pub const SCRIPT_DEBUG: Command = Command::new(
    CommandSpec {
        name: "script|debug",
        summary: "Set the debug mode for executed scripts.",
        since: "3.2.0",
        arity: Arity::Exact(3),
        args: &[Arg::one_of(
            "mode",
            &[
                Arg::pure_token("yes", "YES"),
                Arg::pure_token("sync", "SYNC"),
                Arg::pure_token("no", "NO"),
            ],
        )],
        gateway: Some(Route::Refused),
        differs: "There is no Lua debugger, so YES and SYNC return an error.",
        ..BASE
    },
    debug,
);

fn debug(_: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    match args.token().as_ref().map(|mode| mode.upper()) {
        Some(b"NO") => Ok(Reply::Ok),
        Some(b"YES" | b"SYNC") => Err(CmdError::text("ERR There is no debugger for scripts here")),
        _ => Err(CmdError::text("ERR Use SCRIPT DEBUG YES/SYNC/NO")),
    }
}

pub const SCRIPT_HELP: Command = Command::new(
    CommandSpec {
        name: "script|help",
        summary: "Show helpful text about the different subcommands",
        since: "5.0.0",
        arity: Arity::Exact(2),
        flags: Flags::LOADING.union(Flags::STALE),
        ..BASE
    },
    |cx, _| {
        help::write(cx.out, HELP);
        Ok(Reply::Written)
    },
);

const HELP: &[&str] = &[
    "SCRIPT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "DEBUG (YES|SYNC|NO)",
    "    Set the debug mode for subsequent scripts executed.",
    "EXISTS <sha1> [<sha1> ...]",
    "    Return information about the existence of the scripts in the script cache.",
    "FLUSH [ASYNC|SYNC]",
    "    Flush the Lua scripts cache. Very dangerous on replicas.",
    "    When called without the optional mode argument, the behavior is determined by the",
    "    lazyfree-lazy-user-flush configuration directive. Valid modes are:",
    "    * ASYNC: Asynchronously flush the scripts cache.",
    "    * SYNC: Synchronously flush the scripts cache.",
    "KILL",
    "    Kill the currently executing Lua script.",
    "LOAD <script>",
    "    Load a script into the scripts cache without executing it.",
    "HELP",
    "    Print this help.",
];
