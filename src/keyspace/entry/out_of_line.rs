//! Out-of-line strings: values stored in their own block, where sharing the entry's block would
//! waste memory.
//!
//! Large blocks are rounded up to the allocator's size classes, which are up to 25% apart. A key
//! and its value together may just exceed a class. For example, a 16-byte key and a 2040-byte value
//! take 2560 bytes in one block, but 32 + 2048 in two.

use std::ptr::{self, NonNull};

use super::block::{BOXED_FIXED, EXPIRY_LEN, INLINE_FIXED, prefix_len};
use crate::keyspace::string::{INLINE_MAX, Stored};
use crate::types::Defrag;
use crate::types::blocks::{self, SMALL_MAX, rounded};

/// Shorter values are never stored out of line, because that form does not record whether the
/// encoding is `raw`.
pub(super) const OUT_OF_LINE_MIN: usize = 192;
/// The minimum saving, in bytes, for which a second block is worth its cache miss.
const GAIN_MIN: usize = 16;
/// The maximum overhead of an inline block, besides key and value.
const FIXED_MAX: usize = INLINE_FIXED + EXPIRY_LEN + 2 * prefix_len(usize::MAX);

/// An owning pointer to the value's block, with the value's length in the top 16 bits.
#[repr(transparent)]
pub(super) struct OutOfLine(*mut u8);

const LEN_SHIFT: u32 = 48;
const POINTER_BITS: usize = (1 << LEN_SHIFT) - 1;
const _: () = assert!(INLINE_MAX < 1 << (usize::BITS - LEN_SHIFT));

// SAFETY: the pointer is the only owner of its block.
unsafe impl Send for OutOfLine {}

/// Whether a value of `len` bytes takes clearly less memory out of line.
#[inline]
pub(super) fn is_better_out_of_line(key_len: usize, has_expiry: bool, len: usize) -> bool {
    // Small blocks lose little to rounding.
    key_len + len > SMALL_MAX - FIXED_MAX
        && len >= OUT_OF_LINE_MIN
        && saves(key_len, has_expiry, len)
}

#[inline(never)]
fn saves(key_len: usize, has_expiry: bool, len: usize) -> bool {
    let front = key_len + if has_expiry { EXPIRY_LEN } else { 0 };
    let together = rounded(INLINE_FIXED + prefix_len(key_len) + front + prefix_len(len) + len);
    rounded(BOXED_FIXED + front) + rounded(len) + GAIN_MIN <= together
}

impl<'a> Stored<'a> {
    /// Chooses inline or out-of-line storage, whichever is smaller with such a key.
    #[inline]
    pub(super) fn placed(self, key_len: usize, has_expiry: bool) -> Stored<'a> {
        match self {
            Stored::Inline { bytes, .. }
                if is_better_out_of_line(key_len, has_expiry, bytes.len()) =>
            {
                Stored::OutOfLine(bytes)
            }
            other => other,
        }
    }
}

impl OutOfLine {
    /// # Panics
    /// If there are no bytes, or more than [`INLINE_MAX`].
    pub fn new(bytes: &[u8]) -> OutOfLine {
        assert!((1..=INLINE_MAX).contains(&bytes.len()), "longer values are stored in an Arc");
        let block = blocks::take(bytes.len()).as_ptr();
        // SAFETY: the new block is at least as long as `bytes` and does not overlap it.
        unsafe { ptr::copy_nonoverlapping(bytes.as_ptr(), block, bytes.len()) };
        OutOfLine::of(block, bytes.len())
    }

    fn of(block: *mut u8, len: usize) -> OutOfLine {
        OutOfLine(block.map_addr(|address| address | len << LEN_SHIFT))
    }

    #[inline]
    fn block(&self) -> *mut u8 {
        self.0.map_addr(|bits| bits & POINTER_BITS)
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.0.addr() >> LEN_SHIFT
    }

    #[inline]
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: the block's first `len` bytes are initialised and live as long as self.
        unsafe { std::slice::from_raw_parts(self.block(), self.len()) }
    }

    pub fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `bytes`; self is borrowed exclusively.
        unsafe { std::slice::from_raw_parts_mut(self.block(), self.len()) }
    }

    fn heap_bytes(&self) -> usize {
        rounded(self.len())
    }

    /// Replaces the bytes, in place if they take a block of the same size.
    pub fn set(&mut self, bytes: &[u8]) {
        if rounded(bytes.len()) != self.heap_bytes() {
            *self = OutOfLine::new(bytes);
            return;
        }
        // SAFETY: the block has room for `bytes`. They cannot overlap it, because it is borrowed
        // exclusively.
        unsafe { ptr::copy_nonoverlapping(bytes.as_ptr(), self.block(), bytes.len()) };
        self.0 = OutOfLine::of(self.block(), bytes.len()).into_word();
    }

    /// Appends zeros up to a length. Amortised O(bytes added): size classes grow geometrically.
    ///
    /// # Panics
    /// If that is more than [`INLINE_MAX`].
    pub fn extend(&mut self, len: usize) {
        let old = self.len();
        if len <= old {
            return;
        }
        assert!(len <= INLINE_MAX, "longer values are stored in an Arc");
        let mut block = self.block();
        if rounded(len) != rounded(old) {
            block = blocks::take(len).as_ptr();
            // SAFETY: the new block is longer than the old one.
            unsafe { ptr::copy_nonoverlapping(self.block(), block, old) };
            self.free();
        }
        // SAFETY: the block holds `len` bytes now.
        unsafe { block.add(old).write_bytes(0, len - old) };
        self.0 = OutOfLine::of(block, len).into_word();
    }

    /// Offers the block to `defrag`.
    pub fn defragment(&mut self, defrag: &mut Defrag) {
        let block = NonNull::new(self.block()).expect("a block's address is not zero");
        // SAFETY: as in `free`; the pointer gets the new address at once.
        let block = unsafe { defrag.block(block, self.len()) };
        self.0 = OutOfLine::of(block.as_ptr(), self.len()).into_word();
    }

    /// Frees the block. The pointer must not be used afterwards.
    fn free(&mut self) {
        let block = NonNull::new(self.block()).expect("a block's address is not zero");
        // SAFETY: a block's size class is always that of the value's length.
        unsafe { blocks::give(block, self.len()) }
    }

    /// Returns the raw pointer without freeing the block.
    fn into_word(self) -> *mut u8 {
        std::mem::ManuallyDrop::new(self).0
    }
}

impl Drop for OutOfLine {
    fn drop(&mut self) {
        self.free();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The memory that an entry with a 16-byte key takes.
    fn taken(has_expiry: bool, len: usize) -> usize {
        let front = 16 + if has_expiry { 8 } else { 0 };
        match is_better_out_of_line(16, has_expiry, len) {
            true => rounded(BOXED_FIXED + front) + rounded(len),
            false => rounded(INLINE_FIXED + 1 + front + prefix_len(len) + len),
        }
    }

    #[test]
    fn no_length_takes_more_than_two_blocks() {
        for len in 1..=INLINE_MAX {
            for has_expiry in [false, true] {
                let taken = taken(has_expiry, len);
                let bound = if len <= 2000 { 42 + len + len / 32 } else { 56 + rounded(len) };
                assert!(taken < bound, "{len}: {taken}");
            }
        }
        assert!(is_better_out_of_line(16, false, 2040) && !is_better_out_of_line(16, false, 2020));
        assert!(
            is_better_out_of_line(1500, false, 600) && !is_better_out_of_line(1500, false, 500)
        );
    }

    #[test]
    fn bytes_are_kept_through_every_change() {
        let mut out_of_line = OutOfLine::new(&[1; 500]);
        assert_eq!((out_of_line.len(), out_of_line.heap_bytes()), (500, 504));
        let before = out_of_line.bytes().as_ptr();
        out_of_line.extend(504);
        assert_eq!(
            (out_of_line.bytes().as_ptr(), &out_of_line.bytes()[499..502]),
            (before, &[1, 0, 0][..])
        );
        out_of_line.extend(513);
        assert_eq!(
            (out_of_line.len(), out_of_line.heap_bytes(), out_of_line.bytes()[512]),
            (513, 528, 0)
        );
        assert_eq!((out_of_line.bytes()[499], out_of_line.bytes()[500]), (1, 0));
        out_of_line.set(&[2; 520]);
        out_of_line.bytes_mut()[519] = 3;
        assert_eq!(
            (out_of_line.len(), out_of_line.bytes()[518], out_of_line.bytes()[519]),
            (520, 2, 3)
        );
        out_of_line.set(&[4; 10]);
        assert_eq!((out_of_line.heap_bytes(), out_of_line.bytes()), (16, &[4; 10][..]));
    }
}
