//! The loaded function libraries (FUNCTION LOAD).
//!
//! All libraries share one interpreter, so one function runs at a time. A caller locks its keys
//! before it takes the interpreter, and never waits for locks while it holds the interpreter. No
//! deadlock is therefore possible.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use crate::script::header::ScriptFlags;
use crate::script::{Libraries, Random};

/// The source code of some libraries.
pub type Sources = Vec<Arc<[u8]>>;

/// The function libraries with their interpreter, and metadata that is readable without locking.
pub struct Functions {
    libraries: Mutex<Option<Box<Libraries>>>,
    random: Arc<Random>,
    /// A copy of the sources for readers that must not wait for a running function.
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

    /// Locks the libraries, waiting for a running function, and sets the interpreter's memory
    /// limit.
    pub fn lock(&self, memory_max: u64) -> MappedMutexGuard<'_, Libraries> {
        let memory_max = usize::try_from(memory_max).unwrap_or(usize::MAX);
        MutexGuard::map(self.libraries.lock(), |libraries| {
            let new = || Box::new(Libraries::new(memory_max, Arc::clone(&self.random)));
            let libraries = libraries.get_or_insert_with(new);
            libraries.set_memory_max(memory_max);
            &mut **libraries
        })
    }

    /// Updates the lock-free metadata after the libraries have changed.
    pub fn publish(&self, libraries: &Libraries) {
        let sources = libraries.all().map(|library| Arc::clone(&library.code)).collect();
        self.sources.store(Arc::new(sources));
        self.flags.store(Arc::new(libraries.flags()));
        self.functions.store(libraries.function_count(), Ordering::Relaxed);
        self.record_memory(libraries);
    }

    pub fn record_memory(&self, libraries: &Libraries) {
        self.interpreter_bytes.store(libraries.memory(), Ordering::Relaxed);
    }

    /// The source code of all libraries.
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

    /// The size of the libraries' source code in bytes.
    #[must_use]
    pub fn source_bytes(&self) -> usize {
        self.sources.load().iter().map(|source| source.len()).sum()
    }

    /// The interpreter's memory usage in bytes.
    #[must_use]
    pub fn interpreter_bytes(&self) -> usize {
        self.interpreter_bytes.load(Ordering::Relaxed)
    }
}
