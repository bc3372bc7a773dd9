//! Refusal frames, and the halt that keeps a gateway's retried requests in order.
//!
//! A gateway may retry a request only if it has not run. An error text cannot show that, because a
//! script can return any text after it has written. So the session sends a *refusal* frame instead.
//! The session is then *halted*: it refuses every request until PEER RESUME. Otherwise a later
//! write could run before the retry of an earlier one.

use super::gathering::PLACEMENT_CHANGED;
use crate::base::{NodeId, Slot};
use crate::cluster::ClusterView;
use crate::cluster::state::State;
use crate::commands::admission::{AdmissionRequest, Refusal};
use crate::commands::{Ctx, Registered};
use crate::spec::{CmdError, Flags, Group, Properties, Route};
use crate::state::ClientFlags;
use crate::state::clients::watches::Name;
use crate::state::conditions::Condition;

/// The refusal of a request that has arrived behind another refusal.
pub const HALTED_TEXT: &str = "TRYAGAIN An earlier request was refused";
const HALTED: CmdError = CmdError::text(HALTED_TEXT);
const REVOKED: CmdError = CmdError::text("TRYAGAIN The gateway has given up this link");
const NOT_PRIMARY: CmdError = CmdError::text("TRYAGAIN The node is not a primary with slots");
const DOWN: CmdError = CmdError::text("CLUSTERDOWN The cluster is down");
pub(super) const MIGRATING: CmdError = CmdError::text("TRYAGAIN The slot is being migrated");

/// The flags of the commands that read or write keys.
pub const USES_DATA: Flags = Flags::READONLY.union(Flags::WRITE).union(Flags::NO_MANDATORY_KEYS);

/// Whether an admission error may go away on another node or at a later time.
#[must_use]
pub fn is_retryable(error: &[u8]) -> bool {
    const CODES: [&str; 7] =
        ["MOVED ", "ASK ", "TRYAGAIN ", "CLUSTERDOWN ", "LOADING ", "READONLY ", "MASTERDOWN "];
    CODES.iter().any(|code| error.starts_with(code.as_bytes()))
}

/// Whether an admission error is due to another client's long script.
#[must_use]
pub fn is_busy(error: &[u8]) -> bool {
    error.starts_with(b"BUSY ")
}

/// The first admission check of a gateway's session. Routing covers the requests with keys.
#[inline]
pub fn admit(cx: &Ctx<'_>, asked: AdmissionRequest<'_>, has_keys: bool) -> Result<(), Refusal> {
    if cx.client.trunk.as_ref().is_some_and(|trunk| trunk.is_revoked()) {
        return Err(Refusal::Redirect(REVOKED));
    }
    if has_keys && !cx.client.flags.contains(ClientFlags::HALTED) && cx.execution.is_none() {
        return Ok(());
    }
    obstacle(cx, asked, has_keys).map_or(Ok(()), |error| Err(Refusal::Redirect(error)))
}

fn obstacle(cx: &Ctx<'_>, asked: AdmissionRequest<'_>, has_keys: bool) -> Option<CmdError> {
    let view = cx.view?;
    // Refuse EXEC if a watched key's slot is moving or has moved. Routing ignores watched keys, and
    // this node would not notice that one is created on the migration's target.
    let mut watched = cx.execution.iter().flat_map(|it| it.watching.keys.keys());
    let is_first_write = asked.flags.contains(Flags::WRITE) && cx.client.peer.is_none();
    let is_home = !cx.client.shared.is_gateway_link();
    // The router marks the requests that it gives to the home session for want of a primary.
    let is_stand_in = is_home && cx.client.peer.is_some();
    let is_whole = view.placement.whole.contains(cx.client.db);
    let is_mine = |name: &Name| {
        view.is_simply_mine(view.placement.routing_slot(name.db, Slot::of(&name.key)))
    };
    let needs_no_data = match asked.command.route {
        Route::Any | Route::ChannelOwners(_) => true,
        // With several shards, a script or transaction without keys cannot reach any.
        Route::Keys | Route::Exec => {
            (cx.is_sharded() && !is_whole) || !asked.flags.intersects(USES_DATA)
        }
        _ => false,
    };
    match asked.command.route {
        // A PEER command, or a change of the shared configuration.
        Route::Refused if !has_keys => None,
        _ if cx.client.flags.contains(ClientFlags::HALTED) => Some(HALTED),
        _ if !watched.all(is_mine) => Some(MIGRATING),
        // EXEC is checked for its whole transaction.
        _ if has_keys || cx.client.flags.contains(ClientFlags::MULTI) => None,
        Route::Home | Route::Session | Route::Reset | Route::Ping | Route::Info | Route::Multi => {
            None
        }
        Route::Answering(_) | Route::Tracking | Route::TrackingState | Route::Caching => None,
        Route::Unsubscribe if is_home => None,
        _ if needs_no_data && is_stand_in => None,
        // Every node keeps the scripts of its gateway's clients.
        _ if asked.command.spec.has(Properties::FLUSHES_SCRIPTS) => None,
        Route::EveryNode | Route::ClientId => None,
        _ if cx.conditions.contains(Condition::REPLICA) => Some(NOT_PRIMARY),
        Route::Wait => None,
        // A scope is routed by its first slot.
        Route::AllSlots(_) if cx.client.narrowing.is_some() && view.state == State::Ok => None,
        _ if !view.has_slots() => Some(NOT_PRIMARY),
        // Without a scope, as from a gateway beside `Release::V0_7`, a migration's target refuses
        // the first attempt of a write such as FLUSHALL. The source must flush first, or it would
        // send old keys to the flushed target. The gateway retries after all shards have replied.
        Route::AllSlots(_) if is_first_write && view.is_importing_keys() => Some(MIGRATING),
        _ if needs_no_data => None,
        Route::Keys | Route::Exec if is_whole && !view.is_mine(Slot::HOME) => {
            Some(PLACEMENT_CHANGED)
        }
        _ => (view.state != State::Ok && asked.flags.intersects(USES_DATA)).then_some(DOWN),
    }
}

/// The flags with which a request is checked against the node's state. A gateway's client sees the
/// whole cluster, so its PING, for example, must not fail because this node loads its data.
#[inline]
#[must_use]
pub fn checked_flags(cx: &Ctx<'_>, command: &Registered, flags: Flags) -> Flags {
    let is_exempt = cx.client.flags.contains(ClientFlags::GATEWAY)
        && matches!(
            command.route,
            Route::Home | Route::Ping | Route::Answering(_) | Route::EveryNode | Route::ClientId
        );
    match is_exempt {
        true => flags.difference(Flags::HEALTH_CHECK) | Flags::LOADING | Flags::STALE,
        false => flags,
    }
}

/// Whether a rejected request gets a refusal instead of its error. MULTI always does, because the
/// commands after it would otherwise run one by one. BUSY is a refusal if the router may be able
/// to move the request.
#[must_use]
pub fn applies(cx: &Ctx<'_>, command: Option<&Registered>, error: &CmdError) -> bool {
    let is_refused = |command: &Registered| match command.route {
        Route::Multi => true,
        Route::Keys if command.spec.group != Group::Scripting => false,
        Route::Keys | Route::Exec | Route::Any => is_busy(&error.wire()),
        _ => false,
    };
    cx.client.flags.contains(ClientFlags::GATEWAY)
        && (is_retryable(&error.wire()) || command.is_some_and(is_refused))
}

/// Refuses the current request, which has had no effect, and halts the session.
pub fn refuse(cx: &mut Ctx<'_>, error: &CmdError) {
    cx.client.set(ClientFlags::HALTED, true);
    // Add the target node's ID for the gateway: the address in a redirect is meant for clients.
    let error = error.wire();
    let node = cx.server.cluster.as_ref().and_then(|view| redirected_to(&view.load(), &error));
    cx.out.refusal(&error, node.map(NodeId::to_text).as_ref().map_or(&[], |id| id), None);
}

fn redirected_to(view: &ClusterView, error: &[u8]) -> Option<NodeId> {
    let mut fields = std::str::from_utf8(error).ok()?.split(' ');
    let code = fields.next()?;
    let slot = Slot::new(fields.next()?.parse().ok()?)?;
    let node = if code == "ASK" { view.migrating_to(slot) } else { view.owner(slot) };
    node.map(|node| view.node(node).id)
}
