//! The names of incoming trunks, by which a gateway revokes a trunk that it has lost.
//!
//! This node may still have unread or waiting requests of that trunk. They must not run after the
//! newer writes that the same clients send over another trunk.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// What an incoming trunk shares with the sessions of its links, which can outlive it.
#[derive(Debug)]
pub struct TrunkIdentity {
    name: i64,
    is_revoked: AtomicBool,
}

impl TrunkIdentity {
    /// A session checks this under the request's slot locks, so a request that passes precedes all
    /// requests behind the revocation.
    #[inline]
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::Acquire)
    }
}

/// The trunks that still have a socket or a session.
#[derive(Debug, Default)]
pub struct TrunkNames(Mutex<Vec<Weak<TrunkIdentity>>>);

impl TrunkNames {
    /// `name` must be random, so that a name from before a restart matches no trunk.
    #[must_use]
    pub fn add(&self, name: i64) -> Arc<TrunkIdentity> {
        let identity = Arc::new(TrunkIdentity { name, is_revoked: AtomicBool::new(false) });
        let mut all = self.0.lock();
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(&identity));
        identity
    }

    pub fn revoke(&self, name: i64) {
        let all = self.0.lock();
        for trunk in all.iter().filter_map(Weak::upgrade).filter(|it| it.name == name) {
            trunk.is_revoked.store(true, Ordering::Release);
        }
    }
}
