//! The server's protocol modules, compiled without the rest of the server. The simulators can
//! therefore be optimized and still rebuild quickly.
//!
//! These modules may import only each other; any other import fails this crate's build.

// The modules' unit tests run with those of the server.
#![cfg(not(test))]

#[path = "../../src/base/mod.rs"]
pub mod base;
#[path = "../../src/cluster/mod.rs"]
pub mod cluster;
#[path = "../../src/config/mod.rs"]
pub mod config;
#[path = "../../src/resp/mod.rs"]
pub mod resp;
#[path = "../../src/sentinel/mod.rs"]
pub mod sentinel;
#[path = "../../src/shard/mod.rs"]
pub mod shard;
#[path = "../../src/spec/mod.rs"]
pub mod spec;
