//! L4: the sentinel, which watches groups of a primary and its replicas, and replaces a primary
//! that is gone. Speaks and decides as `redis-sentinel` does, with which it can share a quorum.
//!
//! [`machine`] has the whole and its rules; [`exchange`] what goes in and comes out. A group's life
//! is in `cadence` (what is asked and told all the time), `down`, `election`, `selection`,
//! `failover` and `repair`; `hello` is how sentinels meet and agree. `identity` and `agreement`
//! decide whether a server may be reconfigured. `conf` reads and writes what has to survive,
//! `saves` decides when, and `admin` answers operators and clients.

mod address;
mod admin;
mod agreement;
mod cadence;
pub mod conf;
mod context;
mod down;
mod election;
pub mod event;
pub mod exchange;
mod failover;
mod group;
mod hello;
mod identity;
mod info;
mod instance;
mod links;
pub mod machine;
mod options;
mod repair;
mod saves;
pub mod scripts;
mod selection;
mod timing;
mod words;

pub use context::Environment;
pub use event::{Event, Level};
pub use exchange::{Action, Asker, ConnectionId, Input, Request};
pub use machine::Machine;
