//! Relocation of jemalloc's small allocations out of its sparse slabs.
//!
//! jemalloc serves each size class of each arena from the oldest slab that has room. An allocation
//! is moved within its own arena and bypasses the thread cache, so it always moves to an older slab
//! and repeated passes converge.

use std::alloc::Layout;
use std::ffi::{CStr, c_uint, c_void};
use std::ptr::{self, NonNull};
use std::sync::LazyLock;

use tikv_jemalloc_ctl::{Access, AsName, thread};
use tikv_jemalloc_sys::{
    MALLOCX_ALIGN, MALLOCX_ARENA, MALLOCX_TCACHE_NONE, dallocx, mallctlbymib, mallctlnametomib,
    mallocx,
};

/// The largest size class that jemalloc keeps in slabs: 14 KiB with pages of 4 KiB, and 224 KiB
/// with pages of 64 KiB. Larger allocations have pages of their own, and are never moved.
pub(super) static SLAB_CLASS_MAX: LazyLock<usize> = LazyLock::new(|| {
    let classes: u32 = b"arenas.nbins\0".name().read().unwrap_or(1);
    format!("arenas.bin.{}.size\0", classes - 1).name().read().unwrap_or(0)
});

/// The result of `experimental.utilization.query`.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default)]
struct Utilization {
    /// The address of the slab that serves the next allocation.
    current_slab: usize,
    free: usize,
    regions: usize,
    slab_bytes: usize,
    /// As `free` and `regions`, for all slabs of this size class and arena.
    class_free: usize,
    class_regions: usize,
}

impl Utilization {
    /// Whether moving the allocation at `address` helps to free its slab.
    fn is_sparse(&self, address: usize) -> bool {
        let is_current = address.wrapping_sub(self.current_slab) < self.slab_bytes;
        let can_free_a_slab = self.class_free >= self.regions.max(self.class_regions / 64);
        // Accept 7/8 of the average free share, so that defragmentation makes progress even if all
        // slabs of the class are equally full.
        let is_below_average =
            self.free * self.class_regions * 8 >= self.class_free * self.regions * 7;
        self.free > 0 && !is_current && can_free_a_slab && is_below_average
    }
}

/// A `mallctl` that takes a pointer, with its name resolved.
struct Query {
    mib: [usize; 4],
    len: usize,
}

impl Query {
    fn named(name: &CStr) -> Option<Query> {
        let mut query = Query { mib: [0; 4], len: 4 };
        // SAFETY: the name is NUL-terminated, and `mib` has room for `len` components.
        let code =
            unsafe { mallctlnametomib(name.as_ptr(), query.mib.as_mut_ptr(), &raw mut query.len) };
        (code == 0).then_some(query)
    }

    /// # Safety
    /// `block` must be a live allocation of jemalloc, and `T` the result type of this query.
    unsafe fn ask<T: Default>(&self, block: NonNull<u8>) -> Option<T> {
        let mut result = T::default();
        let mut size = size_of::<T>();
        let mut input = block.as_ptr();
        // SAFETY: input and output are valid for the sizes given; the caller guarantees the rest.
        let code = unsafe {
            mallctlbymib(
                self.mib.as_ptr(),
                self.len,
                (&raw mut result).cast(),
                &raw mut size,
                (&raw mut input).cast(),
                size_of::<*mut c_void>(),
            )
        };
        (code == 0).then_some(result)
    }
}

struct Queries {
    utilization: Query,
    arena: Query,
}

/// `None` if the program's global allocator is not jemalloc, as in most test programs.
static QUERIES: LazyLock<Option<Queries>> = LazyLock::new(|| {
    let allocated = thread::allocatedp::read().ok()?;
    let before = allocated.get();
    drop(std::hint::black_box(Box::new(0u64)));
    if std::hint::black_box(allocated).get() == before {
        return None;
    }
    let utilization = Query::named(c"experimental.utilization.query")?;
    Some(Queries { utilization, arena: Query::named(c"arenas.lookup")? })
});

/// Moves an allocation if its slab is sparse, and returns the new address.
///
/// # Safety
/// `block` must come from the global allocator with this layout. If it is moved, the old address
/// must not be used again.
pub(super) unsafe fn relocate(block: NonNull<u8>, layout: Layout) -> Option<NonNull<u8>> {
    if layout.size() > *SLAB_CLASS_MAX {
        return None;
    }
    let queries = QUERIES.as_ref()?;
    // SAFETY: the global allocator is jemalloc, and these are the result types of its queries.
    let (arena, utilization) = unsafe {
        let utilization = queries.utilization.ask::<Utilization>(block)?;
        if !utilization.is_sparse(block.addr().get()) {
            return None;
        }
        (queries.arena.ask::<c_uint>(block)?, utilization)
    };
    if utilization.free + 1 == utilization.regions {
        super::count_reclaimed(utilization.slab_bytes);
    }
    // SAFETY: the new allocation has the size class that the global allocator uses for this layout,
    // so that allocator can free it. The two allocations do not overlap.
    unsafe {
        let flags =
            MALLOCX_ALIGN(layout.align()) | MALLOCX_ARENA(arena as usize) | MALLOCX_TCACHE_NONE;
        let moved = NonNull::new(mallocx(layout.size(), flags).cast::<u8>())?;
        ptr::copy_nonoverlapping(block.as_ptr(), moved.as_ptr(), layout.size());
        dallocx(block.as_ptr().cast(), MALLOCX_TCACHE_NONE);
        Some(moved)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_slab_class_follows_the_page_size() {
        let page: usize = b"arenas.page\0".name().read().expect("a size");
        assert_eq!(*SLAB_CLASS_MAX, page * 7 / 2);
    }

    #[test]
    fn only_allocations_in_sparse_slabs_are_moved() {
        let half_full = Utilization {
            current_slab: 4096,
            free: 32,
            regions: 64,
            slab_bytes: 4096,
            class_free: 3200,
            class_regions: 6400,
        };
        assert!(half_full.is_sparse(8192) && half_full.is_sparse(4095));
        assert!(!half_full.is_sparse(4096) && !half_full.is_sparse(8191), "the destination");
        assert!(Utilization { free: 28, ..half_full }.is_sparse(0));
        assert!(!Utilization { free: 27, ..half_full }.is_sparse(0), "fuller than average");
        assert!(Utilization { class_free: 100, ..half_full }.is_sparse(0));
        assert!(!Utilization { class_free: 99, ..half_full }.is_sparse(0), "too little to gain");
        let two_slabs = Utilization { class_free: 63, class_regions: 128, ..half_full };
        assert!(!two_slabs.is_sparse(0), "the other slab has no room for all");
    }
}
