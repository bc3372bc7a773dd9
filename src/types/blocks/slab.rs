//! Slabs: aligned regions of memory that are divided into blocks of one size.
//!
//! ```text
//! number of free blocks 8 | a bit per block, set if it is free | the blocks
//! ```
//! Free blocks are never accessed, so allocating and freeing touch only the slab's header.
//! Allocation prefers the slab with the lowest address, so that the other slabs drain and can be
//! freed.

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::collections::BTreeSet;
use std::ptr::NonNull;

use parking_lot::Mutex;

use crate::types::compact::prefetch;

/// The size and alignment of a slab. With a quarter of this size, the unused tails and the global
/// allocator's metadata would cost another 1% of all memory.
const SLAB: usize = 64 << 10;
const WORD: usize = size_of::<u64>();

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

// SAFETY: a slab is only accessed under the lock of its class.
unsafe impl Send for Slab {}

impl Slab {
    /// A slab whose blocks are all free.
    fn new(class: &Class) -> Slab {
        // SAFETY: the layout is not empty.
        let start = unsafe { alloc(layout()) };
        let start = NonNull::new(start).unwrap_or_else(|| handle_alloc_error(layout()));
        let slab = Slab(start.cast());
        slab.set(0, class.count as u64);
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
        self.get(0) as usize
    }

    /// Allocates the first `count` free blocks, or as many as there are.
    fn take(self, class: &Class, count: usize, blocks: &mut Vec<NonNull<u8>>) {
        let mut left = count.min(self.free_count());
        self.set(0, (self.free_count() - left) as u64);
        for word in 1.. {
            let mut bits = self.get(word);
            while bits != 0 && left > 0 {
                let index = (word - 1) * 64 + bits.trailing_zeros() as usize;
                bits &= bits - 1;
                left -= 1;
                // SAFETY: a slab has a block for each bit.
                blocks.push(unsafe { self.0.cast::<u8>().add(class.front + index * class.size) });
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
        let (word, bit) = (1 + index / 64, 1 << (index % 64));
        assert!(self.get(word) & bit == 0, "a block is given back once");
        self.set(word, self.get(word) | bit);
        self.set(0, self.get(0) + 1);
    }
}

/// The slabs of a class that have free blocks.
#[repr(align(64))]
pub(super) struct Slabs(Mutex<BTreeSet<Slab>>);

impl Slabs {
    pub(super) const fn new() -> Slabs {
        Slabs(Mutex::new(BTreeSet::new()))
    }

    /// Allocates `count` blocks and appends them to `blocks`, with the lowest addresses last.
    /// Returns the change in free bytes, modulo 2^64.
    pub(super) fn take(&self, class: &Class, count: usize, blocks: &mut Vec<NonNull<u8>>) -> u64 {
        let mut open = self.0.lock();
        let (before, mut grown) = (blocks.len(), 0);
        while blocks.len() < before + count {
            let slab = open.first().copied().unwrap_or_else(|| {
                let slab = Slab::new(class);
                open.insert(slab);
                grown += class.count * class.size;
                slab
            });
            slab.take(class, before + count - blocks.len(), blocks);
            if slab.free_count() == 0 {
                open.remove(&slab);
            }
        }
        blocks[before..].reverse();
        (grown as u64).wrapping_sub((count * class.size) as u64)
    }

    /// Frees blocks, and frees the slabs that become unused. The return value is as for `take`.
    ///
    /// # Safety
    /// The blocks must come from `take` and must not be used afterwards.
    pub(super) unsafe fn give(&self, class: &Class, blocks: &[NonNull<u8>]) -> u64 {
        blocks.iter().for_each(|&block| prefetch(Slab::of(block).0.as_ptr()));
        let mut open = self.0.lock();
        let mut freed = 0;
        for &block in blocks {
            let slab = Slab::of(block);
            slab.give(class, block);
            match slab.free_count() {
                1 => drop(open.insert(slab)),
                count if count == class.count => {
                    open.remove(&slab);
                    slab.free();
                    freed += class.count * class.size;
                }
                _ => {}
            }
        }
        ((blocks.len() * class.size) as u64).wrapping_sub(freed as u64)
    }

    /// How many slabs have free blocks.
    #[cfg(test)]
    pub(super) fn open(&self) -> usize {
        self.0.lock().len()
    }
}
