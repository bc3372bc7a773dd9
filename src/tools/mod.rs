//! L8: the tools in the same binary: what an operator runs besides the server.

pub mod bench_threads;
pub mod check_aof;
pub mod check_rdb;
mod client;
pub mod cluster;
pub mod local;
pub mod manual;
mod threads;
pub mod top;
