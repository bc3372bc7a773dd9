//! The interpreter for EVAL scripts: a sandboxed Lua state and its cache of compiled scripts.

use std::sync::Arc;

use super::compiled::CompiledScripts;
use super::convert::write_result;
use super::lua::{ArgTable, BOTTOM_HAS_ROOM, Chunk, Frame, Kind, Lua, Pushed, Raise};
use super::pool_state::PoolView;
use super::{Host, PoolState, Random, sandbox};
use crate::resp::{Encoder, RawRequest};
use crate::spec::{CmdError, CmdResult};

/// An interpreter keeps this many more compiled scripts than the server has cached. The surplus is
/// for scripts that have left the server's cache and are not evicted here yet.
const COMPILED_SPARE: usize = 500;
/// Compiled scripts may take the memory limit divided by this number.
const COMPILED_SHARE: usize = 4;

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
    pool: PoolView,
    compiled: CompiledScripts<Chunk>,
    /// The most recently used compiled script.
    latest: Option<(Sha, Chunk)>,
}

/// A digest in hexadecimal, which is a script's name for clients.
#[must_use]
pub fn hex_digest(sha: &Sha) -> [u8; 40] {
    let half = |at: usize| sha[at / 2] >> (4 - at % 2 * 4) & 15;
    std::array::from_fn(|at| b"0123456789abcdef"[usize::from(half(at))])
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
        let pool = PoolView::new(Arc::default());
        let compiled = CompiledScripts::new();
        Interpreter { lua, handler, keys, args, pool, compiled, latest: None }
    }

    /// Adds a new interpreter to the pool that shares `state`.
    #[must_use]
    pub fn in_pool(mut self, state: Arc<PoolState>) -> Interpreter {
        self.pool = PoolView::new(state);
        self
    }

    /// The bytes allocated by the interpreter.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.lua.memory()
    }

    #[inline]
    pub fn set_memory_max(&mut self, bytes: usize) {
        let before = self.lua.memory_max();
        if bytes != before {
            self.lua.set_memory_max(bytes);
        }
        if bytes < before {
            self.make_room(0);
            self.lua.collect_garbage();
        }
    }

    /// Evicts compiled scripts until one more of `bytes` fits. The server's script cache keeps
    /// their source code.
    fn make_room(&mut self, bytes: usize) {
        let count_max = self.pool.script_count() + COMPILED_SPARE;
        let bytes_max = (self.lua.memory_max() / COMPILED_SHARE).saturating_sub(bytes);
        while (self.compiled.count() >= count_max || self.compiled.bytes() > bytes_max)
            && let Some(chunk) = self.compiled.evict()
        {
            self.latest = None;
            self.lua.forget(chunk, self.compiled.count());
        }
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
            return Ok(chunk);
        }
        self.make_room(body.len());
        let before = self.lua.memory();
        self.lua.compile(body, "@user_script").map_err(|text| {
            CmdError::echoing(&[b"ERR Error compiling script (new function): ", &text])
        })?;
        let chunk = self.lua.keep();
        // The collector may have run meanwhile, so the growth can be less than the script's size.
        self.compiled.insert(sha, chunk, self.lua.memory().saturating_sub(before).max(body.len()));
        Ok(chunk)
    }

    /// Runs a script and writes its result. `on_error` is called for errors in the result that the
    /// error statistics do not include yet.
    ///
    /// # Errors
    /// If the script does not compile, or raises an error.
    #[inline]
    pub fn run(
        &mut self,
        script: &Script<'_>,
        host: &mut dyn Host,
        out: &mut Encoder,
        on_error: &mut dyn FnMut(&[u8]),
    ) -> Result<(), ScriptError> {
        self.run_cached_as(script.sha, script, host, out, on_error)
    }

    /// Like [`Interpreter::run`], for a script whose body is [marked](super::Deleting::mark). Its
    /// compiled form is cached beside that of the original.
    ///
    /// # Errors
    /// As [`Interpreter::run`].
    pub fn run_marked(
        &mut self,
        script: &Script<'_>,
        host: &mut dyn Host,
        out: &mut Encoder,
        on_error: &mut dyn FnMut(&[u8]),
    ) -> Result<(), ScriptError> {
        self.run_cached_as(script.sha.map(|byte| !byte), script, host, out, on_error)
    }

    fn run_cached_as(
        &mut self,
        cache_key: Sha,
        script: &Script<'_>,
        host: &mut dyn Host,
        out: &mut Encoder,
        on_error: &mut dyn FnMut(&[u8]),
    ) -> Result<(), ScriptError> {
        let chunk = self.chunk(cache_key, script.body);
        let chunk = chunk.map_err(|error| ScriptError::new(error.wire().into_owned()))?;
        self.pool.refresh(self.lua.json_settings());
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
                Err(_) => Err(read_error(frame, &hex_digest(&script.sha))),
            };
            self.keys.clear(frame, script.keys.len());
            self.args.clear(frame, script.args.len());
            result
        });
        self.pool.publish(self.lua.json_settings());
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
pub(super) fn read_error(frame: &mut Frame<'_>, name: &[u8]) -> ScriptError {
    let error = frame.top();
    if frame.kind(error) != Kind::Table {
        let mut text = frame.bytes(error).unwrap_or(b"execution failure").to_vec();
        frame.explain_memory_error(&mut text);
        return ScriptError::new([b"ERR Error running script ", name, b", ", &text].concat());
    }
    for field in ["err", "source", "line", "ignore_error_stats_update"] {
        frame.push_field(error, field.as_bytes()).expect(BOTTOM_HAS_ROOM);
    }
    let is_counted = frame.truth(error + 4);
    let is_text = frame.make_string(error + 1);
    let has_line = frame.make_string(error + 3);
    let mut text = if is_text { frame.text(error + 1) } else { b"ERR unknown error" }.to_vec();
    frame.explain_memory_error(&mut text);
    if let (Some(source), true) = (frame.bytes(error + 2), has_line) {
        let place = [b" script: ", name, b", on ", source, b":", frame.text(error + 3)];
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
