//! The interface through which MIGRATE sends keys to another node.

use crate::base::Millis;

/// The target of a MIGRATE, with its credentials and timeout.
#[derive(Clone, Copy, Debug)]
pub struct MigrateTarget<'a> {
    pub host: &'a [u8],
    pub port: &'a [u8],
    pub is_tls: bool,
    pub db: i64,
    /// User, unless it is the default one, and password.
    pub auth: Option<(Option<&'a [u8]>, &'a [u8])>,
    /// The longest wait for any single step.
    pub timeout: Millis,
}

/// The outcome of sending a MIGRATE's requests.
#[derive(Debug, Default)]
pub struct MigrateOutcome {
    /// For each request that got a reply: whether the target executed it successfully.
    pub done: Vec<bool>,
    pub failure: Option<Failure>,
}

/// The reason why a MIGRATE failed. `Display` gives the error reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error("IOERR error or timeout connecting to the client")]
    Connect,
    #[error("IOERR error or timeout writing to target instance")]
    Write,
    #[error("IOERR error or timeout reading to target instance")]
    Read,
    #[error("ERR Target instance replied with error: {0}")]
    Refused(String),
}

/// A blocking client that sends requests to another node and waits for the replies.
pub trait MigrateClient: std::fmt::Debug + Send + Sync {
    /// Sends `requests`, which are complete RESP-encoded commands.
    fn deliver(&self, to: MigrateTarget<'_>, requests: &[Vec<u8>]) -> MigrateOutcome;

    /// Closes connections that have been idle for long.
    fn close_idle(&self);
}
