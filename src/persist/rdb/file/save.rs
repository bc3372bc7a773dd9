//! The streaming RDB file writer.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use crc_fast::{CrcAlgorithm, Digest, checksum, checksum_combine};

use super::opcode;
use super::stored::{self, STORED_HEAD};
use crate::base::{Millis, ReplId, SlotSet};
use crate::keyspace::compression::SentDictionaries;
use crate::keyspace::{Clock, Encode, EntryRef, LruMode};
use crate::persist::rdb::{
    Dialect, Object, Target, VERSION, VERSION_EXTENDED_STREAM, VERSION_TIMED, Writer, write_object,
};
use crate::shard::StoredLog;
use crate::types::Stream;

/// The name of the auxiliary field with the state of the shard's log.
pub const AUX_LOG: &str = "redpoll-log";
/// The name of the auxiliary field with [`Header::copied_slots`].
pub const AUX_COPIED_SLOTS: &str = "redpoll-copied-slots";

/// The name of the auxiliary field with [`Header::placement`].
pub const AUX_PLACEMENT: &str = "redpoll-placement";

/// The metadata written before the first key.
#[derive(Clone, Debug)]
pub struct Header {
    /// Written as `redis-ver`.
    pub redis_version: &'static str,
    pub created: Millis,
    /// The memory in use, which the loading server shows in INFO.
    pub used_memory: u64,
    /// The dataset's position in the replication stream; `None` if there is no stream.
    pub replication: Option<ReplicationPoint>,
    /// The state of the shard's log, if the durability guarantee is on.
    pub log: Option<StoredLog>,
    /// The slots whose keys in this file are only copies of another node's keys, and may be
    /// outdated. A backup must not restore those keys.
    pub copied_slots: SlotSet,
    /// The placement at the moment of the snapshot, which tells a backup the owner of each key.
    pub placement: Option<String>,
    /// The file is the base of an append-only file: expired keys are kept when it is loaded.
    pub is_aof_base: bool,
    /// The RDB version that the records need, as far as that is known before they are written.
    pub version: u16,
    /// The dialect of the records.
    pub dialect: Dialect,
}

/// A point of the replication stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationPoint {
    /// The database that the stream has selected there; -1 if none.
    pub db: i32,
    pub id: ReplId,
    pub offset: i64,
}

/// The RDB version that the records require, shared by all encoders of a snapshot.
#[derive(Clone, Debug, Default)]
pub struct RequiredVersion {
    /// The newest version that a record has needed; 0 if all fit [`VERSION`].
    version: Arc<AtomicU16>,
}

impl RequiredVersion {
    fn record_hints(&self, entry: EntryRef<'_>) {
        if entry.next_element_expiry() < Millis::MAX {
            self.version.fetch_max(VERSION_TIMED, Ordering::Relaxed);
        } else if entry.get::<Stream>().is_some_and(Stream::is_extended) {
            self.version.fetch_max(VERSION_EXTENDED_STREAM, Ordering::Relaxed);
        }
    }

    /// The required version, if it is above the default [`VERSION`].
    fn version(&self) -> Option<u16> {
        Some(self.version.load(Ordering::Relaxed)).filter(|&version| version > VERSION)
    }
}

/// The file header for an RDB version.
fn head(version: u16) -> String {
    format!("{}{version:04}", Dialect::Redis.magic())
}

/// Writes a file to `out`, which is not flushed.
pub struct FileWriter<W> {
    out: W,
    /// The file header that was written.
    head: String,
    /// The checksum of everything after the header. With `None` it is written as zero, which
    /// readers do not verify.
    digest: Option<Digest>,
    db: Option<u8>,
    bytes: u64,
}

impl<W: Write> FileWriter<W> {
    /// Writes the header and metadata. `checksum` is the setting `rdbchecksum`.
    ///
    /// # Errors
    /// Those of `out`, here and in every other method. The file is then unusable.
    pub fn start(out: W, checksum: bool, header: &Header) -> io::Result<FileWriter<W>> {
        // Valkey's dialect has expiring fields but no extended streams. With Redis' version in the
        // header, a Valkey replica refuses the file before it meets such a stream.
        let is_valkey = header.dialect == Dialect::Valkey && header.version <= VERSION_TIMED;
        let head = if is_valkey { header.dialect.head() } else { head(header.version) };
        FileWriter::start_with(out, head, checksum, header)
    }

    /// Starts a full sync in the stored form, which always has a checksum. The records
    /// must come from encoders with the same `dictionaries`.
    pub fn start_stored(
        out: W,
        header: &Header,
        dictionaries: &SentDictionaries,
    ) -> io::Result<FileWriter<W>> {
        let head = STORED_HEAD.map(char::from).into_iter().collect();
        let mut file = FileWriter::start_with(out, head, true, header)?;
        for record in dictionaries.records() {
            let mut text = Writer::new(false);
            stored::write_dictionary(&mut text, &record);
            file.put(&text.out)?;
        }
        Ok(file)
    }

    fn start_with(
        out: W,
        head: String,
        checksum: bool,
        header: &Header,
    ) -> io::Result<FileWriter<W>> {
        let digest = checksum.then(|| Digest::new(CrcAlgorithm::Crc64Redis));
        let mut file = FileWriter { out, head, digest, db: None, bytes: 0 };
        file.out.write_all(file.head.as_bytes())?;
        let mut text = Writer::new(false);
        let mut aux = |name: &str, value: &[u8]| {
            text.byte(opcode::AUX);
            text.string(name.as_bytes());
            text.string(value);
        };
        let number = |number: i64| number.to_string().into_bytes();
        aux("redis-ver", header.redis_version.as_bytes());
        aux("redis-bits", b"64");
        aux("ctime", &number(header.created.as_secs() as i64));
        aux("used-mem", &number(header.used_memory as i64));
        if let Some(point) = &header.replication {
            aux("repl-stream-db", &number(i64::from(point.db)));
            aux("repl-id", point.id.to_string().as_bytes());
            aux("repl-offset", &number(point.offset));
        }
        if let Some(log) = &header.log {
            aux(AUX_LOG, log.to_string().as_bytes());
        }
        if !header.copied_slots.is_empty() {
            aux(AUX_COPIED_SLOTS, header.copied_slots.to_string().as_bytes());
        }
        if let Some(placement) = &header.placement {
            aux(AUX_PLACEMENT, placement.as_bytes());
        }
        aux("aof-base", &number(i64::from(header.is_aof_base)));
        file.put(&text.out)?;
        Ok(file)
    }

    /// Writes a function library; all of them come before the first key.
    pub fn function(&mut self, source: &[u8]) -> io::Result<()> {
        let mut text = Writer::new(false);
        text.byte(opcode::FUNCTION);
        text.string(source);
        self.put(&text.out)
    }

    /// Writes a database's counts of keys and of keys with an expiry. Call it before the database's
    /// first key.
    pub fn counts(&mut self, db: u8, keys: u64, expires: u64) -> io::Result<()> {
        self.select(db)?;
        let mut text = Writer::new(false);
        text.byte(opcode::RESIZE);
        text.length(keys);
        text.length(expires);
        self.put(&text.out)
    }

    /// Appends key records of one database. The last may be partial, if its rest is written next.
    pub fn records(&mut self, db: u8, records: &[u8]) -> io::Result<()> {
        self.select(db)?;
        self.put(records)
    }

    fn select(&mut self, db: u8) -> io::Result<()> {
        if self.db == Some(db) {
            return Ok(());
        }
        self.db = Some(db);
        let mut text = Writer::new(false);
        text.byte(opcode::SELECT);
        text.length(u64::from(db));
        self.put(&text.out)
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        if let Some(digest) = &mut self.digest {
            digest.update(bytes);
        }
        self.bytes += bytes.len() as u64;
        self.out.write_all(bytes)
    }

    /// The bytes written so far, without the file header.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The underlying writer.
    pub fn out(&mut self) -> &mut W {
        &mut self.out
    }

    /// Writes the end marker and the checksum, and returns the underlying writer.
    pub fn finish(self) -> io::Result<W> {
        self.finish_for(&RequiredVersion::default())
    }

    /// As [`FileWriter::finish`] for a file that then gets its version by [`put_version`].
    pub fn finish_for(mut self, needs: &RequiredVersion) -> io::Result<W> {
        self.put(&[opcode::END])?;
        let head = needs.version().map_or(std::mem::take(&mut self.head), head);
        let bytes = self.bytes;
        let whole = |digest: Digest| {
            let before = checksum(CrcAlgorithm::Crc64Redis, head.as_bytes());
            checksum_combine(CrcAlgorithm::Crc64Redis, before, digest.finalize(), bytes)
        };
        let checksum = self.digest.take().map_or(0, whole);
        self.out.write_all(&checksum.to_le_bytes())?;
        Ok(self.out)
    }
}

/// Patches the required version into a complete file; see [`FileWriter::finish_for`].
///
/// # Errors
/// Any I/O error.
pub fn put_version(file: &File, needs: &RequiredVersion) -> io::Result<()> {
    match needs.version() {
        None => Ok(()),
        Some(version) => file.write_all_at(head(version).as_bytes(), 0),
    }
}

/// The access metadata (LRU or LFU) written for each key, according to the eviction policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Hints {
    #[default]
    None,
    Idle,
    Frequency,
}

/// Appends the record of a key to `writer`. Calls `pause` whenever the output has grown long, so
/// that a large value can be flushed in pieces.
pub fn write_record(
    writer: &mut Writer,
    entry: EntryRef<'_>,
    hints: Hints,
    clock: &Clock,
    pause: &mut dyn FnMut(&mut Vec<u8>),
) {
    write_metadata(writer, entry, hints, clock);
    write_object(writer, Some(entry.key()), Object::of(entry), pause);
}

/// Appends the part of a key's record that precedes the type.
#[inline]
fn write_metadata(writer: &mut Writer, entry: EntryRef<'_>, hints: Hints, clock: &Clock) {
    if let Some(at) = entry.expiry() {
        writer.byte(opcode::EXPIRY_MILLIS);
        writer.out.extend(at.0.to_le_bytes());
    }
    match (hints, clock.recording()) {
        (Hints::Idle, LruMode::LastUse) => {
            writer.byte(opcode::IDLE);
            writer.length(clock.idle_secs(entry.lru()));
        }
        (Hints::Frequency, LruMode::Frequency { .. }) => {
            writer.byte(opcode::FREQUENCY);
            writer.byte(clock.frequency(entry.lru()));
        }
        _ => {}
    }
}

/// The encoder of a snapshot's key records.
pub struct RecordEncoder {
    writer: Writer,
    hints: Hints,
    clock: Clock,
    needs: RequiredVersion,
    /// Only for a full sync in the stored form.
    dictionaries: Option<Arc<SentDictionaries>>,
}

impl RecordEncoder {
    /// `compress` is the setting `rdbcompression`.
    #[must_use]
    pub fn new(compress: bool, hints: Hints, clock: Clock) -> RecordEncoder {
        let needs = RequiredVersion::default();
        RecordEncoder { writer: Writer::new(compress), hints, clock, needs, dictionaries: None }
    }

    /// Makes the encoder write the values of these dictionaries as they are stored.
    #[must_use]
    pub fn with_dictionaries(mut self, dictionaries: Option<Arc<SentDictionaries>>) -> Self {
        self.dictionaries = dictionaries;
        self
    }

    /// Makes the encoder record the required RDB version in `needs`.
    #[must_use]
    pub fn with_required_version(mut self, needs: &RequiredVersion) -> RecordEncoder {
        self.needs = needs.clone();
        self
    }

    /// Sets the server that will read the records.
    #[must_use]
    pub fn for_target(mut self, target: Target) -> RecordEncoder {
        self.writer.dialect = target.dialect;
        self.writer.back_lengths = target.back_lengths;
        self
    }
}

impl Encode for RecordEncoder {
    fn encode(&mut self, entry: EntryRef<'_>, pause: &mut dyn FnMut(&mut Vec<u8>)) {
        if self.writer.dialect == Dialect::Redis {
            self.needs.record_hints(entry);
        }
        let writer = &mut self.writer;
        write_metadata(writer, entry, self.hints, &self.clock);
        if !self.dictionaries.as_ref().is_some_and(|it| stored::write_value(writer, entry, it)) {
            write_object(writer, Some(entry.key()), Object::of(entry), pause);
        }
    }

    fn out(&mut self) -> &mut Vec<u8> {
        &mut self.writer.out
    }
}
