//! L4: the cluster as a machine without I/O: bus frames, membership, failure detection, elections,
//! slots.
//!
//! In reading order: [`frame`] is what nodes say to each other, [`node`] and [`node_table`] what
//! one of them knows, [`nodes_conf`] how it remembers that. [`machine`] takes inputs and gives
//! actions, which [`exchange`] lists; its rules stand in `cron` (time passes), `receive` and `send`
//! (frames), `ledger` (what may be said), `lease` (how long writes are taken), `handshake`,
//! `gossip` and `whereabouts` (membership), `failure` and `state` (who is well), `slots` and
//! `roles` (who owns what), [`migration`] (whole slots that go to another node), `election`,
//! `candidate`, `failover` and `succession` (who takes over), [`data`] (whose data count),
//! [`admin`] (what operators ask). [`view`] is what the data plane gets, [`redirect`] how it
//! decides by it.
//!
//! Nothing here reads a clock, opens a socket or draws randomness that is not seeded: `tests/sim`
//! runs clusters of these machines under faults, and a seed repeats a run.

pub mod admin;
pub mod bus_link;
mod candidate;
mod cron;
pub mod data;
pub mod election;
pub mod exchange;
mod failover;
mod failure;
pub mod flags;
pub mod frame;
mod gossip;
pub mod handshake;
mod lease;
mod ledger;
pub mod machine;
pub mod migration;
pub mod node;
pub mod node_table;
pub mod nodes_conf;
mod pledge;
mod receive;
pub mod redirect;
mod replica_migration;
mod roles;
mod roster;
mod send;
pub mod settings;
mod slots;
pub mod state;
mod succession;
#[cfg(test)]
mod tests;
pub mod view;
mod whereabouts;

pub use admin::{Admin, AdminContext, AdminError, LocalKeys};
pub use bus_link as link;
pub use exchange::{Action, Input};
pub use machine::Machine;
pub use redirect::{ClientFacts, CommandFacts, KeyFacts, Refusal};
pub use settings::{EndpointType, Settings};
pub use view::ClusterView;
