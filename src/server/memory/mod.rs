//! The process's memory: its measurement, its limit, the allocator's caches, and defragmentation.

pub(super) mod arenas;
pub(super) mod budget;
pub(super) mod cgroup;
pub(super) mod defrag;
pub(super) mod resources;
pub(super) mod thread_caches;
