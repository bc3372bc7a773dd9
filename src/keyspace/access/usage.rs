//! The recording of a batch's accesses for the eviction policy.

use std::sync::Arc;

use arc_swap::Guard;

use super::locking::SlotGuard;
use super::{Key, LockedSlots};
use crate::base::Millis;
use crate::keyspace::adaptive::{KeyId, Recorder, Use, hottest};
use crate::keyspace::entry::{Entry, EntryRef};
use crate::keyspace::keyspace::{Keyspace, Place};
use crate::keyspace::lru::{Clock, LruMode};
use crate::keyspace::queues::Queues;

/// The source of the LRU/LFU metadata that a batch writes.
pub(super) struct Usage {
    pub clock: Clock,
    /// See [`Keyspace::set_ignores_reads`]. `no_touch` implies it.
    pub ignores_reads: bool,
    /// See [`super::LockedSlots::set_no_touch`].
    pub no_touch: bool,
    /// The state of a cheap random number generator, good enough for the LFU counter.
    draws: u64,
    queues: Option<Guard<Option<Arc<Queues>>>>,
    pub recorder: Option<Recorder>,
    /// The latest sampled use, for the counts of the hottest keys.
    sampled: Option<KeyId>,
}

impl Usage {
    #[inline(always)]
    pub(super) fn new(keyspace: &Keyspace, now: Millis) -> Usage {
        Usage {
            clock: Clock::new(now, keyspace.lru_mode()),
            ignores_reads: keyspace.ignores_reads(),
            no_touch: false,
            draws: now.0,
            queues: None,
            recorder: None,
            sampled: None,
        }
    }

    #[inline]
    pub(super) fn set_time(&mut self, now: Millis) {
        self.clock = self.clock.at(now);
        self.draws = now.0;
        if let Some(recorder) = &mut self.recorder {
            recorder.set_time(now);
        }
    }

    /// Loads the policy's shared state. This must happen under the slot locks, because the batch
    /// could otherwise miss new S3-FIFO queues that have already taken in the keys of one of its
    /// slots.
    #[inline]
    pub(super) fn load_policy(&mut self, keyspace: &Keyspace, now: Millis) {
        match keyspace.lru_mode() {
            LruMode::Uses => {
                self.clock = Clock::new(now, LruMode::Uses);
                self.queues = Some(keyspace.queues());
                self.recorder = None;
            }
            LruMode::Adaptive if self.recorder.is_none() => {
                self.recorder = Recorder::new(keyspace.adaptive().state(), now);
            }
            _ => {}
        }
    }

    /// Records a use of an existing key, and returns its new metadata.
    #[inline(always)]
    pub(super) fn used(&mut self, key: KeyId, entry: EntryRef<'_>, how: Use) -> u32 {
        if if how == Use::Read { self.ignores_reads } else { self.no_touch } {
            return entry.lru();
        }
        if self.clock.recording() == LruMode::Adaptive && hottest::is_sampled() {
            self.sampled = Some(key);
        }
        if let Some(recorder) = &mut self.recorder {
            return recorder.used(key, entry, how);
        }
        self.draws = self.draws.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        self.clock.used(entry.lru(), key.hash ^ self.draws >> 16)
    }

    /// Records that a command needed a key that does not exist.
    #[inline]
    pub(super) fn missed(&mut self, key: KeyId, how: Use) {
        if let Some(recorder) = self.recorder.as_mut().filter(|_| !self.no_touch) {
            recorder.missed(key, how);
        }
    }

    /// Reports the batch's changes to the hit ratio estimator, before its slots are unlocked.
    #[inline]
    pub(super) fn unlocking(&mut self, guards: &[SlotGuard<'_>], keyspace: &Keyspace) {
        if let Some(key) = self.sampled.take() {
            keyspace.hottest.record(key);
        }
        if let Some(recorder) = &mut self.recorder {
            recorder.report_changes(|guard, hash| {
                let store = &guards.get(guard as usize)?.store;
                Some(store.at(hash, store.locate_hash(hash, keyspace.hasher())?))
            });
        }
    }

    /// Records a new key, and sets its metadata if that depends on the policy's shared state.
    #[inline]
    pub(super) fn admit(&mut self, place: Place, hash: u64, entry: &mut Entry, is_first: bool) {
        if let Some(recorder) = &mut self.recorder {
            let lru = recorder.admit(KeyId { db: place.db, hash }, entry.view().total_bytes());
            entry.edit().set_lru(lru);
        } else if let Some(Some(queues)) = self.queues.as_deref() {
            entry.edit().set_lru(queues.admit(place, hash, is_first));
        }
    }
}

impl LockedSlots<'_> {
    /// The access frequency that OBJECT FREQ reports for a key with the metadata `lru`.
    #[must_use]
    pub fn frequency(&self, key: &Key<'_>, lru: u32) -> u8 {
        let clock = self.clock();
        let id = KeyId { db: self.db(), hash: key.hash };
        match clock.recording() {
            LruMode::Adaptive => clock.frequency(lru) + self.keyspace().hottest.bonus(id),
            _ => clock.frequency(lru),
        }
    }
}
