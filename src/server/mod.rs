//! The I/O layer (layer 8): sockets, threads, clocks, signals and files around the engine and the
//! state machines. It contains all async code.

mod accept;
mod acl;
mod aof;
mod argv;
mod boot;
mod bus;
mod config_file;
mod connection;
mod control;
mod courier;
mod crash;
mod cron;
mod data_file;
mod dir;
mod janitor;
mod listeners;
mod logging;
mod long_scripts;
mod membership;
mod migration;
pub(crate) mod net;
mod process;
mod replace;
mod replication;
mod resources;
mod scribe;
mod sentinel;
mod shutdown;
mod snapshot;
mod supervisor;
mod sweep;
mod unsupported;
mod walk;
mod workers;

pub use boot::{Mode, run};
pub use crash::ReportingAllocator;
