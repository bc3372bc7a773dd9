//! Readers of the replication log, each at its own offset.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use super::Log;

/// The error for an offset that the log does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// The offset is older than the retained bytes.
    Evicted,
    /// The offset is beyond the log's end: it belongs to another stream.
    Future,
}

/// A reader's offset, and the number of bytes beyond the backlog that may be retained for it.
#[derive(Debug)]
pub(super) struct ReaderPosition {
    at: AtomicU64,
    allowance: AtomicU64,
    /// The most memory that the reader's copies of the log take.
    pub copied: AtomicU64,
}

impl ReaderPosition {
    pub(super) fn new(offset: u64) -> Arc<ReaderPosition> {
        let at = AtomicU64::new(offset);
        let allowance = AtomicU64::new(u64::MAX);
        Arc::new(ReaderPosition { at, allowance, copied: AtomicU64::new(0) })
    }

    /// The number of bytes that the reader has consumed.
    pub(super) fn offset(&self) -> u64 {
        self.at.load(Ordering::Acquire)
    }

    /// The offset from which the log must be retained for this reader, if the log ends at `end`.
    pub(super) fn needed_from(&self, end: u64, backlog: u64) -> u64 {
        let allowance = self.allowance.load(Ordering::Acquire).saturating_add(backlog);
        self.offset().max(end.saturating_sub(allowance))
    }
}

/// A position in the log. The log retains the bytes after it while any clone of the reader exists,
/// without a bound until [`LogReader::allow`] sets one.
#[derive(Clone, Debug)]
pub struct LogReader {
    place: Arc<ReaderPosition>,
}

impl LogReader {
    /// The number of bytes that the reader has consumed.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.place.offset()
    }

    /// Releases the bytes before `offset`.
    pub fn advance_to(&self, offset: u64) {
        self.place.at.store(offset, Ordering::Release);
    }

    /// Reports the most memory that the AOF's copies of the log take, which `maxmemory` exempts.
    pub fn note_copied(&self, bytes: usize) {
        self.place.copied.store(bytes as u64, Ordering::Relaxed);
    }

    /// Limits the bytes that are retained for this reader beyond the backlog.
    pub fn allow(&self, bytes: u64) {
        self.place.allowance.store(bytes, Ordering::Release);
    }
}

impl Log {
    /// Creates a reader at `offset`.
    ///
    /// # Errors
    /// If `offset` is before the retained bytes or beyond the log's end.
    pub fn reader(&self, offset: u64) -> Result<LogReader, Gap> {
        let mut inner = self.inner.lock();
        inner.check(offset)?;
        let place = ReaderPosition::new(offset);
        inner.readers.push(Arc::downgrade(&place));
        Ok(LogReader { place })
    }

    /// Like [`Log::reader`], for the append-only file: the one reader that must get every byte,
    /// however far it lags.
    ///
    /// # Errors
    /// As [`Log::reader`].
    pub fn aof_reader(&self, offset: u64) -> Result<LogReader, Gap> {
        let mut inner = self.inner.lock();
        inner.check(offset)?;
        let place = ReaderPosition::new(offset);
        inner.aof_reader = Arc::downgrade(&place);
        Ok(LogReader { place })
    }

    /// Returns about `max` bytes after `offset`, as shared slices. The result is empty at the log's
    /// end.
    ///
    /// # Errors
    /// As [`Log::reader`].
    pub fn read(&self, offset: u64, max: usize) -> Result<Vec<Bytes>, Gap> {
        let inner = self.inner.lock();
        inner.check(offset)?;
        let mut had = 0;
        let mut pieces = Vec::new();
        let first = inner.blocks.partition_point(|block| block.end() <= offset);
        for block in inner.blocks.range(first..) {
            if had >= max {
                return Ok(pieces);
            }
            let piece = block.bytes.slice(offset.saturating_sub(block.start) as usize..);
            had += piece.len();
            pieces.push(piece);
        }
        let rest = &inner.tail[offset.saturating_sub(inner.tail_start) as usize..];
        if had < max && !rest.is_empty() {
            pieces.push(Bytes::copy_from_slice(rest));
        }
        Ok(pieces)
    }
}
