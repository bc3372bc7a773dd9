//! The scripts that clients have sent, and the interpreters that run them.
//!
//! Each thread that runs commands has an interpreter of its own, made when it first needs one. It
//! is taken out while a script runs, so nobody waits for it.

mod known;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock};

pub use self::known::KnownScript;
use crate::base::Millis;
use crate::keyspace::Work;
use crate::script::header::ScriptFlags;
use crate::script::{Interpreter, Random, Sha};

/// Scripts that are kept although nobody asked for that: those that were run by their text.
const UNASKED_MAX: usize = 500;

/// What a thread runs scripts with.
#[repr(align(128))]
struct Lane {
    interpreter: Mutex<Option<Box<Lease>>>,
    running: Running,
    /// Bytes that its interpreter has.
    memory: AtomicUsize,
}

/// A script that runs, as others see it.
#[derive(Debug, Default)]
pub struct Running {
    /// When it began, in Unix milliseconds; 0: none runs.
    since: AtomicU64,
    state: AtomicU8,
    /// The request, if it takes long.
    call: Mutex<Vec<Box<[u8]>>>,
}

const WROTE: u8 = 1 << 0;
const KILLED: u8 = 1 << 1;
const BY_PRIMARY: u8 = 1 << 2;
const FUNCTION: u8 = 1 << 3;
/// What was called is noted, since it takes long.
const DESCRIBED: u8 = 1 << 4;

/// What runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Script,
    Function,
}

impl From<Form> for Work {
    fn from(form: Form) -> Work {
        match form {
            Form::Script => Work::Scripts,
            Form::Function => Work::Functions,
        }
    }
}

impl Running {
    /// Notes that a command that writes was called: now it must come to its end.
    pub fn note_write(&self) {
        self.state.fetch_or(WROTE, Ordering::Relaxed);
    }

    /// Notes what was called, unless that is done.
    pub fn describe<'a>(&self, words: impl Iterator<Item = &'a [u8]>) {
        if self.state.load(Ordering::Relaxed) & DESCRIBED == 0 {
            *self.call.lock() = words.map(Box::from).collect();
            self.state.fetch_or(DESCRIBED, Ordering::Relaxed);
        }
    }

    #[must_use]
    pub fn form(&self) -> Form {
        match self.state.load(Ordering::Relaxed) & FUNCTION {
            0 => Form::Script,
            _ => Form::Function,
        }
    }

    #[must_use]
    pub fn is_killed(&self) -> bool {
        self.state.load(Ordering::Relaxed) & KILLED != 0
    }
}

/// Why a script is not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unkillable {
    /// None runs for so long that others are told.
    NotBusy,
    /// What runs for so long is of the other form.
    Other,
    Wrote,
    ByPrimary,
}

/// See the module's head.
pub struct Scripts {
    known: RwLock<BTreeMap<Sha, Arc<KnownScript>>>,
    /// Bytes of the scripts' texts.
    text_bytes: AtomicUsize,
    lanes: Box<[Lane]>,
    random: Arc<Random>,
    /// How often everything was forgotten: interpreters from before are not used again.
    flushes: AtomicU64,
    /// The process ends, and so do all scripts.
    is_ending: AtomicBool,
}

impl std::fmt::Debug for Scripts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scripts").field("known", &self.count()).finish_non_exhaustive()
    }
}

/// An interpreter that was lent to a script, and what others see of that.
pub struct Lease {
    pub interpreter: Interpreter,
    /// The script that was last asked for by its digest, with that as it was written. Most ask for
    /// the same again, which then touches nothing that other threads write.
    pub latest: Option<([u8; 40], Arc<KnownScript>)>,
    flushes: u64,
}

impl Scripts {
    /// For so many threads.
    #[must_use]
    pub fn new(threads: usize) -> Scripts {
        let lane = || Lane {
            interpreter: Mutex::new(None),
            running: Running::default(),
            memory: AtomicUsize::new(0),
        };
        Scripts {
            known: RwLock::default(),
            text_bytes: AtomicUsize::new(0),
            lanes: (0..threads).map(|_| lane()).collect(),
            random: Arc::default(),
            flushes: AtomicU64::new(0),
            is_ending: AtomicBool::new(false),
        }
    }

    #[must_use]
    pub fn find(&self, sha: &Sha, now: Millis) -> Option<Arc<KnownScript>> {
        let known = self.known.read();
        let script = known.get(sha)?;
        script.note_use(now);
        Some(Arc::clone(script))
    }

    /// Whether a script that is kept has always been quick.
    #[must_use]
    pub fn is_quick(&self, sha: &Sha) -> bool {
        self.known.read().get(sha).is_some_and(|script| script.habits.is_quick())
    }

    /// The flags of a script that is kept.
    #[must_use]
    pub fn flags(&self, sha: &Sha) -> Option<ScriptFlags> {
        self.known.read().get(sha).map(|script| script.flags)
    }

    /// Keeps a script, until it is flushed if it was loaded on purpose.
    pub fn keep(&self, script: KnownScript, is_loaded: bool, now: Millis) -> Arc<KnownScript> {
        let mut known = self.known.write();
        let sha = script.sha;
        let script = known.entry(sha).or_insert_with(|| {
            self.text_bytes.fetch_add(script.text.len(), Ordering::Relaxed);
            Arc::new(script)
        });
        script.note_use(now);
        script.is_loaded.fetch_or(is_loaded, Ordering::Relaxed);
        let script = Arc::clone(script);
        if !is_loaded {
            self.forget_oldest(&mut known, &sha);
        }
        script
    }

    /// Forgets the script that was not used for longest, if too many are kept unasked.
    fn forget_oldest(&self, known: &mut BTreeMap<Sha, Arc<KnownScript>>, spared: &Sha) {
        if known.len() <= UNASKED_MAX {
            return;
        }
        let unasked = || known.values().filter(|it| !it.is_loaded.load(Ordering::Relaxed));
        if unasked().count() <= UNASKED_MAX {
            return;
        }
        let others = unasked().filter(|script| script.sha != *spared);
        let oldest = others.min_by_key(|script| script.used.load(Ordering::Relaxed));
        if let Some(sha) = oldest.map(|script| script.sha)
            && let Some(script) = known.remove(&sha)
        {
            script.is_forgotten.store(true, Ordering::Relaxed);
            self.text_bytes.fetch_sub(script.text.len(), Ordering::Relaxed);
        }
    }

    /// Forgets all scripts, and what interpreters have kept; the scripts are returned, to be
    /// dropped by whoever has time.
    pub fn flush(&self) -> Vec<Arc<KnownScript>> {
        let mut known = self.known.write();
        self.flushes.fetch_add(1, Ordering::Relaxed);
        self.text_bytes.store(0, Ordering::Relaxed);
        for lane in &self.lanes {
            drop(lane.interpreter.lock().take());
            lane.memory.store(0, Ordering::Relaxed);
        }
        std::mem::take(&mut *known).into_values().collect()
    }

    /// How many scripts are kept.
    #[must_use]
    pub fn count(&self) -> usize {
        self.known.read().len()
    }

    /// Bytes of the scripts that are kept.
    #[must_use]
    pub fn text_bytes(&self) -> usize {
        self.text_bytes.load(Ordering::Relaxed)
    }

    /// Bytes that interpreters have.
    #[must_use]
    pub fn interpreter_bytes(&self) -> usize {
        self.lanes.iter().map(|lane| lane.memory.load(Ordering::Relaxed)).sum()
    }

    /// Takes a thread's interpreter; a new one if it has none. Its scripts may have so many bytes.
    #[must_use]
    pub fn lend(&self, lane: usize, memory_max: u64) -> Box<Lease> {
        let flushes = self.flushes.load(Ordering::Relaxed);
        let kept = self.lanes[lane].interpreter.lock().take();
        let memory_max = usize::try_from(memory_max).unwrap_or(usize::MAX);
        let mut lease = kept.unwrap_or_else(|| {
            let interpreter = Interpreter::new(memory_max, Arc::clone(&self.random));
            Box::new(Lease { interpreter, latest: None, flushes })
        });
        lease.interpreter.set_memory_max(memory_max);
        lease
    }

    /// Takes an interpreter back, unless all has been flushed meanwhile.
    pub fn take_back(&self, lane: usize, lease: Box<Lease>) {
        let lane = &self.lanes[lane];
        let mut interpreter = lane.interpreter.lock();
        if lease.flushes == self.flushes.load(Ordering::Relaxed) {
            lane.memory.store(lease.interpreter.memory(), Ordering::Relaxed);
            *interpreter = Some(lease);
        }
    }

    /// The random numbers that scripts get.
    #[must_use]
    pub fn random(&self) -> Arc<Random> {
        Arc::clone(&self.random)
    }

    /// Notes that a thread runs a script or a function.
    pub fn begin(&self, lane: usize, now: Millis, form: Form, by_primary: bool) -> &Running {
        let running = &self.lanes[lane].running;
        let state = if by_primary { BY_PRIMARY } else { 0 };
        let form = if form == Form::Function { FUNCTION } else { 0 };
        running.state.store(state | form, Ordering::SeqCst);
        if self.is_ending.load(Ordering::SeqCst) {
            running.state.fetch_or(KILLED, Ordering::Relaxed);
        }
        running.since.store(now.0.max(1), Ordering::Relaxed);
        running
    }

    /// Notes that the thread's script has ended.
    pub fn end(&self, lane: usize) {
        let running = &self.lanes[lane].running;
        running.since.store(0, Ordering::Relaxed);
        if running.state.load(Ordering::Relaxed) & DESCRIBED != 0 {
            running.call.lock().clear();
        }
    }

    /// The request of a function that has run for some time, and for how many milliseconds.
    #[must_use]
    pub fn running_function(&self, now: Millis) -> Option<(Vec<Box<[u8]>>, u64)> {
        self.lanes.iter().find_map(|Lane { running, .. }| {
            let since = running.since.load(Ordering::Relaxed);
            let call = running.call.lock();
            let is_function = since > 0 && !call.is_empty() && running.form() == Form::Function;
            is_function.then(|| (call.clone(), now.0.saturating_sub(since)))
        })
    }

    /// Has the scripts and functions ended that have not written.
    pub fn end_readers(&self, now: Millis) {
        for form in [Form::Script, Form::Function] {
            if self.kill(now, Millis(1), form).is_ok() {
                tracing::info!("scripts ended: the role changes");
            }
        }
    }

    /// Has every script ended, and each that begins from now on: the process ends.
    pub fn end_all(&self) {
        self.is_ending.store(true, Ordering::SeqCst);
        for lane in &self.lanes {
            lane.running.state.fetch_or(KILLED, Ordering::SeqCst);
        }
    }

    /// Whether scripts end halfway: nobody shall hear what they have changed.
    #[must_use]
    pub fn are_ending(&self) -> bool {
        self.is_ending.load(Ordering::Relaxed)
    }

    /// Has the scripts or functions ended that have run for so long by now.
    ///
    /// # Errors
    /// If there are none, or none that may be ended.
    pub fn kill(&self, now: Millis, threshold: Millis, form: Form) -> Result<(), Unkillable> {
        let mut outcome = Err(Unkillable::NotBusy);
        for Lane { running, .. } in &self.lanes {
            let since = running.since.load(Ordering::Relaxed);
            if since == 0 || threshold == Millis::ZERO || now.0 < since + threshold.0 {
                continue;
            }
            let state = running.state.load(Ordering::Relaxed);
            if running.form() != form {
                outcome = worse(outcome, Unkillable::Other);
            } else if state & BY_PRIMARY != 0 {
                outcome = worse(outcome, Unkillable::ByPrimary);
            } else if state & WROTE != 0 {
                outcome = worse(outcome, Unkillable::Wrote);
            } else {
                running.state.fetch_or(KILLED, Ordering::Relaxed);
                outcome = Ok(());
            }
        }
        outcome
    }
}

/// What is answered if nothing else can be ended, either.
fn worse(outcome: Result<(), Unkillable>, reason: Unkillable) -> Result<(), Unkillable> {
    outcome.or(Err(reason))
}

#[cfg(test)]
mod tests;
