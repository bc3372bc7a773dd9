//! The script cache, the Lua interpreters and the state of running scripts.
//!
//! Each thread that runs commands has its own interpreters, created on first use. It takes one out
//! while a script runs. A suspended script keeps its interpreter, so the next script gets another.

mod known;
mod running;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock};

pub use self::known::CachedScript;
use self::running::{BY_PRIMARY, FUNCTION, INTERRUPTED, KILLED};
pub use self::running::{Form, Running};
use crate::base::Millis;
use crate::script::header::ScriptFlags;
use crate::script::{Interpreter, PoolState, Random, Sha};

/// The maximum number of cached scripts that came from EVAL rather than SCRIPT LOAD.
const EVAL_SCRIPTS_MAX: usize = 500;

/// The maximum number of suspended scripts and MIGRATE calls on one worker. Further ones wait.
pub const SUSPENDED_MAX: usize = 16;
/// The maximum number of idle interpreters of one thread.
const IDLE_INTERPRETERS_MAX: usize = 4;

/// One thread's scripting state.
#[repr(align(128))]
struct ThreadScriptState {
    /// The idle interpreters, with the most recently used one last.
    #[expect(clippy::vec_box, reason = "an interpreter is large, and moves for every script")]
    interpreters: Mutex<Vec<Box<Lease>>>,
    running: [Running; SUSPENDED_MAX],
    /// The idle interpreters' memory usage in bytes.
    memory: AtomicUsize,
}

/// The reason why SCRIPT KILL or FUNCTION KILL fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unkillable {
    /// Nothing has run for longer than the busy threshold.
    NotBusy,
    /// A function is busy when a script was to be killed, or the reverse.
    Other,
    Wrote,
    ByPrimary,
}

/// The script cache and the scripting state of all threads.
pub struct Scripts {
    known: RwLock<BTreeMap<Sha, Arc<CachedScript>>>,
    /// The scripts that EVAL has added to `known`. Take the write lock of `known` before this one.
    evictable: Mutex<Vec<Arc<CachedScript>>>,
    /// The number of scripts that were evicted.
    pub evicted: AtomicU64,
    /// Bytes of the scripts' texts.
    text_bytes: AtomicUsize,
    lanes: Box<[ThreadScriptState]>,
    random: Arc<Random>,
    pool: Arc<PoolState>,
    /// The number of SCRIPT FLUSH calls. Interpreters from before the latest are discarded.
    flushes: AtomicU64,
    /// The process is exiting, so all scripts are killed.
    is_ending: AtomicBool,
    has_partial_writes: AtomicBool,
}

impl std::fmt::Debug for Scripts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scripts").field("known", &self.count()).finish_non_exhaustive()
    }
}

/// An interpreter that a thread has taken out to run a script.
pub struct Lease {
    pub interpreter: Interpreter,
    /// The script last requested by digest, with the digest as the client wrote it. Most clients
    /// repeat the same script, which then touches no memory that other threads write.
    pub latest: Option<([u8; 40], Arc<CachedScript>)>,
    flushes: u64,
    /// Whether it has run a script since the last check for idleness.
    was_used: bool,
}

impl Scripts {
    /// Creates the state for `threads` threads.
    #[must_use]
    pub fn new(threads: usize) -> Scripts {
        let lane = || ThreadScriptState {
            interpreters: Mutex::default(),
            running: Default::default(),
            memory: AtomicUsize::new(0),
        };
        Scripts {
            known: RwLock::default(),
            evictable: Mutex::default(),
            evicted: AtomicU64::new(0),
            text_bytes: AtomicUsize::new(0),
            lanes: (0..threads).map(|_| lane()).collect(),
            random: Arc::default(),
            pool: Arc::default(),
            flushes: AtomicU64::new(0),
            is_ending: AtomicBool::new(false),
            has_partial_writes: AtomicBool::new(false),
        }
    }

    #[must_use]
    pub fn find(&self, sha: &Sha, now: Millis) -> Option<Arc<CachedScript>> {
        let known = self.known.read();
        let script = known.get(sha)?;
        script.record_use(now);
        Some(Arc::clone(script))
    }

    /// The flags of a cached script.
    #[must_use]
    pub fn flags(&self, sha: &Sha) -> Option<ScriptFlags> {
        self.known.read().get(sha).map(|script| script.flags)
    }

    /// Caches a script. With `is_loaded` (SCRIPT LOAD), it stays until SCRIPT FLUSH.
    pub fn keep(&self, script: CachedScript, is_loaded: bool, now: Millis) -> Arc<CachedScript> {
        let mut known = self.known.write();
        let sha = script.sha;
        let script = known.entry(sha).or_insert_with(|| {
            self.text_bytes.fetch_add(script.text.len(), Ordering::Relaxed);
            let script = Arc::new(script);
            self.evictable.lock().extend((!is_loaded).then(|| Arc::clone(&script)));
            script
        });
        script.record_use(now);
        script.is_loaded.fetch_or(is_loaded, Ordering::Relaxed);
        let script = Arc::clone(script);
        if !is_loaded {
            self.forget_oldest(&mut known, &sha);
        }
        self.pool.set_script_count(known.len());
        script
    }

    /// Evicts the least recently used EVAL script if there are too many.
    fn forget_oldest(&self, known: &mut BTreeMap<Sha, Arc<CachedScript>>, spared: &Sha) {
        let mut evictable = self.evictable.lock();
        evictable.retain(|script| !script.is_loaded.load(Ordering::Relaxed));
        if evictable.len() <= EVAL_SCRIPTS_MAX {
            return;
        }
        let others = evictable.iter().enumerate().filter(|(_, script)| script.sha != *spared);
        let oldest = others.min_by_key(|(_, script)| script.used.load(Ordering::Relaxed));
        if let Some(index) = oldest.map(|(index, _)| index) {
            let script = evictable.remove(index);
            known.remove(&script.sha);
            script.is_evicted.store(true, Ordering::Relaxed);
            self.evicted.fetch_add(1, Ordering::Relaxed);
            self.text_bytes.fetch_sub(script.text.len(), Ordering::Relaxed);
        }
    }

    /// Empties the cache and discards the interpreters. Returns the scripts, so that the caller can
    /// choose where to drop them.
    pub fn flush(&self) -> Vec<Arc<CachedScript>> {
        let mut known = self.known.write();
        self.flushes.fetch_add(1, Ordering::Relaxed);
        self.pool.reset();
        self.evictable.lock().clear();
        self.text_bytes.store(0, Ordering::Relaxed);
        for lane in &self.lanes {
            lane.interpreters.lock().clear();
            lane.memory.store(0, Ordering::Relaxed);
        }
        std::mem::take(&mut *known).into_values().collect()
    }

    /// The number of cached scripts.
    #[must_use]
    pub fn count(&self) -> usize {
        self.known.read().len()
    }

    /// The size of the cached scripts in bytes.
    #[must_use]
    pub fn text_bytes(&self) -> usize {
        self.text_bytes.load(Ordering::Relaxed)
    }

    /// The memory usage of the interpreters in bytes, as each thread last measured its idle ones.
    #[must_use]
    pub fn interpreter_bytes(&self) -> usize {
        self.lanes.iter().map(|lane| lane.memory.load(Ordering::Relaxed)).sum()
    }

    /// Takes a thread's interpreter, creating it if necessary, and sets its memory limit.
    #[must_use]
    pub fn lend(&self, lane: usize, memory_max: u64) -> Box<Lease> {
        let flushes = self.flushes.load(Ordering::Relaxed);
        let kept = self.lanes[lane].interpreters.lock().pop();
        let memory_max = usize::try_from(memory_max).unwrap_or(usize::MAX);
        let mut lease = kept.unwrap_or_else(|| {
            let interpreter = Interpreter::new(memory_max, Arc::clone(&self.random));
            let interpreter = interpreter.in_pool(Arc::clone(&self.pool));
            Box::new(Lease { interpreter, latest: None, flushes, was_used: true })
        });
        lease.was_used = true;
        lease.interpreter.set_memory_max(memory_max);
        lease
    }

    /// Takes an interpreter back, unless SCRIPT FLUSH has run meanwhile.
    pub fn take_back(&self, lane: usize, lease: Box<Lease>) {
        let lane = &self.lanes[lane];
        let mut idle = lane.interpreters.lock();
        if lease.flushes == self.flushes.load(Ordering::Relaxed) {
            if idle.len() == IDLE_INTERPRETERS_MAX {
                idle.remove(0);
            }
            idle.push(lease);
            lane.memory
                .store(idle.iter().map(|it| it.interpreter.memory()).sum(), Ordering::Relaxed);
        }
    }

    /// Frees those of a thread's interpreters that have not run since the previous call. The most
    /// recently used one stays unless it is larger than `bytes_max`.
    pub fn free_idle_interpreter(&self, lane: usize, bytes_max: usize) {
        let lane = &self.lanes[lane];
        let mut idle = lane.interpreters.lock();
        let mut newer = idle.len();
        let count = idle.len();
        idle.retain_mut(|lease| {
            newer -= 1;
            let is_cheap = newer == 0 && lease.interpreter.memory() <= bytes_max;
            std::mem::take(&mut lease.was_used) || is_cheap
        });
        if idle.len() < count {
            lane.memory
                .store(idle.iter().map(|it| it.interpreter.memory()).sum(), Ordering::Relaxed);
        }
    }

    fn all_running(&self) -> impl Iterator<Item = &Running> {
        self.lanes.iter().flat_map(|lane| &lane.running)
    }

    /// Whether a script or function has been running for at least `duration`.
    #[must_use]
    pub fn any_has_run_for(&self, duration: Millis, now: Millis) -> bool {
        self.all_running().any(|running| running.is_older(duration, now))
    }

    /// Whether a script has itself run for `threshold`. Time spent suspended does not count, or
    /// many concurrent short scripts would all become busy.
    #[must_use]
    pub fn is_any_busy(&self, threshold: Millis) -> bool {
        self.all_running().any(|running| running.is_busy(threshold))
    }

    /// If a busy script or function cannot be interrupted by the server: which of the two it is.
    #[must_use]
    pub fn busy_and_uninterruptible(&self, threshold: Millis) -> Option<Form> {
        let mut busy = self.all_running().filter(|running| running.is_busy(threshold));
        busy.find(|running| !running.is_interruptible()).map(Running::form)
    }

    /// The random numbers that scripts get.
    #[must_use]
    pub fn random(&self) -> Arc<Random> {
        Arc::clone(&self.random)
    }

    /// Notes that a thread runs a script or a function. The thread must have fewer than
    /// [`SUSPENDED_MAX`] others in progress.
    pub fn begin(&self, lane: usize, now: Millis, form: Form, by_primary: bool) -> &Running {
        let [first, ..] = &self.lanes[lane].running;
        let is_free = |running: &&Running| running.since.load(Ordering::Relaxed) == 0;
        let running = self.lanes[lane].running.iter().find(is_free).unwrap_or(first);
        let state = if by_primary { BY_PRIMARY } else { 0 };
        let form = if form == Form::Function { FUNCTION } else { 0 };
        running.state.store(state | form, Ordering::SeqCst);
        if self.is_ending.load(Ordering::SeqCst) {
            running.state.fetch_or(KILLED | INTERRUPTED, Ordering::Relaxed);
        }
        running.since.store(now.0.max(1), Ordering::Relaxed);
        running
    }

    /// The request of a long-running function, and its run time in milliseconds.
    #[must_use]
    pub fn running_function(&self, now: Millis) -> Option<(Vec<Box<[u8]>>, u64)> {
        self.all_running().find_map(|running| {
            let since = running.since.load(Ordering::Relaxed);
            let call = (since > 0).then(|| running.call.lock())?;
            let is_function = !call.is_empty() && running.form() == Form::Function;
            is_function.then(|| (call.clone(), now.0.saturating_sub(since)))
        })
    }

    /// Ends the interruptible scripts and functions that began at least `age` before `now`. Their
    /// connections close without a reply.
    pub fn interrupt(&self, age: Millis, now: Millis) {
        for running in self.all_running().filter(|it| it.is_older(age, now) && !it.is_killed()) {
            if running.interrupt() {
                tracing::info!("ended a script that had only read, and closed its connection");
            }
        }
    }

    /// Kills every running script and every script that starts later, because the process is
    /// exiting.
    pub fn kill_all(&self) {
        self.is_ending.store(true, Ordering::SeqCst);
        for running in self.all_running() {
            running.state.fetch_or(KILLED | INTERRUPTED, Ordering::SeqCst);
        }
    }

    /// Whether scripts are being killed midway. Their partial writes must not be propagated.
    #[must_use]
    pub fn are_ending(&self) -> bool {
        self.is_ending.load(Ordering::Relaxed)
    }

    /// Records that the exit has killed a script. The caller still holds its keyspace lock.
    pub fn record_partial_writes(&self) {
        self.has_partial_writes.store(true, Ordering::Relaxed);
    }

    /// Whether the dataset may hold some writes of a killed script, and so must not be saved. Call
    /// it under the exclusive lock.
    #[must_use]
    pub fn has_partial_writes(&self) -> bool {
        self.has_partial_writes.load(Ordering::Relaxed)
    }

    /// Kills the scripts or functions that have run for at least `threshold`.
    ///
    /// # Errors
    /// If there is none, or none may be killed.
    pub fn kill(&self, now: Millis, threshold: Millis, form: Form) -> Result<(), Unkillable> {
        let mut outcome = Err(Unkillable::NotBusy);
        for running in self.all_running() {
            let since = running.since.load(Ordering::Relaxed);
            if since == 0 || threshold == Millis::ZERO || now.0 < since + threshold.0 {
                continue;
            }
            let state = running.state.load(Ordering::Relaxed);
            if running.form() != form {
                outcome = worse(outcome, Unkillable::Other);
            } else if state & BY_PRIMARY != 0 {
                outcome = worse(outcome, Unkillable::ByPrimary);
            } else if !running.kill_if_read_only() {
                outcome = worse(outcome, Unkillable::Wrote);
            } else {
                outcome = Ok(());
            }
        }
        outcome
    }
}

/// Makes `reason` the error, unless another script has been killed.
fn worse(outcome: Result<(), Unkillable>, reason: Unkillable) -> Result<(), Unkillable> {
    outcome.or(Err(reason))
}

#[cfg(test)]
mod tests;
