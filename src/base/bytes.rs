//! Fast equality of short byte strings that may not be in the CPU cache.

/// Whether two slices are equal. Unlike `memcmp`, this reads no bytes outside them, which matters
/// for short keys and fields that are not cached yet. `memcmp` loads whole vectors and masks the
/// excess, so it may also wait for the next cache line, or stall for hundreds of cycles on an empty
/// slice's dangling pointer.
#[inline]
#[must_use]
pub fn same_bytes(one: &[u8], other: &[u8]) -> bool {
    if one.len() != other.len() {
        return false;
    }
    match one.len() {
        0 => true,
        1 => one[0] == other[0],
        2..4 => same_ends::<2>(one, other),
        4..8 => same_ends::<4>(one, other),
        8..16 => same_ends::<8>(one, other),
        16..=32 => same_ends::<16>(one, other),
        33..=64 => same_ends::<32>(one, other),
        _ => one == other,
    }
}

/// Whether the first and last `N` bytes are equal. If they overlap, that covers all bytes.
#[inline]
fn same_ends<const N: usize>(one: &[u8], other: &[u8]) -> bool {
    one.first_chunk::<N>() == other.first_chunk() && one.last_chunk::<N>() == other.last_chunk()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_counts() {
        for len in 0..100 {
            let bytes: Vec<u8> = (0..len).collect();
            assert!(same_bytes(&bytes, &bytes.clone()));
            for at in 0..bytes.len() {
                let mut other = bytes.clone();
                other[at] ^= 1;
                assert!(!same_bytes(&bytes, &other), "byte {at} of {len}");
                assert!(!same_bytes(&bytes, &bytes[..at]), "{at} of {len} bytes");
            }
        }
    }
}
