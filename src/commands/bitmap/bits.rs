//! Bit algorithms on strings. Bit 0 is the highest bit of the first byte.
//!
//! The loops over whole strings use vector instructions. Ranges are half-open, count bits, and lie
//! within the string.

use std::ops::Range;

use crate::base::simd::vectorized;

/// Counts the set bits.
#[must_use]
pub fn count(bytes: &[u8]) -> u64 {
    vectorized(
        #[inline(always)]
        || {
            let (words, rest) = bytes.as_chunks::<8>();
            let mut total = 0_u64;
            for word in words {
                total = total.wrapping_add(u64::from_ne_bytes(*word).count_ones().into());
            }
            for byte in rest {
                total = total.wrapping_add(byte.count_ones().into());
            }
            total
        },
    )
}

/// How many bits are set within `range`.
#[must_use]
pub fn count_in(bytes: &[u8], range: Range<usize>) -> u64 {
    if range.is_empty() {
        return 0;
    }
    let outside = |byte: usize, mask: u8| u64::from((bytes[byte] & mask).count_ones());
    let whole = range.start / 8..(range.end - 1) / 8 + 1;
    let before = outside(whole.start, !(0xFF >> (range.start % 8)));
    let after = outside(whole.end - 1, 0xFF >> ((range.end - 1) % 8) >> 1);
    count(&bytes[whole]) - before - after
}

/// The first bit within `range` that is `bit`.
#[must_use]
pub fn find_in(bytes: &[u8], range: Range<usize>, bit: bool) -> Option<usize> {
    if range.is_empty() {
        return None;
    }
    // Invert the bytes when searching for 0, so that the search is always for a set bit.
    let flip = if bit { 0 } else { 0xFF };
    let first_byte = range.start / 8;
    let first = (bytes[first_byte] ^ flip) & (0xFF >> (range.start % 8));
    let found = if first != 0 {
        first_byte * 8 + first.leading_zeros() as usize
    } else {
        let from = first_byte + 1;
        let last_byte = (range.end - 1) / 8;
        from * 8 + find_set(bytes.get(from..=last_byte)?, flip)?
    };
    (found < range.end).then_some(found)
}

/// The first set bit of `bytes` after each byte is XORed with `flip`.
fn find_set(bytes: &[u8], flip: u8) -> Option<usize> {
    const BLOCK_WORDS: usize = 32;
    let flip_word = u64::from_ne_bytes([flip; 8]);
    let (words, rest) = bytes.as_chunks::<8>();
    let (blocks, _) = words.as_chunks::<BLOCK_WORDS>();
    // Skip long runs without a match in blocks, whose words are ORed together without branches.
    let skipped = vectorized(
        #[inline(always)]
        || {
            for (index, block) in blocks.iter().enumerate() {
                let mut differences = 0;
                for word in block {
                    differences |= u64::from_ne_bytes(*word) ^ flip_word;
                }
                if differences != 0 {
                    return index;
                }
            }
            blocks.len()
        },
    ) * BLOCK_WORDS;
    for (index, word) in words.iter().enumerate().skip(skipped) {
        let word = u64::from_be_bytes(*word) ^ flip_word;
        if word != 0 {
            return Some(index * 64 + word.leading_zeros() as usize);
        }
    }
    let (index, byte) = rest.iter().enumerate().find(|(_, byte)| **byte != flip)?;
    Some((words.len() * 8 + index) * 8 + (byte ^ flip).leading_zeros() as usize)
}

/// The bit at `offset`. Bits past the end are 0.
#[inline]
#[must_use]
pub fn get(bytes: &[u8], offset: usize) -> bool {
    bytes.get(offset / 8).is_some_and(|byte| byte & (0x80 >> (offset % 8)) != 0)
}

/// Sets or clears the bit at `offset` and returns its old value.
///
/// # Panics
/// If `offset` is past the end.
#[inline]
pub fn set(bytes: &mut [u8], offset: usize, bit: bool) -> bool {
    let byte = &mut bytes[offset / 8];
    let mask = 0x80 >> (offset % 8);
    let was = *byte & mask != 0;
    *byte = if bit { *byte | mask } else { *byte & !mask };
    was
}

/// A bitwise operation of BITOP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Join {
    And,
    /// The bits that are set only in the target.
    AndNot,
    Or,
    Xor,
}

/// Combines `source` into `target`. Both are treated as padded with zeros.
///
/// # Panics
/// If `source` is longer.
pub fn join(target: &mut [u8], source: &[u8], how: Join) {
    let (shared, tail) = target.split_at_mut(source.len());
    let pairs = shared.iter_mut().zip(source);
    vectorized(
        #[inline(always)]
        || match how {
            Join::And => pairs.for_each(|(byte, other)| *byte &= other),
            Join::AndNot => pairs.for_each(|(byte, other)| *byte &= !other),
            Join::Or => pairs.for_each(|(byte, other)| *byte |= other),
            Join::Xor => pairs.for_each(|(byte, other)| *byte ^= other),
        },
    );
    if how == Join::And {
        tail.fill(0);
    }
}

/// Combines two strings into a new one of `len` bytes, and writes each byte only once. Both are
/// treated as padded with zeros, and neither may be longer than `len`.
#[must_use]
pub fn joined(first: &[u8], second: &[u8], how: Join, len: usize) -> Vec<u8> {
    let mut result = Vec::with_capacity(len);
    let pairs = first.iter().zip(second);
    vectorized(
        #[inline(always)]
        || match how {
            Join::And => result.extend(pairs.map(|(one, other)| one & other)),
            Join::AndNot => result.extend(pairs.map(|(one, other)| one & !other)),
            Join::Or => result.extend(pairs.map(|(one, other)| one | other)),
            Join::Xor => result.extend(pairs.map(|(one, other)| one ^ other)),
        },
    );
    let longer = match how {
        Join::And => &[],
        Join::Or | Join::Xor if second.len() > first.len() => second,
        _ => first,
    };
    result.extend_from_slice(longer.get(result.len()..).unwrap_or_default());
    result.resize(len, 0);
    result
}

/// The string with every bit inverted.
#[must_use]
pub fn inverted(bytes: &[u8]) -> Vec<u8> {
    let mut result = Vec::with_capacity(bytes.len());
    vectorized(
        #[inline(always)]
        || result.extend(bytes.iter().map(|byte| !byte)),
    );
    result
}

/// Sets in `common` the bits that are set in both strings.
pub fn accumulate_common(common: &mut [u8], one: &[u8], other: &[u8]) {
    let triples = common.iter_mut().zip(one.iter().zip(other));
    vectorized(
        #[inline(always)]
        || triples.for_each(|(byte, (one, other))| *byte |= one & other),
    );
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::base::simd::with_each_level;

    /// Long runs of equal bytes with some noise, to cover every branch of the word-wise paths.
    fn strings() -> impl Strategy<Value = Vec<u8>> {
        let run = (prop_oneof![Just(0u8), Just(0xFF), any::<u8>()], 0..700usize);
        vec(run, 0..6).prop_map(|runs| {
            runs.into_iter().flat_map(|(byte, len)| std::iter::repeat_n(byte, len)).collect()
        })
    }

    fn range_of(bytes: &[u8], a: usize, b: usize) -> Range<usize> {
        let bits = bytes.len() * 8 + 1;
        let (a, b) = (a % bits, b % bits);
        a.min(b)..a.max(b)
    }

    proptest! {
        #[test]
        fn counting_agrees_with_looking_at_each_bit(
            bytes in strings(), a in any::<usize>(), b in any::<usize>(),
        ) {
            let range = range_of(&bytes, a, b);
            let expected = range.clone().filter(|&bit| get(&bytes, bit)).count() as u64;
            let all = (0..bytes.len() * 8).filter(|&bit| get(&bytes, bit)).count() as u64;
            with_each_level(|| {
                assert_eq!(count_in(&bytes, range.clone()), expected);
                assert_eq!(count(&bytes), all);
            });
        }

        #[test]
        fn finding_agrees_with_looking_at_each_bit(
            bytes in strings(), a in any::<usize>(), b in any::<usize>(), bit in any::<bool>(),
        ) {
            let range = range_of(&bytes, a, b);
            let expected = range.clone().find(|&at| get(&bytes, at) == bit);
            with_each_level(|| assert_eq!(find_in(&bytes, range.clone(), bit), expected));
        }

        #[test]
        fn joining_agrees_with_joining_each_bit(a in strings(), b in strings()) {
            let len = a.len().max(b.len()) + 3;
            let bit_by_bit = |len: usize, join: &dyn Fn(bool, bool) -> bool| {
                let mut bytes = vec![0; len];
                for at in 0..len * 8 {
                    set(&mut bytes, at, join(get(&a, at), get(&b, at)));
                }
                bytes
            };
            for how in [Join::And, Join::AndNot, Join::Or, Join::Xor] {
                let expected = bit_by_bit(len, &|a, b| match how {
                    Join::And => a & b,
                    Join::AndNot => a & !b,
                    Join::Or => a | b,
                    Join::Xor => a ^ b,
                });
                with_each_level(|| {
                    let mut target = a.clone();
                    target.resize(len, 0);
                    join(&mut target, &b, how);
                    assert_eq!(target, expected);
                    assert_eq!(joined(&a, &b, how, len), expected);
                });
            }
            let not = bit_by_bit(a.len(), &|a, _| !a);
            let both = bit_by_bit(len, &|a, b| a & b);
            with_each_level(|| {
                assert_eq!(inverted(&a), not);
                let mut common = vec![0; len];
                accumulate_common(&mut common, &a, &b);
                assert_eq!(common, both);
            });
        }

        #[test]
        fn setting_changes_that_bit_alone(bytes in strings(), at in any::<usize>(), bit: bool) {
            prop_assume!(!bytes.is_empty());
            let at = at % (bytes.len() * 8);
            let mut changed = bytes.clone();
            prop_assert_eq!(set(&mut changed, at, bit), get(&bytes, at));
            for other in 0..bytes.len() * 8 {
                let expected = if other == at { bit } else { get(&bytes, other) };
                prop_assert_eq!(get(&changed, other), expected);
            }
        }
    }

    #[test]
    fn bits_past_the_end_are_clear() {
        assert!(!get(&[], 0) && !get(&[0xFF], 8) && get(&[0xFF], 7));
        assert_eq!(count_in(&[], 0..0), 0);
        assert_eq!(find_in(&[], 0..0, false), None);
    }
}
