//! Field expiry in a big hash: one table for the fields with an expiry, one for the others, and an
//! index by time.
//!
//! An expiring field costs 6 bytes in front of its value and 12 in the index, which refers to the
//! field by its hash and not by its name. Setting the first expiry in a big hash moves only that
//! field; the existing table keeps the others.
//!
//! Removing a field takes a few cache misses. Fields that expire together are therefore first
//! hidden, which only requires counting them, and then removed a few at a time.

use smallvec::SmallVec;

use crate::base::{Millis, Rng};
use crate::types::Defrag;
use crate::types::resume::each_part;
use crate::types::sorted::SortedMap;
use crate::types::table::Table;

const TIME_BYTES: usize = 6;
/// The latest time that fits in [`TIME_BYTES`].
const TIME_MAX: Millis = Millis((1 << (8 * TIME_BYTES)) - 1);
/// The number of low bits of a field's scan position that the index omits.
const OMITTED_BITS: u32 = Table::POSITION_BITS - u32::BITS;
/// The approximate size of an index key, including its share of the free space in its chunk.
const INDEX_KEY_BYTES: usize = 18;
/// The most heap bytes of a [tiny](Timed::is_tiny) hash. Its fields then fit a wide pack.
const TINY_BYTES: usize = 3584;

/// A key of the index: a time (48 bits), the high bits of a field's scan position (32), and a
/// serial number (16) that distinguishes fields for which both are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct IndexKey([u32; 3]);

impl IndexKey {
    fn new(at: Millis, position: u32, serial: u16) -> IndexKey {
        let bits = u128::from(at.0) << 48 | u128::from(position) << 16 | u128::from(serial);
        IndexKey([64, 32, 0].map(|shift| (bits >> shift) as u32))
    }

    fn time(self) -> Millis {
        Millis(u64::from(self.0[0]) << 16 | u64::from(self.0[1] >> 16))
    }

    fn position(self) -> u32 {
        self.0[1] << 16 | self.0[2] >> 16
    }

    fn serial(self) -> u16 {
        self.0[2] as u16
    }
}

/// Splits a value of [`Timed::expiring`] into the time and the field's value.
#[inline]
pub(super) fn split(stored: &[u8]) -> (Millis, &[u8]) {
    let (time, value) = stored.split_at(TIME_BYTES);
    let mut bytes = [0; 8];
    bytes[..TIME_BYTES].copy_from_slice(time);
    (Millis(u64::from_le_bytes(bytes)), value)
}

/// The inverse of [`split`].
fn join(at: Millis, value: &[u8]) -> SmallVec<u8, 128> {
    let mut stored = SmallVec::with_capacity(TIME_BYTES + value.len());
    stored.extend_from_slice_copy(&at.0.to_le_bytes()[..TIME_BYTES]);
    stored.extend_from_slice_copy(value);
    stored
}

/// A big hash with expiring fields.
///
/// # Invariants (asserted by [`Timed::check`])
/// - No field is in both tables. The tables have the same hasher, so they share scan positions.
/// - `index` has one key for each field of `expiring`. Keys that differ only in their serial
///   numbers are numbered from 0 without gaps.
/// - `hidden` counts the fields that have expired by `horizon`.
#[derive(Clone)]
pub(super) struct Timed {
    pub lasting: Table,
    /// Each value is prefixed with its field's expiry time.
    pub expiring: Table,
    index: SortedMap<IndexKey, ()>,
    pub horizon: Millis,
    hidden: usize,
}

impl Timed {
    /// Wraps a table in which no field expires yet.
    pub fn new(lasting: Table) -> Timed {
        let expiring = Table::new(lasting.hasher().clone(), 0, 0);
        Timed { lasting, expiring, index: SortedMap::default(), horizon: Millis(0), hidden: 0 }
    }

    /// The number of fields that are not hidden.
    pub fn len(&self) -> usize {
        self.lasting.len() + self.expiring.len() - self.hidden
    }

    /// The number of hidden fields.
    pub fn hidden(&self) -> usize {
        self.hidden
    }

    pub fn heap_bytes(&self) -> usize {
        self.lasting.heap_bytes() + self.expiring.heap_bytes() + self.index.len() * INDEX_KEY_BYTES
    }

    /// Whether the hash has shrunk so far that a listpack should replace it.
    pub fn is_tiny(&self) -> bool {
        self.hidden == 0
            && self.lasting.is_tiny()
            && self.expiring.is_tiny()
            && self.heap_bytes() <= TINY_BYTES
    }

    /// A step of defragmentation: the two tables, then the index.
    pub fn defragment(&mut self, cursor: u64, defrag: &mut Defrag) -> u64 {
        each_part(cursor, 60, 3, defrag, |part, cursor, defrag| match part {
            0 => self.lasting.defragment(cursor, defrag),
            1 => self.expiring.defragment(cursor, defrag),
            _ => self.index.defragment(cursor, defrag),
        })
    }

    /// The earliest expiry time, even if its field is hidden.
    pub fn first(&self) -> Millis {
        self.index.first().map_or(Millis::MAX, |(key, ())| key.time())
    }

    /// The time and value in a stored value of `expiring`, unless its field is hidden.
    #[inline]
    fn visible<'a>(&self, stored: &'a [u8]) -> Option<(Millis, &'a [u8])> {
        Some(split(stored)).filter(|(at, _)| !at.is_over(self.horizon))
    }

    /// A field's value and expiry, unless the field is hidden.
    #[inline]
    pub fn get(&self, field: &[u8]) -> Option<(&[u8], Option<Millis>)> {
        match self.expiring.get(field) {
            Some(stored) => self.visible(stored).map(|(at, value)| (value, Some(at))),
            None => self.lasting.get(field).map(|value| (value, None)),
        }
    }

    pub fn hides(&self, field: &[u8]) -> bool {
        self.hidden > 0 && self.expiring.get(field).is_some_and(|it| self.visible(it).is_none())
    }

    /// Hides exactly the fields that have expired by `now`.
    fn hide(&mut self, now: Millis) {
        let now = now.min(TIME_MAX);
        if now < self.horizon {
            self.horizon = Millis(0);
            self.hidden = 0;
        }
        self.hidden += self.count_expired(now);
        self.horizon = now;
    }

    /// The number of fields that have expired by `now`, and are not hidden.
    pub fn count_expired(&self, now: Millis) -> usize {
        let [from, to] = [self.horizon, now.min(TIME_MAX)].map(|at| IndexKey::new(at, 0, 0));
        self.index.count(&from, &to)
    }

    /// The part of a field's scan position that the index stores.
    fn position(&self, field: &[u8]) -> u32 {
        (self.expiring.position(field) >> OMITTED_BITS) as u32
    }

    fn add_to_index(&mut self, field: &[u8], at: Millis) {
        let position = self.position(field);
        let mut keys = (0..=u16::MAX).map(|serial| IndexKey::new(at, position, serial));
        let added = keys.any(|key| self.index.insert(key, ()).is_none());
        assert!(added, "a seeded hash does not collide this often");
        self.hidden += usize::from(at.is_over(self.horizon));
    }

    fn remove_from_index(&mut self, field: &[u8], at: Millis) {
        let position = self.position(field);
        let highest = IndexKey::new(at, position, u16::MAX);
        let (&last, ()) = self.index.last_up_to(&highest).expect("the field is indexed");
        self.index.remove(&last);
        self.hidden -= usize::from(at.is_over(self.horizon));
    }

    /// The name of the field that an index key stands for.
    fn field_of(&self, key: IndexKey) -> Vec<u8> {
        let mut cursor = u64::from(key.position()) << OMITTED_BITS;
        let mut matches = 0;
        let mut name = None;
        loop {
            cursor = self.expiring.scan_buckets(cursor, 1, |field, stored| {
                if split(stored).0 == key.time() && self.position(field) == key.position() {
                    if matches == key.serial() {
                        name = Some(field.to_vec());
                    }
                    matches += 1;
                }
            });
            if name.is_some() || cursor == 0 {
                return name.expect("an index key has a field");
            }
        }
    }

    /// Sets a field's value and expiry. Returns true if the field is new or was hidden.
    pub fn put(&mut self, field: &[u8], value: &[u8], at: Option<Millis>) -> bool {
        let old = self.expiring.get(field).map(|stored| split(stored).0);
        let is_new = match at {
            Some(at) => {
                self.expiring.insert(field, &join(at, value)) && !self.lasting.remove(field)
            }
            None => self.lasting.insert(field, value) && !self.expiring.remove(field),
        };
        self.reindex(field, old, at);
        is_new || old.is_some_and(|old| old.is_over(self.horizon))
    }

    fn reindex(&mut self, field: &[u8], old: Option<Millis>, new: Option<Millis>) {
        if old != new {
            old.into_iter().for_each(|old| self.remove_from_index(field, old));
            new.into_iter().for_each(|new| self.add_to_index(field, new));
        }
    }

    /// Sets or clears a field's expiry. Returns whether the field exists and is not hidden.
    pub fn set_expiry(&mut self, field: &[u8], at: Option<Millis>) -> bool {
        let Some((value, old)) = self.get(field) else { return false };
        if old != at {
            let stored = join(at.unwrap_or_default(), value);
            match at {
                Some(_) => self.expiring.insert(field, &stored) && self.lasting.remove(field),
                None => self.lasting.insert(field, split(&stored).1) && self.expiring.remove(field),
            };
            self.reindex(field, old, at);
        }
        true
    }

    /// Removes a field, even a hidden one. Returns whether it existed.
    pub fn remove(&mut self, field: &[u8]) -> bool {
        let Some(stored) = self.expiring.get(field) else { return self.lasting.remove(field) };
        self.remove_from_index(field, split(stored).0);
        self.expiring.remove(field)
    }

    /// Hides the fields that have expired by `now`, and removes up to `max` of them. If more than
    /// `max` have expired and no other field is left, it removes none: the caller drops the hash.
    pub fn expire(&mut self, now: Millis, max: usize, gone: &mut dyn FnMut(&[u8])) {
        self.hide(now);
        if self.len() == 0 && self.hidden > max {
            return;
        }
        for _ in 0..max.min(self.hidden) {
            let (&key, ()) = self.index.first().expect("a hidden field is indexed");
            let field = self.field_of(key);
            self.remove(&field);
            gone(&field);
        }
    }

    /// The expiring fields that are not hidden, in order of time.
    pub fn by_time(&self) -> impl Iterator<Item = (Vec<u8>, Millis)> {
        let keys = self.index.range(&IndexKey::new(self.horizon, 0, 0), &IndexKey([u32::MAX; 3]));
        keys.map(|(&key, ())| (self.field_of(key), key.time()))
    }

    /// Scans the larger table as [`Table::scan`] does, and the same positions of the other one. A
    /// field keeps its position when it moves between the tables, so the scan does not miss it.
    pub fn scan(&self, cursor: u64, count: usize, mut emit: impl FnMut(&[u8], &[u8])) -> u64 {
        let mut tables = [(&self.lasting, false), (&self.expiring, true)];
        tables.sort_by_key(|(table, _)| table.len());
        let [(smaller, smaller_expires), (larger, larger_expires)] = tables;
        let mut emit = |field: &[u8], stored: &[u8], expires: bool| match expires {
            true => self.visible(stored).into_iter().for_each(|(_, value)| emit(field, value)),
            false => emit(field, stored),
        };
        let next = larger.scan(cursor, count, |field, stored| emit(field, stored, larger_expires));
        let positions = cursor..if next == 0 { 1 << Table::POSITION_BITS } else { next };
        let mut position = cursor;
        loop {
            position = smaller.scan_buckets(position, 1, |field, stored| {
                if positions.contains(&smaller.position(field)) {
                    emit(field, stored, smaller_expires);
                }
            });
            if position == 0 || position >= positions.end {
                return next;
            }
        }
    }

    /// A random field with its value. `None` if the draw hit a hidden field.
    pub fn random(&self, rng: &mut Rng) -> Option<(&[u8], &[u8])> {
        if rng.index(self.lasting.len() + self.expiring.len()) < self.lasting.len() {
            return self.lasting.random(rng);
        }
        let (field, stored) = self.expiring.random(rng)?;
        Some((field, self.visible(stored)?.1))
    }

    /// Emits `count` distinct random fields, or all if there are fewer. No field may be hidden.
    pub fn sample(&self, count: usize, rng: &mut Rng, mut emit: impl FnMut(&[u8], &[u8])) {
        let all = self.len();
        let mut lasting = 0;
        let count = count.min(all);
        // Drawing without replacement decides how many fields each table contributes.
        for drawn in 0..count {
            lasting += usize::from(rng.index(all - drawn) < self.lasting.len() - lasting);
        }
        self.lasting.sample(lasting, rng, &mut emit);
        self.expiring.sample(count - lasting, rng, |field, stored| emit(field, split(stored).1));
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        self.lasting.check();
        self.expiring.check();
        self.index.check();
        assert!(self.expiring.iter().all(|(field, _)| self.lasting.get(field).is_none()));
        let mut indexed: Vec<_> = self.index.iter().map(|(&key, ())| self.field_of(key)).collect();
        indexed.sort_unstable();
        indexed.dedup();
        assert_eq!([indexed.len(), self.index.len()], [self.expiring.len(); 2]);
        let hidden = self.index.iter().filter(|(key, ())| key.time().is_over(self.horizon));
        assert_eq!(self.hidden, hidden.count());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::base::KeyHasher;

    #[test]
    fn fields_with_the_same_time_and_position_are_distinguished() {
        let hasher = KeyHasher::seeded(&mut Rng::from_seed(1));
        let mut timed = Timed::new(Table::new(hasher, 0, 0));
        let mut seen = BTreeMap::new();
        let mut names = (0_u32..).map(|number| number.to_string().into_bytes());
        let twins = names.find_map(|name| {
            let other = seen.insert(timed.position(&name), name.clone())?;
            Some([other, name])
        });
        let twins = twins.expect("32 bits collide");
        timed.put(b"lasting", b"value", None);
        for [removed, left] in [[0, 1], [1, 0]] {
            twins.iter().for_each(|name| assert!(timed.put(name, b"value", Some(Millis(5)))));
            timed.check();
            assert!(timed.remove(&twins[removed]));
            let mut gone = Vec::new();
            timed.expire(Millis(6), 9, &mut |field| gone.push(field.to_vec()));
            assert_eq!((&gone[..], timed.len()), (&twins[left..=left], 1));
            timed.hide(Millis(0));
        }
    }
}
