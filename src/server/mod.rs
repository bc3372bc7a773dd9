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
mod migrate_client;
mod crash;
mod cron;
mod data_file;
mod dir;
mod background;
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
mod file_writer;
mod sentinel;
mod shutdown;
mod snapshot;
mod supervisor;
mod active_expiry;
mod unsupported;
mod snapshot_iter;
mod workers;

pub use boot::{Mode, run};
pub use crash::ReportingAllocator;
