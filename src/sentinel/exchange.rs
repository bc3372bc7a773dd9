//! What a sentinel is told and what it asks for: see [`super::machine`] for the rules that whoever
//! drives it keeps.

use bytes::Bytes;

use super::event::Event;
use super::scripts::{JobId, ScriptEnd};
use crate::resp::Value;

/// A connection that the machine asked for. None is named twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionId(pub u64);

/// Who waits for an answer; the shell's own number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Asker(pub u64);

/// What a client wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// SENTINEL, from the subcommand's name on.
    Sentinel(Vec<Vec<u8>>),
    /// Another sentinel's hello, by PUBLISH.
    Hello(Bytes),
    /// INFO: its other sections, which the answer begins with.
    Info {
        before: Bytes,
    },
    Role,
}

/// What happened.
#[derive(Clone, Debug)]
pub enum Input {
    /// Time passed.
    Tick,
    /// A connection is open.
    Connected {
        connection: ConnectionId,
        local_ip: String,
        peer_ip: String,
    },
    /// A connection is gone, or could not be opened.
    Closed {
        connection: ConnectionId,
    },
    /// An answer, or a message to a subscriber.
    Received {
        connection: ConnectionId,
        reply: Value,
    },
    /// The addresses of a name; none if the lookup failed.
    Resolved {
        name: String,
        ips: Vec<String>,
    },
    Asked {
        by: Asker,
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

/// What is to be done, in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// These are the lines of the configuration file that begin with `sentinel`, from now on.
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
        /// It says what the latest `Persist` has put on the disk.
        relies_on_save: bool,
    },
    Resolve {
        name: String,
    },
    Answer {
        to: Asker,
        reply: Value,
        /// What is said instead if the latest `Persist` has failed.
        unless_saved: Option<Value>,
    },
    Event(Event),
    RunScript {
        job: JobId,
        words: Vec<String>,
    },
    KillScript {
        job: JobId,
    },
    /// The process ends at once: a crash that an operator wanted to see.
    Crash,
}
