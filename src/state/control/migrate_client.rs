//! The interface through which MIGRATE sends keys to another node.

use crate::base::{Millis, Slot};
use crate::cluster::key_transfers::Unresolved;
use crate::state::Server;
use crate::state::conditions::Condition;

/// The target's error for a migration step under the durability guarantee, if it is not importing
/// the slot.
pub const NOT_IMPORTING: &str = "ERR This node is not importing the slot";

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

/// The keys of one MIGRATE out of a MIGRATING slot.
#[derive(Debug)]
pub struct KeyBatch {
    /// One of the keys.
    pub key: Vec<u8>,
    /// An encoded RESTORE-ASKING for each key.
    pub requests: Vec<Vec<u8>>,
}

/// The outcome of sending a MIGRATE's requests.
#[derive(Debug, Default)]
pub struct MigrateOutcome {
    /// For each request that got a reply: whether the target executed it successfully.
    pub done: Vec<bool>,
    /// The indexes of the requests that may have taken effect without being acknowledged.
    pub unanswered: Vec<usize>,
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
    #[error("NOACK No key was moved, because too few replicas of the source answered in time")]
    Unconfirmed,
}

/// A blocking client that sends requests to another node and waits for the replies.
pub trait MigrateClient: std::fmt::Debug + Send + Sync {
    /// Sends `requests`, which are complete RESP-encoded commands.
    fn deliver(&self, to: MigrateTarget<'_>, requests: &[Vec<u8>]) -> MigrateOutcome;

    /// Like [`MigrateClient::deliver`], under the durability guarantee: see
    /// [`crate::cluster::key_transfers`].
    fn transfer(&self, server: &Server, to: MigrateTarget<'_>, batch: KeyBatch) -> MigrateOutcome;

    /// The target's reply to `INFO server`.
    ///
    /// # Errors
    /// If the target does not answer, or refuses.
    fn server_info(&self, to: MigrateTarget<'_>) -> Result<String, Failure>;

    /// Makes one attempt to resolve the unresolved keys of a slot.
    fn resolve_slot(&self, server: &Server, slot: Slot);

    /// Closes connections that have been idle for too long.
    fn close_idle(&self);
}

impl Server {
    /// The unresolved keys of a slot that this primary migrates under the durability guarantee.
    #[must_use]
    pub fn unresolved_keys(&self, slot: Slot) -> Option<Unresolved> {
        self.cluster.as_ref()?.load().migrating_to(slot)?;
        let applies = self.settings.load().min_replicas_to_ack > 0
            && !self.conditions.load().intersects(Condition::REPLICA | Condition::LOADING);
        applies.then(|| self.key_transfers.lock().unresolved(slot)).flatten()
    }
}
