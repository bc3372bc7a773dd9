//! Process-wide shared state (layer 5): the keyspace, the active settings, clients and statistics.
//! Each type also has the rules for its own data: the durability tracker, for example, decides
//! which waiting connections to wake. Sockets, files and threads belong to `server/`.
//!
//! Hot counters are per worker. Only their owner writes them, so counting a command never bounces a
//! cache line between cores.

pub mod acl;
pub mod autopilot;
pub mod clients;
pub mod conditions;
pub mod control;
pub mod defrag;
pub mod lanes;
pub mod lazyfree;
pub mod leaks;
pub mod memory;
pub mod metrics;
pub mod own_port_use;
pub mod persistence;
pub mod replication;
pub mod scripting;
pub mod served_databases;
pub mod server;
pub mod shared_config;
pub mod shared_info;
pub mod tls;
mod wakeup;

pub use acl::Acl;
pub use clients::client::{Client, ClientFlags, ClientShared, Mail};
pub use clients::monitors::Monitors;
pub use clients::pubsub::PubSub;
pub use clients::registry::Registry;
pub use clients::tracking::Tracking;
pub use clients::transaction::Transaction;
pub use clients::waiters::Waiters;
pub use clients::watches::Watches;
pub use conditions::Conditions;
pub use control::outbox::{Outbox, Published};
pub use control::queue::ControlQueue;
pub use control::{Control, ControlRequest, Request};
pub use lanes::Lane;
pub use lazyfree::LazyFree;
pub use metrics::histogram::Histogram;
pub use metrics::latency::LatencyMonitor;
pub use metrics::slot_use::BySlot;
pub use metrics::slowlog::{SlowEntry, SlowLog};
pub use metrics::stats::{CommandStats, Stats, WorkerStats};
pub use persistence::Persistence;
pub use persistence::aof::Aof;
pub use persistence::loading::Loading;
pub use replication::Replication;
pub use replication::durability::Durability;
pub use replication::leases::ReadLeases;
pub use replication::shard::SharedMember;
pub use scripting::functions::Functions;
pub use scripting::scripts::Scripts;
pub use server::{Identity, Server};
pub use wakeup::Wakeup;
