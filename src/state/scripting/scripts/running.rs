//! The record of a running script, through which other threads inspect and kill it.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::keyspace::Work;

/// The state of a running script that other threads can see.
#[derive(Debug, Default)]
pub struct Running {
    /// The start time in Unix milliseconds, or 0 if no script is running.
    pub(super) since: AtomicU64,
    pub(super) state: AtomicU8,
    /// The request's arguments. Recorded only if the script runs for long.
    pub(super) call: Mutex<Vec<Box<[u8]>>>,
}

const WROTE: u8 = 1 << 0;
pub(super) const KILLED: u8 = 1 << 1;
pub(super) const BY_PRIMARY: u8 = 1 << 2;
pub(super) const FUNCTION: u8 = 1 << 3;
/// The request has been recorded in `Running::call`.
const DESCRIBED: u8 = 1 << 4;

/// Whether a script or a function is running.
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
    /// Records that the script writes, so SCRIPT KILL can no longer stop it. The
    /// caller must check [`Running::is_killed`] afterwards, before the first write.
    pub fn record_write(&self) {
        self.state.fetch_or(WROTE, Ordering::Relaxed);
    }

    pub(super) fn has_written(&self) -> bool {
        self.state.load(Ordering::Relaxed) & WROTE != 0
    }

    /// Kills the script unless it has written, and returns whether it did.
    pub(super) fn kill_if_read_only(&self) -> bool {
        let kill = |state| (state & WROTE == 0).then_some(state | KILLED);
        self.state.fetch_update(Ordering::Relaxed, Ordering::Relaxed, kill).is_ok()
    }

    /// Records the request's arguments, unless they are already recorded.
    pub fn describe<'a>(&self, args: impl Iterator<Item = &'a [u8]>) {
        if self.state.load(Ordering::Relaxed) & DESCRIBED == 0 {
            *self.call.lock() = args.map(Box::from).collect();
            self.state.fetch_or(DESCRIBED, Ordering::Relaxed);
        }
    }

    /// Notes that the script has ended.
    pub fn end(&self) {
        self.since.store(0, Ordering::Relaxed);
        if self.state.load(Ordering::Relaxed) & DESCRIBED != 0 {
            self.call.lock().clear();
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
