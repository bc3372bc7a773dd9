//! A node's part in serving a gateway: the behaviour of the sessions that run its clients'
//! requests. [`crate::gateway`] has the other end.

pub mod clients;
pub mod cursor;
pub mod gathering;
pub mod local_reads;
pub mod peer;
pub mod refusals;
pub mod rename;
pub mod scan;
pub mod scope;
pub mod sharding;
pub(super) mod topology;

use super::{Command, Ctx, Registered, Table, autopilot, permission};
use crate::base::Slot;
use crate::resp::RawRequest;
use crate::spec::{CmdError, CmdResult, Flags, Properties, Route};
use crate::state::Client;
use crate::state::metrics::incompatible::Reason;

pub const COMMANDS: &[&Command] = &[
    &peer::PEER,
    &peer::LOGIN,
    &peer::STATE,
    &peer::NEXT,
    &peer::RESUME,
    &peer::SCRIPT,
    &peer::NARROW,
    &peer::ACKS,
    &peer::MONITOR,
    &peer::TARGET,
    &gathering::GATHER,
    &peer::TRUNK,
    &peer::REVOKE,
    &rename::ROOM,
    &rename::TAKE,
    &rename::PUT,
    &super::server::info::shard::COUNTERS,
    &autopilot::STATUS,
    &autopilot::IF,
    &autopilot::SHARED,
    &autopilot::FUNCTIONS,
];

pub const CROSS_SLOT: CmdError = CmdError::text(
    "CROSSSLOT Keys in request don't hash to the same slot. Give them the same {hash tag}, or use \
     a cluster with cluster-single-shard yes",
);
pub(super) const UNDECLARED_KEY: CmdError = CmdError::text(
    "CROSSSLOT Script attempted to access a key outside the slot of its declared keys. Declare a \
     key with the same {hash tag}, or use a cluster with cluster-single-shard yes",
);
const DIVIDED_SLOT: CmdError = CmdError::text(
    "TRYAGAIN Script attempted to list the keys of a slot that is being migrated key by key",
);
/// Its code is not `ERR`, because phpredis turns such an error into `false`, which looks like a
/// miss.
const NO_DATABASE: CmdError = CmdError::text(
    "NODB The connection has no database, because its SELECT was refused. Select a database below \
     cluster-databases, outside MULTI, or raise cluster-databases on all nodes and reconnect",
);

/// Checks that a gateway's client does not use one database in the belief that it is in another.
///
/// # Errors
/// NODB.
#[inline]
pub fn check_selection(command: &Registered, client: &Client) -> CmdResult<()> {
    match client.selection.lacks_database() && permission::uses_selected_database(command) {
        true => Err(NO_DATABASE),
        false => Ok(()),
    }
}

/// Whether the command with this full name passes only between nodes. The gateway's statistics omit
/// such commands, so that a forwarded request counts once.
#[must_use]
pub fn is_internal(name: &[u8]) -> bool {
    let mut internal =
        Table::get().all().iter().filter(|it| it.spec.has(Properties::BETWEEN_NODES));
    internal.any(|it| it.spec.name.as_bytes() == name)
}

/// The error for a command with [`Route::Refused`].
#[must_use]
pub fn not_offered(command: &Registered) -> CmdError {
    let name = command.spec.name;
    CmdError::owned(format!(
        "ERR '{name}' is not available on the gateway: use the node's own port"
    ))
}

/// Checks that a gateway client's transaction or script may contain a command, even on a single
/// shard.
///
/// # Errors
/// If the command is not allowed there. The error text says why, and what to do instead.
pub fn check_nested(command: &Registered) -> CmdResult<()> {
    let reason = match command.route {
        _ if command.flags.contains(Flags::SHARES) => "it changes all nodes. Send it by itself",
        Route::Refused => return Err(not_offered(command)),
        Route::Session
        | Route::Ignored
        | Route::Reply
        | Route::Monitor
        | Route::Subscribe
        | Route::Unsubscribe
        | Route::Tracking => "it concerns the connection. Send it by itself",
        _ => return Ok(()),
    };
    Err(not_nested(command, reason))
}

#[cold]
fn not_nested(command: &Registered, reason: &str) -> CmdError {
    let name = command.spec.name;
    CmdError::owned(format!(
        "ERR The gateway does not allow '{name}' in a transaction or script, because {reason}"
    ))
}

/// Checks a command that a gateway client's script calls. `declared` is the slot of the script's
/// first key.
pub(super) fn check_script_call(
    cx: &mut Ctx<'_>,
    command: &'static Registered,
    request: RawRequest<'_>,
    declared: Option<Slot>,
) -> CmdResult<()> {
    check_selection(command, cx.client)?;
    // SELECT is allowed, because its effect ends with the script.
    if !command.flags.contains(Flags::SELECTS) {
        check_nested(command)?;
    }
    if !cx.is_sharded() && cx.has_uncaught_conflict() {
        return Ok(());
    }
    if cx.is_undivided() && cx.is_sharded() {
        if command.flags.contains(Flags::SHARD_CHANNELS) {
            return cx.refuse_if_sharded(
                Reason::AllShards,
                command,
                request,
                gathering::SHARD_CHANNEL,
            );
        }
        if !gathering::leaves_database(command) {
            return Ok(());
        }
    }
    match sharding::broken_by_call(command, request, declared) {
        Some((reason, error)) => cx.refuse_if_sharded(reason, command, request, error),
        None if sharding::lists_slot(command, request, declared) && is_divided(cx, declared) => {
            Err(DIVIDED_SLOT)
        }
        None => Ok(()),
    }
}

fn is_divided(cx: &Ctx<'_>, slot: Option<Slot>) -> bool {
    cx.view.zip(slot).is_some_and(|(view, slot)| view.is_divided(slot))
}
