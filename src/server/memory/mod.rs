//! The process's memory: its measurement, its limit, the allocator's caches, defragmentation, and
//! the training for compression.

pub(super) mod arenas;
pub(super) mod budget;
pub(super) mod cgroup;
pub(super) mod compression;
pub(super) mod defrag;
pub(super) mod resources;
pub(super) mod thread_caches;
