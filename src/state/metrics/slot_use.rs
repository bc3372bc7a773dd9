//! Per-slot statistics. In cluster mode they are always collected, because that costs only one
//! cache line per command.

use std::sync::OnceLock;

use super::stats::{Counter, Stats};
use crate::base::Slot;

/// The time and traffic of one slot's commands on one worker.
#[derive(Debug, Default)]
pub struct SlotStats {
    pub nanos: Counter,
    pub bytes_in: Counter,
    pub bytes_out: Counter,
}

/// The time and traffic of one slot's commands, summed over all workers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlotUse {
    pub nanos: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
}

/// Counters are allocated in blocks of this many slots, on first use.
const SLOTS_TOGETHER: usize = 256;

/// The counters of all slots on one worker.
#[derive(Debug, Default)]
pub struct BySlot(Box<[OnceLock<Box<[SlotStats]>>]>);

impl BySlot {
    pub(in crate::state) fn new() -> BySlot {
        BySlot((0..Slot::COUNT / SLOTS_TOGETHER).map(|_| OnceLock::new()).collect())
    }

    /// Whether this many workers should share one table, because a table for each would take more
    /// than 1/32 of `maxmemory`.
    #[inline]
    #[must_use]
    pub fn should_share(workers: usize, maxmemory: u64) -> bool {
        let bytes = (workers * Slot::COUNT * size_of::<SlotStats>()) as u64;
        workers > 2 && maxmemory > 0 && bytes > maxmemory / 32
    }

    /// The counters of a slot.
    #[inline]
    #[must_use]
    pub fn of(&self, slot: Slot) -> &SlotStats {
        let make = || (0..SLOTS_TOGETHER).map(|_| SlotStats::default()).collect();
        let some = self.0[slot.index() / SLOTS_TOGETHER].get_or_init(make);
        &some[slot.index() % SLOTS_TOGETHER]
    }

    fn known(&self, slot: Slot) -> Option<&SlotStats> {
        Some(&self.0.get(slot.index() / SLOTS_TOGETHER)?.get()?[slot.index() % SLOTS_TOGETHER])
    }
}

impl Stats {
    fn counters_of(&self, slot: Slot) -> impl Iterator<Item = &SlotStats> {
        let own = self.workers().iter().map(|worker| &worker.by_slot);
        own.chain([&self.shared_by_slot]).filter_map(move |table| table.known(slot))
    }

    /// The statistics of a slot.
    #[must_use]
    pub fn slot(&self, slot: Slot) -> SlotUse {
        let mut all = SlotUse::default();
        for one in self.counters_of(slot) {
            all.nanos += one.nanos.get();
            all.bytes_in += one.bytes_in.get();
            all.bytes_out += one.bytes_out.get();
        }
        all
    }

    /// Resets the statistics of a slot.
    pub fn reset_slot(&self, slot: Slot) {
        for one in self.counters_of(slot) {
            [&one.nanos, &one.bytes_in, &one.bytes_out].into_iter().for_each(Counter::reset);
        }
    }
}
