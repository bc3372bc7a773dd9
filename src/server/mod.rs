//! The I/O layer (layer 8): sockets, threads, clocks, signals and files around the engine and the
//! state machines. It contains all async code.

mod accept;
mod acl;
mod active_expiry;
mod aof;
mod arenas;
mod argv;
mod background;
mod balance;
mod boot;
mod bus;
mod cgroup;
mod config_file;
mod connection;
mod control;
mod crash;
mod cron;
mod data_file;
mod defrag;
mod dir;
mod file_writer;
mod http;
mod leftovers;
mod listeners;
mod logging;
mod membership;
mod migrate_client;
mod migration;
pub(crate) mod net;
mod process;
mod replace;
mod replication;
mod resources;
mod sentinel;
mod shutdown;
mod side_thread;
mod snapshot;
mod snapshot_iter;
mod supervisor;
mod thread_caches;
mod unsupported;
mod workers;

pub use boot::{Mode, run};
pub use crash::ReportingAllocator;
pub use http::{ConsoleAccess, set_console_collector};
pub(crate) use process::send_signal;
