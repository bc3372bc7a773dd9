//! The threads that perform TLS handshakes. A handshake takes as much CPU time as hundreds of
//! requests, so none runs on a worker or on the control thread.
//!
//! The threads start on first use and live as long as the process.

use std::io;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};

/// The threads for clients' handshakes. They leave at least half of the cores to the workers.
pub(super) static CLIENTS: LazyLock<Threads> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Threads::new("tls-clients", (cores / 2).clamp(1, 4))
});
/// The thread for the bus and for outgoing links, which a storm of clients must not delay.
pub(super) static LINKS: Threads = Threads::new("tls-links", 1);

/// A set of threads with a runtime each.
pub(super) struct Threads {
    name: &'static str,
    count: usize,
    started: Mutex<Vec<Handle>>,
    turn: AtomicUsize,
}

impl Threads {
    const fn new(name: &'static str, count: usize) -> Threads {
        Threads { name, count, started: Mutex::new(Vec::new()), turn: AtomicUsize::new(0) }
    }

    /// The runtime of the next thread, round-robin.
    ///
    /// # Errors
    /// If no thread runs, and none can be started.
    pub(super) fn next(&self) -> io::Result<Handle> {
        let mut started = self.started.lock();
        if started.len() < self.count {
            match self.start() {
                Ok(handle) => started.push(handle),
                Err(error) if started.is_empty() => return Err(error),
                Err(error) => tracing::debug!(%error, "could not start another handshake thread"),
            }
        }
        Ok(started[self.turn.fetch_add(1, Ordering::Relaxed) % started.len()].clone())
    }

    fn start(&self) -> io::Result<Handle> {
        // The thread builds the runtime, because the caller's async context could not drop one.
        let (report, built) = std::sync::mpsc::channel();
        std::thread::Builder::new().name(self.name.to_owned()).spawn(move || {
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    drop(report.send(Ok(runtime.handle().clone())));
                    runtime.block_on(std::future::pending::<()>());
                }
                Err(error) => drop(report.send(Err(error))),
            }
        })?;
        built.recv().map_err(io::Error::other)?
    }
}
