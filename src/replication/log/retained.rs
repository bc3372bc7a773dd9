//! The retained part of the replication log, and its trimming.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::BLOCK_BYTES;
use super::readers::{Gap, ReaderPosition};
use crate::replication::journal::put_select;
use crate::replication::local_writes::LocalWrites;

/// Extra capacity of a block, so that an append of typical size to an almost full block does not
/// reallocate.
const BLOCK_SLACK: usize = 16 * 1024;

/// The bytes that the log retains, and the readers that it retains them for.
#[derive(Debug, Default)]
pub(super) struct Retained {
    /// Offset of the first retained byte.
    pub first: u64,
    pub blocks: VecDeque<Bytes>,
    /// Offset of the first byte of `tail`.
    pub tail_start: u64,
    pub tail: Vec<u8>,
    /// The database of the latest command. `None` at the start.
    pub db: Option<u8>,
    pub backlog: u64,
    pub readers: Vec<Weak<ReaderPosition>>,
    /// The position of the append-only file's reader, for which retention is unbounded.
    pub aof_reader: Weak<ReaderPosition>,
    /// How often the log has been restarted.
    pub restarts: u64,
    pub local: LocalWrites,
}

impl Retained {
    pub(super) fn end(&self) -> u64 {
        self.tail_start + self.tail.len() as u64
    }

    pub(super) fn select(&mut self, db: u8) {
        if self.db.replace(db) != Some(db) {
            put_select(&mut self.tail, db);
        }
    }

    pub(super) fn check(&self, offset: u64) -> Result<(), Gap> {
        if offset < self.first {
            Err(Gap::Evicted)
        } else if offset > self.end() {
            Err(Gap::Future)
        } else {
            Ok(())
        }
    }

    /// Appends a block without copying it.
    pub(super) fn push(&mut self, block: Bytes) {
        if !self.tail.is_empty() {
            self.seal();
        }
        self.tail_start += block.len() as u64;
        self.blocks.push_back(block);
    }

    /// Turns the tail into an immutable block, which readers share rather than copy.
    pub(super) fn seal(&mut self) {
        let block =
            std::mem::replace(&mut self.tail, Vec::with_capacity(BLOCK_BYTES + BLOCK_SLACK));
        self.tail_start += block.len() as u64;
        self.blocks.push_back(Bytes::from(block));
    }

    /// Bytes retained beyond the backlog.
    pub(super) fn excess(&self) -> u64 {
        (self.tail_start - self.first).saturating_sub(self.backlog)
    }

    /// Drops the blocks that neither the backlog nor any reader needs.
    pub(super) fn trim(&mut self) {
        self.readers.retain(|reader| reader.strong_count() > 0);
        let (end, backlog) = (self.end(), self.backlog);
        let needed = |place: Arc<ReaderPosition>| place.needed_from(end, backlog);
        let slowest = self.readers.iter().filter_map(Weak::upgrade).map(needed).min();
        let aof_reader = self.aof_reader.upgrade().map(|place| place.offset());
        let keep_from = [slowest, aof_reader].into_iter().flatten().min().unwrap_or(end);
        let keep_from = keep_from.min(end.saturating_sub(backlog));
        while let Some(block) = self.blocks.front() {
            if self.first + block.len() as u64 > keep_from {
                break;
            }
            self.first += block.len() as u64;
            self.blocks.pop_front();
        }
    }
}
