//! Slabs: aligned regions of memory that are divided into blocks of one size.
//!
//! ```text
//! number of free blocks 4 | is draining 4 | a bit per block, set if it is free | the blocks
//! ```
//! Free blocks are never accessed, so allocating and freeing touch only the slab's header.
//! Allocation prefers the slab with the lowest address, so that the other slabs drain and can be
//! freed.
//!
//! Defragmentation marks the sparsest slabs of a class as *draining*: as many as the class can do
//! without. Their blocks are moved to the other slabs, and no block is allocated from them while
//! another slab has room.

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::{Mutex, MutexGuard};

use crate::types::compact::prefetch;

/// The size and alignment of a slab. With a quarter of this size, the unused tails and the global
/// allocator's metadata would cost another 1% of all memory.
const SLAB: usize = 64 << 10;
const WORD: usize = size_of::<u64>();
/// The number of slabs handled per acquisition of the lock when draining starts or stops.
const PLAN_BATCH: usize = 256;

/// The layout of the slabs of one size class.
#[derive(Clone, Copy)]
pub(super) struct Class {
    /// Bytes of a block.
    size: usize,
    /// Blocks per slab.
    count: usize,
    /// The offset of the first block.
    front: usize,
}

impl Class {
    pub(super) const fn new(size: usize) -> Class {
        let mut count = (SLAB - WORD) / size;
        while front(count) + count * size > SLAB {
            count -= 1;
        }
        Class { size, count, front: front(count) }
    }
}

fn layout() -> Layout {
    Layout::from_size_align(SLAB, SLAB).expect("a slab's size is a power of two")
}

const fn front(count: usize) -> usize {
    WORD + count.div_ceil(64) * WORD
}

/// A slab's address. Slabs are ordered by address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Slab(NonNull<u64>);

// SAFETY: a slab is only accessed under the lock of its class, except for its atomic flag.
unsafe impl Send for Slab {}

impl Slab {
    /// A slab whose blocks are all free.
    fn new(class: &Class) -> Slab {
        // SAFETY: the layout is not empty.
        let start = unsafe { alloc(layout()) };
        let start = NonNull::new(start).unwrap_or_else(|| handle_alloc_error(layout()));
        let slab = Slab(start.cast());
        slab.set(0, 0);
        slab.set_free_count(class.count);
        for at in 0..class.count.div_ceil(64) {
            let left = class.count - at * 64;
            slab.set(1 + at, if left >= 64 { !0 } else { (1 << left) - 1 });
        }
        slab
    }

    fn free(self) {
        // SAFETY: `new` has made it with this layout; it is no longer in its class.
        unsafe { dealloc(self.0.as_ptr().cast(), layout()) };
    }

    /// The slab that a block is from.
    fn of(block: NonNull<u8>) -> Slab {
        let start = block.as_ptr().map_addr(|address| address & !(SLAB - 1));
        Slab(NonNull::new(start).expect("no slab begins at zero").cast())
    }

    #[inline]
    fn get(self, word: usize) -> u64 {
        // SAFETY: callers pass word indexes within the slab's header, which `new` initialised.
        unsafe { self.0.add(word).read() }
    }

    #[inline]
    fn set(self, word: usize, value: u64) {
        // SAFETY: as in `get`.
        unsafe { self.0.add(word).write(value) }
    }

    fn free_count(self) -> usize {
        // SAFETY: the count is the first half of the header's first word.
        unsafe { self.0.cast::<u32>().read() as usize }
    }

    fn set_free_count(self, count: usize) {
        // SAFETY: as in `free_count`.
        unsafe { self.0.cast::<u32>().write(count as u32) }
    }

    #[inline]
    fn flag(&self) -> &AtomicU32 {
        // SAFETY: the flag is the second half of the header's first word. After `new`, it is only
        // accessed atomically.
        unsafe { self.0.cast::<AtomicU32>().add(1).as_ref() }
    }

    #[inline]
    fn is_draining(self) -> bool {
        self.flag().load(Ordering::Relaxed) != 0
    }

    fn set_draining(self, is_draining: bool) {
        self.flag().store(u32::from(is_draining), Ordering::Relaxed);
    }

    /// Allocates the first `count` free blocks, or as many as there are.
    fn take(self, class: &Class, count: usize, mut taken: impl FnMut(NonNull<u8>)) {
        let mut left = count.min(self.free_count());
        self.set_free_count(self.free_count() - left);
        for word in 1.. {
            let mut bits = self.get(word);
            while bits != 0 && left > 0 {
                let index = (word - 1) * 64 + bits.trailing_zeros() as usize;
                bits &= bits - 1;
                left -= 1;
                // SAFETY: a slab has a block for each bit.
                taken(unsafe { self.0.cast::<u8>().add(class.front + index * class.size) });
            }
            self.set(word, bits);
            if left == 0 {
                return;
            }
        }
    }

    /// # Panics
    /// If the block is free already.
    fn give(self, class: &Class, block: NonNull<u8>) {
        let at = block.addr().get() - self.0.addr().get() - class.front;
        let index = (at as u32 / class.size as u32) as usize;
        let word = 1 + index / 64;
        let bit = 1 << (index % 64);
        assert!(self.get(word) & bit == 0, "a block is given back once");
        self.set(word, self.get(word) | bit);
        self.set_free_count(self.free_count() + 1);
    }
}

/// Whether a block's slab is being emptied.
///
/// # Safety
/// The block must come from [`Slabs::take`] and must not have been freed.
#[inline]
pub(super) unsafe fn is_draining(block: NonNull<u8>) -> bool {
    Slab::of(block).is_draining()
}

/// The slabs of a class that have free blocks. Each is in one of the two sets.
struct Partial {
    open: BTreeSet<Slab>,
    draining: BTreeSet<Slab>,
    /// The number of free blocks in both sets.
    free: usize,
}

impl Partial {
    /// Allocates up to `count` blocks from one slab.
    fn take(&mut self, class: &Class, count: usize, taken: impl FnMut(NonNull<u8>)) {
        if self.open.is_empty() && !self.reopen_one() {
            self.open.insert(Slab::new(class));
            self.free += class.count;
        }
        let slab = *self.open.first().expect("a slab was just opened");
        self.free -= count.min(slab.free_count());
        slab.take(class, count, taken);
        if slab.free_count() == 0 {
            self.open.remove(&slab);
        }
    }

    fn give(&mut self, class: &Class, block: NonNull<u8>) {
        let slab = Slab::of(block);
        slab.give(class, block);
        self.free += 1;
        if slab.free_count() == 1 {
            self.open.insert(slab);
        } else if slab.free_count() == class.count {
            if slab.is_draining() {
                self.draining.remove(&slab);
                super::count_reclaimed(SLAB);
            } else {
                self.open.remove(&slab);
            }
            slab.free();
            self.free -= class.count;
        }
    }

    /// Stops draining one slab. Returns false if none is draining.
    fn reopen_one(&mut self) -> bool {
        let Some(slab) = self.draining.pop_first() else { return false };
        slab.set_draining(false);
        self.open.insert(slab)
    }

    /// The change in free bytes since there were `before` free blocks, modulo 2^64.
    fn growth(&self, class: &Class, before: usize) -> u64 {
        ((self.free * class.size) as u64).wrapping_sub((before * class.size) as u64)
    }
}

/// The slabs of one size class.
#[repr(align(64))]
pub(super) struct Slabs(Mutex<Partial>);

impl Slabs {
    pub(super) const fn new() -> Slabs {
        Slabs(Mutex::new(Partial { open: BTreeSet::new(), draining: BTreeSet::new(), free: 0 }))
    }

    /// Allocates `count` blocks and appends them to `blocks`, with the lowest addresses last.
    /// Returns the change in free bytes, modulo 2^64.
    pub(super) fn take(&self, class: &Class, count: usize, blocks: &mut Vec<NonNull<u8>>) -> u64 {
        let mut slabs = self.0.lock();
        let before = blocks.len();
        let free = slabs.free;
        while blocks.len() < before + count {
            slabs.take(class, before + count - blocks.len(), |block| blocks.push(block));
        }
        blocks[before..].reverse();
        slabs.growth(class, free)
    }

    /// Frees blocks, and frees the slabs that become unused. The return value is as for `take`.
    ///
    /// # Safety
    /// The blocks must come from `take` and must not be used afterwards.
    pub(super) unsafe fn give(&self, class: &Class, blocks: &[NonNull<u8>]) -> u64 {
        blocks.iter().for_each(|&block| prefetch(Slab::of(block).0.as_ptr()));
        let mut slabs = self.0.lock();
        let free = slabs.free;
        blocks.iter().for_each(|&block| slabs.give(class, block));
        slabs.growth(class, free)
    }

    /// Moves a block to an open slab. Returns its new address and the change in free bytes, or
    /// `None` if no slab is open.
    ///
    /// # Safety
    /// The block must come from `take`. If it is moved, the old address must not be used again.
    pub(super) unsafe fn relocate(
        &self,
        class: &Class,
        block: NonNull<u8>,
    ) -> Option<(NonNull<u8>, u64)> {
        let mut slabs = self.0.lock();
        if slabs.open.is_empty() {
            return None;
        }
        let free = slabs.free;
        let mut moved = block;
        slabs.take(class, 1, |taken| moved = taken);
        // SAFETY: the two blocks are distinct and have the class's size.
        unsafe { block.copy_to_nonoverlapping(moved, class.size) };
        slabs.give(class, block);
        Some((moved, slabs.growth(class, free)))
    }

    /// The bytes of the slabs that perfect packing would free.
    pub(super) fn reclaimable_bytes(&self, class: &Class) -> u64 {
        (self.0.lock().free / class.count * SLAB) as u64
    }

    /// Marks the sparsest slabs as draining, as many as the others have room for.
    pub(super) fn start_draining(&self, class: &Class) {
        self.stop_draining();
        let spare = self.0.lock().free / class.count;
        if spare == 0 {
            return;
        }
        let mut candidates = self.open_slabs();
        if spare < candidates.len() {
            candidates.select_nth_unstable_by(spare, |a, b| b.cmp(a));
            candidates.truncate(spare);
        }
        for batch in candidates.chunks(PLAN_BATCH) {
            let mut slabs = self.0.lock();
            for &(_, slab) in batch {
                // Touch the slab only if it is still open: it may have been freed since it was
                // listed.
                if slabs.open.remove(&slab) {
                    slab.set_draining(true);
                    slabs.draining.insert(slab);
                }
            }
            MutexGuard::unlock_fair(slabs);
        }
    }

    /// The open slabs with their numbers of free blocks, read in batches.
    fn open_slabs(&self) -> Vec<(usize, Slab)> {
        let mut found: Vec<(usize, Slab)> = Vec::new();
        loop {
            let after = found.last().map_or(Bound::Unbounded, |&(_, slab)| Bound::Excluded(slab));
            let before = found.len();
            found.reserve(PLAN_BATCH);
            let slabs = self.0.lock();
            let batch = slabs.open.range((after, Bound::Unbounded)).take(PLAN_BATCH);
            found.extend(batch.map(|&slab| (slab.free_count(), slab)));
            MutexGuard::unlock_fair(slabs);
            if found.len() < before + PLAN_BATCH {
                return found;
            }
        }
    }

    /// Reopens the slabs that are still draining.
    pub(super) fn stop_draining(&self) {
        loop {
            let mut slabs = self.0.lock();
            if !(0..PLAN_BATCH).all(|_| slabs.reopen_one()) {
                return;
            }
            MutexGuard::unlock_fair(slabs);
        }
    }

    /// How many slabs have free blocks.
    #[cfg(test)]
    pub(super) fn open(&self) -> usize {
        let slabs = self.0.lock();
        slabs.open.len() + slabs.draining.len()
    }
}
