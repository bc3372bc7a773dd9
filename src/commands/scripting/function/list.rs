//! FUNCTION LIST and FUNCTION STATS.

use super::BASE;
use crate::base::glob;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::resp::Encoder;
use crate::script::{Function, Library};
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec, Flags, Plan, Route};

pub const FUNCTION_LIST: Command = Command::new(
    CommandSpec {
        name: "function|list",
        summary: "List information about all the functions",
        complexity: "O(N) where N is the number of functions",
        arity: Arity::AtLeast(2),
        args: &[
            Arg::string("library-name-pattern").token("LIBRARYNAME").optional(),
            Arg::pure_token("withcode", "WITHCODE").optional(),
        ],
        tips: &["nondeterministic_output_order"],
        plan: Plan::Script,
        gateway: Some(Route::Any),
        ..BASE
    },
    list,
);

fn list(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let mut pattern = None;
    let mut with_code = false;
    while args.left() > 0 {
        let option = args.bytes()?;
        if !with_code && option.eq_ignore_ascii_case(b"withcode") {
            with_code = true;
        } else if pattern.is_none() && option.eq_ignore_ascii_case(b"libraryname") {
            if args.left() == 0 {
                return Err(CmdError::text("ERR library name argument was not given"));
            }
            pattern = Some(args.bytes()?);
        } else {
            return Err(CmdError::echoing(&[b"ERR Unknown argument ", option]));
        }
    }
    let libraries = cx.server.functions.lock(cx.settings.script_memory_max);
    let is_wanted = |library: &&Library| {
        pattern.is_none_or(|wanted| glob::matches(wanted, &library.name, true))
    };
    let wanted: Vec<&Library> = libraries.all().filter(is_wanted).collect();
    cx.out.array(wanted.len());
    for library in wanted {
        write_library(cx.out, library, with_code);
    }
    Ok(Reply::Written)
}

fn write_library(out: &mut Encoder, library: &Library, with_code: bool) {
    out.map(if with_code { 4 } else { 3 });
    out.bulk(b"library_name");
    out.bulk(&library.name);
    out.bulk(b"engine");
    out.bulk(b"LUA");
    out.bulk(b"functions");
    out.array(library.functions.len());
    for function in &library.functions {
        write_function(out, function);
    }
    if with_code {
        out.bulk(b"library_code");
        out.bulk(&library.code);
    }
}

fn write_function(out: &mut Encoder, function: &Function) {
    out.map(3);
    out.bulk(b"name");
    out.bulk(&function.name);
    out.bulk(b"description");
    match &function.description {
        Some(text) => out.bulk(text),
        None => out.null(),
    }
    out.bulk(b"flags");
    out.set(function.flags.names().count());
    function.flags.names().for_each(|name| out.simple(name));
}

pub const FUNCTION_STATS: Command = Command::new(
    CommandSpec {
        name: "function|stats",
        summary: "Return information about the function currently running (name, description, \
            duration)",
        complexity: "O(1)",
        arity: Arity::Exact(2),
        flags: Flags::NO_SCRIPT.union(Flags::ALLOW_BUSY),
        tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
        gateway: Some(Route::Any),
        ..BASE
    },
    stats,
);

fn stats(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    cx.out.map(2);
    cx.out.bulk(b"running_script");
    match cx.server.scripts.running_function(cx.now) {
        Some((args, millis)) => {
            cx.out.map(3);
            cx.out.bulk(b"name");
            cx.out.bulk(args.get(1).map_or(b"", |name| &**name));
            cx.out.bulk(b"command");
            cx.out.array(args.len());
            args.iter().for_each(|arg| cx.out.bulk(arg));
            cx.out.bulk(b"duration_ms");
            cx.out.int(millis as i64);
        }
        None => cx.out.null(),
    }
    cx.out.bulk(b"engines");
    cx.out.map(1);
    cx.out.bulk(b"LUA");
    cx.out.map(2);
    cx.out.bulk(b"libraries_count");
    cx.out.int(cx.server.functions.count() as i64);
    cx.out.bulk(b"functions_count");
    cx.out.int(cx.server.functions.function_count() as i64);
    Ok(Reply::Written)
}
