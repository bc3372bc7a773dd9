//! The interpreter for EVAL scripts: a sandboxed Lua state and its cache of compiled scripts.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::convert::write_result;
use super::lua::{ArgTable, BOTTOM_HAS_ROOM, Chunk, Frame, Kind, Lua, Pushed, Raise};
use super::{Host, Random, sandbox};
use crate::resp::{Encoder, RawRequest};
use crate::spec::{CmdError, CmdResult};

/// The capacity of the cache of compiled scripts. A full cache is cleared.
const COMPILED_MAX: usize = 1_000;

/// A script's identity: the SHA-1 of its text.
pub type Sha = [u8; 20];

/// A script with its keys and arguments.
pub struct Script<'a> {
    pub sha: Sha,
    /// The source code, without the shebang line.
    pub body: &'a [u8],
    pub keys: RawRequest<'a>,
    pub args: RawRequest<'a>,
}

/// The error with which a script failed.
#[derive(Debug, PartialEq, Eq)]
pub struct ScriptError {
    /// The error text, starting with its code.
    pub text: Vec<u8>,
    /// The error comes from a command, so the error statistics already include it.
    pub is_counted: bool,
}

/// A sandboxed Lua state that compiles, caches and runs EVAL scripts.
pub struct Interpreter {
    lua: Lua,
    /// The error handler, which records where an error was raised.
    handler: Chunk,
    keys: ArgTable,
    args: ArgTable,
    compiled: BTreeMap<Sha, Chunk>,
    /// The most recently used compiled script.
    latest: Option<(Sha, Chunk)>,
}

/// A script's name in errors.
fn name_of(sha: &Sha) -> String {
    sha.iter().map(|byte| format!("{byte:02x}")).collect()
}

impl Interpreter {
    /// An interpreter that is limited to `memory_max` bytes.
    #[must_use]
    pub fn new(memory_max: usize, random: Arc<Random>) -> Interpreter {
        let mut lua = Lua::new(memory_max, random);
        sandbox::set_up(&mut lua.frame(), true).expect(BOTTOM_HAS_ROOM);
        let globals = lua.keep();
        let handler = lua.keep();
        let [keys, args] =
            ["KEYS", "ARGV"].map(|name| ArgTable::new(&mut lua.frame(), globals, name));
        Interpreter { lua, handler, keys, args, compiled: BTreeMap::new(), latest: None }
    }

    /// The bytes allocated by the interpreter.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.lua.memory()
    }

    pub fn set_memory_max(&mut self, bytes: usize) {
        let is_lower = bytes < self.lua.memory_max();
        self.lua.set_memory_max(bytes);
        if is_lower {
            self.clear_compiled();
        }
    }

    /// Frees all compiled scripts. The server's script cache keeps their source code.
    #[cold]
    fn clear_compiled(&mut self) {
        self.latest = None;
        for chunk in std::mem::take(&mut self.compiled).into_values() {
            self.lua.forget(chunk);
        }
        self.lua.collect_garbage();
    }

    /// Compiles a script, unless it is cached.
    ///
    /// # Errors
    /// The compiler's error.
    pub fn compile(&mut self, sha: Sha, body: &[u8]) -> CmdResult<()> {
        self.chunk(sha, body).map(drop)
    }

    #[inline]
    fn chunk(&mut self, sha: Sha, body: &[u8]) -> CmdResult<Chunk> {
        match self.latest {
            Some((latest, chunk)) if latest == sha => Ok(chunk),
            _ => self.find_or_compile(sha, body).inspect(|chunk| self.latest = Some((sha, *chunk))),
        }
    }

    fn find_or_compile(&mut self, sha: Sha, body: &[u8]) -> CmdResult<Chunk> {
        if let Some(chunk) = self.compiled.get(&sha) {
            return Ok(*chunk);
        }
        if self.compiled.len() >= COMPILED_MAX || self.lua.memory() > self.lua.memory_max() / 2 {
            self.clear_compiled();
        }
        self.lua.compile(body, "@user_script").map_err(|text| {
            CmdError::echoing(&[b"ERR Error compiling script (new function): ", &text])
        })?;
        let chunk = self.lua.keep();
        self.compiled.insert(sha, chunk);
        Ok(chunk)
    }

    /// Runs a script and writes its result. `on_error` is called for errors in the result that the
    /// error statistics do not include yet.
    ///
    /// # Errors
    /// If the script does not compile, or raises an error.
    pub fn run(
        &mut self,
        script: &Script<'_>,
        host: &mut dyn Host,
        out: &mut Encoder,
        on_error: &mut dyn FnMut(&[u8]),
    ) -> Result<(), ScriptError> {
        let chunk = self.chunk(script.sha, script.body);
        let chunk = chunk.map_err(|error| ScriptError::new(error.wire().into_owned()))?;
        let result = self.lua.with_host(host, |frame| {
            let mut start = || {
                frame.push_chunk(self.handler)?;
                self.keys.fill(frame, script.keys)?;
                self.args.fill(frame, script.args)?;
                frame.push_chunk(chunk)
            };
            start().expect(BOTTOM_HAS_ROOM);
            let result = match frame.call(0, 1, 1) {
                Ok(()) => write_value(frame, out, on_error),
                Err(_) => Err(read_error(frame, &name_of(&script.sha))),
            };
            self.keys.clear(frame, script.keys.len());
            self.args.clear(frame, script.args.len());
            result
        });
        self.lua.collect_if_needed();
        result
    }
}

pub(super) fn push_args(frame: &mut Frame<'_>, args: RawRequest<'_>) -> Pushed {
    frame.push_table(args.len(), 0)?;
    let table = frame.top();
    for (index, arg) in args.args().enumerate() {
        frame.push_bytes(arg)?;
        frame.set_element(table, index + 1)?;
    }
    Ok(())
}

/// Writes the top value as the reply. An error at the top level is returned as the script's error.
pub(super) fn write_value(
    frame: &mut Frame<'_>,
    out: &mut Encoder,
    on_error: &mut dyn FnMut(&[u8]),
) -> Result<(), ScriptError> {
    let value = frame.top();
    if frame.kind(value) == Kind::Table {
        frame.push_field(value, b"err")?;
        if let Some(text) = frame.bytes(value + 1) {
            frame.push_field(value, b"ignore_error_stats_update")?;
            let is_counted = frame.truth(value + 2);
            return Err(ScriptError { text: text.to_vec(), is_counted });
        }
        frame.truncate(value);
    }
    Ok(write_result(frame, out, on_error)?)
}

/// Reads the error at the top of the stack, and adds the script's name and the error's location.
pub(super) fn read_error(frame: &mut Frame<'_>, name: &str) -> ScriptError {
    let error = frame.top();
    if frame.kind(error) != Kind::Table {
        let text = frame.bytes(error).unwrap_or(b"execution failure");
        let prefix = format!("ERR Error running script {name}, ");
        return ScriptError::new([prefix.as_bytes(), text].concat());
    }
    for field in ["err", "source", "line", "ignore_error_stats_update"] {
        frame.push_field(error, field.as_bytes()).expect(BOTTOM_HAS_ROOM);
    }
    let is_counted = frame.truth(error + 4);
    let (is_text, has_line) = (frame.make_string(error + 1), frame.make_string(error + 3));
    let mut text = if is_text { frame.text(error + 1) } else { b"ERR unknown error" }.to_vec();
    if let (Some(source), true) = (frame.bytes(error + 2), has_line) {
        let place = [b" script: ", name.as_bytes(), b", on ", source, b":", frame.text(error + 3)];
        text.extend(place.concat());
        text.push(b'.');
    }
    ScriptError { text, is_counted }
}

impl ScriptError {
    fn new(text: Vec<u8>) -> ScriptError {
        ScriptError { text, is_counted: false }
    }
}

/// An error that happens after the script has returned, while its reply is written.
impl From<Raise> for ScriptError {
    fn from(raise: Raise) -> ScriptError {
        let text = match &raise {
            Raise::Here(text) | Raise::Plain(text) | Raise::Argument(_, text) => &**text,
            Raise::Top => "unknown error",
        };
        ScriptError::new(format!("ERR Error writing the reply of the script: {text}").into_bytes())
    }
}
