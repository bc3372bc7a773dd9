//! The libraries of functions that were loaded.
//!
//! All have one interpreter, so one function runs at a time. Whoever calls one has the locks of its
//! keys already, and whoever has the interpreter never waits for locks: nobody waits in a circle.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use crate::script::header::ScriptFlags;
use crate::script::{Libraries, Random};

/// The texts of some libraries.
pub type Sources = Vec<Arc<[u8]>>;

/// See the module's head.
pub struct Functions {
    libraries: Mutex<Option<Box<Libraries>>>,
    random: Arc<Random>,
    /// For those who must not wait for a function that runs.
    sources: ArcSwap<Sources>,
    /// The flags of each function, by its name in lower case.
    flags: ArcSwap<BTreeMap<Vec<u8>, ScriptFlags>>,
    functions: AtomicUsize,
    interpreter_bytes: AtomicUsize,
}

impl std::fmt::Debug for Functions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Functions").field("libraries", &self.count()).finish_non_exhaustive()
    }
}

impl Functions {
    #[must_use]
    pub fn new(random: Arc<Random>) -> Functions {
        Functions {
            libraries: Mutex::new(None),
            random,
            sources: ArcSwap::default(),
            flags: ArcSwap::default(),
            functions: AtomicUsize::new(0),
            interpreter_bytes: AtomicUsize::new(0),
        }
    }

    /// The libraries, when no function runs. Functions may have so many bytes.
    pub fn lock(&self, memory_max: u64) -> MappedMutexGuard<'_, Libraries> {
        let memory_max = usize::try_from(memory_max).unwrap_or(usize::MAX);
        MutexGuard::map(self.libraries.lock(), |libraries| {
            let new = || Box::new(Libraries::new(memory_max, Arc::clone(&self.random)));
            let libraries = libraries.get_or_insert_with(new);
            libraries.set_memory_max(memory_max);
            &mut **libraries
        })
    }

    /// Notes what libraries there are now.
    pub fn publish(&self, libraries: &Libraries) {
        let sources = libraries.all().map(|library| Arc::clone(&library.code)).collect();
        self.sources.store(Arc::new(sources));
        self.flags.store(Arc::new(libraries.flags()));
        self.functions.store(libraries.function_count(), Ordering::Relaxed);
        self.note_memory(libraries);
    }

    pub fn note_memory(&self, libraries: &Libraries) {
        self.interpreter_bytes.store(libraries.memory(), Ordering::Relaxed);
    }

    /// The texts of all libraries.
    #[must_use]
    pub fn sources(&self) -> Arc<Sources> {
        self.sources.load_full()
    }

    /// The flags of the function of that name, without waiting for one that runs.
    #[must_use]
    pub fn flags(&self, name: &[u8]) -> Option<ScriptFlags> {
        self.flags.load().get(&name.to_ascii_lowercase()).copied()
    }

    /// How many libraries there are.
    #[must_use]
    pub fn count(&self) -> usize {
        self.sources.load().len()
    }

    #[must_use]
    pub fn function_count(&self) -> usize {
        self.functions.load(Ordering::Relaxed)
    }

    /// Bytes of the libraries' texts.
    #[must_use]
    pub fn source_bytes(&self) -> usize {
        self.sources.load().iter().map(|source| source.len()).sum()
    }

    /// Bytes that the interpreter has.
    #[must_use]
    pub fn interpreter_bytes(&self) -> usize {
        self.interpreter_bytes.load(Ordering::Relaxed)
    }
}
