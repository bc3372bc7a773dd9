//! The record of the databases that applications use through this node's own port. Such a client
//! would get ASK for a whole database, so no request gathers one of them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::clients::client::Client;
use crate::base::Millis;

/// For how long a use counts.
const MEMORY: Millis = Millis::from_secs(600);

/// The name of the connections of redpoll's own tools, which follow the placement.
pub const TOOL_NAME: &str = "redpoll-tool";

#[derive(Debug)]
pub struct OwnPortUse {
    /// For each database: it was used since the last [`OwnPortUse::collect`].
    is_used: [AtomicBool; 256],
    /// For each database: the monotonic time until which its last use counts.
    counts_until: [AtomicU64; 256],
}

impl Default for OwnPortUse {
    fn default() -> OwnPortUse {
        OwnPortUse {
            is_used: [const { AtomicBool::new(false) }; 256],
            counts_until: [const { AtomicU64::new(0) }; 256],
        }
    }
}

impl OwnPortUse {
    /// Whether [`OwnPortUse::note`] would tell nothing new.
    #[inline]
    pub fn is_noted(&self, db: u8) -> bool {
        self.is_used[usize::from(db)].load(Ordering::Relaxed)
    }

    /// Records that a client has used keys.
    #[cold]
    pub fn note(&self, client: &Client) {
        if *client.shared.details.lock().name != *TOOL_NAME.as_bytes() {
            self.is_used[usize::from(client.db)].store(true, Ordering::Relaxed);
        }
    }

    /// Dates the latest uses. Only the control plane calls this.
    pub fn collect(&self, now: Millis) {
        for (is_used, until) in self.is_used.iter().zip(&self.counts_until) {
            if is_used.load(Ordering::Relaxed) {
                is_used.store(false, Ordering::Relaxed);
                until.store((now + MEMORY).0, Ordering::Relaxed);
            }
        }
    }

    #[must_use]
    pub fn is_recent(&self, db: u8, now: Millis) -> bool {
        self.is_noted(db) || now.0 < self.counts_until[usize::from(db)].load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn use_counts_for_ten_minutes_and_only_for_its_database() {
        let record = OwnPortUse::default();
        record.is_used[3].store(true, Ordering::Relaxed);
        record.collect(Millis(5));
        assert!(record.is_recent(3, Millis(600_004)) && !record.is_recent(2, Millis(5)));
        assert!(!record.is_recent(3, Millis(600_005)));
    }
}
