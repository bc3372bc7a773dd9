//! Eviction of several keys under one set of slot locks.
//!
//! The deletions of a batch reach the replication log in one append, and change the shared memory
//! estimate and key counts once. Victims are chosen first, because sampling locks slots in any
//! order. Their slots are then locked in ascending order.

use smallvec::SmallVec;

use super::weights::DatabaseWeights;
use super::{Candidate, Search};
use crate::keyspace::access::Garbage;
use crate::keyspace::adaptive::{KeyId, Stamp};
use crate::keyspace::counts::Growth;
use crate::keyspace::keyspace::Place;

/// The maximum number of victims in a batch.
pub(super) const VICTIMS_MAX: usize = 32;

type Victims<T> = SmallVec<T, VICTIMS_MAX>;

/// The receiver of a batch's evictions.
pub trait EvictionSink {
    /// Reports a key that is about to be deleted. Its slot is locked.
    fn evicting(&mut self, place: Place, key: &[u8]);
    /// Reports that this key has no TTL, and that its database has a queue. It may be a job.
    fn evicting_beside_queue(&mut self, _place: Place) {}
    /// Reports that the slots of the keys reported since the previous call are about to be
    /// unlocked.
    fn unlocking(&mut self);
    /// Passes on a large value, which the receiver must free.
    fn garbage(&mut self, value: Garbage);
}

/// The sink for one eviction: a callback for its key, and its value if that is large.
pub(super) struct Single<F>(pub F, pub Option<Garbage>);

impl<F: FnMut(Place, &[u8])> EvictionSink for Single<F> {
    fn evicting(&mut self, place: Place, key: &[u8]) {
        self.0(place, key);
    }

    fn unlocking(&mut self) {}

    fn garbage(&mut self, value: Garbage) {
        self.1 = Some(value);
    }
}

/// The result of a batch: of the last `tried` victims, `keys` were deleted, which freed `bytes`.
pub(super) struct Removal {
    pub tried: usize,
    pub keys: usize,
    pub bytes: u64,
}

/// Deletes victims in reverse order until `wanted` bytes and at least one key are freed, or none
/// remain.
pub(super) fn remove(
    search: &Search<'_>,
    (victims, weights): (&[Candidate], &DatabaseWeights),
    wanted: u64,
    sink: &mut impl EvictionSink,
) -> Removal {
    let keyspace = search.keyspace;
    let order = |place: Place| u32::from(place.db) << 16 | u32::from(place.slot.number());
    let mut places: Victims<Place> = victims.iter().map(|it| it.place).collect();
    places.sort_unstable_by_key(|place| order(*place));
    places.dedup();
    let mut locked = Victims::<_>::new();
    for &place in places.iter().filter(|place| !keyspace.is_reserved(**place)) {
        let store = keyspace.slot(place).lock();
        // A script may have reserved the slot while this thread waited for it.
        if !keyspace.is_reserved(place) {
            locked.push((place, store.counts(), store.bytes(), store));
        }
    }
    let mut tried = 0;
    let mut bytes = 0;
    let mut evicted = Victims::<_>::new();
    while let Some(victim) = victims.iter().nth_back(tried).filter(|_| bytes < wanted.max(1)) {
        tried += 1;
        let Candidate { place, hash, lru, .. } = *victim;
        let Ok(at) = locked.binary_search_by_key(&order(place), |it| order(it.0)) else { continue };
        let store = &mut locked[at].3;
        let Some(spot) = store.locate_hash(hash, keyspace.hasher()) else { continue };
        let entry = store.at(hash, spot);
        let Some(selection) = weights.selection(place.db) else { continue };
        if search.confirms(victim, entry, selection) {
            sink.evicting(place, entry.key());
            if selection.is_beside_queue && entry.expiry().is_none() {
                sink.evicting_beside_queue(place);
            }
            keyspace.before_change(place, store, hash);
            keyspace.hidden_slots().set_evicted(place, hash, true);
            let before = store.bytes();
            let removed =
                store.remove_at(hash, spot, keyspace.hasher(), keyspace.categorizer(place.db));
            bytes += before.saturating_sub(store.bytes());
            evicted.push((KeyId { db: place.db, hash }, Stamp::of(lru)));
            Garbage::if_heavy(removed).into_iter().for_each(|value| sink.garbage(value));
        }
    }
    sink.unlocking();
    let mut grown = 0;
    let mut growth = Growth::default();
    let mut locked = locked.drain(..).peekable();
    while let Some((place, before, bytes, store)) = locked.next() {
        keyspace.note_changes(place, before, &store);
        growth.bytes += store.bytes() as i64 - bytes as i64;
        growth.keys += store.len() as i64 - before.0 as i64;
        growth.expires += store.expires() as i64 - before.1 as i64;
        if locked.peek().is_none_or(|(next, ..)| next.db != place.db) {
            grown += growth.bytes;
            keyspace.count(place.db, std::mem::take(&mut growth));
        }
    }
    keyspace.accounting().add_external(grown);
    search.adaptive.inspect(|adaptive| adaptive.remember(&evicted));
    Removal { tried, keys: evicted.len(), bytes }
}
