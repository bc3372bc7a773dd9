//! L4: the cluster state machine: bus frames, membership, failure detection, elections and slots.
//!
//! The modules are listed in reading order. A module imports only those above it, which
//! `tests/tidy` enforces.
//!
//! | module | contents |
//! |---|---|
//! | [`survival`] | the rules for which losses a cluster survives |
//! | [`succession`] | the rule for whether a node's data may lead |
//! | [`placement`] | which databases are whole, and the messages that change that |
//! | [`link`], [`frame`], `error` | link IDs, the wire format, and the errors of subcommands |
//! | `topology` | the node table, `nodes.conf`, the data plane's view and report, routing |
//! | [`security`] | the links that TLS and `cluster-secret` allow, and the secret's proof |
//! | [`settings`], `io` | the machine's settings, inputs and actions |
//! | `context` | what every component is lent: clock, table, epochs, saves and the step's actions |
//! | `gossip` | links, heartbeats, handshakes, failure detection and addresses |
//! | `jobs` | the records of atomic slot migrations |
//! | `ownership` | slot claims, decided by config epochs or by the shard's log |
//! | `shard_bridge` | the exchange with the shard member (`min-replicas-to-ack`) |
//! | `failover` | elections, manual failover, the lease, the cluster state, replica migration |
//! | [`database_moves`] | the agreement on the placement, and the moves of databases |
//! | [`migration`] | the protocols of atomic and key-by-key slot migration |
//! | [`admin`] | the CLUSTER subcommands |
//! | `machine` | the owner of all components, which routes inputs and changes this node's role |
//! | [`balance`], [`autopilot`] | the plans of the cluster tool and of the autopilot |
//!
//! The state machine never reads a clock, opens a socket or uses unseeded randomness. The simulator
//! runs clusters of these state machines under injected faults, and a seed reproduces a run.

pub mod admin;
pub mod autopilot;
pub mod balance;
mod context;
pub mod database_moves;
mod error;
mod failover;
pub mod frame;
mod gossip;
mod io;
mod jobs;
pub mod link;
mod machine;
pub mod migration;
mod ownership;
pub mod placement;
pub mod security;
pub mod settings;
mod shard_bridge;
pub mod succession;
pub mod survival;
mod topology;

pub use admin::{Admin, AdminContext, AdminError, LocalKeys};
pub use failover::handover;
pub use io::{Action, ExpectedPrimary, History, Input, OldData, Stream};
pub use machine::Machine;
pub use migration::key_transfers;
pub use redirect::{ClientRouting, KeyPresence, RoutingFlags};
pub use settings::{EndpointType, Settings};
pub use topology::{Announcement, Audience, ClusterView, Network};
pub use topology::{nodes_conf, redirect, report, state, view};
