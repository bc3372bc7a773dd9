//! Process-wide shared state (layer 5): the keyspace, the active settings, clients and statistics.
//! This is plain shared data; it makes no decisions and performs no I/O.
//!
//! Hot counters are per worker. Only their owner writes them, so counting a command never bounces a
//! cache line between cores.

pub mod acl;
pub mod aof;
pub mod client;
pub mod conditions;
pub mod control;
pub mod control_queue;
pub mod durability;
pub mod functions;
pub mod histogram;
pub mod kill;
pub mod lanes;
pub mod latency;
pub mod lazyfree;
pub mod loading;
pub mod long_scripts;
pub mod memory;
pub mod migrate_client;
pub mod monitors;
pub mod outbox;
pub mod own_expiries;
pub mod persistence;
pub mod pubsub;
pub mod registry;
pub mod replication;
pub mod running;
pub mod scripts;
pub mod server;
pub mod shard;
pub mod slot_use;
pub mod slowlog;
pub mod stats;
pub mod tracking;
pub mod transaction;
pub mod waiters;
pub mod watches;

pub use acl::Acl;
pub use aof::Aof;
pub use client::{Client, ClientFlags, ClientShared, Mail};
pub use conditions::Conditions;
pub use control::{Control, ControlRequest, Request};
pub use control_queue::ControlQueue;
pub use durability::Durability;
pub use functions::Functions;
pub use histogram::Histogram;
pub use lanes::Lane;
pub use latency::LatencyMonitor;
pub use lazyfree::LazyFree;
pub use loading::Loading;
pub use long_scripts::{LongCall, LongScripts};
pub use monitors::Monitors;
pub use outbox::{Outbox, Published};
pub use persistence::Persistence;
pub use pubsub::PubSub;
pub use registry::Registry;
pub use replication::Replication;
pub use scripts::Scripts;
pub use server::{Identity, Server};
pub use shard::Shard;
pub use slot_use::BySlot;
pub use slowlog::{SlowEntry, SlowLog};
pub use stats::{CommandStats, Stats, WorkerStats};
pub use tracking::Tracking;
pub use transaction::Transaction;
pub use waiters::Waiters;
pub use watches::Watches;
