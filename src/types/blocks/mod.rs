//! A slab allocator for small blocks, with finer size classes than the global allocator.
//!
//! The global allocator's size classes are up to 25% apart: a key and value of 300 bytes in total
//! take 384. Here the classes are 8 bytes apart up to 512 bytes, and at most 1/32 of the size apart
//! above that. The blocks of one class are cut from slabs (`slab.rs`), which come from the global
//! allocator. Each thread caches a few blocks per class and exchanges them with the shared heap in
//! batches, so one lock acquisition covers many blocks.
//!
//! A block's size is not stored. The caller that frees it passes the size that it requested.
//!
//! During a defragmentation pass, some slabs are draining. Thread caches then hold none of their
//! blocks, because one cached block would keep a whole slab allocated. `relocate.rs` moves blocks.
//!
//! With the layout-checking allocator (`base/checked.rs`), every block comes directly from that
//! allocator.
#![expect(unsafe_code, reason = "blocks are raw memory")]

mod jemalloc;
mod relocate;
mod slab;

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::cell::RefCell;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU64, Ordering};

use slab::{Class, Slabs};

use super::memory::allocated;

/// Larger blocks come from the global allocator.
pub const SMALL_MAX: usize = 2048;
const CLASSES: usize = 128;

/// Whether all blocks come from the global allocator, so that it can check their layouts.
const IS_CHECKED: bool = cfg!(any(test, feature = "checked-allocator"));

/// The actual size of a block that is requested with `bytes`.
#[inline]
#[must_use]
pub const fn rounded(bytes: usize) -> usize {
    match bytes {
        0..=512 => bytes.next_multiple_of(8),
        513..=1024 => bytes.next_multiple_of(16),
        1025..=SMALL_MAX => bytes.next_multiple_of(32),
        _ => allocated(bytes),
    }
}

/// The size class of a rounded size.
#[inline]
const fn class_of(size: usize) -> usize {
    match size {
        0..=512 => size / 8 - 1,
        513..=1024 => 31 + size / 16,
        _ => 63 + size / 32,
    }
}

const fn size_of_class(class: usize) -> usize {
    match class {
        0..=63 => (class + 1) * 8,
        64..=95 => (class - 31) * 16,
        _ => (class - 63) * 32,
    }
}

static SHAPES: [Class; CLASSES] = {
    let mut shapes = [Class::new(8); CLASSES];
    let mut class = 1;
    while class < CLASSES {
        shapes[class] = Class::new(size_of_class(class));
        class += 1;
    }
    shapes
};

/// The slabs that all threads share.
struct Heap {
    slabs: [Slabs; CLASSES],
    /// The bytes of the free blocks that are in no thread cache.
    idle: AtomicU64,
    pass: Pass,
}

/// The number of the running defragmentation pass, or zero. Every free reads it, so it has its own
/// cache line.
#[repr(align(64))]
struct Pass {
    running: AtomicU64,
    started: AtomicU64,
}

static HEAP: Heap = Heap::new();
/// See [`reclaimed_bytes`].
static RECLAIMED: AtomicU64 = AtomicU64::new(0);

impl Heap {
    const fn new() -> Heap {
        let pass = Pass { running: AtomicU64::new(0), started: AtomicU64::new(0) };
        Heap { slabs: [const { Slabs::new() }; CLASSES], idle: AtomicU64::new(0), pass }
    }

    fn take(&self, class: usize, count: usize, blocks: &mut Vec<NonNull<u8>>) {
        let grown = self.slabs[class].take(&SHAPES[class], count, blocks);
        self.idle.fetch_add(grown, Ordering::Relaxed);
    }

    /// # Safety
    /// As [`Slabs::give`].
    unsafe fn give(&self, class: usize, blocks: &[NonNull<u8>]) {
        // SAFETY: guaranteed by the caller.
        let grown = unsafe { self.slabs[class].give(&SHAPES[class], blocks) };
        self.idle.fetch_add(grown, Ordering::Relaxed);
    }

    /// Moves a block if its slab is draining or `is_forced`, and returns its new address.
    ///
    /// # Safety
    /// As [`Slabs::relocate`].
    #[inline]
    unsafe fn relocate(
        &self,
        class: usize,
        block: NonNull<u8>,
        is_forced: bool,
    ) -> Option<NonNull<u8>> {
        // SAFETY: guaranteed by the caller.
        let (moved, grown) = unsafe {
            if !is_forced && !slab::is_draining(block) {
                return None;
            }
            self.slabs[class].relocate(&SHAPES[class], block)?
        };
        if grown != 0 {
            self.idle.fetch_add(grown, Ordering::Relaxed);
        }
        Some(moved)
    }

    fn start_draining(&self) {
        self.slabs.iter().zip(&SHAPES).for_each(|(slabs, class)| slabs.start_draining(class));
        let number = self.pass.started.fetch_add(1, Ordering::Relaxed) + 1;
        self.pass.running.store(number, Ordering::Relaxed);
    }

    fn stop_draining(&self) {
        self.pass.running.store(0, Ordering::Relaxed);
        self.slabs.iter().for_each(Slabs::stop_draining);
    }

    fn reclaimable_bytes(&self) -> u64 {
        self.slabs.iter().zip(&SHAPES).map(|(slabs, class)| slabs.reclaimable_bytes(class)).sum()
    }
}

/// One thread's cache of free blocks, by size class.
struct ThreadCache<'a> {
    heap: &'a Heap,
    blocks: [Vec<NonNull<u8>>; CLASSES],
    /// The latest defragmentation pass for which the cache was flushed.
    flushed_for: u64,
}

/// The number of blocks that a thread exchanges with the heap at a time. It caches at most twice as
/// many.
#[inline]
const fn batch(size: usize) -> usize {
    match 4096 / size {
        0..=4 => 4,
        5..=31 => 4096 / size,
        _ => 32,
    }
}

impl<'a> ThreadCache<'a> {
    const fn new(heap: &'a Heap) -> ThreadCache<'a> {
        ThreadCache { heap, blocks: [const { Vec::new() }; CLASSES], flushed_for: 0 }
    }

    #[inline]
    fn take(&mut self, size: usize) -> NonNull<u8> {
        let class = class_of(size);
        if let Some(block) = self.blocks[class].pop() {
            return block;
        }
        self.fetch(class, size)
    }

    #[cold]
    fn fetch(&mut self, class: usize, size: usize) -> NonNull<u8> {
        let blocks = &mut self.blocks[class];
        blocks.reserve_exact(2 * batch(size));
        self.heap.take(class, batch(size), blocks);
        blocks.pop().expect("the heap returns the requested blocks")
    }

    /// # Safety
    /// As [`give`], and the block must belong to this heap.
    #[inline]
    unsafe fn give(&mut self, block: NonNull<u8>, size: usize) {
        let class = class_of(size);
        let is_in_pass = self.heap.pass.running.load(Ordering::Relaxed) != 0;
        // SAFETY: guaranteed by the caller.
        if is_in_pass && unsafe { self.bypass(class, block) } {
            return;
        }
        if self.blocks[class].len() >= 2 * batch(size) {
            // SAFETY: guaranteed by the callers that freed the cached blocks.
            unsafe { self.put_back(class, batch(size)) };
        }
        self.blocks[class].push(block);
    }

    /// Frees a block directly to the heap if its slab is draining. Returns whether it did.
    ///
    /// # Safety
    /// As [`ThreadCache::give`].
    #[cold]
    unsafe fn bypass(&mut self, class: usize, block: NonNull<u8>) -> bool {
        self.flush_for_pass();
        // SAFETY: guaranteed by the caller.
        unsafe {
            let is_draining = slab::is_draining(block);
            if is_draining {
                self.heap.give(class, &[block]);
            }
            is_draining
        }
    }

    /// Flushes the cache if a defragmentation pass has started since the last such flush.
    fn flush_for_pass(&mut self) {
        let pass = self.heap.pass.started.load(Ordering::Relaxed);
        if std::mem::replace(&mut self.flushed_for, pass) != pass {
            self.put_all_back();
        }
    }

    /// Returns the `count` least recently used blocks of a class to the heap.
    ///
    /// # Safety
    /// They must all be free blocks of this heap and class.
    #[cold]
    unsafe fn put_back(&mut self, class: usize, count: usize) {
        // SAFETY: guaranteed by the caller.
        unsafe { self.heap.give(class, &self.blocks[class][..count]) };
        self.blocks[class].drain(..count);
    }

    fn put_all_back(&mut self) {
        for class in 0..CLASSES {
            if !self.blocks[class].is_empty() {
                // SAFETY: only `take` and `give` add blocks.
                unsafe { self.put_back(class, self.blocks[class].len()) };
            }
            self.blocks[class] = Vec::new();
        }
    }
}

impl Drop for ThreadCache<'_> {
    fn drop(&mut self) {
        self.put_all_back();
    }
}

thread_local! {
    static CACHE: RefCell<ThreadCache<'static>> = const { RefCell::new(ThreadCache::new(&HEAP)) };
}

fn layout(size: usize) -> Layout {
    Layout::from_size_align(size, 8).expect("a block is far below isize::MAX")
}

/// Allocates an uninitialised, 8-byte aligned block. `bytes` must be at least 1.
#[inline]
#[must_use]
pub fn take(bytes: usize) -> NonNull<u8> {
    let size = rounded(bytes);
    if size > SMALL_MAX || IS_CHECKED {
        return take_whole(size);
    }
    // An exiting thread may have dropped its cache already.
    CACHE
        .try_with(|cache| cache.borrow_mut().take(size))
        .unwrap_or_else(|_| ThreadCache::new(&HEAP).take(size))
}

fn take_whole(size: usize) -> NonNull<u8> {
    assert!(size > 0, "a block has at least one byte");
    // SAFETY: the layout is not empty.
    let block = unsafe { alloc(layout(size)) };
    NonNull::new(block).unwrap_or_else(|| handle_alloc_error(layout(size)))
}

/// Frees a block.
///
/// # Safety
/// The block must come from [`take`] with a size that rounds to the same value, and must not be
/// used afterwards.
#[inline]
pub unsafe fn give(block: NonNull<u8>, bytes: usize) {
    let size = rounded(bytes);
    if size > SMALL_MAX || IS_CHECKED {
        // SAFETY: it was made by `take_whole`, with this layout.
        return unsafe { dealloc(block.as_ptr(), layout(size)) };
    }
    // SAFETY: it was made by a `ThreadCache` of `HEAP`, for this size.
    CACHE
        .try_with(|cache| unsafe { cache.borrow_mut().give(block, size) })
        // SAFETY: as above.
        .unwrap_or_else(|_| unsafe { ThreadCache::new(&HEAP).give(block, size) });
}

/// The bytes of the free blocks in the calling thread's cache.
#[must_use]
pub fn thread_cache_bytes() -> usize {
    let bytes = |(class, blocks): (usize, &Vec<_>)| blocks.len() * size_of_class(class);
    CACHE.try_with(|cache| cache.borrow().blocks.iter().enumerate().map(bytes).sum()).unwrap_or(0)
}

/// Flushes the calling thread's cache to the shared heap.
pub fn flush_thread_cache() {
    // An exiting thread has already flushed its cache.
    let _ = CACHE.try_with(|cache| cache.borrow_mut().put_all_back());
}

/// The number of defragmentation passes that have started.
#[must_use]
pub fn passes_started() -> u64 {
    HEAP.pass.started.load(Ordering::Relaxed)
}

/// Chooses the slabs that a defragmentation pass will empty. O(slabs with free blocks).
pub fn start_draining() {
    HEAP.start_draining();
}

/// Ends a defragmentation pass: the slabs that it has not emptied serve allocations again.
pub fn stop_draining() {
    HEAP.stop_draining();
}

/// The bytes of the slabs that defragmentation could free.
#[must_use]
pub fn reclaimable_bytes() -> u64 {
    HEAP.reclaimable_bytes()
}

/// The total bytes of the slabs, of both allocators, that defragmentation has emptied.
#[must_use]
pub fn reclaimed_bytes() -> u64 {
    RECLAIMED.load(Ordering::Relaxed)
}

fn count_reclaimed(bytes: usize) {
    RECLAIMED.fetch_add(bytes as u64, Ordering::Relaxed);
}

/// The bytes of free blocks that the global allocator counts as allocated.
#[must_use]
pub fn idle_bytes() -> u64 {
    // The counter is briefly negative if blocks are taken before their slab has been counted.
    (HEAP.idle.load(Ordering::Relaxed) as i64).max(0) as u64
}

#[cfg(test)]
mod tests;
