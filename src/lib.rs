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
mod shard;

mod cluster;
pub mod persist;
pub mod replication;
mod sentinel;

pub mod state;

pub mod commands;

pub mod engine;
mod gateway;

pub mod server;
pub mod tools;

/// The parts of the protocols that integration tests use. The protocols' modules are private, so
/// that the compiler reports their dead code.
pub mod protocols {
    pub use crate::cluster::migration::PausedSlots;
    pub use crate::cluster::nodes_conf::parse as parse_nodes_conf;
    pub use crate::cluster::{
        Action, Admin, AdminContext, ClusterView, Input, LocalKeys, Machine, Settings,
    };
    pub use crate::shard::Output;
    pub use crate::shard::slots::{SlotState, SlotStatus};
}

/// What the fuzz targets use of the private modules.
#[cfg(fuzzing)]
pub mod fuzzing {
    pub use crate::cluster::frame::{Body, Frame, TransferMessage, frame_len};
    pub use crate::cluster::link::{LinkId, Opened};
    pub use crate::server::{exercise_certificates, exercise_http};

    pub mod sentinel {
        pub use crate::sentinel::{Environment, Info, Machine, conf};
    }

    pub mod shard {
        pub use crate::shard::slots::SlotEntry;
        pub use crate::shard::*;
    }
}

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: base::checked::CheckedAllocator = base::checked::CheckedAllocator;

/// The Redis version that redpoll reports, by which clients and tools choose their behaviour.
pub const REDIS_VERSION: &str = "7.4.0";
