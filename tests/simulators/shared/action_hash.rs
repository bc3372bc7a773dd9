//! A hash of what the state machines do in one run. A refactoring must keep every hash.
//!
//! It covers times, nodes, the kinds of actions and the bytes that leave a node, but no Rust name.

use std::fs::OpenOptions;
use std::hash::{BuildHasher, Hash};
use std::io::Write;

use foldhash::quality::FixedState;

/// If `REDPOLL_SIM_HASH` names a file, the end of the run appends `test seed hash` to it.
#[derive(Clone)]
pub struct ActionHash {
    seed: u64,
    file: Option<std::ffi::OsString>,
    value: u64,
}

impl ActionHash {
    pub fn new(seed: u64) -> ActionHash {
        ActionHash { seed, file: std::env::var_os("REDPOLL_SIM_HASH"), value: 0 }
    }

    pub fn is_wanted(&self) -> bool {
        self.file.is_some()
    }

    pub fn add(&mut self, item: impl Hash) {
        self.value = FixedState::with_seed(0).hash_one((self.value, item));
    }
}

impl Drop for ActionHash {
    fn drop(&mut self) {
        let Some(path) = &self.file else { return };
        let test = std::thread::current().name().unwrap_or_default().to_owned();
        let line = format!("{test} {} {:016x}\n", self.seed, self.value);
        let file = OpenOptions::new().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes())).expect("a writable hash file");
    }
}
