//! Streaming writer and reader of RDB files.
//!
//! ```text
//! "REDIS" version (4 digits) | AUX... | FUNCTION2... | SELECTDB, RESIZEDB, keys... | EOF | CRC-64
//! or "VALKEY" version (3 digits)
//! key = [EXPIRETIME_MS] [IDLE or FREQ] type key value
//! ```
//!
//! # Writing
//! [`FileWriter::start`] writes the header. [`FileWriter::records`] appends key records from
//! [`write_record`], such as the chunks of a [`crate::keyspace::SnapshotIter`] with
//! [`RecordEncoder`]s, and switches databases as needed. [`FileWriter::finish`] writes the end
//! marker and checksum. The writer does not buffer: use a `BufWriter` if chunks are small. The RDB
//! version that the records require is known only after all are written. A file is then patched
//! ([`put_version`]); for a stream the caller must determine the version in advance.
//!
//! # Reading
//! [`load`] reads every version up to [`super::VERSION_MAX`], and Valkey's own, from any source,
//! and passes functions, keys and hints to a [`Sink`] one by one. It returns a summary and the
//! bytes that it has read past the end, for input that continues (an AOF with an RDB preamble). It
//! skips harmless metadata of other servers; data that cannot be stored is an error, never dropped
//! silently. A sink can request undecoded keys ([`RawRecord`]) to decode them on other threads.
//!
//! A file of a [newer](super::Version::is_newer) version is read too, but must have a checksum.
//! Until [`load`] has succeeded on it, the caller must change nothing that it cannot undo.
//!
//! A full sync between two redpoll nodes can have further records, which `stored/` describes.

mod load;
pub(super) mod modules;
mod raw;
mod save;
pub(super) mod skim;
mod stored;
mod summed;

pub use load::{LoadOptions, Outcome, Record, Sink, load};
pub use raw::{RawBatch, RawRecord, RecordMeta, Undecoded};
pub use save::{
    AUX_COPIED_SLOTS, AUX_LOG, AUX_PLACEMENT, FileWriter, Header, Hints, RecordEncoder,
    ReplicationPoint, RequiredVersion, put_version, write_record,
};
pub use stored::{STORED_HEAD, StoredEntry};

/// The first file version that ends with a checksum.
const CHECKSUM_SINCE: u16 = 5;

/// The opcodes, which can appear in place of a value type. Each comment describes the operand.
pub(super) mod opcode {
    /// Value types count up from 0 and opcodes down from 255. An unknown byte from this one on is
    /// reported as an opcode.
    pub const LOWEST: u8 = 128;
    /// Only in the stored form of a full sync: a dictionary of `value-compression`.
    pub const DICTIONARY: u8 = 224;
    /// In Redis' files and payloads: the next key is protected from eviction. No operand.
    pub const BLESS: u8 = 241;
    /// In Redis' files: a hash template.
    pub const HASH_TEMPLATE: u8 = 242;
    /// In files of Valkey: a command that ran during a forkless sync.
    pub const FORKLESS_WRITE: u8 = 242;
    /// In Redis' files: module metadata of the next key.
    pub const KEY_META: u8 = 243;
    /// In files of Valkey, a slot import in progress: its name and its slot ranges.
    pub const SLOT_IMPORT: u8 = 243;
    /// A sizing hint: a slot, its number of keys, and its number of keys that expire.
    pub const SLOT_INFO: u8 = 244;
    /// A library's source.
    pub const FUNCTION: u8 = 245;
    /// A library in the form of the release candidates of 7.0.
    pub const FUNCTION_OLD: u8 = 246;
    pub const MODULE_AUX: u8 = 247;
    /// Seconds since the next key was used.
    pub const IDLE: u8 = 248;
    /// How often the next key is used.
    pub const FREQUENCY: u8 = 249;
    /// Name and value.
    pub const AUX: u8 = 250;
    /// Number of keys and of keys that expire: a hint.
    pub const RESIZE: u8 = 251;
    pub const EXPIRY_MILLIS: u8 = 252;
    pub const EXPIRY_SECONDS: u8 = 253;
    pub const SELECT: u8 = 254;
    pub const END: u8 = 255;
}

/// A key's LRU or LFU metadata in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    IdleSecs(u64),
    Frequency(u8),
}

#[cfg(test)]
mod tests;
