//! The sampled keys of all simulated caches, in one hash table with linear probing.

use super::CACHES;
use crate::keyspace::adaptive::Stamp;

/// The bits of [`Record::packed`] above the stamp: one for each cache, then the database.
const DB_SHIFT: u32 = Stamp::BITS + CACHES as u32;

/// A sampled key. A record that no cache holds is a free position of the table.
#[derive(Clone, Copy, Default)]
pub(super) struct Record {
    /// 24 bits of the key's hash, above its rank.
    pub tag: u32,
    pub bytes: u32,
    /// The expiry time as a `short_time`, or zero for a key that does not expire.
    pub expiry: u32,
    packed: u32,
}

impl Record {
    /// A record that all caches hold.
    pub(super) fn new(tag: u32, db: u8, stamp: Stamp, bytes: u32, expiry: u32) -> Record {
        let packed = u32::from(db) << DB_SHIFT | ((1 << CACHES) - 1) << Stamp::BITS | stamp.bits();
        Record { tag, bytes, expiry, packed }
    }

    pub(super) fn stamp(self) -> Stamp {
        Stamp::of(self.packed)
    }

    pub(super) fn with_stamp(self, stamp: Stamp) -> Record {
        Record { packed: self.packed ^ self.stamp().bits() | stamp.bits(), ..self }
    }

    /// Whether the key is in database `db`. Database numbers are compared modulo 64.
    pub(super) fn is_of(self, db: u8) -> bool {
        (self.packed ^ u32::from(db) << DB_SHIFT) >> DB_SHIFT == 0
    }

    pub(super) fn is_in(self, cache: usize) -> bool {
        self.packed >> Stamp::BITS >> cache & 1 == 1
    }

    pub(super) fn without(self, cache: usize) -> Record {
        Record { packed: self.packed & !(1 << Stamp::BITS << cache), ..self }
    }

    pub(super) fn is_free(self) -> bool {
        (self.packed >> Stamp::BITS).is_multiple_of(1 << CACHES)
    }
}

/// The table, with the bytes in each cache. Once allocated, it always has a free position, so
/// probing terminates.
#[derive(Default)]
pub(super) struct Records {
    positions: Box<[Record]>,
    len: usize,
    used: [u64; CACHES],
}

impl Records {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn positions(&self) -> &[Record] {
        &self.positions
    }

    pub(super) fn used(&self, cache: usize) -> u64 {
        self.used[cache]
    }

    pub(super) fn is_full(&self) -> bool {
        self.len >= self.positions.len() * 4 / 5
    }

    fn home(&self, tag: u32) -> usize {
        (tag as usize * self.positions.len()) >> 32
    }

    pub(super) fn after(&self, at: usize) -> usize {
        if at + 1 < self.positions.len() { at + 1 } else { 0 }
    }

    /// The position of a key, or the free one that it would take.
    fn probe(&self, tag: u32) -> usize {
        let mut at = self.home(tag);
        while self.positions.get(at).is_some_and(|it| it.tag != tag && !it.is_free()) {
            at = self.after(at);
        }
        at
    }

    pub(super) fn get(&self, tag: u32) -> Option<Record> {
        self.positions.get(self.probe(tag)).copied().filter(|it| !it.is_free())
    }

    pub(super) fn remove(&mut self, tag: u32) {
        self.put(Record { tag, ..Record::default() });
    }

    /// Replaces the record with this tag. A full table ignores a new key.
    pub(super) fn put(&mut self, new: Record) {
        let at = self.probe(new.tag);
        let Some(&old) = self.positions.get(at) else { return };
        if old.is_free() && (new.is_free() || self.is_full()) {
            return;
        }
        for (cache, used) in self.used.iter_mut().enumerate() {
            let bytes = |it: Record| u64::from(it.is_in(cache)) * u64::from(it.bytes);
            *used = *used + bytes(new) - bytes(old);
        }
        self.len = self.len + usize::from(old.is_free()) - usize::from(new.is_free());
        self.positions[at] = new;
        if new.is_free() {
            self.close_gap(at);
        }
    }

    /// Backward-shift deletion: moves up the records whose probe sequence passes a freed position.
    fn close_gap(&mut self, mut gap: usize) {
        let mut at = self.after(gap);
        while !self.positions[at].is_free() {
            if at.wrapping_sub(self.home(self.positions[at].tag)) >= at.wrapping_sub(gap) {
                self.positions.swap(gap, at);
                gap = at;
            }
            at = self.after(at);
        }
    }

    /// Moves the records that `keep` accepts to a table with `size` positions.
    pub(super) fn rebuild(&mut self, size: usize, keep: impl Fn(&Record) -> bool) {
        let positions = vec![Record::default(); size].into();
        let old = std::mem::replace(self, Records { positions, ..Records::default() });
        old.positions.iter().filter(|it| !it.is_free() && keep(it)).for_each(|it| self.put(*it));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::base::Rng;

    #[test]
    fn table_equals_a_map_of_bounded_size() {
        let mut rng = Rng::from_seed(1);
        let mut records = Records::default();
        let tags: Vec<u32> = (0..30).map(|_| rng.next_u64() as u32).collect();
        let mut model = BTreeMap::new();
        records.rebuild(20, |_| true);
        for bytes in 0..2000 {
            let tag = tags[rng.index(tags.len())];
            if rng.chance(0.4) {
                records.remove(tag);
                model.remove(&tag);
            } else {
                records.put(Record::new(tag, 0, Stamp::of(0), bytes, 0).without(0));
                if model.len() < 16 || model.contains_key(&tag) {
                    model.insert(tag, bytes);
                }
            }
            for tag in &tags {
                assert_eq!(records.get(*tag).map(|it| it.bytes), model.get(tag).copied());
            }
            let sum = model.values().sum::<u32>().into();
            assert_eq!((records.len(), records.used(0), records.used(1)), (model.len(), 0, sum));
        }
    }
}
