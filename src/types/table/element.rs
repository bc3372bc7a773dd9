//! The encoding of an element in a segment's arena.
//!
//! ```text
//! element = link (2 bytes LE) | key length | value length | key | value
//! length  = 1 byte below 128, else 2: 0x80 | high 6 bits, low 8 bits
//! ```
//!
//! A length byte of [`OUTSIDE`] means that the key or value is stored in `OutOfLine`, at the slot
//! number in the two bytes that follow. Higher length bytes are reserved for future extensions.

use crate::base::copy_bytes;

const OUTSIDE: u8 = 0xc0;
const LINK: usize = 2;

/// A decoded view of an element in the arena.
pub(super) struct Element<'a> {
    pub next: u16,
    pub size: usize,
    pub key: Part<'a>,
    pub value: Part<'a>,
}

/// A key or a value.
#[derive(Clone, Copy)]
pub(super) enum Part<'a> {
    Here(&'a [u8]),
    Outside(u16),
}

impl Part<'_> {
    /// The part's size in the arena.
    pub fn size(self) -> usize {
        match self {
            Part::Here(bytes) if bytes.len() < 0x80 => 1 + bytes.len(),
            Part::Here(bytes) => 2 + bytes.len(),
            Part::Outside(_) => 3,
        }
    }

    fn push_length(self, arena: &mut Vec<u8>) {
        match self {
            Part::Here(bytes) => match bytes.len() {
                len @ 0..0x80 => arena.push(len as u8),
                len => arena.extend_from_slice(&[0x80 | (len >> 8) as u8, len as u8]),
            },
            Part::Outside(slot) => {
                arena.push(OUTSIDE);
                arena.extend_from_slice(&slot.to_le_bytes());
            }
        }
    }
}

/// An element's size in the arena.
pub(super) fn size(key: Part<'_>, value: Part<'_>) -> usize {
    LINK + key.size() + value.size()
}

/// Appends an element's lengths and bytes. The caller has written its link.
pub(super) fn push(arena: &mut Vec<u8>, key: Part<'_>, value: Part<'_>) {
    [key, value].into_iter().for_each(|part| part.push_length(arena));
    for part in [key, value] {
        if let Part::Here(bytes) = part {
            arena.extend_from_slice(bytes);
        }
    }
}

/// The most bytes of an element that [`push_short`] accepts.
pub(super) const SHORT_BYTES: usize = 64;

/// Appends a whole element of at most [`SHORT_BYTES`]. The arena must have that much spare
/// capacity: writing a fixed size and truncating is faster than three copies of variable size.
#[inline]
pub(super) fn push_short(arena: &mut Vec<u8>, next: u16, key: &[u8], value: &[u8]) {
    let at = arena.len();
    let [low, high] = next.to_le_bytes();
    arena.extend_from_slice(&[0; SHORT_BYTES]);
    arena.truncate(at + 4 + key.len() + value.len());
    let (head, parts) = arena[at..].split_at_mut(4);
    head.copy_from_slice(&[low, high, key.len() as u8, value.len() as u8]);
    let (key_bytes, value_bytes) = parts.split_at_mut(key.len());
    copy_bytes(key_bytes, key);
    copy_bytes(value_bytes, value);
}

#[inline(always)]
pub(super) fn read(arena: &[u8], at: usize) -> Element<'_> {
    let bytes = &arena[at..];
    let next = u16::from_le_bytes([bytes[0], bytes[1]]);
    let (key_len, value_len) = (bytes[2], bytes[3]);
    if (key_len | value_len) >= 0x80 {
        return read_long(bytes, next);
    }
    let size = 4 + usize::from(key_len) + usize::from(value_len);
    let (key, value) = bytes[4..size].split_at(usize::from(key_len));
    Element { next, size, key: Part::Here(key), value: Part::Here(value) }
}

/// The slow path for an element with a multi-byte length.
#[inline]
fn read_long(bytes: &[u8], next: u16) -> Element<'_> {
    let (key, at) = read_length(bytes, LINK);
    let (value, mut at) = read_length(bytes, at);
    let [key, value] = [key, value].map(|length| match length {
        Ok(len) => {
            at += len;
            Part::Here(&bytes[at - len..at])
        }
        Err(slot) => Part::Outside(slot),
    });
    Element { next, size: at, key, value }
}

/// Reads a length, or the `OutOfLine` slot of an out-of-line part. Also returns the next offset.
fn read_length(bytes: &[u8], at: usize) -> (Result<usize, u16>, usize) {
    match bytes[at] {
        len @ 0..0x80 => (Ok(usize::from(len)), at + 1),
        OUTSIDE => (Err(u16::from_le_bytes([bytes[at + 1], bytes[at + 2]])), at + 3),
        high => (Ok(usize::from(high & 0x3f) << 8 | usize::from(bytes[at + 1])), at + 2),
    }
}
