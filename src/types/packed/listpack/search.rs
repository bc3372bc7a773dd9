//! A vectorized filter for searches in a listpack.
//!
//! A walk over the entries is slow, because each entry's offset depends on the one before. A string
//! is stored verbatim, however, so no entry can equal a needle whose bytes occur nowhere.

use super::Listpack;
use crate::base::simd::vectorized;
use crate::types::{Needle, ValueRef};

/// Below this many bytes the filter is skipped, because walking the entries is faster.
const FILTERED_MIN: usize = 256;
/// The number of offsets that one step tests.
const LANES: usize = 64;

impl Listpack<'_> {
    /// Whether an entry from the offset `from` on may equal the needle. There are no false
    /// negatives.
    #[inline]
    #[must_use]
    pub fn may_contain(&self, from: usize, needle: &Needle<'_>) -> bool {
        match (needle.value(), self.0.get(from..)) {
            (ValueRef::Bytes(text), Some(bytes)) if bytes.len() >= FILTERED_MIN => {
                may_occur(bytes, text)
            }
            _ => true,
        }
    }
}

/// The offsets of the needle's bytes that the filter compares. Four are at the end, where field and
/// member names usually differ.
fn probes(len: usize) -> [usize; 6] {
    let from_end = |distance| len.saturating_sub(distance);
    [0, len / 2, from_end(4), from_end(3), from_end(2), from_end(1)]
}

/// Whether `text` may occur in `bytes`. It compares six bytes, so its cost does not depend on the
/// length of `text`.
fn may_occur(bytes: &[u8], text: &[u8]) -> bool {
    let Some(last) = bytes.len().checked_sub(text.len() + LANES - 1).filter(|_| !text.is_empty())
    else {
        return true;
    };
    let probes = probes(text.len()).map(|offset| (offset, text[offset]));
    vectorized(
        #[inline(always)]
        || {
            let mut at = 0;
            while !any_matches(&bytes[at..], &probes) {
                if at == last {
                    return false;
                }
                // The last step overlaps the one before.
                at = last.min(at + LANES);
            }
            true
        },
    )
}

/// Whether all probes match at one of the first [`LANES`] offsets.
#[inline(always)]
fn any_matches(bytes: &[u8], probes: &[(usize, u8); 6]) -> bool {
    let mut differences = [0; LANES];
    for &(offset, wanted) in probes {
        let lanes: &[u8; LANES] = bytes[offset..].first_chunk().expect("the caller stops in time");
        for lane in 0..LANES {
            differences[lane] |= lanes[lane] ^ wanted;
        }
    }
    let mut any = false;
    for difference in differences {
        any |= difference == 0;
    }
    any
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::base::simd::with_each_level;
    use crate::types::packed::{Pack, listpack};

    #[test]
    fn needle_is_found_at_every_offset() {
        for len in (LANES + 3..LANES + 8).chain([2 * LANES + 4, 300]) {
            with_each_level(|| {
                assert!(len < LANES + 4 || !may_occur(&vec![0; len], b"12345"));
                for at in 0..=len - 5 {
                    let mut bytes = vec![0; len];
                    bytes[at..at + 5].copy_from_slice(b"12345");
                    assert!(may_occur(&bytes, b"12345"), "at {at} of {len}");
                }
            });
        }
    }

    #[test]
    fn only_long_listpacks_are_filtered() {
        for (bytes, is_filtered) in [(FILTERED_MIN - 1, false), (FILTERED_MIN, true)] {
            let mut pack = Pack::empty_forward_listpack();
            listpack::push(&mut pack, &[ValueRef::Bytes(&vec![b'x'; bytes - 2])]);
            let list = Listpack::of(&pack);
            assert_eq!(list.may_contain(list.start(), &Needle::new(b"absent")), !is_filtered);
            assert!(list.may_contain(list.start(), &Needle::new(b"12")));
        }
    }

    proptest! {
        #[test]
        fn every_instruction_set_agrees_with_a_scalar_search(
            bytes in vec(0..3_u8, 80..400),
            text in vec(0..3_u8, 1..12),
        ) {
            let matches = |here: &[u8]| probes(text.len()).iter().all(|&at| here[at] == text[at]);
            let expected = bytes.windows(text.len()).any(matches);
            with_each_level(|| assert_eq!(may_occur(&bytes, &text), expected));
        }
    }
}
