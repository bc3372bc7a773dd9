//! The measurements that defragmentation needs, from jemalloc, the slab allocator and `/proc`.

use std::cell::Cell;

use tikv_jemalloc_ctl::{epoch, stats, thread};

use super::policy::Sample;
use crate::types::blocks;

/// Samples the allocators, in about 20 microseconds. Leaves [`Sample::resident`] at zero.
pub(super) fn sample_allocators() -> Sample {
    let read = || -> Result<Sample, tikv_jemalloc_ctl::Error> {
        epoch::advance()?;
        let allocated = stats::allocated::read()? as u64;
        let active = stats::active::read()? as u64;
        let mapped = stats::resident::read()? as u64;
        let metadata = stats::metadata::read()? as u64;
        Ok(Sample {
            resident: 0,
            used: allocated.saturating_sub(blocks::idle_bytes()),
            fragmented: active.saturating_sub(allocated) + blocks::reclaimable_bytes(),
            dirty: mapped.saturating_sub(active + metadata),
        })
    };
    read().unwrap_or_default()
}

/// A thread's count of the bytes that it has allocated.
struct Allocations {
    total: Option<thread::ThreadLocal<u64>>,
    reported: Cell<u64>,
}

thread_local! {
    static ALLOCATIONS: Allocations =
        Allocations { total: thread::allocatedp::read().ok(), reported: Cell::new(0) };
}

/// The bytes that the calling thread has allocated since this function last returned some. Returns
/// `None` while they are fewer than `at_least`.
#[inline]
pub(super) fn take_allocated(at_least: u64) -> Option<u64> {
    ALLOCATIONS.with(|allocations| {
        let total = allocations.total?.get();
        let bytes = total.wrapping_sub(allocations.reported.get());
        (bytes >= at_least).then(|| {
            allocations.reported.set(total);
            bytes
        })
    })
}
