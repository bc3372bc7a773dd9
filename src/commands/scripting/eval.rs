//! EVAL, EVALSHA and their read-only variants.

use std::sync::Arc;

use sha1::{Digest, Sha1};

use super::proof::prove;
use super::run::{Program, ScriptArgs, run};
use crate::base::same_bytes;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::script::header;
use crate::script::{Interpreter, Script, Sha};
use crate::spec::{
    Arg, Arity, Begin, CmdError, CmdResult, CommandSpec, Find, Flags, Group, KeyFlags, KeySpec,
    Plan,
};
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

pub const EVAL: Command =
    Command::new(CommandSpec { name: "eval", ..BASE }, |cx, args| run_text(cx, args, false));

pub const EVALSHA: Command = Command::new(
    CommandSpec {
        name: "evalsha",
        args: ARGS_BY_SHA,
        keys: &[declared(KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::UPDATE), "")],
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
        ..BASE
    },
    |cx, args| run_known(cx, args, true),
);

const UNKNOWN: CmdError = CmdError::text("NOSCRIPT No matching script. Please use EVAL.");
const SHA_DIGITS: usize = 40;
/// A marker for a character that is not a hexadecimal digit.
const NO_DIGIT: u8 = 16;
/// The value of each character as a hexadecimal digit.
const DIGITS: [u8; 256] = {
    let mut values = [NO_DIGIT; 256];
    let mut value = 0;
    while value < 16 {
        let digit = b"0123456789abcdef"[value];
        values[digit as usize] = value as u8;
        values[digit.to_ascii_uppercase() as usize] = value as u8;
        value += 1;
    }
    values
};

/// The digest of a script's text.
pub(super) fn digest(text: &[u8]) -> Sha {
    Sha1::digest(text).into()
}

/// Parses a SHA-1 digest from 40 hexadecimal digits.
pub(super) fn parse_sha(text: &[u8]) -> Option<Sha> {
    let mut sha = Sha::default();
    if text.len() != SHA_DIGITS {
        return None;
    }
    let mut wrong = 0;
    for (byte, digits) in sha.iter_mut().zip(text.chunks_exact(2)) {
        let [high, low] = [digits[0], digits[1]].map(|digit| DIGITS[usize::from(digit)]);
        (*byte, wrong) = (high << 4 | low & 15, wrong | high | low);
    }
    (wrong & NO_DIGIT == 0).then_some(sha)
}

fn run_text(cx: &mut Ctx<'_>, args: &mut Args<'_>, only_reads: bool) -> CmdResult<Reply> {
    let text = args.bytes()?;
    let script_args = ScriptArgs::read(args, CmdError::NotInteger)?;
    let sha = digest(text);
    let (server, lane) = (cx.server, cx.lane);
    let mut lease = server.scripts.lend(lane, cx.settings.script_memory_max);
    let known = match server.scripts.find(&sha, cx.now) {
        Some(known) => Ok(known),
        None => compile_and_cache(cx, &mut lease.interpreter, sha, text, false),
    };
    let result = known.and_then(|known| {
        run_script(cx, args, &mut lease.interpreter, &known, &script_args, only_reads)
    });
    server.scripts.take_back(lane, lease);
    result
}

fn run_known(cx: &mut Ctx<'_>, args: &mut Args<'_>, only_reads: bool) -> CmdResult<Reply> {
    let Ok(text) = <&[u8; SHA_DIGITS]>::try_from(args.bytes()?) else { return Err(UNKNOWN) };
    let script_args = ScriptArgs::read(args, CmdError::NotInteger)?;
    let (server, lane) = (cx.server, cx.lane);
    let mut lease = server.scripts.lend(lane, cx.settings.script_memory_max);
    let latest = lease.latest.as_ref();
    if !latest.is_some_and(|(name, known)| same_bytes(name, text) && known.may_run_again(cx.now)) {
        let known = parse_sha(text).and_then(|sha| server.scripts.find(&sha, cx.now));
        lease.latest = known.map(|known| (*text, known));
    }
    let result = match &lease.latest {
        Some((_, known)) => {
            run_script(cx, args, &mut lease.interpreter, known, &script_args, only_reads)
        }
        None => Err(UNKNOWN),
    };
    server.scripts.take_back(lane, lease);
    result
}

/// Compiles a new script, and adds it to the script cache if that succeeds.
pub(super) fn compile_and_cache(
    cx: &Ctx<'_>,
    interpreter: &mut Interpreter,
    sha: Sha,
    text: &[u8],
    is_loaded: bool,
) -> CmdResult<Arc<CachedScript>> {
    let (flags, start) = header::read(text)?;
    interpreter.compile(sha, &text[start..])?;
    let mut script = CachedScript::new(sha, text, flags, start);
    script.proof = match cx.server.scripts.find(&sha, cx.now) {
        Some(known) => known.proof.clone(),
        None => prove(cx.table, script.body()),
    };
    Ok(cx.server.scripts.keep(script, is_loaded, cx.now))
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
    let program =
        Program { form: Form::Script, flags: known.flags, profile: &known.profile, only_reads };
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
