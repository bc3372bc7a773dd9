//! L4: the sentinel, which monitors groups of a primary and its replicas, and fails over when a
//! primary is down. It uses the protocol and rules of `redis-sentinel`, so both kinds can form one
//! quorum.
//!
//! - `machine` is the state machine, and `exchange` has its inputs and actions.
//! - `monitoring` sends PING, INFO and hellos, and detects failures. `hello` handles the hellos of
//!   other sentinels.
//! - `election`, `selection` and `failover` are the stages of a failover. `shard_votes` adds the
//!   shard protocol to them.
//! - `repair` reconfigures misconfigured replicas. `identity` and `agreement` decide whether a
//!   server may be reconfigured.
//! - `conf` reads and writes the persistent state, and `saves` decides when to save.
//! - `admin` implements the commands.

mod address;
mod admin;
mod agreement;
pub mod conf;
mod context;
mod election;
pub mod event;
mod exchange;
mod failover;
mod group;
mod hello;
mod identity;
mod info;
mod instance;
mod links;
mod machine;
mod monitoring;
mod options;
mod repair;
mod saves;
pub mod scripts;
mod selection;
mod shard_votes;
mod timing;

pub use context::Environment;
pub use event::Level;
pub use exchange::{Action, ConnectionId, Input, Request, RequesterId};
#[cfg(fuzzing)]
pub use info::Info;
pub use machine::Machine;
