//! Field expiry in a packed hash.
//!
//! The listpack has one more entry before its fields and values, so its number of entries is odd.
//! That entry holds the expiry times, and exists only while a field has one:
//!
//! ```text
//! earliest time (6 bytes LE) | width (1 byte) | for each field, an offset (`width` bytes LE)
//! offset = time - earliest time + 1, or 0 if the field does not expire
//! ```
//!
//! Times that are less than four hours apart take at most three bytes each.

use smallvec::SmallVec;

use super::iter::Pairs;
use crate::base::Millis;
use crate::types::packed::Pack;
use crate::types::packed::listpack::{self, Listpack};
use crate::types::{Needle, ValueRef};

const TIME_BYTES: usize = 6;
const HEADER: usize = TIME_BYTES + 1;

/// The bytes of the listpack entry that holds the expiry times.
type Encoded = SmallVec<u8, 256>;

/// A view of the entry that holds a packed hash's expiry times.
#[derive(Clone, Copy)]
pub(super) struct Times<'a> {
    bytes: &'a [u8],
    /// The listpack offset of the first field.
    end: usize,
}

impl<'a> Times<'a> {
    /// The times of a packed hash, if any of its fields expires.
    #[inline]
    pub fn of(list: Listpack<'a>) -> Option<Times<'a>> {
        if list.len().is_multiple_of(2) {
            return None;
        }
        match list.entry(list.start())? {
            (ValueRef::Bytes(bytes), end) => Some(Times { bytes, end }),
            (ValueRef::Int(_), _) => unreachable!("the times are stored as a string"),
        }
    }

    /// The earliest time.
    #[inline]
    pub fn first(self) -> Millis {
        Millis(read(&self.bytes[..TIME_BYTES]))
    }

    fn width(self) -> usize {
        usize::from(self.bytes[TIME_BYTES])
    }

    /// The bytes of the offset of field number `index`.
    fn span(self, index: usize) -> std::ops::Range<usize> {
        HEADER + index * self.width()..HEADER + (index + 1) * self.width()
    }

    /// The time of field number `index`.
    pub fn get(self, index: usize) -> Option<Millis> {
        let offset = read(&self.bytes[self.span(index)]);
        offset.checked_sub(1).map(|after| self.first() + Millis(after))
    }

    /// The time of each field.
    pub fn iter(self) -> impl Iterator<Item = Option<Millis>> + Clone {
        (0..(self.bytes.len() - HEADER) / self.width()).map(move |index| self.get(index))
    }

    /// A copy with another time for field number `index`. `None` if no field expires then.
    fn with(self, index: usize, at: Option<Millis>) -> Option<Encoded> {
        let first = self.first();
        let offset = at.map_or(Some(0), |at| at.0.checked_sub(first.0).map(|after| after + 1));
        match offset.filter(|&offset| width_of(offset) <= self.width()) {
            // The earliest time and the width stay valid, so only one offset changes.
            Some(offset) if self.get(index) != Some(first) => {
                let mut bytes = Encoded::from(self.bytes);
                bytes[self.span(index)].copy_from_slice(&offset.to_le_bytes()[..self.width()]);
                Some(bytes)
            }
            _ => encode(
                self.iter().enumerate().map(|(nth, old)| if nth == index { at } else { old }),
            ),
        }
    }

    /// Asserts that there is one time for each of `fields` fields, and that the earliest is exact.
    pub fn check(self, fields: usize) {
        assert_eq!(self.bytes.len(), HEADER + fields * self.width());
        assert_eq!(self.iter().flatten().min(), Some(self.first()));
    }
}

#[inline]
fn read(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, &byte| number << 8 | u64::from(byte))
}

/// The number of bytes that an offset needs.
fn width_of(offset: u64) -> usize {
    (offset | 1).ilog2() as usize / 8 + 1
}

/// Encodes the time of each field. `None` if no field expires.
fn encode(times: impl Iterator<Item = Option<Millis>>) -> Option<Encoded> {
    let times: SmallVec<Option<Millis>, 32> = times.collect();
    let (first, last) = (times.iter().flatten().min()?.0, times.iter().flatten().max()?.0);
    let width = width_of(last - first + 1);
    let mut bytes = Encoded::from_elem(0, HEADER + times.len() * width);
    bytes[..TIME_BYTES].copy_from_slice(&first.to_le_bytes()[..TIME_BYTES]);
    bytes[TIME_BYTES] = width as u8;
    for (place, at) in bytes[HEADER..].chunks_exact_mut(width).zip(&times) {
        let offset = at.map_or(0, |at| at.0 - first + 1);
        place.iter_mut().zip(offset.to_le_bytes()).for_each(|(place, byte)| *place = byte);
    }
    Some(bytes)
}

/// Adds, replaces or removes the listpack entry that holds the expiry times.
fn store(pack: &mut Pack, times: Option<Encoded>) {
    let list = Listpack::of(pack);
    let at = list.start();
    match (Times::of(list).is_some(), times) {
        (true, Some(times)) => listpack::replace(pack, at, ValueRef::Bytes(&times)),
        (true, None) => _ = listpack::remove(pack, at, 1),
        (false, Some(times)) => listpack::insert(pack, at, &[ValueRef::Bytes(&times)]),
        (false, None) => {}
    }
}

/// The offset of the first field.
#[inline]
fn start(list: Listpack<'_>) -> usize {
    Times::of(list).map_or(list.start(), |times| times.end)
}

/// The fields with their values.
#[inline]
pub(super) fn pairs(list: Listpack<'_>) -> Pairs<'_> {
    Pairs(list.iter_between(start(list), list.end()))
}

/// The offset of the field's value.
#[inline]
pub(super) fn find(list: Listpack<'_>, field: &[u8]) -> Option<usize> {
    let at = list.find(start(list), 1, &Needle::new(field))?;
    Some(list.entry(at)?.1)
}

/// The field's number, counted from 0.
pub(super) fn index_of(list: Listpack<'_>, field: &[u8]) -> Option<usize> {
    let needle = Needle::new(field);
    pairs(list).position(|(name, _)| needle.is(name))
}

/// Adds a new field without an expiry.
#[inline]
pub(super) fn push(pack: &mut Pack, field: &[u8], value: &[u8]) {
    listpack::push(pack, &[field, value].map(ValueRef::of));
    if let Some(times) = Times::of(Listpack::of(pack)) {
        let mut bytes = Encoded::from(times.bytes);
        bytes.resize(bytes.len() + times.width(), 0);
        store(pack, Some(bytes));
    }
}

/// Sets or clears a field's expiry. Returns whether the field exists.
pub(super) fn set_expiry(pack: &mut Pack, field: &[u8], at: Option<Millis>) -> bool {
    let list = Listpack::of(pack);
    let Some(index) = index_of(list, field) else { return false };
    let times = match Times::of(list) {
        Some(times) if times.get(index) == at => return true,
        Some(times) => times.with(index, at),
        None => encode((0..list.len() / 2).map(|nth| at.filter(|_| nth == index))),
    };
    store(pack, times);
    true
}

/// Removes a field. Returns whether it existed.
pub(super) fn remove(pack: &mut Pack, field: &[u8]) -> bool {
    let list = Listpack::of(pack);
    let Some(at) = list.find(start(list), 1, &Needle::new(field)) else { return false };
    let times = Times::of(list).map(|times| {
        let index = list.iter_between(times.end, at).count() / 2;
        encode(times.iter().take(index).chain(times.iter().skip(index + 1)))
    });
    listpack::remove(pack, at, 2);
    if let Some(times) = times {
        store(pack, times);
    }
    true
}

/// The fields with their values and times.
pub(super) fn entries(list: Listpack<'_>) -> impl Iterator<Item = super::Field<'_>> {
    let times = Times::of(list);
    let time = move |index| times.and_then(|times| times.get(index));
    pairs(list).enumerate().map(move |(index, (name, value))| (name, value, time(index)))
}

/// Removes all fields that have expired by `now`, and reports them in order of time.
pub(super) fn expire(pack: &mut Pack, now: Millis, gone: &mut dyn FnMut(&[u8])) {
    let list = Listpack::of(pack);
    let Some(times) = Times::of(list).filter(|times| times.first().is_over(now)) else { return };
    // The time and the listpack offset of each expired field.
    let mut expired: SmallVec<(Millis, usize), 8> = SmallVec::new();
    let mut fields = pairs(list);
    for time in times.iter() {
        expired.extend(time.filter(|time| time.is_over(now)).map(|time| (time, fields.0.at())));
        fields.next();
    }
    expired.sort_unstable();
    for &(_, at) in &expired {
        let (name, _) = list.entry(at).expect("the offset is that of a field");
        gone(name.text(&mut itoa::Buffer::new()));
    }
    let times = encode(times.iter().filter(|time| !time.is_some_and(|time| time.is_over(now))));
    // Removing from the back keeps the other offsets valid.
    expired.sort_unstable_by_key(|&(_, at)| at);
    for &(_, at) in expired.iter().rev() {
        listpack::remove(pack, at, 2);
    }
    store(pack, times);
}
