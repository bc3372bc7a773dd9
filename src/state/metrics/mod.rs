//! Statistics and diagnostics: what INFO, SLOWLOG, LATENCY and crash reports show.

mod exempt;
pub mod handshakes;
pub mod histogram;
pub mod latency;
pub mod memory;
pub mod running;
pub mod slot_use;
pub mod slowlog;
pub mod stats;
