//! Admission checks that a request must pass before it runs, in order of precedence.
//!
//! Arity, authentication and ACL permissions depend only on the request and the connection, and are
//! checked first. The other checks run under the locks of the request's slots: whether this node
//! serves the slots ([`routing`]), which is only stable under those locks, and whether the node's
//! state allows the command ([`node_state`]).

pub(super) mod backlog;
pub mod confirmation;
pub(super) mod limits;
pub(super) mod node_state;
mod protocol;
pub mod redirect;
pub mod routing;

use smallvec::SmallVec;

pub use self::protocol::{report_protocol_error, request_limits};
use super::gateway::peer::NOT_PROVED;
use super::{Ctx, Registered, Table, keys, permission, scripting};
use crate::base::{Slot, same_bytes};
use crate::cluster::state::State;
use crate::commands::gateway::refusals::USES_DATA;
use crate::keyspace::{Key, Keyspace};
use crate::resp::RawRequest;
use crate::spec::{CmdError, CmdResult, Flags, Plan};
use crate::state::conditions::Condition;
use crate::state::{Client, ClientFlags};

/// How many bytes of an unknown command's name, and of its arguments, the error quotes.
const ECHO_MAX: usize = 128;

/// The previous request's command name and the command that it resolved to.
#[derive(Clone, Copy)]
pub struct Latest<'a> {
    pub name: &'a [u8],
    pub command: &'static Registered,
}

/// Looks up the command or subcommand of a request. Pipelines often repeat the previous command,
/// and comparing with it is cheaper than a table lookup.
#[inline(always)]
pub fn look_up(
    table: &'static Table,
    request: RawRequest<'_>,
    latest: Option<Latest<'_>>,
) -> CmdResult<&'static Registered> {
    let name = request.arg(0);
    let found = match latest {
        Some(latest) if !latest.command.is_subcommand && same_bytes(latest.name, name) => {
            latest.command
        }
        _ => table.find(name).ok_or_else(|| unknown_command(request))?,
    };
    if found.subcommands.is_empty() || request.len() < 2 {
        return Ok(found);
    }
    table.find_subcommand(found, request.arg(1)).ok_or_else(|| unknown_subcommand(request))
}

/// The first tokens of the lines that identify an HTTP request.
const HTTP_TOKENS: [&[u8]; 2] = [b"post", b"host:"];

/// Whether a request is HTTP, which indicates a cross-protocol scripting attack through a browser.
/// No later request on the connection may run.
#[cold]
pub fn is_http(request: RawRequest<'_>) -> bool {
    HTTP_TOKENS.iter().any(|arg| request.arg(0).eq_ignore_ascii_case(arg))
}

#[cold]
fn unknown_command(request: RawRequest<'_>) -> CmdError {
    let mut args = Vec::new();
    for arg in request.args().skip(1) {
        if args.len() >= ECHO_MAX {
            break;
        }
        let room = ECHO_MAX - args.len();
        args.extend([b"'", echo(arg, room), b"' "].concat());
    }
    let name = echo(request.arg(0), ECHO_MAX);
    let lead: &[u8] = if args.is_empty() { b"'" } else { b"', with args beginning with: " };
    CmdError::echoing(&[b"ERR unknown command '", name, lead, &args]).for_unknown_command(name)
}

#[cold]
fn unknown_subcommand(request: RawRequest<'_>) -> CmdError {
    let container = echo(request.arg(0), ECHO_MAX).to_ascii_uppercase();
    let name = echo(request.arg(1), ECHO_MAX);
    CmdError::echoing(&[b"ERR unknown subcommand '", name, b"'. Try ", &container, b" HELP."])
        .for_unknown_command(name)
}

/// Truncates to `max` bytes and at the first zero byte.
fn echo(bytes: &[u8], max: usize) -> &[u8] {
    let bytes = &bytes[..bytes.len().min(max)];
    bytes.split(|&byte| byte == 0).next().unwrap_or_default()
}

/// Runs the checks that need no locks: arity, authentication, ACL permissions and the proof of
/// `cluster-secret`.
#[inline]
pub fn before_keys(
    command: &'static Registered,
    request: RawRequest<'_>,
    client: &Client,
) -> CmdResult<()> {
    before_forwarding(command, request, client)?;
    match command.flags.contains(Flags::NEEDS_PROOF) && !has_proof(command, client) {
        true => Err(NOT_PROVED),
        false => Ok(()),
    }
}

/// An internal command with keys acts for a gateway's client, and so needs one of its sessions.
#[cold]
fn has_proof(command: &Registered, client: &Client) -> bool {
    match command.has_keys {
        true => client.flags.contains(ClientFlags::GATEWAY),
        false => client.has_proved_secret(),
    }
}

/// The part of [`before_keys`] that a gateway runs. It offers no command that needs the proof.
#[inline]
pub fn before_forwarding(
    command: &'static Registered,
    request: RawRequest<'_>,
    client: &Client,
) -> CmdResult<()> {
    let spec = command.spec;
    if !spec.arity.accepts(request.len()) {
        return Err(CmdError::WrongArity { command: spec.name });
    }
    if !client.authenticated && !command.flags.contains(Flags::NO_AUTH) && !client.is_authorized() {
        return Err(CmdError::NoAuth);
    }
    if client.flags.intersects(RESTRICTED) { is_allowed(command, request, client) } else { Ok(()) }
}

/// The flags of connections that may not run every command.
const RESTRICTED: ClientFlags = ClientFlags::LIMITED
    .union(ClientFlags::MULTI)
    .union(ClientFlags::SUBSCRIBED)
    .union(ClientFlags::MONITOR);

/// Whether the connection's user, and the mode that it is in, allow the command.
#[cold]
fn is_allowed(
    command: &'static Registered,
    request: RawRequest<'_>,
    client: &Client,
) -> CmdResult<()> {
    let flags = command.flags;
    let name = command.spec.name;
    if client.flags.contains(ClientFlags::MULTI) && flags.contains(Flags::NO_MULTI) {
        return Err(CmdError::text("ERR Command not allowed inside a transaction"));
    }
    permission::check(command, request, client)?;
    if client.is_resp2_subscriber() && !flags.contains(Flags::WHILE_SUBSCRIBED) {
        return Err(CmdError::owned(format!(
            "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / \
             RESET are allowed in this context"
        )));
    }
    let keys = Flags::WRITE.union(Flags::READONLY).union(Flags::MAY_REPLICATE);
    if client.flags.contains(ClientFlags::MONITOR) && flags.intersects(keys) {
        return Err(CmdError::text("ERR Replica can't interact with the keyspace"));
    }
    Ok(())
}

/// The reason why a request does not run.
pub enum Refusal {
    /// Another node serves its keys.
    Redirect(CmdError),
    /// The request is invalid, or the node's state does not allow it.
    Condition(CmdError),
    /// The request must wait, because all commands or all writes are paused.
    Paused,
}

/// A request that awaits admission.
#[derive(Clone, Copy)]
pub struct AdmissionRequest<'a> {
    pub command: &'static Registered,
    pub request: &'a RawRequest<'a>,
    /// The flags of the command and of all commands that it will run.
    pub flags: Flags,
}

/// Checks whether a command may run on this node now. `keys` determine its routing. Call this while
/// holding their locks.
#[inline]
pub fn under_locks(
    cx: &mut Ctx<'_>,
    asked: AdmissionRequest<'_>,
    keys: &[Key<'_>],
) -> Result<(), Refusal> {
    if node_state::can_skip_checks(cx, asked.flags)
        && routing::is_simply_served(cx, asked.flags, keys)
    {
        return Ok(());
    }
    examine(cx, asked, keys)
}

#[cold]
fn examine(cx: &mut Ctx<'_>, asked: AdmissionRequest<'_>, keys: &[Key<'_>]) -> Result<(), Refusal> {
    let runs_scripts = asked.flags.contains(Flags::NO_MANDATORY_KEYS);
    let mut flags = if runs_scripts { flags_with_scripts(cx, asked) } else { asked.flags };
    // A queued MIGRATE must not exempt the rest of its transaction from the routing checks for a
    // migrating or importing slot.
    if cx.settings.min_replicas_to_ack > 0 && asked.command.spec.plan == Plan::Transaction {
        flags.remove(Flags::MIGRATES);
    }
    if is_held(cx, flags, keys) {
        return Err(Refusal::Paused);
    }
    let routed = match cx.is_sharded() && uses_other_database(cx, asked) {
        true => routing::check_across_databases(cx, flags, keys),
        false => routing::check(cx, flags, keys),
    };
    routed.map_err(Refusal::Redirect)?;
    redirect::admit(cx, flags)?;
    node_state::check(cx, asked.command, flags)?;
    limits::check(cx, asked).map_err(Refusal::Condition)?;
    if cx.conditions.contains(Condition::SLOTS_PAUSED) && !cx.client.is_trusted() {
        if is_paused(cx, flags, keys) {
            return Err(Refusal::Paused);
        }
        // Route again with the latest view: the slot's pause may have ended since this batch loaded
        // its view. The new owner is published before the pause ends.
        routing::check_latest(cx, flags, keys).map_err(Refusal::Redirect)?;
    }
    Ok(())
}

/// Whether a request, or the transaction that it runs or joins, uses a database other than the
/// connection's.
fn uses_other_database(cx: &Ctx<'_>, asked: AdmissionRequest<'_>) -> bool {
    cx.client.transaction.db.is_some_and(|db| db != cx.client.db)
        || with_queued(cx, asked)
            .any(|(command, request)| cx.other_database(command, request).is_some())
}

/// A request, followed by the queued requests if it is EXEC.
fn with_queued<'a>(
    cx: &'a Ctx<'_>,
    asked: AdmissionRequest<'a>,
) -> impl Iterator<Item = (&'static Registered, RawRequest<'a>)> {
    let table = cx.table;
    let execution = cx.execution.filter(|_| asked.command.spec.plan == Plan::Transaction);
    let queued = execution.into_iter().flat_map(|execution| &execution.transaction.queued);
    let queued =
        queued.filter_map(move |it| Some((table.by_index(it.command)?, it.request.as_raw())));
    std::iter::once((asked.command, *asked.request)).chain(queued)
}

/// A request's flags, including the flags that its scripts declare. For EXEC they are read now,
/// since a function may have been replaced after it was queued.
fn flags_with_scripts(cx: &Ctx<'_>, asked: AdmissionRequest<'_>) -> Flags {
    with_queued(cx, asked)
        .map(|(command, request)| scripting::flags::of_request(cx.server, command, request))
        .fold(Flags::OF_NONE, Flags::with)
}

/// Whether a request waits for the outcome of its database's move. While the cluster is down, it
/// fails instead.
fn is_held(cx: &Ctx<'_>, flags: Flags, keys: &[Key<'_>]) -> bool {
    let uses_keys =
        flags.intersects(USES_DATA) || !(keys.is_empty() || flags.contains(Flags::SHARD_CHANNELS));
    uses_keys
        && cx.view.is_some_and(|view| {
            view.placement.held == Some(cx.client.db) && view.state == State::Ok
        })
}

/// Whether a command touches slots that are paused for an ownership transfer. A write without keys
/// may touch any slot.
#[cold]
fn is_paused(cx: &Ctx<'_>, flags: Flags, keys: &[Key<'_>]) -> bool {
    let locked = cx.server.paused_slots.load();
    let writes = flags.intersects(Flags::WRITE.union(Flags::MAY_REPLICATE));
    let may_touch_any_key = flags.intersects(Flags::WRITE.union(Flags::NO_MANDATORY_KEYS));
    let is_paused = |slot| locked.all.contains(slot) || (writes && locked.writes.contains(slot));
    let is_whole = cx.view.is_some_and(|view| view.placement.whole.contains(cx.client.db));
    let uses_home = is_whole
        && !flags.contains(Flags::SHARD_CHANNELS)
        && (!keys.is_empty() || flags.intersects(USES_DATA));
    (uses_home && is_paused(Slot::HOME))
        || match keys {
            [] => writes && may_touch_any_key,
            _ => !uses_home && keys.iter().any(|key| is_paused(key.slot)),
        }
}

/// Hashes the request's keys and appends them to the batch's keys.
#[inline]
pub fn add_keys<'a, const INLINE: usize>(
    command: &'static Registered,
    request: RawRequest<'a>,
    keyspace: &Keyspace,
    keys: &mut SmallVec<Key<'a>, INLINE>,
) {
    each_routed_key(
        command,
        request,
        #[inline(always)]
        |key| add_key(key, keyspace, keys),
    );
}

/// Calls `each` with the request's keys or shard channels, in order. Its arity must be valid.
#[inline(always)]
pub fn each_routed_key<'a>(
    command: &'static Registered,
    request: RawRequest<'a>,
    mut each: impl FnMut(&'a [u8]),
) {
    if !command.has_keys {
        return;
    }
    if let Some(indexes) = keys::evenly_spaced(command, request) {
        for index in indexes {
            each(request.arg(index));
        }
    } else if command.flags.contains(Flags::SHARD_CHANNELS) {
        let mut found = keys::Found::new();
        let find = |spec| keys::find_by_spec(spec, request, &mut found);
        drop(command.spec.keys.iter().try_for_each(find));
        found.iter().for_each(|&(index, _)| each(request.arg(index as usize)));
    } else {
        keys::in_order(command, request).for_each(|index| each(request.arg(index)));
    }
}

#[inline(always)]
fn add_key<'a, const INLINE: usize>(
    bytes: &'a [u8],
    keyspace: &Keyspace,
    keys: &mut SmallVec<Key<'a>, INLINE>,
) {
    // Pipelines often repeat one key, so reuse the previous hash and slot.
    let (hash, slot) = match keys.last() {
        Some(latest) if same_bytes(latest.bytes, bytes) => (latest.hash, latest.slot),
        _ => (keyspace.hash(bytes), Slot::of(bytes)),
    };
    keys.push(Key::new(bytes, hash, slot));
}
