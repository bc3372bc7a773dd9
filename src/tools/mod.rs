//! The operator's tools (layer L9), which are subcommands of the same binary as the server.

pub mod bench_threads;
pub mod check_aof;
pub mod check_rdb;
mod client;
pub mod cluster;
pub mod local;
pub mod manual;
mod threads;
pub mod top;
