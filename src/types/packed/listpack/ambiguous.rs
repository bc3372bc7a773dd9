//! Ambiguous entries: the three sizes whose back length differs between servers.
//!
//! Redis 8.8 and Valkey 9.1 shortened these back lengths by one byte, without a new RDB version.
//! A server that loads the other form does not notice, and crashes when it reads the entry.

use super::encoding::{BackLength, back_length_size, decode};
use super::{HEADER, LENGTH_BYTES, Listpack};

/// The sizes of an entry's encoding and data that fill their 7-bit groups exactly.
const SIZES: [usize; 3] = [(1 << 14) - 1, (1 << 21) - 1, (1 << 28) - 1];

/// The form of an ambiguous entry's back length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BackLengths {
    /// With a leading zero, as in `00 ff ff`: older servers, and every [`Listpack`].
    #[default]
    Long,
    /// As in `7f ff`: Redis 8.8, Valkey 9.1 and later.
    Short,
}

impl BackLengths {
    /// The only form that a server reads, from the text of its `INFO server`. `None` for redpoll,
    /// which reads both, and for a text without a version.
    #[must_use]
    pub fn required_by(info: &str) -> Option<BackLengths> {
        let version = |field: &str| -> Option<(u32, u32)> {
            let text = info.lines().find_map(|line| line.strip_prefix(field))?;
            let mut numbers = text.split('.').map(str::parse::<u32>);
            Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
        };
        // Both redpoll and Valkey also report a `redis_version`.
        let is_short = match (version("redpoll_version:"), version("valkey_version:")) {
            (Some(_), _) => return None,
            (None, Some(valkey)) => valkey >= (9, 1),
            (None, None) => version("redis_version:")? >= (8, 8),
        };
        Some(if is_short { BackLengths::Short } else { BackLengths::Long })
    }

    fn encode(self, size: usize) -> Vec<u8> {
        let long = BackLength::of(size);
        match self {
            BackLengths::Long => long.bytes().to_vec(),
            BackLengths::Short => [&[0x7f], &long.bytes()[2..]].concat(),
        }
    }

    /// Copies an untrusted listpack of either form into this form. Returns `None` if it has no
    /// ambiguous entry, or if it is found to be malformed. The copy is not validated.
    #[must_use]
    pub fn convert(self, bytes: &[u8]) -> Option<Vec<u8>> {
        if bytes.len() < SIZES[0]
            || u32::from_le_bytes(*bytes.first_chunk()?) as usize != bytes.len()
        {
            return None;
        }
        let mut converted = Vec::new();
        let mut copied = 0;
        let mut at = HEADER;
        while let Some((_, size)) = decode(bytes, at) {
            at += size;
            if !SIZES.contains(&size) {
                at += back_length_size(size);
                continue;
            }
            let forms = [BackLengths::Long, BackLengths::Short].map(|form| form.encode(size));
            let found = forms.iter().find(|form| bytes[at..].starts_with(form))?;
            if copied == 0 {
                converted.reserve_exact(bytes.len() + bytes.len() / SIZES[0]);
            }
            converted.extend_from_slice(&bytes[copied..at]);
            converted.extend(self.encode(size));
            at += found.len();
            copied = at;
        }
        if copied == 0 {
            return None;
        }
        converted.extend_from_slice(&bytes[copied..]);
        let total = u32::try_from(converted.len()).ok()?;
        converted[..LENGTH_BYTES].copy_from_slice(&total.to_le_bytes());
        Some(converted)
    }
}

impl Listpack<'_> {
    /// Whether some servers would misread the dump of this listpack.
    #[inline]
    #[must_use]
    pub fn has_ambiguous_entry(&self) -> bool {
        self.0.len() >= SIZES[0]
            && super::forward::encodings(*self).any(|entry| SIZES.contains(&entry.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ValueRef;
    use crate::types::packed::{Pack, listpack};

    /// The bytes before a long string in its entry.
    const HEAD: usize = 5;

    fn with_two_entries_of(size: usize) -> Pack {
        let text = vec![b'x'; size - HEAD];
        let mut pack = Pack::empty_listpack();
        listpack::push(
            &mut pack,
            &[ValueRef::Bytes(&text), ValueRef::Int(7), ValueRef::Bytes(&text)],
        );
        pack
    }

    #[test]
    fn only_the_ambiguous_sizes_have_a_short_form() {
        for (size, short) in [(SIZES[0], &b"x\x7f\xff\xff"[..]), (SIZES[1], b"x\x7f\xff\xff\xff")] {
            for other in [size - 1, size + 1].map(with_two_entries_of) {
                assert!(!Listpack::of(&other).has_ambiguous_entry());
                assert!(BackLengths::Short.convert(other.bytes()).is_none());
            }
            let pack = with_two_entries_of(size);
            assert!(Listpack::of(&pack).has_ambiguous_entry());
            let converted = BackLengths::Short.convert(pack.bytes()).expect("ambiguous entries");
            assert!(converted.ends_with(short) && converted.len() == pack.bytes().len() - 2);
            assert!(BackLengths::Long.convert(&converted).as_deref() == Some(pack.bytes()));
        }
        assert_eq!(BackLengths::Short.encode(SIZES[2]), b"\x7f\xff\xff\xff");
    }

    #[test]
    fn required_form_changes_with_redis_8_8_and_valkey_9_1() {
        for (info, expected) in [
            ("redis_version:8.6.3", Some(BackLengths::Long)),
            ("redis_version:8.8.0", Some(BackLengths::Short)),
            ("redis_version:8.10.1", Some(BackLengths::Short)),
            ("redis_version:7.2.4\r\nvalkey_version:9.0.2", Some(BackLengths::Long)),
            ("redis_version:7.2.4\r\nvalkey_version:9.1.0", Some(BackLengths::Short)),
            ("redis_version:7.4.0\r\nredpoll_version:0.4.0", None),
            ("", None),
        ] {
            assert_eq!(BackLengths::required_by(info), expected, "{info}");
        }
    }

    #[test]
    fn conversion_does_not_repair_a_malformed_listpack() {
        let short = BackLengths::Short.convert(with_two_entries_of(SIZES[0]).bytes());
        let short = short.expect("ambiguous entries");
        let is_valid = |bytes: &[u8]| {
            Listpack::parse(BackLengths::Long.convert(bytes).as_deref().unwrap_or(bytes)).is_ok()
        };
        assert!(is_valid(&short));
        let back = HEADER + SIZES[0];
        for at in (0..HEADER + HEAD).chain(back..back + 2).chain(short.len() - 3..short.len()) {
            let mut corrupt = short.clone();
            corrupt[at] ^= 1;
            assert!(!is_valid(&corrupt), "byte {at} changed");
            corrupt = short[..at.max(LENGTH_BYTES)].to_vec();
            corrupt[..LENGTH_BYTES].copy_from_slice(&(at as u32).to_le_bytes());
            assert!(!is_valid(&corrupt), "truncated at {at}");
        }
    }
}
