//! Function libraries (FUNCTION, FCALL): scripts that are loaded once and called by name.
//!
//! All libraries share one interpreter, because the state that a library keeps between calls must
//! be visible to every caller.

mod change;
mod directory;
mod register;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use change::{Change, Origin, Policy};
pub use directory::Directory;
use smallvec::SmallVec;

use super::header::ScriptFlags;
use super::interpreter::{ScriptError, push_args, read_error, write_value};
use super::lua::{BOTTOM_HAS_ROOM, Chunk, Lua};
use super::{Host, Random, sandbox};
use crate::base::tokens;
use crate::resp::{Encoder, RawRequest};
use crate::spec::{CmdError, CmdResult};

/// A function that can be called.
#[derive(Debug)]
pub struct Function {
    pub name: Vec<u8>,
    pub description: Option<Vec<u8>>,
    pub flags: ScriptFlags,
    callback: Chunk,
}

/// A library: the functions registered by one FUNCTION LOAD.
#[derive(Debug)]
pub struct Library {
    pub name: Vec<u8>,
    /// The source code, including the shebang line.
    pub code: Arc<[u8]>,
    pub functions: Vec<Function>,
}

/// The keys and arguments of a function call.
pub struct Arguments<'a> {
    pub keys: RawRequest<'a>,
    pub args: RawRequest<'a>,
}

/// The error text for an invalid name.
const BAD_NAME: &str = "Library names can only contain letters, numbers, or underscores(_) and \
                        must be at least one character long";

fn is_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

/// Parses a library's shebang line. Returns the library name and the offset of the line's end.
///
/// # Errors
/// If the line is missing or invalid.
pub fn read_name(code: &[u8]) -> CmdResult<(Vec<u8>, usize)> {
    if !code.starts_with(b"#!") {
        return Err(CmdError::text("ERR Missing library metadata"));
    }
    const INVALID: CmdError = CmdError::text("ERR Invalid library metadata");
    let end = code.iter().position(|&byte| byte == b'\n').ok_or(INVALID)?;
    let line = tokens::split(&code[..end]).map_err(|_| INVALID)?;
    let (engine, options) = line.split_first().ok_or(INVALID)?;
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

/// The installed function libraries and their interpreter.
pub struct Libraries {
    lua: Lua,
    handler: Chunk,
    /// The contents of the read-only globals table.
    globals: Chunk,
    libraries: BTreeMap<Vec<u8>, Arc<Library>>,
    /// The library and index of each function, by its lower-case name.
    functions: BTreeMap<Vec<u8>, (Arc<Library>, usize)>,
    /// The names of the libraries that changed since the last [`Directory::update`].
    changed: Cell<BTreeSet<Vec<u8>>>,
}

/// The key under which a function is indexed: its name in lower case.
fn folded(name: &[u8]) -> SmallVec<u8, 64> {
    let mut name = SmallVec::from(name);
    name.make_ascii_lowercase();
    name
}

impl Libraries {
    /// An empty set of libraries, whose interpreter is limited to `memory_max` bytes.
    #[must_use]
    pub fn new(memory_max: usize, random: Arc<Random>) -> Libraries {
        let mut lua = Lua::new(memory_max, random);
        sandbox::set_up(&mut lua.frame(), false).expect(BOTTOM_HAS_ROOM);
        let globals = lua.keep();
        let handler = lua.keep();
        let libraries = BTreeMap::new();
        let functions = BTreeMap::new();
        Libraries { lua, handler, globals, libraries, functions, changed: Cell::default() }
    }

    pub fn set_memory_max(&mut self, bytes: usize) {
        let before = self.lua.memory_max();
        if bytes != before {
            self.lua.set_memory_max(bytes);
        }
        if bytes < before {
            self.lua.collect_garbage();
        }
    }

    #[must_use]
    pub fn memory(&self) -> usize {
        self.lua.memory()
    }

    /// All libraries, sorted by name.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Library> {
        self.libraries.values().map(|library| &**library)
    }

    /// Looks up a function by name, ignoring case.
    #[must_use]
    pub fn find(&self, name: &[u8]) -> Option<&Function> {
        let (library, index) = self.functions.get(&folded(name)[..])?;
        Some(&library.functions[*index])
    }

    /// Deletes a library. Returns whether it existed.
    pub fn delete(&mut self, name: &[u8]) -> bool {
        let existed = self.remove(name);
        self.lua.collect_if_needed();
        existed
    }

    /// Deletes all libraries.
    pub fn flush(&mut self) {
        for name in self.libraries.keys().cloned().collect::<Vec<_>>() {
            self.remove(&name);
        }
        self.lua.collect_if_needed();
    }

    fn insert(&mut self, library: Library) {
        let library = Arc::new(library);
        for (index, function) in library.functions.iter().enumerate() {
            let place = (Arc::clone(&library), index);
            self.functions.insert(function.name.to_ascii_lowercase(), place);
        }
        self.changed.get_mut().insert(library.name.clone());
        self.libraries.insert(library.name.clone(), library);
    }

    fn remove(&mut self, name: &[u8]) -> bool {
        let Some((name, library)) = self.libraries.remove_entry(name) else { return false };
        for function in &library.functions {
            self.functions.remove(&folded(&function.name)[..]);
        }
        self.changed.get_mut().insert(name);
        self.release(&library);
        true
    }

    /// Releases a library's values to the garbage collector.
    fn release(&mut self, library: &Library) {
        for function in &library.functions {
            self.lua.forget(function.callback, self.functions.len());
        }
    }

    /// Calls a function and writes its result, as [`super::Interpreter::run`] does. The function
    /// must exist.
    ///
    /// # Errors
    /// If the function raises an error.
    pub fn call(
        &mut self,
        name: &[u8],
        arguments: &Arguments<'_>,
        host: &mut dyn Host,
        out: &mut Encoder,
        on_error: &mut dyn FnMut(&[u8]),
    ) -> Result<(), ScriptError> {
        let (library, index) = &self.functions[&folded(name)[..]];
        let Function { callback, name, .. } = &library.functions[*index];
        let handler = self.handler;
        let result = self.lua.with_host(host, |frame| {
            frame.push_chunk(handler)?;
            frame.push_chunk(*callback)?;
            push_args(frame, arguments.keys)?;
            push_args(frame, arguments.args)?;
            let result = match frame.call(2, 1, 1) {
                Ok(()) => write_value(frame, out, on_error),
                Err(_) => Err(read_error(frame, name)),
            };
            frame.truncate(0);
            result
        });
        self.lua.collect_if_needed();
        result
    }
}
