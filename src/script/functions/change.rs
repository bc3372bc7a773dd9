//! Atomic loading of function libraries.
//!
//! New libraries are compiled and run while the installed ones stay in place. The installed ones
//! are replaced only when nothing can fail any more. So an error needs no rollback, and the
//! installed libraries keep the values of their local variables.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Function, Libraries, Library, read_name};
use crate::script::Host;
use crate::spec::{CmdError, CmdResult};

/// The memory that a trusted library may take, whatever the limit is.
const TRUSTED_BYTES_MAX: usize = 1 << 30;

/// The treatment of the installed libraries, as in FUNCTION RESTORE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// All stay. A new library must not have the name of one of them.
    Append,
    /// A new library replaces the one of the same name.
    Replace,
    /// All are deleted.
    Flush,
}

/// The origin of a library's source code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Client,
    /// The primary or a file. The library was accepted before, perhaps under a higher memory
    /// limit. Refusing it now would lose it.
    Trusted,
}

/// Libraries that are loaded and not yet installed. Dropping the change discards them.
pub struct Change<'a> {
    libraries: &'a mut Libraries,
    policy: Policy,
    staged: BTreeMap<Vec<u8>, Library>,
}

impl Libraries {
    /// Begins to load libraries.
    pub fn change(&mut self, policy: Policy) -> Change<'_> {
        Change { libraries: self, policy, staged: BTreeMap::new() }
    }
}

impl Change<'_> {
    /// Loads one more library, and returns its name.
    ///
    /// # Errors
    /// If the code is not a valid library, or its name is taken.
    pub fn add(&mut self, code: &[u8], origin: Origin, host: &mut dyn Host) -> CmdResult<Vec<u8>> {
        let (name, start) = read_name(code)?;
        let is_installed = self.libraries.libraries.contains_key(&name);
        if (is_installed && self.policy == Policy::Append) || self.staged.contains_key(&name) {
            return Err(CmdError::echoing(&[b"ERR Library '", &name, b"' already exists"]));
        }
        let lua = &mut self.libraries.lua;
        let limit = lua.memory_max();
        if origin == Origin::Trusted {
            lua.set_memory_max(limit.max(lua.memory().saturating_add(TRUSTED_BYTES_MAX)));
        }
        let functions = self.libraries.register(&code[start..], host);
        self.libraries.lua.set_memory_max(limit);
        let functions = functions?;
        if functions.is_empty() {
            return Err(CmdError::text("ERR No functions registered"));
        }
        let library = Library { name: name.clone(), code: Arc::from(code), functions };
        self.staged.insert(name.clone(), library);
        Ok(name)
    }

    /// Installs the libraries.
    ///
    /// # Errors
    /// If two libraries would have a function of the same name. Then nothing changes.
    pub fn commit(mut self) -> CmdResult<()> {
        if let Some(Function { name, .. }) = self.collision() {
            return Err(CmdError::echoing(&[b"ERR Function ", name, b" already exists"]));
        }
        if self.policy == Policy::Flush {
            self.libraries.flush();
        }
        // All removals come first, because a function may move from one library to another.
        for name in self.staged.keys() {
            self.libraries.remove(name);
        }
        for library in std::mem::take(&mut self.staged).into_values() {
            self.libraries.insert(library);
        }
        Ok(())
    }

    /// A new function whose name another library would have, too.
    fn collision(&self) -> Option<&Function> {
        let stays = |library| self.policy != Policy::Flush && !self.staged.contains_key(library);
        let mut owners = BTreeMap::new();
        self.staged.values().find_map(|library| {
            library.functions.iter().find(|function| {
                let name = function.name.to_ascii_lowercase();
                self.libraries.functions.get(&name).is_some_and(|(it, _)| stays(&it.name))
                    || *owners.entry(name).or_insert(&library.name) != &library.name
            })
        })
    }
}

impl Drop for Change<'_> {
    fn drop(&mut self) {
        for library in std::mem::take(&mut self.staged).into_values() {
            self.libraries.release(&library);
        }
        self.libraries.lua.collect_if_needed();
    }
}
