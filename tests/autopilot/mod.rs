//! The autopilot, on clusters of processes.

mod advice;
mod coordinator;
pub mod fleet;
mod formation;
mod healing;
mod lost_host;
mod memory_limit;
mod misses;
mod placement;
mod pods;
mod repair;
mod resizing;
mod scaling;
mod shared;
mod shared_file;
mod single_shard;
mod stalls;
mod upgrade;
