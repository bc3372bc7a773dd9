//! The commands that a connection has queued since MULTI.

use super::watches::Watching;
use crate::resp::OwnedRequest;
use crate::spec::{CmdError, Flags};

/// The requests that EXEC will run.
#[derive(Debug)]
pub struct Transaction {
    pub queued: Vec<Queued>,
    /// A command could not be queued, so EXEC will abort.
    pub failed: bool,
    /// The reason that EXEC then gives, if no earlier reply may have given one.
    pub reason: Option<Box<CmdError>>,
    /// The flags of all queued commands together.
    pub flags: Flags,
    /// A queued command needs the whole keyspace to itself.
    pub exclusive: bool,
    /// Each queued command is a read, so EXEC can run again.
    pub only_reads: bool,
    /// The database of the latest queued SELECT. Later requests need permission for that one.
    pub db: Option<u8>,
    /// The size of the requests that store data, since that SELECT.
    pub stored_bytes: usize,
    bytes: usize,
}

/// One queued request.
#[derive(Debug)]
pub struct Queued {
    pub request: OwnedRequest,
    /// Number of the command in the command table.
    pub command: usize,
}

impl Default for Transaction {
    fn default() -> Transaction {
        Transaction {
            queued: Vec::new(),
            failed: false,
            reason: None,
            flags: Flags::OF_NONE,
            exclusive: false,
            only_reads: true,
            db: None,
            stored_bytes: 0,
            bytes: 0,
        }
    }
}

impl Transaction {
    pub fn queue(&mut self, request: OwnedRequest, command: usize, flags: Flags, exclusive: bool) {
        // A failed transaction never runs, so there is no need to store more of it.
        if self.failed {
            return;
        }
        if flags.contains(Flags::SELECTS) {
            self.stored_bytes = 0;
        } else if flags.contains(Flags::DENY_OOM) {
            self.stored_bytes += request.as_raw().bytes_total();
        }
        self.bytes += request.heap_bytes();
        self.flags = self.flags.with(flags);
        self.exclusive |= exclusive;
        self.queued.push(Queued { request, command });
    }

    /// Frees the queue, and makes EXEC fail for this reason.
    pub fn abort(&mut self, reason: CmdError) {
        let reason = Some(Box::new(reason));
        *self = Transaction { failed: true, reason, db: self.db, ..Transaction::default() };
    }

    /// Bytes of the queue, which count towards `client-query-buffer-limit`.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        self.bytes + self.queued.capacity() * size_of::<Queued>()
    }
}

/// A transaction that is being executed, with what was watched for it.
#[derive(Debug, Default)]
pub struct Execution {
    pub transaction: Transaction,
    pub watching: Watching,
}
