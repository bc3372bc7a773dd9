//! Function registration (`redis.register_function`) while a library is loaded.

use super::{BAD_NAME, Function, Libraries, is_name};
use crate::script::header::ScriptFlags;
use crate::script::libraries::redis;
use crate::script::lua::{BOTTOM_HAS_ROOM, Chunk, Frame, Kind, Outcome, Pushed, Raise, SETTINGS};
use crate::script::{Host, sandbox};
use crate::spec::{CmdError, CmdResult};

impl Libraries {
    /// Runs a library's code and returns the functions that it registers.
    pub(super) fn register(
        &mut self,
        body: &[u8],
        host: &mut dyn Host,
    ) -> CmdResult<Vec<Function>> {
        self.lua
            .compile(body, "@user_function")
            .map_err(|text| CmdError::echoing(&[b"ERR Error compiling function: ", &text]))?;
        let handler = self.handler;
        let globals = self.globals;
        self.lua.with_host(host, |frame| {
            let result = run(frame, handler, globals).expect(BOTTOM_HAS_ROOM);
            frame.truncate(0);
            result
        })
    }
}

/// Runs the compiled library, the only value of the frame. The inner error is the library's.
fn run(
    frame: &mut Frame<'_>,
    handler: Chunk,
    globals: Chunk,
) -> Result<CmdResult<Vec<Function>>, Raise> {
    // Stack indexes: the library, its registered functions, its environment, the error handler.
    let library = 1;
    let list = 2;
    let environment = 3;
    let errors = 4;
    frame.push_table(0, 0)?;
    push_load_environment(frame, list)?;
    frame.push_chunk(handler)?;
    frame.show_globals(environment)?;
    frame.push_copy(library)?;
    let has_failed = frame.call(0, 0, errors).is_err();
    let error = frame.top();
    frame.push_chunk(globals)?;
    frame.show_globals(frame.top())?;
    if !has_failed {
        return collect(frame, list).map(Ok);
    }
    match frame.kind(error) {
        Kind::Table => frame.push_field(error, b"err")?,
        _ => frame.push_copy(error)?,
    }
    let mut text = frame.bytes(frame.top()).unwrap_or(b"ERR unknown error").to_vec();
    frame.explain_memory_error(&mut text);
    Ok(Err(CmdError::echoing(&[b"ERR Error registering functions: ", &text])))
}

/// Pushes the environment of a library that is being loaded: a table `redis` that can register
/// functions, which are added to the table at `list`.
fn push_load_environment(frame: &mut Frame<'_>, list: usize) -> Pushed {
    frame.push_table(0, 1)?;
    let environment = frame.top();
    frame.push_nil()?;
    redis::push_basic(frame)?;
    let library = frame.top();
    frame.push_settings([0; SETTINGS])?;
    frame.push_copy(list)?;
    frame.bind(register_function, 2);
    frame.set_field(library, "register_function")?;
    sandbox::refuse_others(frame, library)?;
    frame.protect()?;
    frame.set_field(environment, "redis")?;
    sandbox::add_server_alias(frame, environment)?;
    sandbox::refuse_others(frame, environment)
}

/// Takes the functions out of the table in which they were registered.
fn collect(frame: &mut Frame<'_>, list: usize) -> Result<Vec<Function>, Raise> {
    let mut functions = Vec::new();
    for index in 1.. {
        frame.push_element(list, index)?;
        let entry = frame.top();
        if frame.kind(entry) != Kind::Table {
            break;
        }
        for field in ["name", "description", "flags"] {
            frame.push_field(entry, field.as_bytes())?;
        }
        let name = frame.bytes(entry + 1).unwrap_or_default().to_vec();
        let description = frame.bytes(entry + 2).map(<[u8]>::to_vec);
        let flags = frame.number(entry + 3).unwrap_or_default() as u8;
        frame.push_field(entry, b"callback")?;
        let callback = frame.keep();
        let flags = ScriptFlags::from_bits_truncate(flags);
        functions.push(Function { name, description, flags, callback });
        frame.truncate(entry - 1);
    }
    // Later calls of `redis.register_function` are rejected.
    frame.push_bool(true)?;
    frame.set_field(list, "is_closed")?;
    Ok(functions)
}

fn refuse(frame: &mut Frame<'_>, text: &str) -> Raise {
    redis::raise(frame, text)
}

/// `redis.register_function(name, callback)`, or its form with one table of named arguments.
fn register_function(frame: &mut Frame<'_>) -> Outcome {
    let arguments = frame.top();
    frame.push_bound_value(2)?;
    frame.push_field(arguments + 1, b"is_closed")?;
    if frame.truth(arguments + 2) {
        let text = "redis.register_function can only be called on FUNCTION LOAD command";
        return Err(refuse(frame, text));
    }
    frame.truncate(arguments);
    if !(1..=2).contains(&arguments) {
        return Err(refuse(frame, "wrong number of arguments to redis.register_function"));
    }
    frame.push_table(0, 4)?;
    let entry = frame.top();
    if arguments == 1 {
        read_named(frame, entry)?;
    } else {
        if !frame.make_string(1) {
            let text = "first argument to redis.register_function must be a string";
            return Err(refuse(frame, text));
        }
        if frame.kind(2) != Kind::Function {
            let text = "second argument to redis.register_function must be a function";
            return Err(refuse(frame, text));
        }
        frame.push_copy(1)?;
        frame.set_field(entry, "name")?;
        frame.push_copy(2)?;
        frame.set_field(entry, "callback")?;
    }
    charge_description(frame, entry)?;
    add(frame, entry)
}

/// Counts a function's description towards the memory limit. Thousands of functions may share one
/// Lua string as their description, but each `Function` gets its own copy.
fn charge_description(frame: &mut Frame<'_>, entry: usize) -> Pushed {
    frame.push_field(entry, b"description")?;
    let [before, ..] = frame.settings().get();
    let bytes = frame.bytes(frame.top()).map_or(0, <[u8]>::len) + before as usize;
    frame.afford(bytes)?;
    let mut settings = [0; SETTINGS];
    settings[0] = i32::try_from(bytes).map_err(|_| Raise::NO_MEMORY)?;
    frame.settings().set(settings);
    Ok(())
}

/// Adds an entry to those of the library.
fn add(frame: &mut Frame<'_>, entry: usize) -> Outcome {
    frame.push_field(entry, b"name")?;
    let name = frame.text(frame.top()).to_vec();
    if !is_name(&name) {
        return Err(refuse(frame, BAD_NAME));
    }
    frame.push_bound_value(2)?;
    let list = frame.top();
    // The list also has a field for each registered name, to detect duplicates. The colon prefix
    // keeps these fields from colliding with `is_closed`.
    let key = format!(":{}", name.escape_ascii());
    frame.push_field(list, key.as_bytes())?;
    if frame.truth(list + 1) {
        return Err(refuse(frame, "Function already exists in the library"));
    }
    frame.push_bool(true)?;
    frame.set_field(list, &key)?;
    frame.push_copy(entry)?;
    frame.set_element(list, frame.table_len(list) + 1)?;
    Ok(0)
}

/// Reads the named arguments, ignoring the case of their names.
fn read_named(frame: &mut Frame<'_>, entry: usize) -> Result<(), Raise> {
    if frame.kind(1) != Kind::Table {
        let text = "calling redis.register_function with a single argument is only applicable to \
                    Lua table (representing named arguments).";
        return Err(refuse(frame, text));
    }
    frame.push_nil()?;
    let (key, value) = (entry + 1, entry + 2);
    while frame.next(1)? {
        // A number would convert to a string, but is not accepted as a name.
        let is_number = frame.kind(key) == Kind::Number;
        let name = if is_number { Some(&b""[..]) } else { frame.bytes(key) };
        let Some(name) = name.map(<[u8]>::to_ascii_lowercase) else {
            let text = "named argument key given to redis.register_function is not a string";
            return Err(refuse(frame, text));
        };
        let field = match &name[..] {
            b"function_name" if frame.make_string(value) => "name",
            b"function_name" => {
                let text =
                    "function_name argument given to redis.register_function must be a string";
                return Err(refuse(frame, text));
            }
            b"description" if frame.make_string(value) => "description",
            b"description" => {
                let text = "description argument given to redis.register_function must be a string";
                return Err(refuse(frame, text));
            }
            b"callback" if frame.kind(value) == Kind::Function => "callback",
            b"callback" => {
                let text = "callback argument given to redis.register_function must be a function";
                return Err(refuse(frame, text));
            }
            b"flags" => {
                let flags = read_flags(frame, value)?;
                frame.push_number(f64::from(flags.bits()))?;
                frame.replace(value);
                "flags"
            }
            _ => {
                let text = "unknown argument given to redis.register_function";
                return Err(refuse(frame, text));
            }
        };
        frame.set_field(entry, field)?;
    }
    for (field, what) in [("name", "function name"), ("callback", "callback")] {
        frame.push_field(entry, field.as_bytes())?;
        if frame.kind(frame.top()) == Kind::Nil {
            let text = format!("redis.register_function must get a {what} argument");
            return Err(refuse(frame, &text));
        }
    }
    Ok(())
}

fn read_flags(frame: &mut Frame<'_>, table: usize) -> Result<ScriptFlags, Raise> {
    if frame.kind(table) != Kind::Table {
        let text =
            "flags argument to redis.register_function must be a table representing function flags";
        return Err(refuse(frame, text));
    }
    let mut flags = ScriptFlags::empty();
    for index in 1.. {
        frame.push_element(table, index)?;
        let flag = frame.top();
        if frame.kind(flag) == Kind::Nil {
            frame.truncate(table);
            break;
        }
        let name = frame.bytes(flag).map(<[u8]>::to_ascii_lowercase).unwrap_or_default();
        match ScriptFlags::by_name(&name) {
            Some(known) => flags |= known,
            None => return Err(refuse(frame, "unknown flag given")),
        }
        frame.truncate(table);
    }
    Ok(flags)
}
