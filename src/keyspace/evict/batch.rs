//! Eviction of several keys under one set of slot locks.
//!
//! The deletions of a batch reach the replication log in one append, and change the shared memory
//! estimate and key counts once. Victims are chosen first, because sampling locks slots in any
//! order. Their slots are then locked in ascending order.

use smallvec::SmallVec;

use super::{Candidate, Criteria, Eviction, Evictor, Order, POOL_MAX, Search};
use crate::base::{Millis, Rng};
use crate::keyspace::access::Garbage;
use crate::keyspace::keyspace::{Keyspace, Place};
use crate::keyspace::lru::Clock;

/// The maximum number of victims in a batch.
const VICTIMS_MAX: usize = 16;

/// The receiver of a batch's evictions.
pub trait EvictionSink {
    /// Reports a key that is about to be deleted. Its slot is locked.
    fn evicting(&mut self, place: Place, key: &[u8]);
    /// Reports that the slots of the keys since the previous call are about to be unlocked.
    fn unlocking(&mut self);
    /// Passes on a large value, which the receiver must free.
    fn garbage(&mut self, value: Garbage);
}

impl Evictor {
    /// Evicts keys to free up to `wanted` bytes, at least one if it finds any. All large values go
    /// to the sink. The caller must hold the keyspace lock.
    pub fn evict_batch(
        &mut self,
        keyspace: &Keyspace,
        (criteria, wanted): (Criteria, u64),
        now: Millis,
        rng: &mut Rng,
        sink: &mut impl EvictionSink,
    ) -> Eviction {
        let count = wanted.checked_div(self.victim_bytes).unwrap_or(0).min(VICTIMS_MAX as u64);
        // S3-FIFO decides about each key under its slot's lock.
        if count > 1 && criteria.order != Order::Queued && self.criteria == Some(criteria) {
            let clock = Clock::new(now, keyspace.lru_mode());
            let mut search = Search { keyspace, criteria, clock, rng, freed: 0 };
            let victims = self.choose(&mut search, count as usize);
            if self.remove_all(&mut search, victims, wanted, sink) {
                return Eviction::Done(None);
            }
        }
        let evicted = |place, key: &[u8]| {
            sink.evicting(place, key);
            sink.unlocking();
        };
        match self.evict(keyspace, criteria, now, rng, evicted) {
            Eviction::Done(Some(value)) => {
                sink.garbage(value);
                Eviction::Done(None)
            }
            other => other,
        }
    }

    /// Takes the best candidate after each of `count` rounds of sampling.
    fn choose(&mut self, search: &mut Search<'_>, count: usize) -> Victims {
        let mut victims = Victims::new();
        while victims.len() < count && self.fill_pool(search) {
            let Some(candidate) = self.pool.pop() else { break };
            victims.push(candidate);
        }
        victims
    }

    /// Deletes victims in order until `wanted` bytes are freed. Returns whether it deleted any.
    fn remove_all(
        &mut self,
        search: &mut Search<'_>,
        victims: Victims,
        wanted: u64,
        sink: &mut impl EvictionSink,
    ) -> bool {
        let keyspace = search.keyspace;
        let mut places: SmallVec<[Place; VICTIMS_MAX]> =
            victims.iter().map(|it| it.place).collect();
        places.sort_unstable();
        places.dedup();
        let mut locked: SmallVec<[_; VICTIMS_MAX]> = SmallVec::new();
        for place in places.into_iter().filter(|place| !keyspace.is_reserved(*place)) {
            let store = keyspace.slot(place).lock();
            // A script may have reserved the slot while this thread waited for it.
            if !keyspace.is_reserved(place) {
                locked.push((place, store.counts(), store.bytes(), store));
            }
        }
        let mut count = 0;
        for victim in victims {
            let slot = locked.iter_mut().find(|(place, ..)| *place == victim.place);
            if search.freed >= wanted && self.pool.len() < POOL_MAX {
                let at = self.pool.partition_point(|known| known.score < victim.score);
                self.pool.insert(at, victim);
                continue;
            }
            if let Some((.., store)) = slot.filter(|_| search.freed < wanted) {
                let mut evicted = |place, key: &[u8]| sink.evicting(place, key);
                if let Some(garbage) = search.remove_locked(store, &victim, &mut evicted) {
                    count += 1;
                    garbage.into_iter().for_each(|value| sink.garbage(value));
                }
            }
            self.spare.push(victim.key);
        }
        sink.unlocking();
        let (mut grown, mut keys, mut expires) = (0, 0, 0);
        let mut locked = locked.into_iter().peekable();
        while let Some((place, before, bytes, store)) = locked.next() {
            keyspace.note_changes(place, before, &store);
            grown += store.bytes() as i64 - bytes as i64;
            keys += store.len() as i64 - before.0 as i64;
            expires += store.expires() as i64 - before.1 as i64;
            if locked.peek().is_none_or(|(next, ..)| next.db != place.db) {
                keyspace.count(place.db, keys, expires);
                (keys, expires) = (0, 0);
            }
        }
        keyspace.accounting().add_external(grown);
        self.victim_bytes = search.freed.checked_div(count).unwrap_or(self.victim_bytes);
        count > 0
    }
}

type Victims = SmallVec<[Candidate; VICTIMS_MAX]>;
