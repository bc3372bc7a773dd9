//! A stored element of a collection: an integer or a byte string.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use crate::base::number::parse_i64;
use crate::base::{KeyHasher, same_bytes};

/// A stored field, member or value. An `Int` stands for its decimal text.
#[derive(Clone, Copy, Debug)]
pub enum ValueRef<'a> {
    Int(i64),
    Bytes(&'a [u8]),
}

impl<'a> ValueRef<'a> {
    /// The packed representation of `text`: an integer if `text` is a canonical decimal integer.
    #[inline]
    #[must_use]
    pub fn of(text: &'a [u8]) -> ValueRef<'a> {
        parse_i64(text).map_or(ValueRef::Bytes(text), ValueRef::Int)
    }

    /// The text, printed into `buffer` if it is stored as an integer.
    #[inline]
    #[must_use]
    pub fn text<'b>(&self, buffer: &'b mut itoa::Buffer) -> &'b [u8]
    where
        'a: 'b,
    {
        match *self {
            ValueRef::Int(value) => buffer.format(value).as_bytes(),
            ValueRef::Bytes(bytes) => bytes,
        }
    }

    /// Length of the text in bytes.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        match *self {
            ValueRef::Int(value) => {
                let digits = value.unsigned_abs().max(1).ilog10() as usize + 1;
                digits + usize::from(value < 0)
            }
            ValueRef::Bytes(bytes) => bytes.len(),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(self, ValueRef::Bytes([]))
    }

    #[must_use]
    pub fn to_vec(&self) -> Vec<u8> {
        self.text(&mut itoa::Buffer::new()).to_vec()
    }

    /// Whether the value has exactly this text.
    #[inline]
    #[must_use]
    pub fn is(&self, text: &[u8]) -> bool {
        match *self {
            ValueRef::Int(value) => parse_i64(text) == Some(value),
            ValueRef::Bytes(bytes) => bytes == text,
        }
    }

    /// The value as a number, if its text is the canonical form of one.
    #[inline]
    #[must_use]
    pub fn as_i64(&self) -> Option<i64> {
        match *self {
            ValueRef::Int(value) => Some(value),
            ValueRef::Bytes(bytes) => parse_i64(bytes),
        }
    }
}

/// Whether two of the values have the same text.
pub fn has_duplicates<'a>(
    values: impl Iterator<Item = ValueRef<'a>> + Clone,
    hasher: &KeyHasher,
) -> bool {
    let mut digits = itoa::Buffer::new();
    let mut hashes: SmallVec<u64, 64> =
        values.clone().map(|value| hasher.hash(value.text(&mut digits))).collect();
    hashes.sort_unstable();
    // The texts need to be compared only if two hashes are equal.
    hashes.array_windows().any(|[one, next]| one == next)
        && values.map(|value| value.to_vec()).collect::<BTreeSet<_>>().len() < hashes.len()
}

/// A search value, parsed once for comparison with many elements.
#[derive(Clone, Copy, Debug)]
pub struct Needle<'a> {
    text: &'a [u8],
    number: Option<i64>,
}

impl<'a> Needle<'a> {
    #[inline]
    #[must_use]
    pub fn new(text: &'a [u8]) -> Needle<'a> {
        Needle { text, number: parse_i64(text) }
    }

    /// Whether `value` has exactly this text.
    #[inline]
    #[must_use]
    pub fn is(&self, value: ValueRef<'_>) -> bool {
        match value {
            ValueRef::Int(number) => self.number == Some(number),
            ValueRef::Bytes(bytes) => same_bytes(self.text, bytes),
        }
    }

    /// The value's packed representation.
    #[inline]
    #[must_use]
    pub fn value(&self) -> ValueRef<'a> {
        self.number.map_or(ValueRef::Bytes(self.text), ValueRef::Int)
    }
}
