//! The installed libraries, for readers that must not wait for their interpreter.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Libraries, Library, folded};
use crate::script::header::ScriptFlags;

/// A copy of the metadata of [`Libraries`].
#[derive(Debug, Default)]
pub struct Directory {
    libraries: BTreeMap<Vec<u8>, Arc<Library>>,
    /// The flags of each function, by its name in lower case.
    flags: BTreeMap<Vec<u8>, ScriptFlags>,
    function_count: usize,
    source_bytes: usize,
}

impl Directory {
    /// Applies the changes that were made to `installed` since the previous call, in time
    /// proportional to them. There must be only one directory for a set of libraries.
    pub fn update(&mut self, installed: &Libraries) {
        let changed = installed.changed.take();
        // A function may move from one library to another, so all removals come first.
        for old in changed.iter().filter_map(|name| self.libraries.remove(name)) {
            for function in &old.functions {
                self.flags.remove(&folded(&function.name)[..]);
            }
            self.function_count -= old.functions.len();
            self.source_bytes -= old.code.len();
        }
        for name in changed {
            let Some(new) = installed.libraries.get(&name) else { continue };
            let functions = new.functions.iter();
            self.flags.extend(functions.map(|it| (it.name.to_ascii_lowercase(), it.flags)));
            self.function_count += new.functions.len();
            self.source_bytes += new.code.len();
            self.libraries.insert(name, Arc::clone(new));
        }
    }

    /// The source code of all libraries, sorted by their names.
    pub fn sources(&self) -> impl ExactSizeIterator<Item = &Arc<[u8]>> {
        self.libraries.values().map(|library| &library.code)
    }

    /// The flags of a function, whose name may be in any case.
    #[must_use]
    pub fn flags(&self, name: &[u8]) -> Option<ScriptFlags> {
        self.flags.get(&folded(name)[..]).copied()
    }

    #[must_use]
    pub fn function_count(&self) -> usize {
        self.function_count
    }

    #[must_use]
    pub fn source_bytes(&self) -> usize {
        self.source_bytes
    }
}
