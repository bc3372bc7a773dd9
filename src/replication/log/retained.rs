//! The retained part of the replication log, and its trimming.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::BLOCK_BYTES;
use super::readers::{Gap, ReaderPosition};
use crate::replication::journal::put_select;
use crate::replication::local_writes::LocalWrites;
use crate::types::memory::allocated;

/// Extra capacity of a block, so that an append of typical size to an almost full block does not
/// reallocate.
const BLOCK_SLACK: usize = 16 * 1024;

/// The memory of a block's place in the queue and of its reference count.
const BLOCK_OVERHEAD: usize = 128;
/// Blocks by which the log outgrows its bound before it is trimmed.
const TRIM_EVERY_BLOCKS: usize = 4;
/// The most blocks that one trim releases, which bounds the time for which it holds the lock.
const TRIMMED_MAX: usize = 1024;
/// The most bytes that a trim copies to release a large argument. The copy is made under the lock.
const CUT_MAX: usize = 16 << 20;

/// An immutable part of the log.
#[derive(Debug)]
pub(super) struct Block {
    /// The offset of its first byte.
    pub start: u64,
    pub bytes: Bytes,
    /// The size of its allocation, or `None` for a large argument that the dataset may hold too.
    allocation: Option<usize>,
}

impl Block {
    pub(super) fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

/// The bytes that the log retains, and the readers that it retains them for.
#[derive(Debug, Default)]
pub(super) struct Retained {
    /// Offset of the first retained byte.
    pub first: u64,
    pub blocks: VecDeque<Block>,
    /// The memory of the blocks that only the log holds, and of those that it may share.
    own_bytes: u64,
    shared_bytes: u64,
    /// Offset of the first byte of `tail`.
    pub tail_start: u64,
    pub tail: Vec<u8>,
    /// The database of the latest command. `None` at the start.
    pub db: Option<u8>,
    /// The offset that replicas will acknowledge in answer to the latest request.
    pub ack_requested: u64,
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

    /// Appends a block without copying it. `allocation` is as in [`Block`].
    pub(super) fn push(&mut self, bytes: Bytes, allocation: Option<usize>) {
        if !self.tail.is_empty() {
            self.seal();
        }
        self.add_block(bytes, allocation);
    }

    /// Turns the tail into an immutable block, which readers share rather than copy.
    pub(super) fn seal(&mut self) {
        let block = if self.tail.len() < BLOCK_BYTES / 2 {
            // A few bytes between two large arguments must not occupy a whole buffer.
            let copy = self.tail.clone();
            self.tail.clear();
            copy
        } else {
            std::mem::replace(&mut self.tail, Vec::with_capacity(BLOCK_BYTES + BLOCK_SLACK))
        };
        let allocation = allocated(block.capacity());
        self.add_block(block.into(), Some(allocation));
    }

    fn add_block(&mut self, bytes: Bytes, allocation: Option<usize>) {
        let block = Block { start: self.tail_start, bytes, allocation };
        self.tail_start = block.end();
        let (total, size) = self.total_for(&block);
        *total += size;
        self.blocks.push_back(block);
    }

    /// The total that a block's memory belongs to, and its part of that total.
    fn total_for(&mut self, block: &Block) -> (&mut u64, u64) {
        match block.allocation {
            Some(size) => (&mut self.own_bytes, (size + BLOCK_OVERHEAD) as u64),
            None => {
                (&mut self.shared_bytes, (allocated(block.bytes.len()) + BLOCK_OVERHEAD) as u64)
            }
        }
    }

    /// Discards all bytes, and continues at `offset`. Returns the blocks for the caller to free.
    pub(super) fn restart(&mut self, offset: u64) -> VecDeque<Block> {
        self.tail = Vec::new();
        self.first = offset;
        self.tail_start = offset;
        self.db = None;
        self.own_bytes = 0;
        self.shared_bytes = 0;
        self.restarts += 1;
        self.ack_requested = 0;
        // The replica-local writes belonged to the discarded dataset.
        self.local.forget(u64::MAX);
        std::mem::take(&mut self.blocks)
    }

    /// Lower and upper bounds on the memory that the blocks take in addition to the backlog's size.
    pub(super) fn memory_beyond_backlog(&self) -> RangeInclusive<u64> {
        let beyond = |bytes: u64| bytes.saturating_sub(self.backlog);
        let copied = self.aof_reader.upgrade().map_or(0, |aof| aof.copied.load(Ordering::Relaxed));
        beyond(self.own_bytes)..=beyond(self.own_bytes + self.shared_bytes) + copied
    }

    /// Bytes retained beyond the backlog.
    pub(super) fn excess(&self) -> u64 {
        (self.tail_start - self.first).saturating_sub(self.backlog)
    }

    /// Removes the blocks that neither the backlog nor any reader needs. Returns them, so that the
    /// caller can free them after it has released the lock.
    #[must_use]
    pub(super) fn trim(&mut self) -> Vec<Block> {
        self.readers.retain(|reader| reader.strong_count() > 0);
        let end = self.end();
        let backlog = self.backlog;
        let needed = |place: Arc<ReaderPosition>| place.needed_from(end, backlog);
        let slowest = self.readers.iter().filter_map(Weak::upgrade).map(needed).min();
        let aof_reader = self.aof_reader.upgrade().map(|place| place.offset());
        let keep_from = [slowest, aof_reader].into_iter().flatten().min().unwrap_or(end);
        let keep_from = keep_from.min(end.saturating_sub(backlog));
        let count = self.blocks.partition_point(|block| block.end() <= keep_from);
        let mut trimmed: Vec<Block> = self.blocks.drain(..count.min(TRIMMED_MAX)).collect();
        for block in &trimmed {
            self.first = block.end();
            let (total, size) = self.total_for(block);
            *total -= size;
        }
        trimmed.extend(self.cut_first_block(keep_from));
        trimmed
    }

    /// Replaces the first block with a copy of its bytes from `keep_from` on, if those are a small
    /// part of a large argument. The dataset can then change the value in place, or free it.
    /// Returns the old block.
    fn cut_first_block(&mut self, keep_from: u64) -> Option<Block> {
        let first = self.blocks.front().filter(|block| block.allocation.is_none())?;
        let needed = usize::try_from(first.end().checked_sub(keep_from)?).ok()?;
        if needed == 0 || needed > CUT_MAX.min(first.bytes.len() / 4) {
            return None;
        }
        let bytes = Bytes::copy_from_slice(&first.bytes[first.bytes.len() - needed..]);
        let rest = Block { start: keep_from, bytes, allocation: Some(allocated(needed)) };
        let (total, size) = self.total_for(&rest);
        *total += size;
        let old = std::mem::replace(&mut self.blocks[0], rest);
        let (total, size) = self.total_for(&old);
        *total -= size;
        self.first = keep_from;
        Some(old)
    }

    /// Like [`Retained::trim`], if the log has outgrown the backlog by several blocks.
    #[must_use]
    pub(super) fn trim_if_long(&mut self) -> Vec<Block> {
        let is_long = self.excess() > (TRIM_EVERY_BLOCKS * BLOCK_BYTES) as u64;
        if is_long { self.trim() } else { Vec::new() }
    }
}
