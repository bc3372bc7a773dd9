//! FCALL and FCALL_RO: calling a function.

use super::eval::{FLAGS, READ, WRITTEN};
use super::run::{Program, ScriptArgs, run};
use crate::commands::{Args, Command, Ctx, Reply};
use crate::script::Arguments;
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec, Flags, Group, Plan, Properties};
use crate::state::scripting::scripts::Form;

const BASE: CommandSpec = CommandSpec {
    since: "7.0.0",
    complexity: "Depends on the function that is executed.",
    group: Group::Scripting,
    arity: Arity::AtLeast(3),
    plan: Plan::Script,
    args: &[
        Arg::string("function"),
        Arg::int("numkeys"),
        Arg::key("key").optional().multiple(),
        Arg::string("arg").optional().multiple(),
    ],
    ..CommandSpec::BASE
};

pub const FCALL: Command = Command::new(
    CommandSpec {
        name: "fcall",
        summary: "Invoke a function",
        flags: FLAGS.union(Flags::MAY_REPLICATE),
        keys: WRITTEN,
        properties: Properties::RUNS_FUNCTION,
        ..BASE
    },
    |cx, args| call(cx, args, false),
);

pub const FCALL_RO: Command = Command::new(
    CommandSpec {
        name: "fcall_ro",
        summary: "Invoke a read-only function",
        flags: FLAGS.union(Flags::READONLY),
        keys: READ,
        properties: Properties::RUNS_FUNCTION,
        ..BASE
    },
    |cx, args| call(cx, args, true),
);

fn call(cx: &mut Ctx<'_>, args: &mut Args<'_>, only_reads: bool) -> CmdResult<Reply> {
    let name = args.bytes()?;
    debug_assert!(cx.lock.has_token(), "the token protects the interpreter");
    let functions = &cx.server.functions;
    let mut libraries = functions.lock(cx.settings.script_memory_max);
    let function = libraries.find(name).ok_or(CmdError::text("ERR Function not found"))?;
    let flags = function.flags;
    let profile = &functions.profile;
    let script_args = ScriptArgs::read(args, CmdError::text("ERR Bad number of keys provided"))?;
    let arguments = Arguments { keys: script_args.keys, args: script_args.args };

    let program = Program { form: Form::Function, flags, profile, only_reads, is_deleting: false };
    let result = run(cx, args, &program, &script_args, |host, out, on_error| {
        libraries.call(name, &arguments, host, out, on_error)
    });
    functions.record_memory(&libraries);
    result
}
