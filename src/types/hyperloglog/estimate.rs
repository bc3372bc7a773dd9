//! HyperLogLog hashing and cardinality estimation.

use super::{COUNTED_BITS, INDEX_BITS, REGISTERS, Registers};
use crate::base::simd::vectorized;

/// The seed of the hash: part of the format, since merged HyperLogLogs must agree.
const SEED: u64 = 0xadc8_3b19;
/// 1 / (2 ln 2): the estimator's bias correction for many registers.
const ALPHA: f64 = 0.721_347_520_444_481_7;

/// An element's register index and value. The value is one more than the number of trailing zeros
/// in the rest of the hash.
pub(super) fn register_of(element: &[u8]) -> (usize, u8) {
    let hash = murmur64(element, SEED);
    let index = hash as usize & (REGISTERS - 1);
    let rest = hash >> INDEX_BITS | 1 << COUNTED_BITS;
    (index, rest.trailing_zeros() as u8 + 1)
}

/// MurmurHash64A.
pub(in crate::types) fn murmur64(bytes: &[u8], seed: u64) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let mix = |word: u64| {
        let word = word.wrapping_mul(FACTOR);
        (word ^ word >> 47).wrapping_mul(FACTOR)
    };
    let mut hash = seed ^ (bytes.len() as u64).wrapping_mul(FACTOR);
    let (words, tail) = bytes.as_chunks::<8>();
    for word in words {
        hash = (hash ^ mix(u64::from_le_bytes(*word))).wrapping_mul(FACTOR);
    }
    if !tail.is_empty() {
        let mut word = [0; 8];
        word[..tail.len()].copy_from_slice(tail);
        hash = (hash ^ u64::from_le_bytes(word)).wrapping_mul(FACTOR);
    }
    hash = (hash ^ hash >> 47).wrapping_mul(FACTOR);
    hash ^ hash >> 47
}

/// Estimates the number of distinct elements: Otmar Ertl's estimator ("New cardinality estimation
/// algorithms for HyperLogLog sketches", 2017), which needs no correction for small or large
/// counts.
#[must_use]
pub fn count_registers(registers: &Registers) -> u64 {
    let (zeros, sum) = exact_sum(registers).unwrap_or_else(|| sum_by_histogram(registers));
    let total = REGISTERS as f64;
    let sum = sum + total * sigma(f64::from(zeros) / total);
    (ALPHA * total * total / sum).round() as u64
}

/// The number of zero registers, and the sum of 2^-value over the others, with the estimator's
/// correction for registers that have the highest possible value.
fn sum_by_histogram(registers: &Registers) -> (u16, f64) {
    let mut histogram = [0_u16; 64];
    for &value in registers {
        histogram[usize::from(value & 63)] += 1;
    }
    let total = REGISTERS as f64;
    let highest = COUNTED_BITS as usize;
    let mut sum = total * tau((total - f64::from(histogram[highest + 1])) / total);
    for &registers in histogram[1..=highest].iter().rev() {
        sum = (sum + f64::from(registers)) * 0.5;
    }
    (histogram[0], sum)
}

/// Up to this register value, the sum fits into the mantissa of an `f64`. It is then exact in any
/// order of addition, so the estimate equals that of Redis.
const EXACT_MAX: u32 = f64::MANTISSA_DIGITS - INDEX_BITS;

/// As [`sum_by_histogram`], in fixed point and with vector instructions. `None` if a register
/// exceeds [`EXACT_MAX`], which takes about 500 billion elements.
fn exact_sum(registers: &Registers) -> Option<(u16, f64)> {
    const ONE: u64 = 1 << EXACT_MAX;
    let (highest, zeros, sum) = vectorized(
        #[inline(always)]
        || {
            // Separate loops, so that each uses the narrowest lanes that it can.
            let mut highest = 0;
            let mut zeros = 0_u16;
            let mut sum = 0_u64;
            for &value in registers {
                highest = value.max(highest);
            }
            for &value in registers {
                zeros = zeros.wrapping_add(u16::from(value == 0));
            }
            for &value in registers {
                sum = sum.wrapping_add(ONE.wrapping_shr(value.into()));
            }
            (highest, zeros, sum)
        },
    );
    let sum = sum - u64::from(zeros) * ONE;
    (u32::from(highest) <= EXACT_MAX).then_some((zeros, sum as f64 / ONE as f64))
}

fn tau(mut share: f64) -> f64 {
    if share == 0.0 || share == 1.0 {
        return 0.0;
    }
    let mut factor = 1.0;
    let mut sum = 1.0 - share;
    loop {
        share = share.sqrt();
        factor *= 0.5;
        let last = sum;
        sum -= (1.0 - share).powi(2) * factor;
        if sum == last {
            return sum / 3.0;
        }
    }
}

fn sigma(mut share: f64) -> f64 {
    if share == 1.0 {
        return f64::INFINITY;
    }
    let mut factor = 1.0;
    let mut sum = share;
    loop {
        share *= share;
        let last = sum;
        sum += share * factor;
        factor += factor;
        if sum == last {
            return sum;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::dense;
    use super::*;
    use crate::base::simd::with_each_level;

    /// Random registers of which the last has the highest value.
    fn registers_up_to(highest: u8) -> Registers {
        let mut rng = crate::base::Rng::from_seed(highest.into());
        let mut registers = [0; REGISTERS].map(|_| rng.below(u64::from(highest) + 1) as u8);
        registers[REGISTERS - 1] = highest;
        registers
    }

    #[test]
    fn vectorized_sum_equals_the_scalar_sum_up_to_its_limit() {
        for highest in 0..64 {
            let registers = registers_up_to(highest);
            let expected = (u32::from(highest) <= EXACT_MAX).then(|| sum_by_histogram(&registers));
            with_each_level(|| assert_eq!(exact_sum(&registers), expected, "{highest}"));
        }
    }

    #[test]
    fn vectorized_packing_and_merging_equal_access_by_index() {
        let packed = registers_up_to(63);
        let other = registers_up_to(20);
        let mut expected = vec![0; dense::BYTES];
        (0..REGISTERS).for_each(|index| dense::set(&mut expected, index, packed[index]));
        with_each_level(|| {
            let mut bytes = vec![0xFF; dense::BYTES];
            let mut merged = other;
            dense::pack(&mut bytes, &packed);
            assert_eq!(bytes, expected);
            dense::merge_into(&mut merged, &bytes);
            assert!((0..REGISTERS).all(|index| merged[index] == packed[index].max(other[index])));
        });
    }
}
