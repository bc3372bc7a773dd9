//! The open incremental AOF file, which is fed from the replication log.

use std::io;

use super::output::Output;
use crate::persist::aof::fingerprint::Fingerprint;
use crate::persist::aof::{Stream, position, select};
use crate::replication::{Gap, Log, LogReader, WritePosition};
use crate::shard::{Stamp, StoredLog};
use crate::state::Server;

/// Bytes written at once.
const WRITE_BYTES: usize = 1024 * 1024;

/// A position in the replication log.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogPoint {
    pub position: WritePosition,
    /// The database that is selected at this position.
    pub db: Option<u8>,
    /// The number of times that the log had been restarted.
    pub restarts: u64,
}

impl LogPoint {
    /// The end of the log. Call it under the exclusive lock.
    pub(super) fn end_of(log: &Log) -> LogPoint {
        LogPoint { position: log.write_position(), db: log.db(), restarts: log.restarts() }
    }

    /// Like [`LogPoint::end_of`], with the state of the shard's log there.
    pub(super) fn with_state(server: &Server) -> (LogPoint, Option<StoredLog>) {
        let (position, stored) = server.stored_log();
        (LogPoint { position, ..LogPoint::end_of(&server.log) }, stored)
    }
}

/// Options for one write.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WriteOptions {
    /// The Unix time for annotations, if they are wanted.
    pub second: Option<u64>,
    /// The number of bytes to preallocate.
    pub ahead: u64,
    /// On a shard member: the stamp, an annotation with the log position at the end of the write.
    pub stamp: Option<Stamp>,
    /// Write the stamp even if the log has only grown by commands that the file leaves out.
    pub is_final: bool,
}

/// An incremental file. It receives the replication log from some offset on, with replica-local
/// writes merged in at the offsets where they happened.
pub(super) struct Incremental {
    pub output: Output,
    /// Makes the log retain what has not been written yet.
    reader: LogReader,
    /// The log's restart count when this file was started.
    restarts: u64,
    stream: Stream,
    /// What is to be written next.
    pending: Vec<u8>,
    /// The position up to which the log and the replica-local writes have been read.
    read: WritePosition,
    /// The offset up to which replica-local writes are in the file.
    written_local: u64,
    /// The latest stamp in the file or in `pending`.
    stamp: Option<Stamp>,
    /// Whether commands follow the latest stamp.
    has_unstamped: bool,
    /// Fingerprints of the files that precede this one: two while a rewrite replaces them, and none
    /// before the first base. Only a write that ends with a stamp includes them. After any other
    /// write, they could make the loader trust a stamp from an earlier process, which may have had
    /// other files.
    pub earlier: Vec<Fingerprint>,
}

impl Incremental {
    /// Starts reading the log at `from`.
    ///
    /// # Errors
    /// If the log has been restarted since, or no longer has that position.
    pub(super) fn new(output: Output, log: &Log, from: LogPoint) -> io::Result<Incremental> {
        let reader = log.aof_reader(from.position.offset).map_err(lost)?;
        // The base already includes earlier replica-local writes.
        log.drop_local(from.position.local);
        let incremental = Incremental {
            output,
            reader,
            restarts: from.restarts,
            stream: Stream::default(),
            pending: from.db.map(select).unwrap_or_default(),
            read: from.position,
            written_local: from.position.local,
            stamp: None,
            has_unstamped: false,
            earlier: Vec::new(),
        };
        // After a restart of the log, the same offsets hold different data.
        if incremental.follows(log) { Ok(incremental) } else { Err(log_restarted()) }
    }

    /// Records that the file ends with a checkpoint that has this stamp.
    pub(super) fn after_checkpoint(self, stamp: Option<Stamp>) -> Incremental {
        Incremental { stamp, ..self }
    }

    /// Makes the next write start with a checkpoint. `db` is the log's selected database.
    pub(super) fn queue_checkpoint(&mut self, stored: &StoredLog, db: Option<u8>) {
        self.pending = position::checkpoint(stored, db);
        self.stamp = Some(stored.stamp);
    }

    /// Adds the fingerprint of a new base that this file continues. If the file has a stamp, the
    /// fingerprints are written and fsynced at once.
    ///
    /// # Errors
    /// On an I/O error.
    pub(super) fn add_base(&mut self, base: Fingerprint) -> io::Result<()> {
        self.earlier.push(base);
        if self.stamp.is_none() {
            return Ok(());
        }
        self.has_unstamped |= !self.pending.is_empty();
        self.output.put(&mut self.pending, 0, &self.earlier)?;
        self.output.sync()
    }

    /// The stamp with which the file ends, if it ends with one.
    pub(super) fn last_stamp(&self) -> Option<Stamp> {
        self.stamp.filter(|_| !self.has_unstamped && self.pending.is_empty())
    }

    /// The position up to which the file is written.
    pub(super) fn written(&self) -> WritePosition {
        WritePosition { offset: self.reader.offset(), local: self.written_local }
    }

    /// Whether the log has not been restarted since this file was started.
    pub(super) fn follows(&self, log: &Log) -> bool {
        self.restarts == log.restarts()
    }

    /// Writes the log and the replica-local writes up to `end`.
    ///
    /// # Errors
    /// On an I/O error. Nothing is lost, and the call can be repeated.
    pub(super) fn write(
        &mut self,
        log: &Log,
        end: WritePosition,
        form: WriteOptions,
    ) -> io::Result<()> {
        loop {
            // After a restart of the log, `end` may be lower than the position already read.
            if !self.follows(log) {
                return Err(log_restarted());
            }
            self.fill(log, end, form.second)?;
            let is_last = !self.has_more(end);
            self.has_unstamped |= !self.pending.is_empty();
            if is_last {
                self.put_stamp(form);
            }
            let ends_with_stamp = !self.has_unstamped && !self.pending.is_empty();
            let earlier = if ends_with_stamp { &self.earlier[..] } else { &[] };
            self.output.put(&mut self.pending, form.ahead, earlier)?;
            self.pending.shrink_to(2 * WRITE_BYTES);
            self.reader.note_copied(self.pending.capacity() + 2 * self.stream.buffered_len());
            self.reader.advance_to(self.read.offset - self.stream.buffered_len() as u64);
            self.written_local = self.read.local;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Appends the stamp (the log position) to a write. None is needed if the log has only grown by
    /// pings and barriers: a node that restarts at an offset before them lacks no data.
    fn put_stamp(&mut self, options: WriteOptions) {
        let Some(stamp) = options.stamp.filter(|it| it.offset == self.read.offset) else { return };
        let is_due = self.has_unstamped
            || position::is_new(stamp, self.stamp)
            || (options.is_final && self.stamp != Some(stamp));
        if is_due {
            position::annotate(stamp, self.stamp, &mut self.pending);
            self.stamp = Some(stamp);
            self.has_unstamped = false;
        }
    }

    fn has_more(&self, end: WritePosition) -> bool {
        self.read.offset < end.offset || self.read.local < end.local
    }

    /// Reads towards `end` into the pending buffer, up to about `WRITE_BYTES`.
    fn fill(&mut self, log: &Log, end: WritePosition, second: Option<u64>) -> io::Result<()> {
        while self.has_more(end) && self.pending.len() < WRITE_BYTES {
            let local = (self.read.local < end.local).then(|| log.first_local_offset());
            // After a restart of the log, the same offsets hold different data.
            if !self.follows(log) {
                return Err(log_restarted());
            }
            let until = match local {
                Some(at) => at.expect("local writes stay until they are taken").min(end.offset),
                None => end.offset,
            };
            if self.read.offset < until {
                self.fill_from_log(log, until, second)?;
            } else {
                self.fill_from_local(log, second)?;
            }
        }
        Ok(())
    }

    fn fill_from_log(&mut self, log: &Log, until: u64, second: Option<u64>) -> io::Result<()> {
        let pieces = log.read(self.read.offset, WRITE_BYTES).map_err(lost)?;
        if !self.follows(log) {
            return Err(log_restarted());
        }
        let bytes =
            pieces.iter().map(|piece| piece.len()).sum::<usize>() + self.stream.buffered_len();
        // Count the bytes four times: a large command is in two buffers, and each may double.
        self.reader.note_copied(self.pending.capacity() + 4 * bytes);
        for piece in pieces {
            let left = usize::try_from(until - self.read.offset).unwrap_or(usize::MAX);
            let piece = &piece[..piece.len().min(left)];
            self.stream.take(piece, second, &mut self.pending);
            self.read.offset += piece.len() as u64;
        }
        Ok(())
    }

    /// Takes the next chunk of replica-local writes, which belongs at the current log offset.
    fn fill_from_local(&mut self, log: &Log, second: Option<u64>) -> io::Result<()> {
        debug_assert_eq!(self.stream.buffered_len(), 0, "local writes lie between commands");
        let piece = log.take_local();
        if !self.follows(log) {
            return Err(log_restarted());
        }
        let piece = piece.expect("local writes stay until they are taken");
        self.read.local = piece.end;
        self.stream.take(&piece.into_bytes(), second, &mut self.pending);
        Ok(())
    }
}

fn lost(_: Gap) -> io::Error {
    io::Error::other("the replication log no longer has the data to write")
}

fn log_restarted() -> io::Error {
    io::Error::other("the replication log was restarted")
}

#[cfg(test)]
mod tests;
