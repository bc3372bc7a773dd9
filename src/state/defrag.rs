//! The shared state of defragmentation: its statistics, and the hook through which writers help.

use std::fmt::Debug;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use super::Server;

/// The part of defragmentation that runs on the threads of writers.
pub trait DefragHelper: Debug + Send + Sync {
    /// See [`Defragmentation::help`].
    fn help(&self, server: &Server, lane: usize, allocated: u64);
}

/// The shared state of defragmentation. INFO describes the statistics.
#[derive(Debug, Default)]
pub struct Defragmentation {
    pub hits: AtomicU64,
    pub misses: AtomicU64,
    pub key_hits: AtomicU64,
    pub key_misses: AtomicU64,
    pub total_millis: AtomicU64,
    pub current_millis: AtomicU64,
    /// The CPU share of the running pass in percent, or zero.
    pub running: AtomicU64,
    /// Set when the defragmentation thread starts.
    pub helper: OnceLock<Arc<dyn DefragHelper>>,
}

impl Defragmentation {
    /// Reclaims memory on the calling thread if resident memory is too far above `maxmemory`, in
    /// proportion to the bytes that the thread has `allocated`. The thread must hold neither its
    /// lane nor a slot lock.
    pub fn help(&self, server: &Server, lane: usize, allocated: u64) {
        if let Some(helper) = self.helper.get() {
            helper.help(server, lane, allocated);
        }
    }
}
