//! An append-only output file, with optional preallocation.
//!
//! The file always holds whole writes: a failed write is rolled back and repeated later. [`seal`]
//! explains the preallocated space and the checksum records in it.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use crate::persist::aof::fingerprint::{self, Checksum, Fingerprint};
use crate::persist::aof::seal::{self, LINE_BYTES, SEAL_MAX, Seal};
use crate::server::files::data_file;

/// Space is preallocated only if it holds at least this many writes of the current size. For larger
/// writes it would cost more than it saves.
const WRITES_MIN: u64 = 8;
/// After preallocation fails, it is skipped for this many writes.
const SKIP_WITHOUT_ROOM: u32 = 1000;

/// The file operations that `Output` needs. Tests substitute a simulated disk.
pub(super) trait Medium {
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    fn set_len(&self, size: u64) -> io::Result<()>;
    fn sync_data(&self) -> io::Result<()>;
}

impl Medium for File {
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        FileExt::write_all_at(self, bytes, offset)
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        File::set_len(self, size)
    }

    fn sync_data(&self) -> io::Result<()> {
        data_file::sync_data(self)
    }
}

/// A file that one thread appends to. Other threads may fsync it.
pub(super) struct Output<M = File> {
    file: Arc<M>,
    /// Where the next write begins.
    end: u64,
    /// The checksum of the bytes before `end`.
    checksum: Checksum,
    /// The end of the preallocated space, or `end` if there is none.
    space_end: u64,
    /// The file is not longer than this.
    size: u64,
    /// The file has the start marker for checksummed writes, and no end marker yet.
    is_sealed: bool,
    /// A write into the preallocated space has not been fsynced.
    is_unsynced: Cell<bool>,
    /// The file may have changed since the latest fsync by this thread.
    is_dirty: Cell<bool>,
    /// An fsync failed, so earlier writes may be lost even if later fsyncs succeed.
    has_sync_failed: Cell<bool>,
    /// The number of upcoming writes for which preallocation is skipped.
    skip: u32,
}

impl<M: Medium> Output<M> {
    /// Continues a file whose content has this checksum.
    pub(super) fn new(file: M, checksum: Checksum) -> Output<M> {
        let size = checksum.size();
        Output {
            file: Arc::new(file),
            end: size,
            checksum,
            space_end: size,
            size,
            is_sealed: false,
            is_unsynced: Cell::new(false),
            is_dirty: Cell::new(true),
            has_sync_failed: Cell::new(false),
            skip: 0,
        }
    }

    /// Ends the checksummed writes of a file at `end`, discarding what follows. Returns its size.
    pub(super) fn end_seals(file: M, end: u64, size: u64) -> io::Result<u64> {
        let empty = Output::new(file, Checksum::default());
        let mut output = Output { end, size, is_sealed: true, ..empty };
        output.finish().map(|()| output.end)
    }

    pub(super) fn checksum(&self) -> &Checksum {
        &self.checksum
    }

    pub(super) fn file(&self) -> &Arc<M> {
        &self.file
    }

    /// Bytes that were written.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Writes and clears `bytes`, which hold whole commands. `ahead` is the number of bytes to
    /// preallocate for further fsynced writes, or 0 for none. A fingerprint for each of the
    /// `earlier` sequences of files follows the bytes.
    ///
    /// # Errors
    /// On an I/O error. `bytes` must then be written again.
    pub(super) fn put(
        &mut self,
        bytes: &mut Vec<u8>,
        ahead: u64,
        earlier: &[Fingerprint],
    ) -> io::Result<()> {
        let given = bytes.len();
        let len = given as u64 + earlier.len() as u64 * fingerprint::TEXT_MAX;
        if len == 0 {
            return Ok(());
        }
        // Fsync the previous write first, so that a crash can tear only the last one.
        if self.is_unsynced.get() {
            self.sync()?;
        }
        let has_space = ahead > 0 && self.has_space(len, ahead)?;
        if !has_space {
            self.trim()?;
        }
        let mut checksum = self.checksum;
        checksum.update(bytes);
        checksum.annotate(earlier, bytes);
        let outcome = if has_space { self.write_sealed(bytes) } else { self.append(bytes) };
        outcome.inspect_err(|_| bytes.truncate(given))?;
        checksum.update(&bytes[given..]);
        self.checksum = checksum;
        debug_assert_eq!(checksum.size(), self.end);
        bytes.clear();
        Ok(())
    }

    /// Appends a checksum record to `bytes`, and writes them into the preallocated space.
    fn write_sealed(&mut self, bytes: &mut Vec<u8>) -> io::Result<()> {
        Seal::of(bytes).write(self.end, bytes);
        self.is_dirty.set(true);
        self.file.write_all_at(bytes, self.end)?;
        self.end += bytes.len() as u64;
        self.is_unsynced.set(true);
        Ok(())
    }

    /// Fsyncs everything written so far.
    ///
    /// # Errors
    /// On an I/O error, or if an earlier fsync failed.
    pub(super) fn sync(&self) -> io::Result<()> {
        if self.has_sync_failed.get() {
            return Err(io::Error::other("an earlier sync failed"));
        }
        let outcome = self.file.sync_data();
        self.has_sync_failed.set(outcome.is_err());
        self.is_unsynced.set(outcome.is_err());
        self.is_dirty.set(outcome.is_err());
        outcome
    }

    /// Whether [`Output::sync`] has succeeded since the latest write.
    pub(super) fn is_synced(&self) -> bool {
        !self.is_dirty.get()
    }

    /// Forgets an earlier fsync failure. For use when no client was promised durability.
    pub(super) fn clear_sync_failure(&self) {
        self.has_sync_failed.set(false);
    }

    /// Releases the unused preallocated space.
    ///
    /// # Errors
    /// On an I/O error.
    pub(super) fn trim(&mut self) -> io::Result<()> {
        if self.size > self.end {
            self.file.set_len(self.end)?;
            self.space_end = self.end;
            self.size = self.end;
        }
        if self.is_sealed {
            self.mark(Seal::END)?;
            self.is_sealed = false;
        }
        Ok(())
    }

    /// Forgets the preallocated space, because the loader may have truncated the file.
    pub(super) fn forget_space(&mut self) {
        self.space_end = self.end;
        self.size = u64::MAX;
    }

    /// Releases the unused preallocated space and fsyncs the file.
    ///
    /// # Errors
    /// On an I/O error.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        self.trim()?;
        self.sync()
    }

    /// Ensures preallocated space for `len` bytes and their checksum record, plus one spare line so
    /// that the file still ends with unused space. Returns false if the disk is full or
    /// preallocation would not pay off.
    fn has_space(&mut self, len: u64, ahead: u64) -> io::Result<bool> {
        let room = len + SEAL_MAX + LINE_BYTES;
        if self.end + room <= self.space_end {
            return Ok(true);
        }
        // If large and small writes alternate, avoid preallocating again after each large one.
        if len > ahead / WRITES_MIN {
            self.skip = self.skip.max(1);
            return Ok(false);
        }
        if self.skip > 0 {
            self.skip -= 1;
            return Ok(false);
        }
        if !self.is_sealed {
            self.trim()?;
            self.mark(Seal::BEGIN)?;
            self.is_sealed = true;
        }
        let from = self.space_end;
        let until = self.end + room + ahead;
        let until = until.next_multiple_of(LINE_BYTES);
        self.size = self.size.max(until);
        if self.file.write_all_at(&seal::space(from, until), from).is_err() {
            self.file.set_len(from)?;
            self.size = from;
            self.skip = SKIP_WITHOUT_ROOM;
            return Ok(false);
        }
        // A torn write into the space is detectable only if the space itself is on disk.
        self.sync()?;
        self.space_end = until;
        Ok(true)
    }

    /// Writes the start or end marker of the checksummed writes, and fsyncs it at once.
    fn mark(&mut self, seal: Seal) -> io::Result<()> {
        let mut text = Vec::new();
        seal.write(self.end, &mut text);
        self.append(&text)?;
        self.checksum.update(&text);
        self.sync()
    }

    /// Appends all of `bytes`, or nothing.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let end = self.end + bytes.len() as u64;
        self.is_dirty.set(true);
        self.size = self.size.max(end);
        if let Err(error) = self.file.write_all_at(bytes, self.end) {
            match self.file.set_len(self.end) {
                Ok(()) => self.size = self.end,
                Err(refusal) => {
                    tracing::warn!(error = %refusal, "could not truncate a short AOF write");
                }
            }
            return Err(error);
        }
        (self.end, self.space_end, self.size) = (end, end, end);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
