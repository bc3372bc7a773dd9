//! The table `redis`: commands, replies, and how they are propagated.

use sha1::{Digest, Sha1};

use crate::base::number::format_shortest;
use crate::resp::{OwnedRequest, Proto};
use crate::script::convert::push_reply;
use crate::script::lua::{Buffers, Frame, Kind, Outcome, Pushed, Raise};
use crate::script::{InvalidCall, PropagationTargets, ScriptLogLevel, hex_digest};

/// The version of Valkey whose scripting interface redpoll has.
const VALKEY_VERSION: &str = "9.1.0";

/// Pushes the reduced `redis` table that a function library sees while it is loaded. It has no
/// functions that run commands.
pub fn push_basic(frame: &mut Frame<'_>) -> Pushed {
    frame.push_table(0, 24)?;
    let table = frame.top();
    frame.define(table, "log", log)?;
    for (name, value) in
        [("LOG_DEBUG", 0), ("LOG_VERBOSE", 1), ("LOG_NOTICE", 2), ("LOG_WARNING", 3)]
    {
        frame.push_number(f64::from(value))?;
        frame.set_field(table, name)?;
    }
    for (name, version) in
        [("REDIS_VERSION", crate::REDIS_VERSION), ("VALKEY_VERSION", VALKEY_VERSION)]
    {
        frame.describe(table, &[(name, version)])?;
        frame.push_number(f64::from(version_number(version)))?;
        frame.set_field(table, &format!("{name}_NUM"))?;
    }
    frame.describe(table, &[("SERVER_NAME", "redpoll")])
}

/// Pushes the table as running scripts see it.
pub fn push(frame: &mut Frame<'_>) -> Pushed {
    push_basic(frame)?;
    let table = frame.top();
    frame.define(table, "call", |frame| call(frame, true))?;
    frame.define(table, "pcall", |frame| call(frame, false))?;
    frame.define(table, "error_reply", error_reply)?;
    frame.define(table, "status_reply", status_reply)?;
    frame.define(table, "sha1hex", sha1hex)?;
    frame.define(table, "setresp", set_resp)?;
    frame.define(table, "set_repl", set_repl)?;
    frame.define(table, "acl_check_cmd", acl_check_cmd)?;
    for (name, value) in
        [("REPL_NONE", 0), ("REPL_AOF", 1), ("REPL_SLAVE", 2), ("REPL_REPLICA", 2), ("REPL_ALL", 3)]
    {
        frame.push_number(f64::from(value))?;
        frame.set_field(table, name)?;
    }
    Ok(())
}

/// Adds the debugging functions, which only EVAL scripts have, to the top table.
pub fn add_debugging(frame: &mut Frame<'_>) -> Pushed {
    let table = frame.top();
    frame.define(table, "breakpoint", |frame| push_bool(frame, false))?;
    frame.define(table, "replicate_commands", |frame| push_bool(frame, true))?;
    frame.define(table, "debug", |_| Ok(0))
}

fn push_bool(frame: &Frame<'_>, value: bool) -> Outcome {
    frame.push_bool(value)?;
    Ok(1)
}

/// A version as a number: a byte for each of its parts.
fn version_number(version: &str) -> u32 {
    version.split('.').fold(0, |sum, part| sum << 8 | part.parse::<u32>().unwrap_or(0))
}

/// Pushes an error as scripts see it: a table.
pub fn push_error(frame: &mut Frame<'_>, text: &[u8]) -> Pushed {
    frame.push_table(0, 4)?;
    let table = frame.top();
    frame.push_bytes(text)?;
    frame.set_field(table, "err")
}

/// Pushes an error table with the message `ERR <text>`, and returns the `Raise` that raises it.
pub fn raise(frame: &mut Frame<'_>, text: &str) -> Raise {
    push_error(frame, format!("ERR {text}").as_bytes()).err().unwrap_or(Raise::Top)
}

const NO_COMMAND: &str = "Please specify at least one argument for this redis lib call";
const BAD_COMMAND: &str = "Lua redis lib command arguments must be strings or integers";

/// Moves the arguments into a request, which leaves the whole stack for the reply.
fn read_command(frame: &mut Frame<'_>, request: &mut OwnedRequest) -> Result<(), Raise> {
    let arguments = frame.top();
    if arguments == 0 {
        return Err(raise(frame, NO_COMMAND));
    }
    request.clear();
    // One string may be passed thousands of times, so the script's memory limit does not bound the
    // command's size.
    let mut bytes_left = frame.transfer_bytes_max();
    for index in 1..=arguments {
        if let Some(bytes) = frame.bytes(index) {
            bytes_left = bytes_left.checked_sub(bytes.len()).ok_or_else(|| frame.no_memory())?;
            request.push(bytes);
        } else if frame.kind(index) == Kind::Number {
            push_number(request, frame.number(index).unwrap_or_default());
        } else {
            return Err(raise(frame, BAD_COMMAND));
        }
    }
    frame.truncate(0);
    Ok(())
}

/// Adds a number as an argument, in its shortest form. Whole numbers that commands can take as
/// integers get no exponent.
#[inline]
fn push_number(request: &mut OwnedRequest, number: f64) {
    const EXACT_UP_TO: f64 = (1_u64 << 62) as f64;
    const INTEGERS_END: f64 = (1_u64 << 63) as f64;
    match number.abs() {
        // Without its sign, a negated zero is a valid integer.
        0.0 => request.push(b"0"),
        // The shortest digits that identify the number, padded with zeros, as in Redis 7.2.
        size if size > EXACT_UP_TO && size <= INTEGERS_END => {
            request.push(number.to_string().as_bytes());
        }
        _ => request.push(&format_shortest(number)),
    }
}

/// `call` and `pcall`.
fn call(frame: &mut Frame<'_>, raises: bool) -> Outcome {
    let mut buffers = frame.take_buffers();
    let result = run(frame, &mut buffers, raises);
    frame.set_reply_bytes(0);
    // Large buffers are freed instead of reused.
    if buffers.reply.heap_bytes() + buffers.request.heap_bytes() < BUFFERS_KEPT_MAX {
        frame.put_buffers(buffers);
    }
    match result {
        Err(Raise::Top) if !raises => Ok(1),
        result => result,
    }
}

const BUFFERS_KEPT_MAX: usize = 64 * 1024;

fn run(frame: &mut Frame<'_>, buffers: &mut Buffers, raises: bool) -> Outcome {
    let Buffers { request, reply } = buffers;
    read_command(frame, request)?;
    reply.clear();
    reply.set_proto(frame.proto());
    reply.set_limit(frame.transfer_bytes_max());
    let result = frame.host().call(request, reply);
    if frame.host().has_waived_error() {
        let is_caught = !raises || frame.is_in_pcall()?;
        frame.host().settle_waived_error(is_caught);
    }
    if let Err(error) = result {
        push_error(frame, &error.wire())?;
        let table = frame.top();
        frame.push_bool(true)?;
        frame.set_field(table, "ignore_error_stats_update")?;
        return Err(Raise::Top);
    }
    frame.set_reply_bytes(reply.len().min(frame.transfer_bytes_max()));
    if reply.is_over_limit() || reply.len() > frame.transfer_bytes_max() {
        return Err(frame.no_memory());
    }
    match reply.whole() {
        Some(bytes) => push_reply(frame, bytes)?,
        None => push_reply(frame, &std::mem::take(reply).into_bytes())?,
    }
    Ok(1)
}

/// The argument up to its first NUL, if there is exactly one and it is a string.
fn only_string(frame: &mut Frame<'_>) -> Result<Option<Vec<u8>>, Raise> {
    let text = frame.bytes(1).filter(|_| frame.top() == 1);
    let text = text.map(|text| text.split(|&byte| byte == 0).next().unwrap_or_default().to_vec());
    if text.is_none() {
        push_error(frame, b"ERR wrong number or type of arguments")?;
    }
    Ok(text)
}

fn error_reply(frame: &mut Frame<'_>) -> Outcome {
    if let Some(text) = only_string(frame)? {
        let text = text.strip_prefix(b"-").unwrap_or(&text);
        let text = text.trim_ascii_end();
        let has_code = text.contains(&b' ');
        push_error(frame, &[if has_code { &b""[..] } else { b"ERR " }, text].concat())?;
    }
    Ok(1)
}

fn status_reply(frame: &mut Frame<'_>) -> Outcome {
    if let Some(text) = only_string(frame)? {
        frame.push_table(0, 1)?;
        let table = frame.top();
        frame.push_bytes(&text)?;
        frame.set_field(table, "ok")?;
    }
    Ok(1)
}

fn sha1hex(frame: &mut Frame<'_>) -> Outcome {
    if frame.top() != 1 {
        return Err(raise(frame, "wrong number of arguments"));
    }
    frame.make_string(1);
    let digest = Sha1::digest(frame.bytes(1).unwrap_or_default());
    frame.push_bytes(&hex_digest(&digest.into()))?;
    Ok(1)
}

fn log(frame: &mut Frame<'_>) -> Outcome {
    let arguments = frame.top();
    if arguments < 2 {
        return Err(raise(frame, "redis.log() requires two arguments or more."));
    }
    let Some(level) = frame.number(1) else {
        return Err(raise(frame, "First argument must be a number (log level)."));
    };
    let importance = match level as i64 {
        0 => ScriptLogLevel::Debug,
        1 => ScriptLogLevel::Verbose,
        2 => ScriptLogLevel::Notice,
        3 => ScriptLogLevel::Warning,
        _ => return Err(raise(frame, "Invalid log level.")),
    };
    let mut text = frame.buffer();
    for (count, index) in (2..=arguments).filter(|&index| frame.make_string(index)).enumerate() {
        if count > 0 {
            text.extend(b" ")?;
        }
        text.extend(frame.text(index))?;
    }
    frame.host().log(importance, &text);
    Ok(0)
}

fn set_resp(frame: &mut Frame<'_>) -> Outcome {
    if frame.top() != 1 {
        return Err(raise(frame, "redis.setresp() requires one argument."));
    }
    let proto = match frame.number(1).map(|version| version as i64) {
        Some(2) => Proto::Resp2,
        Some(3) => Proto::Resp3,
        _ => return Err(raise(frame, "RESP version must be 2 or 3.")),
    };
    frame.set_proto(proto);
    Ok(0)
}

fn set_repl(frame: &mut Frame<'_>) -> Outcome {
    if frame.top() != 1 {
        return Err(raise(frame, "redis.set_repl() requires one argument."));
    }
    let flags = frame.number(1).unwrap_or_default() as i64;
    if flags & !3 != 0 {
        let text = "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.";
        return Err(raise(frame, text));
    }
    frame
        .host()
        .set_propagation(PropagationTargets { file: flags & 1 != 0, replicas: flags & 2 != 0 });
    Ok(0)
}

fn acl_check_cmd(frame: &mut Frame<'_>) -> Outcome {
    let mut request = OwnedRequest::default();
    read_command(frame, &mut request)?;
    match frame.host().may_run(&request) {
        Ok(may) => push_bool(frame, may),
        Err(InvalidCall::UnknownCommand) => {
            Err(raise(frame, "Invalid command passed to redis.acl_check_cmd()"))
        }
        Err(InvalidCall::WrongArity) => {
            Err(raise(frame, "Wrong number of args for redis.acl_check_cmd()"))
        }
    }
}
