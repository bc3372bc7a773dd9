//! Shared byte strings: one reference-counted block behind a thin pointer.
//!
//! ```text
//! references (4 bytes, atomic) | length (4 bytes) | bytes
//! ```
//! An `Arc<[u8]>` takes 8 more bytes in the block (often another size class) and in every holder.
#![expect(unsafe_code, reason = "a thin pointer: half the words of an Arc<[u8]> in every holder")]

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::ptr::{NonNull, copy_nonoverlapping};
use std::sync::atomic::{AtomicU32, Ordering, fence};

use crate::types::Defrag;
use crate::types::memory::allocated;

#[repr(C)]
struct Head {
    references: AtomicU32,
    len: u32,
}

const HEAD: usize = size_of::<Head>();

/// An immutable, reference-counted byte string.
#[repr(transparent)]
pub struct Shared(NonNull<Head>);

// SAFETY: the bytes are only read, and the count is atomic.
unsafe impl Send for Shared {}
// SAFETY: as above.
unsafe impl Sync for Shared {}

fn layout(len: usize) -> Layout {
    Layout::from_size_align(HEAD + len, align_of::<Head>()).expect("far below isize::MAX")
}

impl Shared {
    /// # Panics
    /// If the length does not fit in a `u32`.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Shared {
        let layout = layout(bytes.len());
        let len = u32::try_from(bytes.len()).expect("a string is at most 512 MB long");
        // SAFETY: the layout is not empty.
        let block = unsafe { alloc(layout) }.cast::<Head>();
        let block = NonNull::new(block).unwrap_or_else(|| handle_alloc_error(layout));
        // SAFETY: the new block has room for the head and, behind it, the bytes.
        unsafe {
            block.write(Head { references: AtomicU32::new(1), len });
            copy_nonoverlapping(bytes.as_ptr(), block.add(1).cast().as_ptr(), bytes.len());
        }
        Shared(block)
    }

    #[inline]
    fn head(&self) -> &Head {
        // SAFETY: the block lives as long as one reference, and begins with its head.
        unsafe { self.0.as_ref() }
    }

    #[inline]
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        let len = self.head().len as usize;
        // SAFETY: `new` initialised `len` bytes after the head, and they never change.
        unsafe { std::slice::from_raw_parts(self.0.add(1).cast().as_ptr(), len) }
    }

    /// The allocated size of the block.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        allocated(HEAD + self.head().len as usize)
    }

    /// Offers the block to `defrag`, if `holders` are all of its holders.
    pub fn defragment<const N: usize>(holders: [&mut Shared; N], defrag: &mut Defrag) {
        let block = holders[0].0;
        let head = holders[0].head();
        // Acquire, as in `Arc::get_mut`: reads through dropped references come before the move.
        let is_unshared = head.references.load(Ordering::Acquire) as usize == N;
        if !is_unshared || holders.iter().any(|holder| holder.0 != block) {
            return defrag.record_miss();
        }
        let layout = layout(head.len as usize);
        // SAFETY: the layout is that of `new`. Every reference to the block is borrowed mutably
        // here, and gets the new address.
        let moved = unsafe { defrag.allocation(block.cast(), layout) };
        holders.into_iter().for_each(|holder| holder.0 = moved.cast());
    }
}

impl Clone for Shared {
    fn clone(&self) -> Shared {
        // Relaxed is enough, as in `Arc`: the cloning thread already holds a reference.
        let before = self.head().references.fetch_add(1, Ordering::Relaxed);
        assert!(before < u32::MAX / 2, "no string has so many holders");
        Shared(self.0)
    }
}

impl Drop for Shared {
    #[inline]
    fn drop(&mut self) {
        if self.head().references.fetch_sub(1, Ordering::Release) == 1 {
            // All reads through other references come before the block is freed.
            fence(Ordering::Acquire);
            let layout = layout(self.head().len as usize);
            // SAFETY: this was the last reference; the layout is that of `new`.
            unsafe { dealloc(self.0.as_ptr().cast(), layout) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_holder_frees_the_bytes() {
        let one = Shared::new(&[7; 100]);
        let other = one.clone();
        assert_eq!((size_of::<Option<Shared>>(), one.heap_bytes()), (8, 112));
        assert_eq!(one.bytes().as_ptr(), other.bytes().as_ptr());
        let reader = std::thread::scope(|scope| {
            scope.spawn(move || other.bytes().iter().map(|&byte| u32::from(byte)).sum::<u32>());
            one.head().len
        });
        assert_eq!((reader, one.bytes()), (100, &[7; 100][..]));
        drop(one);
        assert_eq!(Shared::new(b"").bytes(), b"");
    }

    #[test]
    fn a_string_moves_only_with_all_of_its_holders() {
        let mut defrag = Defrag::moving_everything(usize::MAX);
        let (mut one, mut other) = (Shared::new(b"one"), Shared::new(b"other"));
        let mut two = one.clone();
        let before = one.bytes().as_ptr();
        Shared::defragment([&mut one], &mut defrag);
        Shared::defragment([&mut one, &mut other], &mut defrag);
        assert_eq!((defrag.hits, one.bytes().as_ptr()), (0, before));
        Shared::defragment([&mut one, &mut two], &mut defrag);
        assert_ne!(one.bytes().as_ptr(), before);
        assert_eq!((one.bytes().as_ptr(), one.bytes()), (two.bytes().as_ptr(), &b"one"[..]));
    }
}
