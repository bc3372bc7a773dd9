//! The measurements that defragmentation needs, from jemalloc, the slab allocator and `/proc`.

use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;

use tikv_jemalloc_ctl::{epoch, stats, thread};

use super::policy::Sample;
use crate::server::process::page_bytes;
use crate::types::blocks;

/// A reader of the resident set size. It keeps its file open, so a reading takes a microsecond.
#[derive(Debug)]
pub(super) struct ResidentSize(Option<File>);

impl ResidentSize {
    pub(super) fn open() -> ResidentSize {
        ResidentSize(File::open("/proc/self/statm").ok())
    }

    /// The resident bytes, or zero if they are unknown.
    pub(super) fn read(&self) -> u64 {
        let mut buffer = [0; 128];
        let len = self.0.as_ref().and_then(|file| file.read_at(&mut buffer, 0).ok()).unwrap_or(0);
        let pages = str::from_utf8(&buffer[..len]).ok().and_then(|text| text.split(' ').nth(1));
        pages.and_then(|pages| pages.parse::<u64>().ok()).unwrap_or(0) * page_bytes()
    }
}

/// Samples the allocators, in about 20 microseconds. Leaves [`Sample::resident`] at zero.
pub(super) fn sample_allocators() -> Sample {
    let read = || -> Result<Sample, tikv_jemalloc_ctl::Error> {
        epoch::advance()?;
        let (allocated, active) = (stats::allocated::read()? as u64, stats::active::read()? as u64);
        let (mapped, metadata) = (stats::resident::read()? as u64, stats::metadata::read()? as u64);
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
