//! An allocator wrapper that records failures, so that a crash report can name them.

#![expect(unsafe_code, reason = "the allocator interface is unsafe")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

thread_local! {
    static HAS_FAILED: Cell<bool> = const { Cell::new(false) };
}

/// Whether an allocation has failed on this thread. The standard library then aborts.
pub(super) fn has_failed() -> bool {
    HAS_FAILED.get()
}

/// Forwards to another allocator. Its only work is the null check that callers make anyway.
pub struct ReportingAllocator<A>(pub A);

#[inline(always)]
fn checked(block: *mut u8) -> *mut u8 {
    if block.is_null() {
        HAS_FAILED.set(true);
    }
    block
}

// SAFETY: every call is forwarded unchanged, and its result is returned unchanged.
unsafe impl<A: GlobalAlloc> GlobalAlloc for ReportingAllocator<A> {
    #[inline(always)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's contract is the same.
        checked(unsafe { self.0.alloc(layout) })
    }

    #[inline(always)]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's contract is the same.
        checked(unsafe { self.0.alloc_zeroed(layout) })
    }

    #[inline(always)]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller's contract is the same.
        checked(unsafe { self.0.realloc(block, layout, size) })
    }

    #[inline(always)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller's contract is the same.
        unsafe { self.0.dealloc(block, layout) }
    }
}
