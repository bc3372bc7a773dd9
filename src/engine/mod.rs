//! L7: runs requests: sessions, batches, what waits and what is woken. No sockets: a session is fed
//! bytes and hands bytes back, so that the whole engine runs in-process under test.

mod account;
mod apart;
mod clients;
mod clock;
mod eviction;
mod group;
mod plan;
mod replay;
mod requests;
mod serve;
pub mod session;
mod stage;
pub mod testing;
#[cfg(test)]
mod tests;
mod turn;
mod wait;
pub mod worker;

pub use apart::run_long_scripts;
pub use clients::evict_clients;
pub use clock::{Clock, unix_millis, unix_time};
pub use eviction::{Bailiff, Turn};
pub use replay::{Replay, Stuck};
pub use session::Session;
pub use turn::Progress;
pub use worker::Worker;
