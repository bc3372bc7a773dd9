//! Fast comparison and copying of short byte strings.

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

/// As `copy_from_slice`, without a call to `memcpy` for up to 32 bytes.
///
/// # Panics
/// If the lengths differ.
#[inline(always)]
pub fn copy_bytes(to: &mut [u8], from: &[u8]) {
    assert!(to.len() == from.len(), "source and destination have one length");
    match from.len() {
        0 => {}
        1 => to[0] = from[0],
        2..4 => copy_ends::<2>(to, from),
        4..8 => copy_ends::<4>(to, from),
        8..16 => copy_ends::<8>(to, from),
        16..=32 => copy_ends::<16>(to, from),
        _ => to.copy_from_slice(from),
    }
}

/// Copies the first and last `N` bytes. If they overlap, that covers all bytes.
#[inline(always)]
fn copy_ends<const N: usize>(to: &mut [u8], from: &[u8]) {
    let last = from.len() - N;
    to[..N].copy_from_slice(&from[..N]);
    to[last..last + N].copy_from_slice(&from[last..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_is_copied() {
        for len in 0..70 {
            let from: Vec<u8> = (1..=len).collect();
            let mut to = vec![0; from.len()];
            copy_bytes(&mut to, &from);
            assert_eq!(to, from);
        }
    }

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
