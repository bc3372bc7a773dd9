//! The loaded function libraries (FUNCTION LOAD).
//!
//! All libraries share one interpreter, so one function runs at a time. A command uses it only
//! while its batch has the script token or the exclusive lock. No worker therefore waits for the
//! interpreter of a suspended function.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard, RwLock};

use crate::script::header::ScriptFlags;
use crate::script::{Directory, Libraries, Random, ScriptProfile};

/// The source code of some libraries.
pub type Sources = Vec<Arc<[u8]>>;

/// The function libraries with their interpreter, and metadata that is readable while a
/// function runs.
pub struct Functions {
    libraries: Mutex<Option<Box<Libraries>>>,
    random: Arc<Random>,
    directory: RwLock<Directory>,
    /// The list of the directory's sources, once a reader has asked for it. Locked after
    /// `directory`.
    sources: Mutex<Option<Arc<Sources>>>,
    /// The common profile of all functions, which decides whether their calls share a batch.
    pub profile: ScriptProfile,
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
            directory: RwLock::default(),
            sources: Mutex::new(None),
            profile: ScriptProfile::default(),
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

    /// Updates the metadata after the libraries have changed.
    pub fn publish(&self, libraries: &Libraries) {
        let mut directory = self.directory.write();
        directory.update(libraries);
        *self.sources.lock() = None;
        self.record_memory(libraries);
    }

    pub fn record_memory(&self, libraries: &Libraries) {
        self.interpreter_bytes.store(libraries.memory(), Ordering::Relaxed);
    }

    /// The source code of all libraries.
    #[must_use]
    pub fn sources(&self) -> Arc<Sources> {
        let directory = self.directory.read();
        let list = || Arc::new(directory.sources().cloned().collect());
        Arc::clone(self.sources.lock().get_or_insert_with(list))
    }

    /// The flags of the function of that name, without waiting for one that runs.
    #[must_use]
    pub fn flags(&self, name: &[u8]) -> Option<ScriptFlags> {
        self.directory.read().flags(name)
    }

    /// How many libraries there are.
    #[must_use]
    pub fn count(&self) -> usize {
        self.directory.read().sources().len()
    }

    #[must_use]
    pub fn function_count(&self) -> usize {
        self.directory.read().function_count()
    }

    /// The size of the libraries' source code in bytes.
    #[must_use]
    pub fn source_bytes(&self) -> usize {
        self.directory.read().source_bytes()
    }

    /// The interpreter's memory usage in bytes.
    #[must_use]
    pub fn interpreter_bytes(&self) -> usize {
        self.interpreter_bytes.load(Ordering::Relaxed)
    }
}
