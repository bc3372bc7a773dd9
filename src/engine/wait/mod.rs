//! The kinds of wait that block a connection's next request.

mod durability;
mod keys;
mod replies;

pub(super) use durability::{DurabilityWait, End, Next, Outcome};
pub(super) use durability::{deadline_of_writes, need_of_writes};
pub(super) use keys::KeyWait;
pub(super) use replies::{DeferredReplies, Reason, Replies};

use crate::base::Millis;
use crate::spec::CmdError;
use crate::state::{Client, ClientFlags, Server};

/// The error for a client unblocked by CLIENT UNBLOCK.
pub(super) const UNBLOCKED: CmdError =
    CmdError::text("UNBLOCKED client unblocked via CLIENT UNBLOCK");
/// The error for a blocked client when this node becomes a replica.
pub(super) const DEMOTED: CmdError = CmdError::text(
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",
);

/// What the next request waits for.
#[derive(Debug)]
pub(super) enum Wait {
    /// The deferred reply with this ticket.
    Reply(u64),
    /// The end of a pause, such as CLIENT PAUSE, a manual failover or an expired lease.
    Pause,
    /// The end of a slot reservation, with an optional deadline.
    Reservation(Option<Millis>),
    /// The training of a compression dictionary. The session checks it again at this time.
    Training(Millis),
    /// One of the keys of a blocking command.
    Keys(KeyWait),
    /// The durability of writes.
    Durability(DurabilityWait),
}

impl Wait {
    /// Sets the flags that show that the client is blocked, and whether CLIENT UNBLOCK applies.
    pub fn show(&self, client: &mut Client) {
        let can_end = match self {
            Wait::Keys(_) => true,
            Wait::Durability(wait) => !wait.holds_output(),
            Wait::Reply(_) | Wait::Pause | Wait::Reservation(_) | Wait::Training(_) => false,
        };
        client.set(ClientFlags::UNBLOCKABLE, can_end);
        client.set(ClientFlags::BLOCKED, true);
    }

    /// When the session must run again even if it gets no mail.
    pub fn deadline(&self) -> Option<Millis> {
        match self {
            Wait::Keys(wait) => wait.alarm(),
            Wait::Durability(wait) => wait.deadline,
            Wait::Reservation(until) => *until,
            Wait::Training(until) => Some(*until),
            Wait::Reply(_) | Wait::Pause => None,
        }
    }

    /// Cancels the wait of a closed connection, so that nothing is sent to it.
    pub fn abandon(&self, client: &Client, server: &Server) {
        match self {
            Wait::Keys(wait) => {
                wait.give_up(server);
            }
            Wait::Durability(wait) => server.durability.leave(client.shared.id, wait.ticket),
            Wait::Reply(_) | Wait::Pause | Wait::Reservation(_) | Wait::Training(_) => {}
        }
    }
}

/// The reason to reexamine a wait, in ascending priority. Of several reasons, the highest is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wakeup {
    Recheck,
    /// This node has become a replica.
    Demoted,
    /// CLIENT UNBLOCK has already ended the wait. `true` asks for an error reply.
    Unblock(bool),
    /// The writes are durable.
    Durable,
}
