//! The state that all interpreters for EVAL share, so that they behave like Redis' single one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::libraries::cjson::DEFAULTS;
use super::lua::{SETTINGS, Settings};

/// The settings of `cjson`, and the size of the server's script cache.
#[derive(Debug)]
pub struct PoolState {
    json_settings: Mutex<[i32; SETTINGS]>,
    /// The number of changes to `json_settings`.
    version: AtomicU64,
    script_count: AtomicUsize,
}

impl Default for PoolState {
    fn default() -> PoolState {
        PoolState {
            json_settings: Mutex::new(DEFAULTS),
            version: AtomicU64::new(0),
            script_count: AtomicUsize::new(0),
        }
    }
}

impl PoolState {
    /// Records how many scripts the server has cached. Each interpreter may keep that many
    /// compiled.
    pub fn set_script_count(&self, count: usize) {
        self.script_count.store(count, Ordering::Relaxed);
    }

    /// Returns to the initial state, for SCRIPT FLUSH.
    pub fn reset(&self) {
        self.set_script_count(0);
        self.change_json_settings(|settings| *settings = DEFAULTS);
    }

    fn change_json_settings(&self, change: impl FnOnce(&mut [i32; SETTINGS])) {
        change(&mut self.json_settings.lock());
        self.version.fetch_add(1, Ordering::Release);
    }
}

/// One interpreter's view of the shared state.
///
/// A script works on a copy of the `cjson` settings, and publishes its changes when it ends. So a
/// setting never changes under a running script, and a script that restores one affects no other.
pub(super) struct PoolView {
    state: Arc<PoolState>,
    /// The settings with which the running script started, and their version.
    copied: [i32; SETTINGS],
    version: u64,
}

impl PoolView {
    pub fn new(state: Arc<PoolState>) -> PoolView {
        PoolView { state, copied: DEFAULTS, version: 0 }
    }

    pub fn script_count(&self) -> usize {
        self.state.script_count.load(Ordering::Relaxed)
    }

    /// Updates an interpreter's settings before a script starts.
    #[inline]
    pub fn refresh(&mut self, own: &Settings) {
        let version = self.state.version.load(Ordering::Acquire);
        if version != self.version {
            (self.copied, self.version) = (*self.state.json_settings.lock(), version);
            own.set(self.copied);
        }
    }

    /// Publishes the settings that a script has changed.
    #[inline]
    pub fn publish(&self, own: &Settings) {
        let own = own.get();
        if own != self.copied {
            self.state.change_json_settings(|shared| {
                for index in (0..SETTINGS).filter(|&index| own[index] != self.copied[index]) {
                    shared[index] = own[index];
                }
            });
        }
    }
}
