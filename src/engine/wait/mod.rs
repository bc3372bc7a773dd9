//! What a connection waits for before its next request may run.

mod keys;
mod safety;

pub(super) use keys::KeyWait;
pub(super) use safety::{End, Next, Outcome, Owed, Replies, SafetyWait};
pub(super) use safety::{deadline_of_writes, need_of_writes};

use crate::base::Millis;
use crate::spec::CmdError;
use crate::state::{Client, ClientFlags, Server};

/// What one is told whose wait somebody else ends.
pub(super) const UNBLOCKED: CmdError =
    CmdError::text("UNBLOCKED client unblocked via CLIENT UNBLOCK");
/// What one is told who waits when nobody will write any more.
pub(super) const DEMOTED: CmdError = CmdError::text(
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",
);

/// What the next request waits for.
#[derive(Debug)]
pub(super) enum Wait {
    /// The answer with this ticket.
    Answer(u64),
    /// The end of CLIENT PAUSE.
    Pause,
    /// Slots that somebody works on for long; until then, or for as long as it takes.
    Claim(Option<Millis>),
    /// One of the keys of a blocking command.
    Keys(KeyWait),
    /// Writes to be safe.
    Safety(SafetyWait),
}

impl Wait {
    /// Shows that the connection waits, and whether others can end that.
    pub fn show(&self, client: &mut Client) {
        let can_end = match self {
            Wait::Keys(_) => true,
            Wait::Safety(wait) => !wait.holds_output(),
            Wait::Answer(_) | Wait::Pause | Wait::Claim(_) => false,
        };
        client.set(ClientFlags::UNBLOCKABLE, can_end);
        client.set(ClientFlags::BLOCKED, true);
    }

    /// When the session must run again even if it gets no mail.
    pub fn deadline(&self) -> Option<Millis> {
        match self {
            Wait::Keys(wait) => wait.alarm(),
            Wait::Safety(wait) => wait.deadline,
            Wait::Claim(until) => *until,
            Wait::Answer(_) | Wait::Pause => None,
        }
    }

    /// The connection is gone: nothing shall be sent to it.
    pub fn abandon(&self, client: &Client, server: &Server) {
        match self {
            Wait::Keys(wait) => {
                wait.give_up(server);
            }
            Wait::Safety(wait) => server.durability.leave(client.shared.id, wait.ticket),
            Wait::Answer(_) | Wait::Pause | Wait::Claim(_) => {}
        }
    }
}

/// Why a wait has to be looked at again, the weightiest last: that must not be forgotten over
/// another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Nudge {
    Recheck,
    /// Slots are free again.
    Free,
    /// This node has become a replica.
    Demoted,
    /// CLIENT UNBLOCK, with an error when `true`: it has ended the wait already.
    Unblock(bool),
    /// The writes are safe.
    Safe,
}
