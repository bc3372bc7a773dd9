//! A debugging allocator that checks that each block is freed with the layout it was allocated
//! with.
//!
//! Entries and packs store no capacity, and derive the layout for freeing from their contents. A
//! normal allocator trusts that layout, and AddressSanitizer does not check it. This allocator
//! stores the layout in front of each block and aborts on a mismatch. It also exposes other bugs: a
//! reallocation always moves the block, and new and freed blocks are filled with non-zero bytes.
//!
//! Unit tests use it, and so does a server built with the feature `checked-allocator`.
#![expect(unsafe_code, reason = "an allocator deals in raw blocks")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::io::Write;
use std::ptr;

/// A global allocator that aborts if a block is freed with the wrong layout.
pub struct CheckedAllocator;

/// The header in front of a block: its size, and its alignment XORed with a marker.
#[repr(C)]
struct Front {
    size: usize,
    align: usize,
}

const FRONT_BYTES: usize = size_of::<Front>();
const MARK: usize = 0x5EA1_ED00_0000_0000;
const NEW: u8 = 0xA5;
const FREED: u8 = 0xDB;
/// At most this many bytes of a block are poisoned, since large blocks are mostly buffers.
const NOISE_MAX: usize = 4096;

impl Front {
    fn of(layout: Layout) -> Front {
        Front { size: layout.size(), align: layout.align() ^ MARK }
    }
}

/// The layout to request from the system allocator, and the block's offset in it.
fn whole(layout: Layout) -> Option<(Layout, usize)> {
    let align = layout.align().max(FRONT_BYTES);
    let size = layout.size().checked_add(align)?;
    Some((Layout::from_size_align(size, align).ok()?, align))
}

// SAFETY: blocks come from the system allocator, with at least the requested size and alignment.
// The header in front of a block is part of the same allocation.
unsafe impl GlobalAlloc for CheckedAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some((whole, front)) = whole(layout) else { return ptr::null_mut() };
        // SAFETY: `whole` has a non-zero size. The header lies before the block, inside the
        // allocation, and is aligned because the block is.
        unsafe {
            let start = System.alloc(whole);
            if start.is_null() {
                return start;
            }
            let block = start.add(front);
            block.sub(FRONT_BYTES).cast::<Front>().write(Front::of(layout));
            block.write_bytes(NEW, layout.size().min(NOISE_MAX));
            block
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller guarantees that the block came from `alloc`.
        let front = unsafe { block.sub(FRONT_BYTES).cast::<Front>().read() };
        if !is_as_taken(&front, layout) {
            // Avoid `eprintln`: the test harness captures its output, which is lost on abort.
            let _ = writeln!(
                std::io::stderr(),
                "a block of {} bytes aligned to {} is given back as {layout:?}",
                front.size,
                front.align ^ MARK
            );
            std::process::abort();
        }
        let Some((whole, at)) = whole(layout) else { return };
        // SAFETY: `alloc` got the same layout, so it computed the same `whole` and offset.
        unsafe {
            block.write_bytes(FREED, layout.size().min(NOISE_MAX));
            block.sub(FRONT_BYTES).write_bytes(FREED, FRONT_BYTES);
            System.dealloc(block.sub(at), whole);
        }
    }
}

fn is_as_taken(front: &Front, layout: Layout) -> bool {
    let expected = Front::of(layout);
    front.size == expected.size && front.align == expected.align
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(size: usize, align: usize) -> Layout {
        Layout::from_size_align(size, align).unwrap()
    }

    #[test]
    fn a_block_must_be_freed_with_its_own_layout() {
        for (size, align) in [(1, 1), (24, 8), (64, 64), (100_000, 4096)] {
            let taken = layout(size, align);
            // SAFETY: the block is freed with its own layout, and its header is read before that.
            unsafe {
                let block = CheckedAllocator.alloc(taken);
                assert_eq!(block.addr() % align, 0);
                assert_eq!(block.read(), NEW);
                let front = block.sub(FRONT_BYTES).cast::<Front>().read();
                assert!(is_as_taken(&front, taken));
                assert!(!is_as_taken(&front, layout(size + 1, align)));
                assert!(!is_as_taken(&front, layout(size, align * 2)));
                CheckedAllocator.dealloc(block, taken);
            }
        }
    }

    #[test]
    fn an_impossible_allocation_returns_null() {
        let most = layout(isize::MAX as usize - 7, 8);
        // SAFETY: the size is not zero. The allocation fails, so there is nothing to free.
        assert!(unsafe { CheckedAllocator.alloc(most) }.is_null());
    }
}
