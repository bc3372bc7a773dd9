//! The `compression` thread, which trains the dictionaries of `value-compression`.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use crate::base::Millis;
use crate::config::Settings;
use crate::keyspace::compression::{Compressor, Totals};
use crate::state::{Server, Wakeup};

/// Set by the tests; see [`Compressor::compress_everything`].
const TEST_VARIABLE: &str = "REDPOLL_COMPRESS_EVERYTHING";

/// A handle to the thread.
pub(in crate::server) struct CompressionThread {
    compressor: Arc<Compressor>,
    wakeup: Arc<Wakeup>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl CompressionThread {
    /// # Errors
    /// If the thread cannot be created.
    pub(in crate::server) fn start(server: &Server) -> io::Result<CompressionThread> {
        let compressor = Arc::clone(server.keyspace.compressor());
        if std::env::var_os(TEST_VARIABLE).is_some() {
            compressor.compress_everything();
        }
        let stop = Arc::new(AtomicBool::new(false));
        let shared = Arc::clone(&compressor);
        let stopped = Arc::clone(&stop);
        let wakeup = Arc::new(Wakeup::new());
        let (own, completed) = (Arc::clone(&wakeup), Arc::clone(&wakeup));
        compressor.on_complete_sample(move || completed.notify());
        let builder = thread::Builder::new().name("compression".to_owned());
        let thread = builder.spawn(move || run(&shared, &own, &stopped))?;
        Ok(CompressionThread { compressor, wakeup, stop, thread })
    }

    /// Wakes the thread if it has work. The control loop calls this on each tick.
    pub(in crate::server) fn wake_if_due(&self, is_second: bool) {
        if self.compressor.has_urgent_work() || (is_second && self.compressor.has_work()) {
            self.wakeup.notify();
        }
    }

    pub(in crate::server) fn stop(self) {
        self.stop.store(true, Ordering::Release);
        self.wakeup.notify();
        drop(self.thread.join());
    }
}

fn run(compressor: &Compressor, wakeup: &Wakeup, stop: &AtomicBool) {
    let mut ticked_at = Instant::now();
    while !stop.load(Ordering::Acquire) {
        wakeup.wait(None);
        let now = Instant::now();
        compressor.tick(Millis((now - ticked_at).as_millis() as u64));
        ticked_at = now;
    }
}

/// Warns if the setting was turned off while the node holds compressed values.
pub(in crate::server) fn warn_if_turned_off(before: &Settings, after: &Settings) {
    if !before.value_compression || after.value_compression {
        return;
    }
    let more_bytes = Totals::read().saved_bytes();
    if more_bytes > 0 {
        tracing::warn!(
            more_bytes,
            "value-compression is off: stored values stay compressed, but the dataset needs more \
             memory as they are written again, after a restart and after a full sync. It may then \
             exceed maxmemory, or fail to load within the container's limit"
        );
    }
}
