//! The dense encoding: 6-bit registers, packed from the lowest bit of the first byte.

use fearless_simd::prelude::*;
use fearless_simd::{dispatch, u8x16, u8x32, u32x8};

use super::{REGISTERS, Registers};
use crate::base::simd::level;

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
    dispatch!(level(), simd => merge_with(simd, registers, bytes));
}

/// Three bytes hold four registers, so a shuffle moves each group of three into a 32-bit lane. The
/// compiler does not vectorize this by itself.
#[inline(always)]
fn merge_with<S: Simd>(simd: S, registers: &mut Registers, bytes: &[u8]) {
    // The upper half is loaded four bytes early, so that it ends with the block.
    let source = |at: usize| (at % 16 / 4 * 3 + at % 4 % 3 + at / 16 * 4) as u8;
    let spread = u8x32::from_slice(simd, &std::array::from_fn::<_, 32, _>(source));
    for (old, block) in registers.as_chunks_mut::<32>().0.iter_mut().zip(bytes.as_chunks::<24>().0)
    {
        let halves =
            u8x16::from_slice(simd, &block[..16]).combine(u8x16::from_slice(simd, &block[8..]));
        let lanes: u32x8<S> = halves.swizzle_dyn_within_blocks(spread).bitcast();
        let new = lanes & 0x3f
            | (lanes << 2) & 0x3f00
            | (lanes << 4) & 0x3f_0000
            | (lanes << 6) & 0x3f00_0000;
        simd.max_u8x32(new.bitcast(), u8x32::from_slice(simd, old)).store_slice(old);
    }
}

/// Overwrites `bytes` with `registers`, whose values must fit into six bits.
pub(super) fn pack(bytes: &mut [u8], registers: &Registers) {
    dispatch!(level(), simd => pack_with(simd, bytes, registers));
}

#[inline(always)]
fn pack_with<S: Simd>(simd: S, bytes: &mut [u8], registers: &Registers) {
    let source = |at: usize| (at % 16 * 4 / 3 % 16) as u8;
    let gather = u8x32::from_slice(simd, &std::array::from_fn::<_, 32, _>(source));
    for (block, values) in
        bytes.as_chunks_mut::<24>().0.iter_mut().zip(registers.as_chunks::<32>().0)
    {
        let lanes: u32x8<S> = u8x32::from_slice(simd, values).bitcast();
        let packed = lanes & 0x3f
            | (lanes >> 2) & 0xfc0
            | (lanes >> 4) & 0x3_f000
            | (lanes >> 6) & 0xfc_0000;
        let (low, high) = packed.bitcast::<u8x32<S>>().swizzle_dyn_within_blocks(gather).split();
        low.store_slice(&mut block[..16]);
        block[12..].copy_from_slice(&high.as_slice()[..12]);
    }
}
