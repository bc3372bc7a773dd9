//! The inputs and actions of the sentinel state machine. [`super::machine`] has the rules for its
//! driver.

use bytes::Bytes;

use super::event::Event;
use super::scripts::{JobId, ScriptEnd};
use crate::resp::Value;

/// The ID of a connection that the machine has requested. IDs are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId(pub u64);

/// The driver's ID for a client that is waiting for a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequesterId(pub u64);

/// A client's command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// SENTINEL, with its arguments starting at the subcommand.
    Sentinel(Vec<Vec<u8>>),
    /// Another sentinel's hello, received by PUBLISH.
    Hello(Bytes),
    /// INFO. `before` holds the other sections, with which the reply starts.
    Info {
        before: Bytes,
    },
    Role,
}

/// An event for the sentinel state machine.
#[derive(Clone, Debug)]
pub enum Input {
    /// The deadline for a tick has passed.
    Tick,
    /// A connection has been established.
    Connected {
        connection: ConnectionId,
        local_ip: String,
        peer_ip: String,
    },
    /// A connection has closed, or could not be established.
    Closed {
        connection: ConnectionId,
    },
    /// A reply or a pub/sub message has arrived.
    Received {
        connection: ConnectionId,
        reply: Value,
    },
    /// The addresses of a name; none if the lookup failed.
    Resolved {
        name: String,
        ips: Vec<String>,
    },
    Request {
        by: RequesterId,
        request: Request,
    },
    ScriptStarted {
        job: JobId,
        pid: u32,
    },
    ScriptEnded {
        job: JobId,
        end: ScriptEnd,
    },
}

/// An effect that the driver performs, in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Save the state: these lines replace the `sentinel` lines of the configuration file.
    Persist {
        lines: Vec<String>,
    },
    Connect {
        connection: ConnectionId,
        host: String,
        port: u16,
    },
    Close {
        connection: ConnectionId,
    },
    Send {
        connection: ConnectionId,
        command: Vec<Vec<u8>>,
        /// The command reports state that the latest `Persist` has saved.
        relies_on_save: bool,
    },
    Resolve {
        name: String,
    },
    Reply {
        to: RequesterId,
        reply: Value,
        /// The reply to send instead if the latest `Persist` has failed.
        unless_saved: Option<Value>,
    },
    Event(Event),
    RunScript {
        job: JobId,
        argv: Vec<String>,
    },
    KillScript {
        job: JobId,
    },
    /// Exit at once, for SENTINEL SIMULATE-FAILURE.
    Crash,
}
