//! The gateway's statistics. INFO's Gateway section describes each.

use std::sync::atomic::{AtomicU64, AtomicUsize};

#[derive(Debug, Default)]
pub struct GatewayStats {
    pub links: AtomicUsize,
    pub waiting: AtomicUsize,
    pub retries: AtomicU64,
    pub timeouts: AtomicU64,
    pub closed_lost_link: AtomicU64,
    pub closed_primary_changed: AtomicU64,
    pub closed_isolated: AtomicU64,
}
