//! LZF, the compression of RDB strings.
//!
//! ```text
//! ctrl < 32        ctrl + 1 literal bytes follow
//! ctrl >= 32       n = ctrl >> 5 (7: plus the next byte)
//!                  distance = (ctrl & 31) << 8 | next byte, plus 1
//!                  copy n + 2 bytes from that distance back, byte by byte
//! ```
//!
//! A reader accepts any valid stream, so the compressor need not find the same matches as Redis.
//! Its hash table is sized to the input, because clearing a large fixed table would take longer
//! than compressing a short string.

use crate::base::copy_bytes;

/// The longest run of literals one control byte announces.
const LITERALS_MAX: usize = 32;
const MATCH_MIN: usize = 3;
const MATCH_MAX: usize = 264;
const DISTANCE_MAX: usize = 8192;
/// The highest compression ratio: three compressed bytes expand to at most [`MATCH_MAX`] bytes.
const RATIO_MAX: u64 = (MATCH_MAX / 3) as u64;

/// The bytes that are compared or copied at a time.
const WORD: usize = 8;

const TABLE_BITS_MIN: u32 = 8;
const TABLE_BITS_MAX: u32 = 15;

/// Decompresses `packed`; `None` unless it is valid and yields exactly `length` bytes.
#[must_use]
pub fn decompress(packed: &[u8], length: u64) -> Option<Vec<u8>> {
    if length > (packed.len() as u64).saturating_mul(RATIO_MAX) {
        return None;
    }
    let length = usize::try_from(length).ok()?;
    let mut out = vec![0; length];
    let mut at = 0;
    let mut rest = packed;
    while let Some(&control) = rest.split_off_first() {
        let control = usize::from(control);
        if control < LITERALS_MAX {
            let literals = rest.split_off(..control + 1)?;
            copy_bytes(out.get_mut(at..at + literals.len())?, literals);
            at += literals.len();
            continue;
        }
        let mut count = (control >> 5) + 2;
        if control >> 5 == 7 {
            count += usize::from(*rest.split_off_first()?);
        }
        let low = usize::from(*rest.split_off_first()?);
        let from = at.checked_sub(((control & 31) << 8 | low) + 1)?;
        copy_match(&mut out, from, at, count)?;
        at += count;
    }
    (at == length).then_some(out)
}

/// Copies `count` bytes from `from` to the later offset `at`, as if byte by byte. It may overwrite
/// some bytes after them. `None` if they do not fit.
#[inline(always)]
fn copy_match(out: &mut [u8], from: usize, mut at: usize, count: usize) -> Option<()> {
    if count <= WORD && count <= at - from && at + WORD <= out.len() {
        let word = *out[from..].first_chunk::<WORD>()?;
        out[at..at + WORD].copy_from_slice(&word);
        return Some(());
    }
    let end = Some(at + count).filter(|&end| end <= out.len())?;
    // The source may overlap the output. It is then periodic, so each copy can double in length.
    while at < end {
        let step = (end - at).min(at - from);
        let (before, after) = out.split_at_mut(at);
        copy_bytes(&mut after[..step], &before[from..from + step]);
        at += step;
    }
    Some(())
}

/// Compresses one string after the other with the same table.
#[derive(Debug, Default)]
pub struct Compressor {
    /// For each hash of three bytes, the position where it last occurred plus one, or 0 if it has
    /// not occurred.
    table: Vec<u32>,
}

impl Compressor {
    /// `text` compressed, if that takes at most `bytes_max` bytes.
    pub fn compress(&mut self, text: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
        // The table stores positions in 32 bits, so a longer text stays uncompressed.
        u32::try_from(text.len()).ok()?;
        let bits = text.len().max(1).ilog2().clamp(TABLE_BITS_MIN, TABLE_BITS_MAX);
        self.table.clear();
        self.table.resize(1 << bits, 0);
        let mut seen = Seen { table: &mut self.table, shift: u32::BITS - bits };
        let mut out = Vec::with_capacity(bytes_max);
        let mut at = 0;
        let mut literals_from = 0;
        while let Some(triple) = triple_at(text, at) {
            let from = seen.replace(triple, at);
            if at.wrapping_sub(from) > DISTANCE_MAX || triple_at(text, from) != Some(triple) {
                at += 1;
                continue;
            }
            let count = match_length(text, from, at);
            put_literals(&mut out, &text[literals_from..at]);
            put_match(&mut out, at - from, count);
            if out.len() > bytes_max {
                return None;
            }
            at += count;
            literals_from = at;
            // Indexing the match's last two positions is enough to find what follows a repeat.
            for inside in [at - 2, at - 1] {
                if let Some(triple) = triple_at(text, inside) {
                    seen.replace(triple, inside);
                }
            }
        }
        put_literals(&mut out, &text[literals_from..]);
        (out.len() <= bytes_max).then_some(out)
    }
}

/// The table of a [`Compressor`] while it compresses one string.
struct Seen<'a> {
    table: &'a mut [u32],
    /// The shift that reduces a hash to an index.
    shift: u32,
}

impl Seen<'_> {
    /// Records that `triple` is at `at`. Returns the previous position of a triple with its hash,
    /// or `usize::MAX`.
    #[inline(always)]
    fn replace(&mut self, triple: u32, at: usize) -> usize {
        let slot = triple.wrapping_mul(0x9E37_79B1).wrapping_shr(self.shift) as usize;
        let seen = std::mem::replace(&mut self.table[slot], (at as u32).wrapping_add(1));
        (seen as usize).wrapping_sub(1)
    }
}

/// The [`MATCH_MIN`] bytes at `at`, as a big-endian number.
#[inline(always)]
fn triple_at(text: &[u8], at: usize) -> Option<u32> {
    let rest = text.get(at..)?;
    if let Some(&four) = rest.first_chunk() {
        return Some(u32::from_be_bytes(four) >> 8);
    }
    let &[first, second, third] = rest.first_chunk::<MATCH_MIN>()?;
    Some(u32::from_be_bytes([0, first, second, third]))
}

#[inline(always)]
fn match_length(text: &[u8], from: usize, at: usize) -> usize {
    let new = &text[at..text.len().min(at + MATCH_MAX)];
    let old = &text[from..from + new.len()];
    let mut count = 0;
    for (old, new) in old.as_chunks::<WORD>().0.iter().zip(new.as_chunks::<WORD>().0) {
        let different = u64::from_le_bytes(*old) ^ u64::from_le_bytes(*new);
        if different != 0 {
            return count + different.trailing_zeros() as usize / 8;
        }
        count += WORD;
    }
    count + old[count..].iter().zip(&new[count..]).take_while(|(old, new)| old == new).count()
}

#[inline(always)]
fn put_literals(out: &mut Vec<u8>, literals: &[u8]) {
    match *literals {
        [] => {}
        [one] => out.extend_from_slice(&[0, one]),
        [one, two] => out.extend_from_slice(&[1, one, two]),
        _ => {
            for run in literals.chunks(LITERALS_MAX) {
                out.push((run.len() - 1) as u8);
                out.extend_from_slice(run);
            }
        }
    }
}

#[inline(always)]
fn put_match(out: &mut Vec<u8>, distance: usize, count: usize) {
    let distance = distance - 1;
    let count = count - 2;
    let (high, low) = ((distance >> 8) as u8, distance as u8);
    if count < 7 {
        out.extend_from_slice(&[(count as u8) << 5 | high, low]);
    } else {
        out.extend_from_slice(&[7 << 5 | high, (count - 7) as u8, low]);
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn streams_written_by_redis_are_read() {
        let packed = [0x01, 0x61, 0x61, 0xe0, 0x1b, 0x00, 0x01, 0x61, 0x61];
        assert_eq!(decompress(&packed, 40), Some(vec![b'a'; 40]));
        for wrong in [39, 41, u64::MAX] {
            assert_eq!(decompress(&packed, wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_reference_before_the_start_is_refused() {
        assert_eq!(decompress(&[0x00, b'a', 0x20, 0x01], 4), None);
        assert_eq!(decompress(&[0x00, b'a', 0x20, 0x00], 4), Some(b"aaaa".to_vec()));
    }

    #[test]
    fn incompressible_input_is_not_compressed() {
        let text: Vec<u8> = (0..=255).collect();
        assert_eq!(Compressor::default().compress(&text, text.len() - 4), None);
    }

    proptest! {
        #[test]
        fn compression_round_trips(
            texts in vec(vec(prop_oneof![Just(b'a'), Just(b'b'), any::<u8>()], 0..3000), 1..4),
            repeat in 1..400_usize,
        ) {
            let mut compressor = Compressor::default();
            for text in texts {
                let text = text.repeat(repeat.min(40_000 / text.len().max(1)));
                let Some(packed) = compressor.compress(&text, text.len() * 2 + 1) else {
                    return Err(TestCaseError::fail("more than literals need"));
                };
                prop_assert_eq!(decompress(&packed, text.len() as u64), Some(text.clone()));
                if !text.is_empty() {
                    prop_assert_eq!(lzf::decompress(&packed, text.len()).ok(), Some(text));
                }
            }
        }

        #[test]
        fn any_bytes_are_safe(packed in vec(any::<u8>(), 0..200), length in 0..30_000_u64) {
            if let Some(text) = decompress(&packed, length) {
                prop_assert_eq!(text.len() as u64, length);
            }
        }
    }
}
