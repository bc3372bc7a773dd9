//! The part of a slot that a snapshot has captured, while it does not have all of the slot.

use std::collections::HashSet;

use foldhash::fast::FixedState;

use super::Captured;
use crate::base::KeyHasher;
use crate::keyspace::table::{Table, position_of};

/// The keys of one slot that the snapshot no longer needs. It is defined by hashes, so a resize of
/// the slot's table does not affect it.
#[derive(Debug, Default)]
pub(super) struct Frontier {
    /// The iterator has visited all keys below this position in hash order.
    position: u64,
    /// The hashes beyond `position` whose keys writers have captured, or that had no key.
    changed: HashSet<u64, FixedState>,
}

impl Frontier {
    /// Records that a key with this hash will change. Returns whether the caller must capture the
    /// keys with that hash first.
    pub(super) fn claim(&mut self, hash: u64) -> bool {
        position_of(hash) >= self.position && self.changed.insert(hash)
    }

    /// Captures the needed entries of the next `buckets` buckets, or of fewer once `captured` is
    /// full. Returns the number of buckets visited, and whether the table has ended.
    pub(super) fn advance(
        &mut self,
        (table, hasher): (&Table, &KeyHasher),
        buckets: usize,
        db: u8,
        captured: &mut Captured,
    ) -> (usize, bool) {
        for visited in 1..=buckets {
            // After a resize, the first bucket may begin before the position.
            let needs_all = self.changed.is_empty() && (visited > 1 || self.position == 0);
            let next = table.scan(self.position, |entry| {
                if needs_all || self.needs(hasher.hash(entry.key())) {
                    captured.take(db, entry);
                }
            });
            let Some(next) = next else { return (visited, true) };
            self.position = next;
            if captured.is_full() {
                return (visited, false);
            }
        }
        (buckets, false)
    }

    fn needs(&self, hash: u64) -> bool {
        position_of(hash) >= self.position && !self.changed.contains(&hash)
    }
}
