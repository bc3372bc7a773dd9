//! The nodes' part of a RENAME across slots, which a gateway runs in steps.
//!
//! The gateway has checked that the user may run RENAME, so these commands need only the rights to
//! their keys. No client can send them, because the gateway does not offer them and a node takes
//! them only from a gateway's session.

use super::peer::PROVED;
use crate::commands::generic::dump::put_renamed;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::config::Settings;
use crate::persist::rdb::{Object, dump};
use crate::spec::{
    Arg, Arity, CmdError, CmdResult, CommandSpec, Event, Flags, KeyFlags, KeySpec, Plan,
    Properties, Route,
};
use crate::state::memory::account::ACCOUNT;

/// A value of this size needs no grant on any node, and no limit on requests is lower.
pub const SMALL_VALUE: usize = 16 * 1024;
/// The copies of a value that can exist at once on one node: as a stored value, a DUMP payload, a
/// reply, a request and an entry of the replication log.
const COPIES: usize = 8;

pub const TOO_LARGE: CmdError = CmdError::text(
    "OOM RENAME must copy the value to another shard, but the value exceeds the free memory or a \
     limit such as proto-max-bulk-len. Give both keys the same {hash tag}",
);
pub const NOT_EVICTABLE: CmdError = CmdError::text(
    "CROSSSLOT Keys in request don't hash to the same slot, and maxmemory-policy or \
     maxmemory-databases protects the key from being lost. Give them the same {hash tag}, or use \
     a cluster with cluster-single-shard yes",
);

/// The size of the largest value that may pass through this node now, beside others of `reserved`
/// bytes.
#[must_use]
pub fn size_max(settings: &Settings, reserved: usize) -> usize {
    let balance = ACCOUNT.balance();
    // The copies count toward `maxmemory`, so a larger value would evict most other keys.
    let maxmemory =
        usize::try_from(settings.maxmemory).ok().filter(|it| *it > 0).unwrap_or(usize::MAX);
    let free = balance.capacity.saturating_sub(balance.charged).min(maxmemory);
    let room = (free / COPIES).saturating_sub(reserved);
    let output = settings.client_output_buffer_limit.normal;
    // Halving leaves space for the rest of the request or reply.
    let buffers = [settings.client_query_buffer_limit, output.hard, output.soft];
    let buffers = buffers.into_iter().filter(|&limit| limit > 0).map(|limit| limit / 2);
    let limit = buffers.fold(settings.proto_max_bulk_len, u64::min);
    room.max(SMALL_VALUE).min(usize::try_from(limit).unwrap_or(usize::MAX))
}

const STEP: CommandSpec = CommandSpec {
    flags: Flags::WRITE
        .union(Flags::SYSTEM)
        .union(Flags::NO_AUTH)
        .union(Flags::NO_SCRIPT)
        .union(Flags::NO_MULTI)
        .union(Flags::NEEDS_PROOF),
    keys: &[KeySpec::one(2, KeyFlags::OW.union(KeyFlags::UPDATE))],
    gateway: Some(Route::Refused),
    plan: Plan::Alone,
    ..PROVED
};

pub const ROOM: Command = Command::new(
    CommandSpec {
        name: "peer|room",
        summary: "Check that the destination of a RENAME can take a value as large as the padding",
        arity: Arity::Exact(4),
        flags: STEP.flags.union(Flags::DENY_OOM),
        args: &[Arg::key("key"), Arg::string("padding")],
        ..STEP
    },
    room,
);

/// The padding has passed each limit that a write of its size must pass, and has had keys evicted.
/// The reply is the largest size that may be probed, since a larger request can close the session.
fn room(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    args.key()?;
    let size_max = size_max(cx.settings, 0);
    match args.bytes()?.len() <= size_max {
        true => Ok(Reply::Int(i64::try_from(size_max).unwrap_or(i64::MAX))),
        false => Err(TOO_LARGE),
    }
}

pub const TAKE: Command = Command::new(
    CommandSpec {
        name: "peer|take",
        summary: "Delete the source of a RENAME, and return its serialized value and its expiry",
        complexity: "O(N) where N is the size of the value",
        arity: Arity::Exact(4),
        keys: &[KeySpec::one(2, KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::DELETE))],
        args: &[Arg::key("key"), Arg::int("size")],
        properties: Properties::BETWEEN_NODES.union(Properties::TAKES_VALUE),
        ..STEP
    },
    take,
);

/// If the value is larger than the given size, the key stays, and the reply is the value's size.
fn take(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let probed = usize::try_from(args.int()?).map_err(|_| CmdError::NotInteger)?;
    let reply_max = cx.client.pace.map_or(usize::MAX, |pace| pace.headroom.write);
    let size_max = size_max(cx.settings, 0).min(SMALL_VALUE.max(reply_max / 2));
    let entry = cx.db.peek(&key).ok_or(CmdError::NoSuchKey)?;
    let expiry = entry.expiry();
    if !cx.server.may_evict(cx.settings, cx.client.db, entry) {
        return Err(NOT_EVICTABLE);
    }
    let mut size = entry.original_bytes();
    let mut payload = Vec::new();
    if size <= probed.min(size_max) {
        payload = dump::write(Object::of(entry), cx.settings.rdbcompression);
        size = size.max(payload.len());
    }
    if size > size_max {
        return Err(TOO_LARGE);
    }
    if size > probed {
        return Ok(Reply::Int(size as i64));
    }
    cx.out.array(2);
    cx.out.bulk(&payload);
    cx.out.int(expiry.map_or(0, |at| at.0.cast_signed()));
    cx.db.remove(&key);
    cx.changed(&key, Event::generic("rename_from"));
    cx.propagate(&[b"DEL", key.bytes]);
    Ok(Reply::Written)
}

/// Like RENAME, it never gets OOM: [`ROOM`] has been admitted for it.
pub const PUT: Command = Command::new(
    CommandSpec {
        name: "peer|put",
        summary: "Store the serialized value of a RENAME under its destination",
        complexity: "O(N) where N is the size of the value",
        arity: Arity::Exact(5),
        args: &[Arg::key("key"), Arg::int("expiry"), Arg::string("serialized-value")],
        amplifies: true,
        ..STEP
    },
    |cx, args| put_renamed(cx, args.key()?, args.bytes()?, args.bytes()?),
);
