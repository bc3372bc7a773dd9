//! One numbered database: 16384 slots, each with its lock, and the key counts.

use std::sync::atomic::{AtomicI64, Ordering};

use super::cells::Cells;
use super::occupancy::Occupancy;
use super::schedule::ExpirySchedule;
use crate::base::{Rng, Slot};

/// The key counts are sharded over this many cache lines, so that workers rarely contend.
const SHARDS: usize = 16;

/// The number of random cells that are tried before the occupied slots are counted. It is enough if
/// one cell in four has keys.
const DRAWS: usize = 8;

#[repr(align(128))]
#[derive(Default)]
struct Shard {
    keys: AtomicI64,
    expires: AtomicI64,
}

/// The slots of one database, with its key counts and expiry schedule.
#[derive(Default)]
pub(super) struct Database {
    pub cells: Cells,
    shards: [Shard; SHARDS],
    /// The slots that have keys. `expiring` is those that have keys with an expiry.
    occupied: Occupancy,
    expiring: Occupancy,
    pub schedule: ExpirySchedule,
}

impl Database {
    /// Records whether a slot has keys, and keys with an expiry. The caller holds the slot's lock.
    pub(super) fn occupy(&self, slot: Slot, keys: bool, expires: bool) {
        self.occupied.set(slot, keys);
        self.expiring.set(slot, expires);
        if !keys {
            self.cells.emptied(slot);
        }
    }

    /// A uniformly random slot that has keys or, with `expiring`, keys with an expiry.
    pub(super) fn random_slot(&self, expiring: bool, rng: &mut Rng) -> Option<Slot> {
        let slots = self.occupancy(expiring);
        let drawn = (0..DRAWS).find_map(|_| self.cells.draw(rng).filter(|it| slots.contains(*it)));
        drawn.or_else(|| slots.random(rng))
    }

    /// Whether the database has far more cells than it needs.
    pub(super) fn is_oversized(&self) -> bool {
        self.cells.is_oversized(self.occupied.len())
    }

    /// The slots that have keys or, with `expiring`, keys with an expiry.
    pub(super) fn occupancy(&self, expiring: bool) -> &Occupancy {
        if expiring { &self.expiring } else { &self.occupied }
    }

    /// Adds to the counts. Called once per batch and database, and only if something changed.
    pub(super) fn count(&self, thread: usize, keys: i64, expires: i64) {
        let shard = &self.shards[thread % SHARDS];
        shard.keys.fetch_add(keys, Ordering::Relaxed);
        shard.expires.fetch_add(expires, Ordering::Relaxed);
    }

    /// (keys, keys with an expiry). Exact when no thread is writing.
    pub(super) fn counts(&self) -> (usize, usize) {
        let sum = |field: fn(&Shard) -> &AtomicI64| {
            let total: i64 = self.shards.iter().map(|s| field(s).load(Ordering::Relaxed)).sum();
            usize::try_from(total).unwrap_or(0)
        };
        (sum(|shard| &shard.keys), sum(|shard| &shard.expires))
    }
}
