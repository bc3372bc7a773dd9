//! Transactions: MULTI, EXEC, DISCARD, WATCH and UNWATCH.
//!
//! The engine queues the requests between MULTI and EXEC. For EXEC it locks the slots of all their
//! keys and of the watched keys, so that nothing can change between the WATCH check and the
//! execution. It then calls EXEC's handler like any other.

mod exec;
mod queue;
mod rights;
mod watch;

use super::Command;

pub const COMMANDS: &[&Command] =
    &[&queue::MULTI, &exec::EXEC, &queue::DISCARD, &watch::WATCH, &watch::UNWATCH];
