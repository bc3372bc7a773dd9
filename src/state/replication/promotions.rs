//! This node's latest promotions to primary. INFO lists them, so that a viewer of the console also
//! sees the failovers that happened before the page was opened.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::base::Millis;

/// A change of this node's role from replica to primary.
#[derive(Clone, Debug)]
pub struct Promotion {
    pub at: Millis,
    /// The host and the port of the node's primary until then.
    pub from: (String, u16),
}

/// The promotions since the process started.
#[derive(Debug, Default)]
pub struct Promotions {
    pub total: AtomicU64,
    latest: Mutex<VecDeque<Promotion>>,
}

impl Promotions {
    const KEPT: usize = 8;

    pub fn record(&self, promotion: Promotion) {
        self.total.fetch_add(1, Ordering::Relaxed);
        let mut latest = self.latest.lock();
        latest.push_front(promotion);
        latest.truncate(Promotions::KEPT);
    }

    /// Newest first.
    #[must_use]
    pub fn latest(&self) -> VecDeque<Promotion> {
        self.latest.lock().clone()
    }
}
