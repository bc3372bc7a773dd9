//! Key-by-key migration under the durability guarantee: unresolved keys and fences.
//!
//! Clients reach the target's copy of a key only through ASK, which the source sends once the key's
//! deletion is committed. That deletion is therefore the decision, and every key that the source
//! still has can be taken back. Each exchange with the target has three steps:
//!
//! 1. The source *fences* the slot on the target: from then on only this connection may change it.
//! 2. The source confirms its term, so a deposed primary never uses its fence.
//! 3. It restores keys on the target and then deletes its own, or it *revokes* the target's copies.
//!
//! A key whose restore got no answer is *unresolved* until it is revoked, and is not served. A new
//! primary does not know these keys, so all of a MIGRATING slot is unresolved. Nothing here is
//! persisted: a node that restarts or is demoted starts from the empty state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::base::Slot;

/// The keys of a MIGRATING slot of which the target may have, or may still receive, a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unresolved {
    /// Any key, because an earlier primary may have sent it.
    Slot,
    Keys {
        db: u8,
        keys: Arc<BTreeSet<Vec<u8>>>,
    },
}

impl Unresolved {
    /// Whether a command on this key must be refused.
    #[must_use]
    pub fn covers(&self, db: u8, key: &[u8]) -> bool {
        match self {
            Unresolved::Slot => true,
            Unresolved::Keys { db: own, keys } => *own == db && keys.contains(key),
        }
    }
}

/// A primary's state in key-by-key migrations, as source and as target.
#[derive(Clone, Debug, Default)]
pub struct KeyTransfers {
    /// The slots for which this primary knows what was sent, each with its unresolved keys.
    known: BTreeMap<Slot, Option<Unresolved>>,
    /// For each fenced slot, the connection that may restore and revoke its keys.
    fences: BTreeMap<Slot, u64>,
}

impl KeyTransfers {
    /// Records that this primary is about to make a stable slot MIGRATING.
    pub fn begin(&mut self, slot: Slot) {
        self.known.insert(slot, None);
    }

    /// The unresolved keys of a MIGRATING slot.
    #[must_use]
    pub fn unresolved(&self, slot: Slot) -> Option<Unresolved> {
        self.known.get(&slot).cloned().unwrap_or(Some(Unresolved::Slot))
    }

    /// Records the keys whose restore got no answer. The slot had no unresolved keys before.
    pub fn leave_unresolved(&mut self, slot: Slot, db: u8, keys: BTreeSet<Vec<u8>>) {
        if !keys.is_empty() {
            self.known.insert(slot, Some(Unresolved::Keys { db, keys: Arc::new(keys) }));
        }
    }

    /// Records that the target has committed the revocation of these keys.
    pub fn resolve(&mut self, slot: Slot, revoked: &Unresolved) {
        if self.unresolved(slot).as_ref() == Some(revoked) {
            self.known.insert(slot, None);
        }
    }

    /// On the target: gives the slot's fence to a connection, and takes it from any other.
    pub fn fence(&mut self, slot: Slot, connection: u64) {
        self.fences.insert(slot, connection);
    }

    #[must_use]
    pub fn holds_fence(&self, slot: Slot, connection: u64) -> bool {
        self.fences.get(&slot) == Some(&connection)
    }
}
