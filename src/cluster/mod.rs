//! L4: the cluster state machine: bus frames, membership, failure detection, elections and slots.
//!
//! In reading order:
//!
//! - [`frame`]: the wire format of the cluster bus.
//! - [`node`], [`node_table`], [`nodes_conf`]: this node's knowledge of the cluster, and its file.
//! - [`machine`], [`io`]: the state machine, and its inputs and actions.
//! - `clock`, `cron`, `receive`, `send`: time, periodic tasks, incoming frames and outgoing frames.
//! - `persisted_state`: the state that must be on disk before a peer learns of it.
//! - `lease`, `lease_grant`: how long a primary may accept writes.
//! - `handshake`, `gossip`, `address_discovery`: membership and node addresses.
//! - `primary_identity`: confirming that a replica's primary still has its address.
//! - `failure`, `state`: failure detection and the cluster state.
//! - `slots`, `roles`, [`migration`]: slot ownership, roles and atomic slot migration.
//! - `election`, `candidate`, `failover`, `empty_primary`: automatic and manual failover.
//! - [`shard_bridge`]: the bridge to the shard protocol (`min-replicas-to-ack`).
//! - [`admin`]: the CLUSTER subcommands.
//! - [`view`], [`redirect`]: the data plane's copy of the slot map, and request routing.
//! - [`report`]: the data plane's copy of what CLUSTER SLOTS and related subcommands show.
//! - [`security`]: the links that TLS settings and `cluster-secret` allow, and the secret's proof.
//!
//! This module never reads a clock, opens a socket or uses unseeded randomness. The simulator runs
//! clusters of these state machines under injected faults, and a seed reproduces a run.

mod address_discovery;
pub mod admin;
pub mod announcement;
pub mod bus_link;
mod candidate;
mod clock;
mod cron;
pub mod election;
mod empty_primary;
mod failover;
mod failure;
pub mod flags;
pub mod frame;
mod gossip;
pub mod handover;
pub mod handshake;
mod introduction;
pub mod io;
pub mod key_transfers;
mod lease;
mod lease_grant;
mod leaving;
pub mod machine;
pub mod migration;
pub mod node;
pub mod node_table;
pub mod nodes_conf;
mod persisted_state;
mod primary_identity;
mod receive;
pub mod redirect;
mod replica_migration;
pub mod report;
mod roles;
pub mod security;
mod send;
pub mod settings;
pub mod shard_bridge;
mod slots;
mod sorted_nodes;
pub mod state;
#[cfg(test)]
mod tests;
pub mod view;

pub use admin::{Admin, AdminContext, AdminError, LocalKeys};
pub use announcement::{Announcement, Audience, Network};
pub use bus_link as link;
pub use io::{Action, Input};
pub use machine::Machine;
pub use primary_identity::ExpectedPrimary;
pub use redirect::{ClientRouting, KeyPresence, Refusal, RoutingFlags};
pub use settings::{EndpointType, Settings};
pub use view::ClusterView;
