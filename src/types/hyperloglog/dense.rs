//! The dense encoding: 6-bit registers, packed from the lowest bit of the first byte.

use super::{REGISTERS, Registers};
use crate::base::simd::vectorized;

const BITS: usize = 6;
const MASK: u16 = (1 << BITS) - 1;
/// The size of all registers in bytes.
pub(super) const BYTES: usize = REGISTERS * BITS / 8;

/// A register's byte index, its shift, and the two bytes that it may span. The last register has no
/// second byte.
fn place(bytes: &[u8], index: usize) -> (usize, u32, u16) {
    let bit = index * BITS;
    let high = bytes.get(bit / 8 + 1).copied().unwrap_or(0);
    (bit / 8, (bit % 8) as u32, u16::from_le_bytes([bytes[bit / 8], high]))
}

pub(super) fn get(bytes: &[u8], index: usize) -> u8 {
    let (_, shift, word) = place(bytes, index);
    (word >> shift & MASK) as u8
}

pub(super) fn set(bytes: &mut [u8], index: usize, value: u8) {
    let (at, shift, word) = place(bytes, index);
    let [low, high] = (word & !(MASK << shift) | u16::from(value) << shift).to_le_bytes();
    bytes[at] = low;
    if let Some(next) = bytes.get_mut(at + 1) {
        *next = high;
    }
}

pub(super) fn raise(bytes: &mut [u8], index: usize, value: u8) -> bool {
    let raised = get(bytes, index) < value;
    if raised {
        set(bytes, index, value);
    }
    raised
}

/// Raises each of `registers` to the value that `bytes` has for it.
pub(super) fn merge_into(registers: &mut Registers, bytes: &[u8]) {
    // Three bytes hold four registers.
    let groups = registers.as_chunks_mut::<4>().0.iter_mut().zip(bytes.as_chunks::<3>().0);
    vectorized(
        #[inline(always)]
        || {
            for (old, &[a, b, c]) in groups {
                let new = [a & 63, (a >> 6 | b << 2) & 63, (b >> 4 | c << 4) & 63, c >> 2];
                for (old, new) in old.iter_mut().zip(new) {
                    *old = new.max(*old);
                }
            }
        },
    );
}

/// Overwrites `bytes` with `registers`, whose values must fit into six bits.
pub(super) fn pack(bytes: &mut [u8], registers: &Registers) {
    let groups = bytes.as_chunks_mut::<3>().0.iter_mut().zip(registers.as_chunks::<4>().0);
    vectorized(
        #[inline(always)]
        || {
            for (packed, &[a, b, c, d]) in groups {
                *packed = [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2];
            }
        },
    );
}
