//! Idempotent production (XADD IDMP): maps each producer's recent messages to their entry IDs.
//!
//! A record expires `duration_secs` after the time in its entry's ID, or when its producer has
//! `max_size` newer records. Records leave in the order in which they were added. Lookups ignore
//! expired records; the next XADD or active expiry frees them.

use std::ops::RangeInclusive;
use std::sync::Arc;

use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::extended::Token;
use super::producer::Producer;
use super::{Added, StreamId};
use crate::base::Millis;
use crate::types::Defrag;
use crate::types::memory::allocated;
use crate::types::resume::each_part;
use crate::types::sorted::SortedMap;

/// The approximate size of a producer in the two maps that index it, without its name.
const PRODUCER_BYTES: usize = 64;
/// How long active expiry waits after a record has expired. On a busy stream XADD frees the record
/// first, so active expiry seldom has to visit the stream.
const CLEANUP_DELAY_MS: u64 = 1000;

/// How many records a stream keeps, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdmpLimits {
    pub duration_secs: u32,
    /// Records per producer.
    pub max_size: u32,
}

impl IdmpLimits {
    pub const DEFAULT: IdmpLimits = IdmpLimits { duration_secs: 100, max_size: 100 };
    pub const DURATION_SECS: RangeInclusive<u32> = 1..=86_400;
    pub const MAX_SIZE: RangeInclusive<u32> = 1..=10_000;

    fn is_expired(self, entry_ms: u64, now: Millis) -> bool {
        entry_ms.saturating_add(u64::from(self.duration_secs) * 1000) <= now.0
    }
}

type Name = Box<[u8]>;

/// The bytes that a producer takes, with the two copies of its name.
fn footprint(name: &[u8], producer: &Producer) -> usize {
    PRODUCER_BYTES + 2 * allocated(name.len()) + producer.heap_bytes()
}

/// A stream's idempotency limits, records and counters.
#[derive(Clone, Debug)]
pub struct Idempotency {
    limits: IdmpLimits,
    /// Records that were ever added.
    pub added: u64,
    /// Messages that were recognized as duplicates.
    pub duplicates: u64,
    /// Every producer has at least one record. Clones share producers (copy-on-write).
    producers: SortedMap<Name, Arc<Producer>>,
    /// Producers by the time of their oldest record.
    by_age: SortedMap<(u64, Name), ()>,
    records: usize,
    bytes: usize,
    _token: Token,
}

impl Idempotency {
    #[must_use]
    pub fn new(limits: IdmpLimits) -> Idempotency {
        Idempotency {
            limits,
            added: 0,
            duplicates: 0,
            producers: SortedMap::default(),
            by_age: SortedMap::default(),
            records: 0,
            bytes: 0,
            _token: Token::default(),
        }
    }

    #[must_use]
    pub fn limits(&self) -> IdmpLimits {
        self.limits
    }

    /// Sets the limits. If they change, all records are dropped, as in Redis.
    pub fn set_limits(&mut self, limits: IdmpLimits) {
        if limits != self.limits {
            let added = self.added;
            let duplicates = self.duplicates;
            *self = Idempotency { added, duplicates, ..Idempotency::new(limits) };
        }
    }

    /// Whether no record was ever added.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.records == 0 && self.added == 0 && self.duplicates == 0
    }

    /// The ID of the entry created for a message, unless its record has expired.
    #[must_use]
    pub fn find(&self, producer: &[u8], iid: &[u8], now: Millis) -> Option<StreamId> {
        let id = self.producers.get(producer)?.get(iid);
        id.filter(|id| !self.limits.is_expired(id.ms, now))
    }

    /// Records that a message was stored as the entry `id`, replacing any earlier record.
    pub fn record(&mut self, producer: &[u8], iid: &[u8], id: StreamId) {
        let max_size = self.limits.max_size as usize;
        self.added = self.added.saturating_add(1);
        self.edit(producer, |producer| producer.push(iid, id, max_size));
    }

    /// Frees the expired records of at most `max_producers` producers. Returns the number of
    /// records freed.
    pub fn expire(&mut self, now: Millis, max_producers: usize) -> usize {
        let limits = self.limits;
        let before = self.records;
        for _ in 0..max_producers {
            let due = self.by_age.first().filter(|((ms, _), ())| limits.is_expired(*ms, now));
            let Some(name) = due.map(|((_, name), ())| name.clone()) else { break };
            self.edit(&name, |producer| producer.expire(|ms| limits.is_expired(ms, now)));
        }
        before - self.records
    }

    /// When active expiry should next call [`Idempotency::expire`].
    pub(super) fn next_cleanup(&self) -> Millis {
        let delay = u64::from(self.limits.duration_secs) * 1000 + CLEANUP_DELAY_MS;
        self.by_age.first().map_or(Millis::MAX, |((ms, _), ())| Millis(ms.saturating_add(delay)))
    }

    /// Changes a producer, which is created if it is missing and dropped if it becomes empty.
    fn edit(&mut self, name: &[u8], change: impl FnOnce(&mut Producer)) {
        match self.producers.get(name) {
            // Measure first: the copy of a shared producer may have a different capacity.
            Some(producer) => self.bytes -= footprint(name, producer),
            None => drop(self.producers.insert(name.into(), Arc::default())),
        }
        let producer = Arc::make_mut(self.producers.get_mut(name).expect("it was just added"));
        let before = producer.oldest_ms();
        self.records -= producer.len();
        change(producer);
        self.records += producer.len();
        let after = producer.oldest_ms();
        if after.is_some() {
            self.bytes += footprint(name, producer);
        } else {
            self.producers.remove(name);
        }
        if after != before {
            let key = (before.unwrap_or(0), Name::from(name));
            self.by_age.remove(&key);
            if let Some(ms) = after {
                self.by_age.insert((ms, key.1), ());
            }
        }
    }

    /// The numbers of producers and of records that remain at `now`. O(expired records).
    #[must_use]
    pub fn tracked(&self, now: Millis) -> (usize, usize) {
        let is_expired = |ms| self.limits.is_expired(ms, now);
        let mut producers = self.producers.len();
        let mut records = self.records;
        let due = self.by_age.iter().take_while(|((ms, _), ())| is_expired(*ms));
        for producer in due.filter_map(|((_, name), ())| self.producers.get(&**name)) {
            let expired = producer.records().take_while(|(_, id)| is_expired(id.ms)).count();
            records -= expired;
            producers -= usize::from(expired == producer.len());
        }
        (producers, records)
    }

    /// Producers in the order of their names, including expired ones that are not yet freed.
    pub fn producers(&self) -> impl Iterator<Item = (&[u8], &Producer)> {
        self.producers.iter().map(|(name, producer)| (&**name, &**producer))
    }

    #[must_use]
    pub fn producers_len(&self) -> usize {
        self.producers.len()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        size_of::<Idempotency>() + self.bytes
    }

    /// A step of defragmentation.
    pub(super) fn defragment(self: &mut Box<Self>, cursor: u64, defrag: &mut Defrag) -> u64 {
        if cursor == 0 {
            defrag.boxed(self);
        }
        let offer = |producer: &mut Arc<Producer>, _, defrag: &mut Defrag| {
            defrag.arc(producer).into_iter().for_each(|it| it.defragment(defrag));
            0
        };
        let name = |name: &mut Name, defrag: &mut Defrag| defrag.boxed_slice(name);
        let aged = |key: &mut (u64, Name), defrag: &mut Defrag| name(&mut key.1, defrag);
        each_part(cursor, 48, 2, defrag, |part, cursor, defrag| match part {
            0 => self.producers.defragment_with((cursor, 0), defrag, name, offer),
            _ => self.by_age.defragment_with((cursor, 0), defrag, aged, |(), _, _| 0),
        })
    }

    /// Asserts that the indexes and totals agree with the records.
    pub(super) fn check(&self) {
        let mut records = 0;
        let mut bytes = 0;
        for (name, producer) in self.producers.iter() {
            let oldest = producer.oldest_ms().expect("a producer has a record");
            assert!(self.by_age.get(&(oldest, name.clone())).is_some());
            assert!(producer.len() <= self.limits.max_size as usize);
            producer.check();
            records += producer.len();
            bytes += footprint(name, producer);
        }
        assert_eq!((records, bytes), (self.records, self.bytes));
        assert_eq!(self.by_age.len(), self.producers.len());
    }
}

/// The idempotent ID that IDMPAUTO derives from an entry's fields, in any order. It equals the one
/// that Redis derives on little-endian machines, so records that Redis made stay effective.
#[must_use]
pub fn content_id(fields: Added<'_>) -> [u8; 16] {
    let mut low = 0_u64;
    let mut high = 0_u64;
    let mut xor = 0_u128;
    for (name, value) in fields {
        let hash = hash_parts([name, &(name.len() as u64).to_le_bytes(), value]);
        low = low.wrapping_add(hash as u64);
        high = high.wrapping_add((hash >> 64) as u64);
        xor ^= hash;
    }
    low ^= ((xor >> 64) as u64).rotate_left(1);
    high ^= (xor as u64).rotate_left(1);
    (u128::from(high) << 64 | u128::from(low)).to_le_bytes()
}

/// XXH3-128 of the concatenated parts. Short input is hashed in one call, because the streaming
/// hasher is slow to set up.
fn hash_parts(parts: [&[u8]; 3]) -> u128 {
    if parts.iter().map(|part| part.len()).sum::<usize>() <= 256 {
        return xxh3_128(&parts.concat());
    }
    let mut state = Xxh3::new();
    parts.iter().for_each(|part| state.update(part));
    state.digest128()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_expire_exactly_at_the_duration_and_free_their_memory() {
        let mut records = Idempotency::new(IdmpLimits { duration_secs: 2, max_size: 2 });
        let empty = records.heap_bytes();
        records.record(b"p", b"a", StreamId::new(1000, 0));
        records.record(b"p", b"b", StreamId::new(1500, 0));
        records.record(b"q", b"a", StreamId::new(1000, 1));
        assert_eq!(records.find(b"p", b"a", Millis(2999)), Some(StreamId::new(1000, 0)));
        assert_eq!(records.find(b"p", b"a", Millis(3000)), None);
        assert_eq!(records.tracked(Millis(2999)), (2, 3));
        assert_eq!(records.tracked(Millis(3000)), (1, 1));
        records.record(b"p", b"a", StreamId::new(3000, 0));
        records.check();
        assert_eq!(records.tracked(Millis(3000)), (1, 2));
        records.expire(Millis(5000), 1);
        assert_eq!(records.producers_len(), 1);
        records.expire(Millis(5000), 1);
        records.check();
        assert_eq!((records.heap_bytes(), records.added), (empty, 4));
    }
}
