//! Counters of incoming TLS handshakes. They belong to the process, as the handshake threads do.

use std::sync::atomic::{AtomicU64, Ordering};

pub static HANDSHAKES: HandshakeStats = HandshakeStats {
    pending: AtomicU64::new(0),
    completed: AtomicU64::new(0),
    rejected: AtomicU64::new(0),
};

/// The counters of all listening sockets together.
#[derive(Debug)]
pub struct HandshakeStats {
    pub pending: AtomicU64,
    pub completed: AtomicU64,
    /// Connections that were closed for a failed or slow handshake, or for being of the wrong kind.
    pub rejected: AtomicU64,
}

/// A guard that counts one handshake as pending.
#[derive(Debug)]
pub struct InProgress(());

impl InProgress {
    #[must_use]
    pub fn count() -> InProgress {
        HANDSHAKES.pending.fetch_add(1, Ordering::Relaxed);
        InProgress(())
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        HANDSHAKES.pending.fetch_sub(1, Ordering::Relaxed);
    }
}
