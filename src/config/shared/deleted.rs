//! The names of users that were deleted long ago, in bounded space.
//!
//! A Bloom filter never forgets a name, so no node's file brings a deleted user back. It may also
//! contain a name that was never deleted, so a list exempts the users that must stay.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use sha2::{Digest, Sha256};

/// The size of the filter. After 50,000 deletions, it contains one in 130 other names too.
const BYTES: usize = 64 << 10;
const HASHES: usize = 5;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedUsers {
    /// Empty until the first name is inserted, and then [`BYTES`] long.
    #[serde(serialize_with = "write_bits", deserialize_with = "read_bits")]
    bits: Vec<u8>,
    /// The names that count as not deleted, whatever the filter says.
    exempt: BTreeSet<String>,
    /// The counter of the document's version at the latest insertion.
    changed_at: u64,
}

fn write_bits<S: Serializer>(bits: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&STANDARD.encode(bits))
}

fn read_bits<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let bits = STANDARD.decode(String::deserialize(deserializer)?).map_err(de::Error::custom)?;
    match bits.len() {
        0 | BYTES => Ok(bits),
        _ => Err(de::Error::custom("the filter of deleted users has the wrong size")),
    }
}

/// The byte and the mask of each of a name's bits.
fn positions(name: &str) -> impl Iterator<Item = (usize, u8)> {
    let digest: [u8; 32] = Sha256::digest(name).into();
    (0..HASHES).map(move |at| {
        let byte = u16::from_le_bytes([digest[3 * at], digest[3 * at + 1]]);
        (usize::from(byte), 1 << (digest[3 * at + 2] % 8))
    })
}

impl DeletedUsers {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bits.is_empty()
    }

    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        !self.is_empty()
            && !self.exempt.contains(name)
            && positions(name).all(|(byte, mask)| self.bits[byte] & mask != 0)
    }

    pub(super) fn changed_at(&self) -> u64 {
        self.changed_at
    }

    pub(super) fn insert(&mut self, name: &str, counter: u64) {
        self.bits.resize(BYTES, 0);
        self.exempt.remove(name);
        self.changed_at = counter;
        positions(name).for_each(|(byte, mask)| self.bits[byte] |= mask);
    }

    /// Makes a name count as not deleted, until it is inserted.
    pub(super) fn exempt(&mut self, name: &str) {
        self.exempt.insert(name.to_owned());
    }

    /// The bytes that the exempt names take.
    pub(super) fn exempt_bytes(&self) -> usize {
        self.exempt.iter().map(|name| name.len() + 5).sum()
    }
}
