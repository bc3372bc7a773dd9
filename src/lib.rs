//! redpoll: a sharded, replicated cache cluster that speaks the Redis protocol.
//!
//! The modules are public only for the project's own tests and benchmarks. They are not a supported
//! API, and may change in any release.
//!
//! They are listed in reading order, and each imports only those above it. `ARCHITECTURE.md` gives
//! an overview.

pub mod base;
pub mod spec;

pub mod config;
pub mod resp;
pub mod types;

pub mod acl;
pub mod keyspace;
pub mod script;
pub mod shard;

pub mod cluster;
pub mod persist;
pub mod replication;
pub mod sentinel;

pub mod state;

pub mod commands;

pub mod engine;

pub mod server;
pub mod tools;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: base::checked::CheckedAllocator = base::checked::CheckedAllocator;

/// The Redis version that redpoll reports, by which clients and tools choose their behaviour.
pub const REDIS_VERSION: &str = "7.4.0";
