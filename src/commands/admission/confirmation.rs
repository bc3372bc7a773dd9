//! The replies that a shard's replicas must confirm, and the admission of linearizable reads.

use super::{AdmissionRequest, Refusal, flags_with_scripts};
use crate::base::Slot;
use crate::commands::{Ctx, Observers};
use crate::keyspace::Key;
use crate::spec::{CmdError, Flags, Plan};
use crate::state::ClientFlags;
use crate::state::conditions::Condition;

const NOT_GUARANTEED: CmdError = CmdError::text(
    "TRYAGAIN linearizable-reads is on, but the durability guarantee of min-replicas-to-ack is \
     not active: set min-replicas-to-ack, or see shard_problem in INFO replication",
);
const NOT_PRIMARY: CmdError =
    CmdError::text("TRYAGAIN linearizable-reads is on, and this node is not the primary");

/// What a command's reply reveals about the dataset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyKind {
    /// Nothing.
    Other,
    /// The reply of a read, which is confirmed with `linearizable-reads`.
    Read,
    /// The reply of a command that may write, which is confirmed even if nothing has changed.
    Write,
}

impl ReplyKind {
    /// The kind for a request with these flags, including those that its scripts declare.
    #[must_use]
    pub fn of_flags(flags: Flags) -> ReplyKind {
        let is_script = flags.contains(Flags::NO_MANDATORY_KEYS);
        if flags.contains(Flags::WRITE) || (is_script && flags.contains(Flags::MAY_REPLICATE)) {
            ReplyKind::Write
        } else if is_script || flags.contains(Flags::READONLY) {
            ReplyKind::Read
        } else {
            ReplyKind::Other
        }
    }

    /// The kind for an admitted request.
    #[must_use]
    pub fn of(cx: &Ctx<'_>, asked: AdmissionRequest<'_>) -> ReplyKind {
        // An EXEC with watched keys always counts as a write: its reply reveals whether one has
        // changed, and in that case its commands and their flags may not have been queued.
        let execution = cx.execution.filter(|_| asked.command.spec.plan == Plan::Transaction);
        if execution.is_some_and(|execution| !execution.watching.keys.is_empty()) {
            return ReplyKind::Write;
        }
        let runs_scripts = asked.flags.contains(Flags::NO_MANDATORY_KEYS);
        ReplyKind::of_flags(if runs_scripts { flags_with_scripts(cx, asked) } else { asked.flags })
    }
}

/// The last admission check under `linearizable-reads`. It marks a read for confirmation, and
/// deletes its expired keys, so that a promoted replica with a slower clock cannot revive them.
#[cold]
pub fn admit_read(
    cx: &mut Ctx<'_>,
    asked: AdmissionRequest<'_>,
    keys: &[Key<'_>],
) -> Result<(), Refusal> {
    if cx.client.is_trusted() {
        return Ok(());
    }
    match (ReplyKind::of(cx, asked), cx.conditions.contains(Condition::REPLICA)) {
        (ReplyKind::Other, _) | (ReplyKind::Write, false) => return Ok(()),
        // A replica cannot make a read linearizable. Possible writes are checked too, because a
        // script or EXEC may turn out only to read.
        (ReplyKind::Read | ReplyKind::Write, true) => return admit_on_replica(cx, keys),
        (ReplyKind::Read, false) => {}
    }
    // Allow keyless reads on a node without slots: cluster tools count the keys of a new node
    // before its durability guarantee is active.
    if keys.is_empty() && cx.view.is_some_and(|view| !Slot::all().any(|slot| view.is_mine(slot))) {
        return Ok(());
    }
    // The read waits if the log entry that confirms it cannot be appended (manual failover or
    // shutdown), or if it may have to delete an expired key or field during a pause.
    let is_script = asked.flags.contains(Flags::NO_MANDATORY_KEYS);
    if cx.conditions.intersects(Condition::WRITES_WAIT)
        || (cx.conditions.intersects(Condition::FROZEN)
            && (is_script || keys.iter().any(|key| cx.db.has_expired(key))))
    {
        return Err(Refusal::Paused);
    }
    let is_awaited =
        cx.settings.min_replicas_to_ack > 0 && cx.observers.contains(Observers::LOGGED);
    if !is_awaited || !cx.server.durability.can_confirm_reads() {
        return Err(Refusal::Condition(NOT_GUARANTEED));
    }
    for key in keys {
        if cx.db.has_expired(key) {
            cx.db.exists(key);
        }
    }
    cx.effects.is_linearizable = true;
    Ok(())
}

/// Refuses the requests of a client that mistakes this replica for the primary.
fn admit_on_replica(cx: &mut Ctx<'_>, keys: &[Key<'_>]) -> Result<(), Refusal> {
    let expects_primary = match cx.view {
        // Routing redirects a request with keys and without READONLY, unless the view still shows
        // this replica as a primary.
        Some(_) => !keys.is_empty() && !cx.client.flags.contains(ClientFlags::READONLY),
        None => cx.server.durability.expects_primary(cx.client.shared.id),
    };
    if !expects_primary {
        return Ok(());
    }
    // Close the connection: a Sentinel client looks the primary up again only when it reconnects.
    if cx.view.is_none() {
        cx.client.set(ClientFlags::CLOSE_AFTER_REPLY, true);
    }
    Err(Refusal::Condition(NOT_PRIMARY))
}
