//! EVAL, EVALSHA and their read-only variants.

use super::cache::{SHA_DIGITS, ScriptCache, digest, parse_sha};
use super::run::{Program, ScriptArgs, run};
use super::stepwise::needs_steps;
use crate::base::same_bytes;
use crate::commands::gateway::refusals;
use crate::commands::{Args, CallContext, Command, Ctx, Reply};
use crate::script::header::ScriptFlags;
use crate::script::{Interpreter, Script};
use crate::spec::{
    Arg, Arity, Begin, CmdError, CmdResult, CommandSpec, Find, Flags, Group, KeyFlags, KeySpec,
    Plan, Properties,
};
use crate::state::clients::client::Counting;
use crate::state::scripting::scripts::{CachedScript, Form};

pub(super) const FLAGS: Flags =
    Flags::NO_SCRIPT.union(Flags::STALE).union(Flags::SKIP_MONITOR).union(Flags::NO_MANDATORY_KEYS);

/// The keys that a script declares.
const fn declared(flags: KeyFlags, notes: &'static str) -> KeySpec {
    let find = Find::Count { index: 0, first: 1, step: 1 };
    KeySpec { begin: Begin::Index(2), find, flags, notes }
}

pub(super) const WRITTEN: &[KeySpec] = &[declared(
    KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::UPDATE),
    "We cannot tell how the keys will be used so we assume the worst, RW and UPDATE",
)];
pub(super) const READ: &[KeySpec] = &[declared(
    KeyFlags::RO.union(KeyFlags::ACCESS),
    "We cannot tell how the keys will be used so we assume the worst, RO and ACCESS",
)];

const ARGS_BY_TEXT: &[Arg] = &[
    Arg::string("script"),
    Arg::int("numkeys"),
    Arg::key("key").optional().multiple(),
    Arg::string("arg").optional().multiple(),
];
const ARGS_BY_SHA: &[Arg] = &[
    Arg::string("sha1"),
    Arg::int("numkeys"),
    Arg::key("key").optional().multiple(),
    Arg::string("arg").optional().multiple(),
];

const BASE: CommandSpec = CommandSpec {
    summary: "Execute a Lua script server side",
    since: "2.6.0",
    complexity: "Depends on the script that is executed.",
    group: Group::Scripting,
    arity: Arity::AtLeast(3),
    flags: FLAGS.union(Flags::MAY_REPLICATE),
    keys: WRITTEN,
    args: ARGS_BY_TEXT,
    plan: Plan::Script,
    ..CommandSpec::BASE
};

pub const EVAL: Command = Command::new(
    CommandSpec { name: "eval", properties: Properties::RUNS_TEXT, ..BASE },
    |cx, args| run_text(cx, args, false),
);

pub const EVALSHA: Command = Command::new(
    CommandSpec {
        name: "evalsha",
        args: ARGS_BY_SHA,
        keys: &[declared(KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::UPDATE), "")],
        properties: Properties::RUNS_DIGEST,
        ..BASE
    },
    |cx, args| run_known(cx, args, false),
);

pub const EVAL_RO: Command = Command::new(
    CommandSpec {
        name: "eval_ro",
        summary: "Execute a read-only Lua script server side",
        since: "7.0.0",
        flags: FLAGS.union(Flags::READONLY),
        keys: READ,
        properties: Properties::RUNS_TEXT,
        ..BASE
    },
    |cx, args| run_text(cx, args, true),
);

pub const EVALSHA_RO: Command = Command::new(
    CommandSpec {
        name: "evalsha_ro",
        summary: "Execute a read-only Lua script server side",
        since: "7.0.0",
        flags: FLAGS.union(Flags::READONLY),
        keys: &[declared(KeyFlags::RO.union(KeyFlags::ACCESS), "")],
        args: ARGS_BY_SHA,
        properties: Properties::RUNS_DIGEST,
        ..BASE
    },
    |cx, args| run_known(cx, args, true),
);

pub const UNKNOWN_SCRIPT: CmdError =
    CmdError::text("NOSCRIPT No matching script. Please use EVAL.");

fn run_text(cx: &mut Ctx<'_>, args: &mut Args<'_>, only_reads: bool) -> CmdResult<Reply> {
    let text = args.bytes()?;
    let script_args = ScriptArgs::read(args, CmdError::NotInteger)?;
    let sha = digest(text);
    let server = cx.server;
    let lane = cx.lane;
    let mut lease = server.scripts.lend(lane, cx.settings.script_memory_max);
    let known = match server.scripts.find(&sha, cx.monotonic_now()) {
        Some(known) => Ok(known),
        None => ScriptCache::of(cx).compile(&mut lease.interpreter, sha, text, false),
    };
    let result = known.and_then(|known| {
        run_script(cx, args, &mut lease.interpreter, &known, &script_args, only_reads)
    });
    server.scripts.take_back(lane, lease);
    result
}

fn run_known(cx: &mut Ctx<'_>, args: &mut Args<'_>, only_reads: bool) -> CmdResult<Reply> {
    let Ok(text) = <&[u8; SHA_DIGITS]>::try_from(args.bytes()?) else { return Err(UNKNOWN_SCRIPT) };
    let script_args = ScriptArgs::read(args, CmdError::NotInteger)?;
    let server = cx.server;
    let lane = cx.lane;
    let mut lease = server.scripts.lend(lane, cx.settings.script_memory_max);
    let latest = lease.latest.as_ref();
    let now = cx.monotonic_now();
    if !latest.is_some_and(|(name, known)| same_bytes(name, text) && known.may_run_again(now)) {
        let known = parse_sha(text).and_then(|sha| server.scripts.find(&sha, now));
        lease.latest = known.map(|known| (*text, known));
    }
    let result = match &lease.latest {
        Some((_, known)) if only_reads || !is_left_to_gateway(cx, args, known) => {
            run_script(cx, args, &mut lease.interpreter, known, &script_args, only_reads)
        }
        // The gateway may have the script.
        _ if may_refuse(cx) => {
            refusals::refuse(cx, &UNKNOWN_SCRIPT);
            Ok(Reply::Written)
        }
        _ => Err(UNKNOWN_SCRIPT),
    };
    server.scripts.take_back(lane, lease);
    result
}

/// Whether a missing script is reported by a refusal. Only the gateway of a link expects one.
fn may_refuse(cx: &Ctx<'_>) -> bool {
    cx.client.shared.counting == Counting::OnTrunk && cx.within == CallContext::TopLevel
}

/// Whether a cached script counts as missing, because the gateway would have run it in steps if it
/// had its text. The client then loads it there. A gateway that has supplied the text has chosen
/// this node, for example after WATCH.
#[inline]
fn is_left_to_gateway(cx: &Ctx<'_>, args: &Args<'_>, script: &CachedScript) -> bool {
    cx.settings.gateway_stepwise
        && may_refuse(cx)
        && cx.is_sharded()
        && !cx.is_undivided()
        && needs_steps(script, args.request())
        && cx.client.supplied_script.as_deref() != Some(&script.sha)
}

/// Runs a cached script.
fn run_script(
    cx: &mut Ctx<'_>,
    args: &Args<'_>,
    interpreter: &mut Interpreter,
    known: &CachedScript,
    script_args: &ScriptArgs<'_>,
    only_reads: bool,
) -> CmdResult<Reply> {
    let program = Program {
        form: Form::Script,
        flags: known.flags,
        profile: &known.profile,
        only_reads,

        is_deleting: known.proof.only_deletes() && known.flags.contains(ScriptFlags::UNDECLARED),
    };
    let script = Script {
        sha: known.sha,
        body: known.body(),
        keys: script_args.keys,
        args: script_args.args,
    };
    run(cx, args, &program, script_args, |host, out, on_error| {
        interpreter.run(&script, host, out, on_error)
    })
}
