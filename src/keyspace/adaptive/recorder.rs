//! The recording of one batch's accesses under an adaptive policy.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

use arc_swap::Guard;

use super::estimate::{Event, Stored};
use super::ghosts::Ghosts;
use super::stamp::{Cells, Stamp, UNUSED, band, cells};
use super::{Adaptive, KeyId, ticker};
use crate::base::Millis;
use crate::keyspace::entry::EntryRef;

/// A thread reports its progress to the ticker after this many accesses at the latest.
const UNREPORTED_MAX: u64 = 256;
/// The most changes of sampled keys that one batch reports to the estimator.
const CHANGES_MAX: usize = 4096;

/// The counters of one thread. It updates them without atomic additions, so a race with the
/// learner can count a cell's hits twice.
#[repr(align(128))]
pub(super) struct ThreadCounts {
    pub hits: Cells<AtomicU32>,
    /// The reads that found their key, and those that did not.
    pub reads: [AtomicU64; 2],
    /// The accesses and inserted bytes not yet reported to the ticker.
    unreported: [AtomicU64; 2],
    /// Whether the latest batch has inserted keys.
    is_inserting: AtomicBool,
}

impl Default for ThreadCounts {
    fn default() -> ThreadCounts {
        ThreadCounts {
            hits: cells(),
            reads: Default::default(),
            is_inserting: false.into(),
            unreported: Default::default(),
        }
    }
}

#[inline]
fn add(counter: &AtomicU64, more: u64) -> u64 {
    let sum = counter.load(Relaxed).wrapping_add(more);
    counter.store(sum, Relaxed);
    sum
}

/// The way in which a command uses a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::keyspace) enum Use {
    Read,
    /// A change that depends on the old value, such as INCR or HSET.
    Update,
    /// A change that ignores the old value, such as SET. It resets the key's age, but is not a
    /// reuse.
    Overwrite,
}

/// A batch's handle of the policy's state.
pub(in crate::keyspace) struct Recorder {
    /// Never `None`.
    state: Guard<Option<Arc<Adaptive>>>,
    ghosts: Option<Guard<Arc<Ghosts>>>,
    now: Millis,
    accesses: u64,
    inserted: u64,
    reads: [u64; 2],
    /// The sampled keys that were changed, each with the index of its slot's guard.
    changed: Vec<(KeyId, u32)>,
}

impl Recorder {
    #[inline]
    pub(in crate::keyspace) fn new(
        state: Guard<Option<Arc<Adaptive>>>,
        now: Millis,
    ) -> Option<Recorder> {
        state.as_ref()?.start(now);
        let reads = [0; 2];
        let changed = Vec::new();
        Some(Recorder { state, ghosts: None, now, accesses: 0, inserted: 0, reads, changed })
    }

    #[inline]
    pub(in crate::keyspace) fn set_time(&mut self, now: Millis) {
        self.now = now;
        self.state().start(now);
    }

    #[inline]
    fn state(&self) -> &Adaptive {
        self.state.as_ref().expect("checked at creation")
    }

    fn ghosts(&mut self) -> &Ghosts {
        let ghosts = self.ghosts.take().unwrap_or_else(|| self.state().ghosts.load());
        self.ghosts.insert(ghosts)
    }

    /// Prefetches the ghosts of a batch's keys, if the batch is likely to insert them.
    pub(in crate::keyspace) fn prefetch(&mut self, keys: impl Iterator<Item = KeyId>) {
        if self.state().own_counts().is_inserting.load(Relaxed) {
            let ghosts = self.ghosts();
            keys.for_each(|key| ghosts.prefetch(key.id()));
        }
    }

    /// Records a use of a key, and returns its new metadata. Uses within one tick count once: they
    /// are usually one operation of the application, and predict no later reuse.
    pub(in crate::keyspace) fn used(&mut self, key: KeyId, entry: EntryRef<'_>, how: Use) -> u32 {
        self.accesses += 1;
        self.reads[0] += u64::from(how == Use::Read);
        let state = self.state();
        let old = state.ranking.stamp(entry.lru());
        let tick = state.ranking.tick();
        if old.age(tick) == 0 {
            return entry.lru();
        }
        let level = if how == Use::Overwrite { old } else { self.reuse(key, old, tick) }.level();
        if how == Use::Read && state.is_sampled(key) {
            state.observe(key, Event::Hit(Stored { level, ..Stored::of(entry) }), self.now);
        }
        Stamp::new(tick, level, entry.total_bytes()).bits()
    }

    #[inline]
    fn reuse(&self, key: KeyId, old: Stamp, tick: u16) -> Stamp {
        let age @ 1.. = old.age(tick) else { return old };
        let hits = &self.state().own_counts().hits[old.class()][band(age).0];
        hits.store(hits.load(Relaxed).saturating_add(1), Relaxed);
        old.reused(tick, key.id())
    }

    /// Records that a command needed a missing key. If the key has a ghost, that is a reuse.
    pub(in crate::keyspace) fn missed(&mut self, key: KeyId, how: Use) {
        if let Some(old) = self.ghosts().take(key.id()) {
            let new = self.reuse(key, old, self.state().ranking.tick());
            self.ghosts().insert(key.id(), new);
        }
        self.reads[1] += u64::from(how == Use::Read);
        if how == Use::Read && self.state().is_sampled(key) {
            self.state().observe(key, Event::Miss, self.now);
        }
    }

    /// Returns the metadata of a new key, which continues at the level of its ghost.
    pub(in crate::keyspace) fn admit(&mut self, key: KeyId, bytes: usize) -> u32 {
        self.accesses += 1;
        self.inserted += bytes as u64;
        let level = self.ghosts().take(key.id()).map_or(0, Stamp::level);
        let unused = if level == 0 { UNUSED } else { 0 };
        Stamp::new(self.state().ranking.tick(), level, bytes).bits() | unused
    }

    /// Notes a key whose size, expiry or existence may change.
    pub(in crate::keyspace) fn changing(&mut self, key: KeyId, guard: u32) {
        if self.state().is_sampled(key)
            && self.changed.last() != Some(&(key, guard))
            && self.changed.len() < CHANGES_MAX
        {
            self.changed.push((key, guard));
        }
    }

    /// Reports the final state of the changed keys. `find` gets a guard's index and a hash.
    pub(in crate::keyspace) fn report_changes<'e>(
        &mut self,
        find: impl Fn(u32, u64) -> Option<EntryRef<'e>>,
    ) {
        for (key, guard) in std::mem::take(&mut self.changed) {
            let stored = find(guard, key.hash).map(Stored::of);
            self.state().observe(key, stored.map_or(Event::Delete, Event::Write), self.now);
        }
    }

    /// Adds the batch's counts to those of its thread. `grown` is its slots' growth in bytes.
    pub(in crate::keyspace) fn report_counts(&mut self, grown: i64) {
        let counts = self.state().own_counts();
        let ticker = &self.state().ticker;
        counts.reads.iter().zip(self.reads).for_each(|(sum, more)| _ = add(sum, more));
        counts.is_inserting.store(self.inserted > 0, Relaxed);
        let accesses = add(&counts.unreported[0], self.accesses);
        let bytes = add(&counts.unreported[1], self.inserted.max(grown.max(0) as u64));
        if accesses >= UNREPORTED_MAX
            || bytes > ticker.limit.load(Relaxed) / ticker::LIMIT_PARTS / 4
        {
            counts.unreported.iter().for_each(|count| count.store(0, Relaxed));
            ticker.add(accesses, bytes);
        }
        self.accesses = 0;
        self.inserted = 0;
        self.reads = [0; 2];
    }
}
