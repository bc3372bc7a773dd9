//! Libraries of functions: scripts that are loaded once and called by name.
//!
//! All have one interpreter, since what a library keeps between calls is there for every caller.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::header::ScriptFlags;
use super::interpreter::{ScriptError, push_words, read_error, write_value};
use super::libraries::redis;
use super::lua::{Chunk, Frame, Kind, Lua, Outcome, Raise, SETTINGS};
use super::{Habits, Host, Random, sandbox};
use crate::base::words;
use crate::resp::{Encoder, RawRequest};
use crate::spec::{CmdError, CmdResult};

/// A function that can be called.
#[derive(Debug)]
pub struct Function {
    pub name: Vec<u8>,
    pub description: Option<Vec<u8>>,
    pub flags: ScriptFlags,
    pub habits: Arc<Habits>,
    callback: Chunk,
}

/// Functions that came together.
#[derive(Debug)]
pub struct Library {
    pub name: Vec<u8>,
    /// The whole text, its first line included.
    pub code: Arc<[u8]>,
    pub functions: Vec<Function>,
}

/// What a function is called with.
pub struct Arguments<'a> {
    pub keys: RawRequest<'a>,
    pub args: RawRequest<'a>,
}

/// Why a name is refused.
const BAD_NAME: &str = "Library names can only contain letters, numbers, or underscores(_) and \
                        must be at least one character long";

fn is_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

/// The name that the first line of a library says, and where the line ends.
///
/// # Errors
/// If it is none that is known.
pub fn read_name(code: &[u8]) -> CmdResult<(Vec<u8>, usize)> {
    if !code.starts_with(b"#!") {
        return Err(CmdError::text("ERR Missing library metadata"));
    }
    const INVALID: CmdError = CmdError::text("ERR Invalid library metadata");
    let end = code.iter().position(|&byte| byte == b'\n').ok_or(INVALID)?;
    let line = words::split(&code[..end]).map_err(|_| INVALID)?;
    let (engine, options) = line.split_first().expect("the line is not empty");
    let engine = &engine[2.min(engine.len())..];
    let mut name = None;
    for option in options {
        let (key, value) = option.split_at(option.len().min(5));
        if !key.eq_ignore_ascii_case(b"name=") {
            return Err(CmdError::echoing(&[b"ERR Invalid metadata value given: ", option]));
        }
        if name.replace(value.to_vec()).is_some() {
            let text = "ERR Invalid metadata value, name argument was given multiple times";
            return Err(CmdError::text(text));
        }
    }
    let name = name.ok_or(CmdError::text("ERR Library name was not given"))?;
    if !is_name(&name) {
        return Err(CmdError::owned(format!("ERR {BAD_NAME}")));
    }
    if !engine.eq_ignore_ascii_case(b"lua") {
        return Err(CmdError::echoing(&[b"ERR Engine '", engine, b"' not found"]));
    }
    Ok((name, end))
}

/// See the module's head.
pub struct Libraries {
    lua: Lua,
    handler: Chunk,
    /// The table behind the globals.
    globals: Chunk,
    libraries: BTreeMap<Vec<u8>, Library>,
    /// Where each function is, by its name in lower case.
    functions: BTreeMap<Vec<u8>, (Vec<u8>, usize)>,
}

impl Libraries {
    /// None yet; functions may have so many bytes.
    #[must_use]
    pub fn new(memory_max: usize, random: Arc<Random>) -> Libraries {
        let mut lua = Lua::new(memory_max, random);
        sandbox::set_up(&mut lua.frame(), false);
        let globals = lua.keep();
        let handler = lua.keep();
        Libraries { lua, handler, globals, libraries: BTreeMap::new(), functions: BTreeMap::new() }
    }

    pub fn set_memory_max(&mut self, bytes: usize) {
        self.lua.set_memory_max(bytes);
    }

    #[must_use]
    pub fn memory(&self) -> usize {
        self.lua.memory()
    }

    /// In the order of their names.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Library> {
        self.libraries.values()
    }

    /// How many functions there are.
    #[must_use]
    pub fn function_count(&self) -> usize {
        self.libraries.values().map(|library| library.functions.len()).sum()
    }

    /// The function of that name, whatever its case.
    #[must_use]
    pub fn find(&self, name: &[u8]) -> Option<&Function> {
        let (library, index) = self.functions.get(&name.to_ascii_lowercase())?;
        Some(&self.libraries[library].functions[*index])
    }

    /// Loads a library, and returns its name. One that it replaces stays if that fails.
    ///
    /// # Errors
    /// If the text makes no library, or it has a name that is taken.
    pub fn load(&mut self, code: &[u8], replaces: bool, host: &mut dyn Host) -> CmdResult<Vec<u8>> {
        let (name, start) = read_name(code)?;
        if !replaces && self.libraries.contains_key(&name) {
            let name = String::from_utf8_lossy(&name).into_owned();
            return Err(CmdError::owned(format!("ERR Library '{name}' already exists")));
        }
        let functions = self.register(&code[start..], host)?;
        if let Err(error) = self.check(&name, &functions) {
            functions.into_iter().for_each(|function| self.lua.forget(function.callback));
            return Err(error);
        }
        self.delete(&name);
        for (index, function) in functions.iter().enumerate() {
            self.functions.insert(function.name.to_ascii_lowercase(), (name.clone(), index));
        }
        self.libraries
            .insert(name.clone(), Library { name: name.clone(), code: Arc::from(code), functions });
        Ok(name)
    }

    /// Whether a library can have these functions.
    fn check(&self, name: &[u8], functions: &[Function]) -> CmdResult<()> {
        if functions.is_empty() {
            return Err(CmdError::text("ERR No functions registered"));
        }
        for function in functions {
            let taken = self.functions.get(&function.name.to_ascii_lowercase());
            if taken.is_some_and(|(library, _)| library != name) {
                return Err(CmdError::echoing(&[
                    b"ERR Function ",
                    &function.name,
                    b" already exists",
                ]));
            }
        }
        Ok(())
    }

    /// Runs a library's text, which says what functions it has.
    fn register(&mut self, body: &[u8], host: &mut dyn Host) -> CmdResult<Vec<Function>> {
        if self.lua.compile(body, "@user_function").is_err() {
            let mut frame = self.lua.frame();
            let text = frame.bytes(frame.top()).unwrap_or_default().to_vec();
            frame.truncate(0);
            return Err(CmdError::echoing(&[b"ERR Error compiling function: ", &text]));
        }
        let (handler, globals) = (self.handler, self.globals);
        self.lua.with_host(host, |frame| {
            // The library, what it registers, what it sees, where errors go.
            let (library, list, scene, errors) = (1, 2, 3, 4);
            frame.push_table(0, 0);
            push_scene(frame, list);
            frame.push_chunk(handler);
            frame.show_globals(scene);
            frame.push_copy(library);
            let result = frame.call(0, Some(0), errors);
            let failure = result.is_err().then(|| {
                let error = frame.top();
                match frame.kind(error) {
                    Kind::Table => frame.push_field(error, b"err"),
                    _ => frame.push_copy(error),
                }
                frame.bytes(frame.top()).unwrap_or(b"ERR unknown error").to_vec()
            });
            frame.push_chunk(globals);
            frame.show_globals(frame.top());
            let result = match failure {
                None => Ok(collect(frame, list)),
                Some(text) => {
                    Err(CmdError::echoing(&[b"ERR Error registering functions: ", &text]))
                }
            };
            frame.truncate(0);
            result
        })
    }

    /// Forgets a library; whether there was one.
    pub fn delete(&mut self, name: &[u8]) -> bool {
        let Some(library) = self.libraries.remove(name) else { return false };
        for function in library.functions {
            self.functions.remove(&function.name.to_ascii_lowercase());
            self.lua.forget(function.callback);
        }
        true
    }

    /// Calls a function and writes what it returns, as [`super::Interpreter::run`] does.
    ///
    /// # Errors
    /// If there is none of that name, or it ends with an error.
    pub fn call(
        &mut self,
        name: &[u8],
        arguments: &Arguments<'_>,
        host: &mut dyn Host,
        out: &mut Encoder,
        on_error: &mut dyn FnMut(&[u8]),
    ) -> Result<(), ScriptError> {
        let function = self.find(name).expect("the caller has looked it up");
        let (callback, name) = (function.callback, function.name.clone());
        let handler = self.handler;
        let result = self.lua.with_host(host, |frame| {
            frame.push_chunk(handler);
            frame.push_chunk(callback);
            push_words(frame, arguments.keys);
            push_words(frame, arguments.args);
            let result = match frame.call(2, Some(1), 1) {
                Ok(()) => write_value(frame, out, on_error),
                Err(_) => Err(read_error(frame, &String::from_utf8_lossy(&name))),
            };
            frame.truncate(0);
            result
        });
        self.lua.tidy_up();
        result
    }
}

/// Adds what a library sees while it is loaded: a table `redis` that can register functions, which
/// are added to the table at `list`.
fn push_scene(frame: &mut Frame<'_>, list: usize) {
    frame.push_table(0, 1);
    let scene = frame.top();
    frame.push_nil();
    redis::push_basic(frame);
    let library = frame.top();
    frame.push_settings([0; SETTINGS]);
    frame.push_copy(list);
    frame.bind(register_function, 2);
    frame.set_field(library, "register_function");
    sandbox::refuse_others(frame, library);
    frame.protect();
    frame.set_field(scene, "redis");
    sandbox::refuse_others(frame, scene);
}

/// Takes the functions out of the table in which they were registered.
fn collect(frame: &mut Frame<'_>, list: usize) -> Vec<Function> {
    let mut functions = Vec::new();
    for index in 1.. {
        frame.push_element(list, index);
        let entry = frame.top();
        if frame.kind(entry) != Kind::Table {
            break;
        }
        for field in ["name", "description", "flags"] {
            frame.push_field(entry, field.as_bytes());
        }
        let name = frame.bytes(entry + 1).unwrap_or_default().to_vec();
        let description = frame.bytes(entry + 2).map(<[u8]>::to_vec);
        let flags = frame.number(entry + 3).unwrap_or_default() as u8;
        frame.push_field(entry, b"callback");
        let callback = frame.keep();
        let flags = ScriptFlags::from_bits_truncate(flags);
        let habits = Arc::default();
        functions.push(Function { name, description, flags, habits, callback });
        frame.truncate(entry - 1);
    }
    // What is registered from now on comes too late.
    frame.push_bool(true);
    frame.set_field(list, "is_closed");
    functions
}

fn refuse(frame: &mut Frame<'_>, text: &str) -> Raise {
    redis::raise(frame, text)
}

/// `redis.register_function(name, callback)`, or one table with these and more.
fn register_function(frame: &mut Frame<'_>) -> Outcome {
    let arguments = frame.top();
    frame.push_bound_value(2);
    frame.push_field(arguments + 1, b"is_closed");
    if frame.truth(arguments + 2) {
        let text = "redis.register_function can only be called on FUNCTION LOAD command";
        return Err(refuse(frame, text));
    }
    frame.truncate(arguments);
    if !(1..=2).contains(&arguments) {
        return Err(refuse(frame, "wrong number of arguments to redis.register_function"));
    }
    frame.push_table(0, 4);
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
        frame.push_copy(1);
        frame.set_field(entry, "name");
        frame.push_copy(2);
        frame.set_field(entry, "callback");
    }
    add(frame, entry)
}

/// Adds an entry to those of the library.
fn add(frame: &mut Frame<'_>, entry: usize) -> Outcome {
    frame.push_field(entry, b"name");
    let name = frame.text(frame.top()).to_vec();
    if !is_name(&name) {
        return Err(refuse(frame, BAD_NAME));
    }
    frame.push_bound_value(2);
    let list = frame.top();
    let mut count = 0;
    loop {
        frame.push_element(list, count + 1);
        if frame.kind(list + 1) != Kind::Table {
            break;
        }
        frame.push_field(list + 1, b"name");
        if frame.bytes(list + 2) == Some(&name[..]) {
            return Err(refuse(frame, "Function already exists in the library"));
        }
        frame.truncate(list);
        count += 1;
    }
    frame.truncate(list);
    frame.push_copy(entry);
    frame.set_element(list, count + 1);
    Ok(0)
}

/// Reads arguments that have names, whatever their case.
fn read_named(frame: &mut Frame<'_>, entry: usize) -> Result<(), Raise> {
    if frame.kind(1) != Kind::Table {
        let text = "calling redis.register_function with a single argument is only applicable to \
                    Lua table (representing named arguments).";
        return Err(refuse(frame, text));
    }
    frame.push_nil();
    let (key, value) = (entry + 1, entry + 2);
    while frame.next(1) {
        // A number would be a string, too, but is no name.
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
                frame.push_number(f64::from(flags.bits()));
                frame.replace(value);
                "flags"
            }
            _ => {
                let text = "unknown argument given to redis.register_function";
                return Err(refuse(frame, text));
            }
        };
        frame.set_field(entry, field);
    }
    for (field, what) in [("name", "function name"), ("callback", "callback")] {
        frame.push_field(entry, field.as_bytes());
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
        frame.push_element(table, index);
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
