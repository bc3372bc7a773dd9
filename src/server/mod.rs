//! The I/O layer (layer 8): sockets, threads, clocks, signals and files around the engine and the
//! state machines. It starts all async tasks.

mod accept;
mod aof;
mod autopilot;
mod background;
mod boot;
mod bus;
mod connection;
mod control;
mod files;
mod http;
mod membership;
mod memory;
mod migrate_client;
mod migration;
pub(crate) mod net;
mod peer;
mod process;
mod readiness;
mod replication;
mod sentinel;
mod snapshot;
mod ticks;
mod timer;
mod workers;

#[cfg(fuzzing)]
pub use self::{http::exercise::exercise_http, net::tls::exercise::exercise_certificates};

pub(crate) use aof::DryRun;
pub use boot::{Mode, run};
pub(crate) use files::data_file::{Durable, Replacement};
pub use http::{ConsoleAccess, set_console_collector};
pub use process::crash::ReportingAllocator;
pub(crate) use process::send_signal;
