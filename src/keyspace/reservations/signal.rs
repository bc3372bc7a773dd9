//! A one-shot event that a task can poll and a thread can block on.

use std::task::Waker;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// The event that ends the wait of a suspended script or MIGRATE.
#[derive(Debug, Default)]
pub struct Signal {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    is_set: bool,
    waker: Option<Waker>,
}

impl Signal {
    /// Sets the signal, and wakes the task or thread that waits for it.
    pub fn set(&self) {
        let mut state = self.state.lock();
        state.is_set = true;
        let waker = state.waker.take();
        drop(state);
        self.changed.notify_all();
        waker.into_iter().for_each(Waker::wake);
    }

    #[must_use]
    pub fn is_set(&self) -> bool {
        self.state.lock().is_set
    }

    /// Whether the signal is set. If not, `waker` is woken when it is.
    #[must_use]
    pub fn poll(&self, waker: &Waker) -> bool {
        let mut state = self.state.lock();
        if !state.is_set {
            state.waker = Some(waker.clone());
        }
        state.is_set
    }

    /// Blocks until the signal is set, for at most `timeout`.
    pub fn wait_for(&self, timeout: Duration) {
        let mut state = self.state.lock();
        if !state.is_set {
            self.changed.wait_for(&mut state, timeout);
        }
    }
}
