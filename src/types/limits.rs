//! The size limits of the packed encodings, and the hash seed of big collections.

use super::stream::IdmpLimits;
use crate::base::KeyHasher;

/// The maximum entry count and entry length of a packed encoding.
#[derive(Clone, Copy, Debug)]
pub struct PackLimits {
    pub entries: usize,
    pub value_bytes: usize,
}

/// The encoding parameters that collections need when they grow. The defaults are those of Redis,
/// and the settings override them.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The seeded hasher of big collections, which prevents hash flooding.
    pub hasher: KeyHasher,
    /// `hash-max-listpack-entries`, `hash-max-listpack-value`
    pub hash: PackLimits,
    /// `set-max-intset-entries`
    pub set_intset_entries: usize,
    /// `set-max-listpack-entries`, `set-max-listpack-value`
    pub set: PackLimits,
    /// `zset-max-listpack-entries`, `zset-max-listpack-value`
    pub zset: PackLimits,
    /// `list-max-listpack-size`: a number of entries, or -1..=-5 for 4, 8, 16, 32, 64 KiB per node
    pub list_node: i64,
    /// `stream-node-max-bytes`, 0 = no bound
    pub stream_node_bytes: usize,
    /// `stream-node-max-entries`, 0 = no bound
    pub stream_node_entries: usize,
    /// `stream-idmp-duration`, `stream-idmp-maxsize`
    pub stream_idmp: IdmpLimits,
}

impl Limits {
    #[must_use]
    pub fn new(hasher: KeyHasher) -> Limits {
        Limits {
            hasher,
            hash: PackLimits { entries: 512, value_bytes: 64 },
            set_intset_entries: 512,
            set: PackLimits { entries: 128, value_bytes: 64 },
            zset: PackLimits { entries: 128, value_bytes: 64 },
            list_node: -2,
            stream_node_bytes: 4096,
            stream_node_entries: 100,
            stream_idmp: IdmpLimits::DEFAULT,
        }
    }
}
