//! DUMP and RESTORE: serialized values for moving keys between servers.

use super::migrate::fencing::FencingStep;
use crate::base::Millis;
use crate::base::number::parse_i64;
use crate::commands::server::value_digest;
use crate::commands::{Args, Command, Ctx, Observers, Reply};
use crate::keyspace::{Clock, Encode, Expiry, Key, LruMode, Prepared};
use crate::persist::aof::CommandEncoder;
use crate::persist::rdb::dump::{self, DumpError};
use crate::persist::rdb::{Fault, Loaded, Object, RdbError, noting_ambiguity};
use crate::resp::Value;
use crate::resp::client::ReplyDecoder;
use crate::spec::{
    Arg, Arity, Categories, CmdError, CmdResult, CommandSpec, Event, Flags, Group, KeyFlags,
    KeySpec, Plan, Route,
};
use crate::state::clients::client::Selection;
use crate::state::conditions::Condition;

const WRONG_DATABASE: CmdError =
    CmdError::text("ERR The connection's SELECT was refused, so the key would change its database");
const BAD_FOOTER: CmdError = CmdError::text("ERR DUMP payload version or checksum are wrong");
/// The error for a payload with a newer RDB version from the primary or the AOF. It stops the node
/// from reading further.
const NEWER_VERSION: CmdError =
    CmdError::text("ERR DUMP payload has a newer RDB version, which redpoll does not support");
const BAD_VALUE: CmdError = CmdError::text("ERR Bad data format");
const BAD_TTL: CmdError = CmdError::text("ERR Invalid TTL value, must be >= 0");
const BAD_IDLE_TIME: CmdError = CmdError::text("ERR Invalid IDLETIME value, must be >= 0");
const BAD_FREQUENCY: CmdError = CmdError::text("ERR Invalid FREQ value, must be >= 0 and <= 255");

pub const DUMP: Command = Command::new(
    CommandSpec {
        name: "dump",
        summary: "Return a serialized version of the value stored at the specified key.",
        since: "2.6.0",
        complexity: "O(1) to access the key and additional O(N*M) to serialize it, where N is \
            the number of Redis objects composing the value and M their average \
            size. For small string values the time complexity is thus O(1)+O(1*M) \
            where M is small, so simply O(1).",
        group: Group::Generic,
        arity: Arity::Exact(2),
        flags: Flags::READONLY,
        keys: &[KeySpec::one(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
        args: &[Arg::key("key")],
        tips: &["nondeterministic_output"],
        plan: Plan::ByData,
        ..CommandSpec::BASE
    },
    dump,
);

fn dump(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let Some(entry) = cx.db.read(&key) else {
        return Ok(Reply::Nil);
    };
    let object = Object::of(entry);
    cx.out.bulk(&dump::write(object, cx.settings.rdbcompression));
    Ok(Reply::Written)
}

/// The options after the payload.
#[derive(Debug, Default)]
struct Options {
    replace: bool,
    absolute: bool,
    history: Option<History>,
    fencing: Option<FencingStep>,
    /// The value is that of a RENAME in steps.
    is_renamed: bool,
    /// The value is that of a slot migration.
    is_migrated: bool,
}

#[derive(Clone, Copy, Debug)]
enum History {
    IdleSecs(u64),
    Frequency(u8),
}

impl Options {
    fn read(args: &mut Args<'_>) -> CmdResult<Options> {
        let mut options = Options::default();
        while let Some(token) = args.token() {
            match (token.upper(), options.history) {
                (b"REPLACE", _) => options.replace = true,
                (b"ABSTTL", _) => options.absolute = true,
                (b"IDLETIME", None | Some(History::IdleSecs(_))) => {
                    let seconds = u64::try_from(args.int()?).map_err(|_| BAD_IDLE_TIME)?;
                    options.history = Some(History::IdleSecs(seconds));
                }
                (b"FREQ", None | Some(History::Frequency(_))) => {
                    let counter = u8::try_from(args.int()?).map_err(|_| BAD_FREQUENCY)?;
                    options.history = Some(History::Frequency(counter));
                }
                (b"FENCE", _) => options.fencing = Some(FencingStep::Fence),
                (b"FENCED", _) => options.fencing = Some(FencingStep::Restore),
                (b"REVOKE", _) => options.fencing = Some(FencingStep::Revoke),
                _ => return Err(CmdError::Syntax),
            }
        }
        Ok(options)
    }
}

impl History {
    /// The entry's LRU/LFU metadata, if this option matches the current LRU/LFU mode.
    fn recorded(self, clock: &Clock) -> Option<u32> {
        match (self, clock.recording()) {
            (History::IdleSecs(seconds), LruMode::LastUse) => Some(clock.from_idle(seconds)),
            (History::Frequency(counter), LruMode::Frequency { .. }) => {
                Some(clock.from_frequency(counter))
            }
            _ => None,
        }
    }
}

pub const RESTORE: Command = Command::new(
    CommandSpec {
        name: "restore",
        summary: "Create a key using the provided serialized value, previously obtained \
            using DUMP.",
        since: "2.6.0",
        complexity: "O(1) to create the new key and additional O(N*M) to reconstruct the \
            serialized value, where N is the number of Redis objects composing the \
            value and M their average size. For small string values the time \
            complexity is thus O(1)+O(1*M) where M is small, so simply O(1). However \
            for sorted set values the complexity is O(N*M*log(N)) because inserting \
            values into sorted sets is O(log(N)).",
        group: Group::Generic,
        arity: Arity::AtLeast(4),
        flags: Flags::WRITE.union(Flags::DENY_OOM),
        categories: Some(Categories::KEYSPACE.union(Categories::DANGEROUS)),
        keys: &[KeySpec::one(1, KeyFlags::OW.union(KeyFlags::UPDATE))],
        args: &[
            Arg::key("key"),
            Arg::int("ttl"),
            Arg::string("serialized-value"),
            Arg::pure_token("replace", "REPLACE").since("3.0.0").optional(),
            Arg::pure_token("absttl", "ABSTTL").since("5.0.0").optional(),
            Arg::int("seconds").token("IDLETIME").since("5.0.0").optional(),
            Arg::int("frequency").token("FREQ").since("5.0.0").optional(),
        ],
        history: &[
            ("3.0.0", "Added the `REPLACE` modifier."),
            ("5.0.0", "Added the `ABSTTL` modifier."),
            ("5.0.0", "Added the `IDLETIME` and `FREQ` options."),
        ],
        plan: Plan::BySize,
        differs: "It validates every payload, and so rejects some corrupt ones that Redis accepts. \
                  It also rejects a client's payload whose checksum is zero.",
        amplifies: true,
        ..CommandSpec::BASE
    },
    restore,
);

pub const RESTORE_ASKING: Command = Command::new(
    CommandSpec {
        name: "restore-asking",
        summary: "An internal command for migrating keys in a cluster",
        since: "3.0.0",
        complexity: "O(1) to create the new key and additional O(N*M) to reconstruct the \
            serialized value, where N is the number of Redis objects composing the \
            value and M their average size. For small string values the time \
            complexity is thus O(1)+O(1*M) where M is small, so simply O(1). However \
            for sorted set values the complexity is O(N*M*log(N)) because inserting \
            values into sorted sets is O(log(N)).",
        group: Group::Server,
        arity: Arity::AtLeast(4),
        flags: Flags::WRITE.union(Flags::DENY_OOM).union(Flags::ASKING).union(Flags::SYSTEM),
        categories: Some(Categories::KEYSPACE.union(Categories::DANGEROUS)),
        keys: &[KeySpec::one(1, KeyFlags::OW.union(KeyFlags::UPDATE))],
        args: &[
            Arg::key("key"),
            Arg::int("ttl"),
            Arg::string("serialized-value"),
            Arg::pure_token("replace", "REPLACE").since("3.0.0").optional(),
            Arg::pure_token("absttl", "ABSTTL").since("5.0.0").optional(),
            Arg::int("seconds").token("IDLETIME").since("5.0.0").optional(),
            Arg::int("frequency").token("FREQ").since("5.0.0").optional(),
        ],
        history: &[
            ("3.0.0", "Added the `REPLACE` modifier."),
            ("5.0.0", "Added the `ABSTTL` modifier."),
            ("5.0.0", "Added the `IDLETIME` and `FREQ` options."),
        ],
        plan: Plan::BySize,
        gateway: Some(Route::Refused),
        differs: "It returns no BUSYKEY if the key already has the value that is being restored, \
                  and both copies have a TTL or neither has one. So in a cluster you can repeat a \
                  MIGRATE whose reply was lost.",
        amplifies: true,
        ..CommandSpec::BASE
    },
    |cx, args| cx.as_migration(|cx| restore_again(cx, args)),
);

fn restore(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let ttl = args.bytes()?;
    let payload = args.bytes()?;
    let options = Options::read(args)?;
    if options.fencing.is_some() {
        return Err(CmdError::Syntax);
    }
    if !options.replace && cx.db.write(&key).is_some() {
        return Err(CmdError::BusyKey);
    }
    put(cx, key, ttl, payload, &options)
}

/// RESTORE-ASKING. If a migration's source got no reply, it keeps the key and sends it again. An
/// existing key with an identical value therefore does not cause BUSYKEY.
fn restore_again(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    // MIGRATE of Redis and Valkey sends its keys without waiting for the reply to its SELECT.
    if matches!(cx.client.selection, Selection::Refused { .. }) {
        return Err(WRONG_DATABASE);
    }
    let key = args.key()?;
    let ttl = args.bytes()?;
    let payload = args.bytes()?;
    let options = Options::read(args)?;
    if let Some(step) = options.fencing
        && let Some(reply) = step.run(cx, &key)?
    {
        return Ok(reply);
    }
    if !options.replace && cx.db.write(&key).is_some() && !has_same_value(cx, &key, ttl, payload) {
        return Err(CmdError::BusyKey);
    }
    put(cx, key, ttl, payload, &Options { is_migrated: true, ..options })
}

/// Whether the key already has the value in `payload`.
fn has_same_value(cx: &mut Ctx<'_>, key: &Key<'_>, ttl: &[u8], payload: &[u8]) -> bool {
    let Ok(loaded) = dump::read(payload, &cx.limits()) else { return false };
    let expiry = (ttl != b"0").then_some(Millis::MAX);
    let sent = loaded.into_entry(key.bytes, expiry, 0);
    let value = value_digest(sent.view());
    cx.db.peek(key).is_some_and(|entry| value_digest(entry) == value)
}

/// Stores the payload of a RENAME in steps. `expiry` is a Unix time in milliseconds, or zero.
pub(in crate::commands) fn put_renamed(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    expiry: &[u8],
    payload: &[u8],
) -> CmdResult<Reply> {
    let options = Options { absolute: true, is_renamed: true, ..Options::default() };
    put(cx, key, expiry, payload, &options)
}

fn put(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    ttl: &[u8],
    payload: &[u8],
    options: &Options,
) -> CmdResult<Reply> {
    let ttl = parse_i64(ttl).ok_or(CmdError::NotInteger)?;
    let ttl = u64::try_from(ttl).map_err(|_| BAD_TTL)?;
    // As in Redis 7.0, clients must send a checksum. If a payload from another node or the AOF has
    // none, add it, so that every replica accepts the propagated command.
    let completed = cx.client.carries_dataset().then(|| dump::with_missing_checksum(payload));
    let completed = completed.flatten();
    let payload = completed.as_deref().unwrap_or(payload);
    let skips_checksum = cx.server.conditions.load().contains(Condition::CHECKSUMS_SKIPPED);
    let read = if skips_checksum { dump::read_unchecked } else { dump::read };
    let (loaded, is_ambiguous) = noting_ambiguity(|| read(payload, &cx.limits()));
    let loaded = loaded.map_err(|error| match error {
        DumpError::Footer if cx.client.is_trusted() && !dump::has_supported_version(payload) => {
            NEWER_VERSION.unsupported()
        }
        DumpError::Footer => BAD_FOOTER,
        DumpError::Value(RdbError { fault: Fault::UnsupportedType(name), .. }) => {
            let detail = format!("' has the type {name}, which redpoll does not support");
            CmdError::echoing(&[b"ERR Bad data format: key '", key.bytes, detail.as_bytes()])
                .unsupported()
        }
        DumpError::Value(RdbError {
            fault: fault @ (Fault::UnknownType(_) | Fault::UnknownTemplate(_)),
            ..
        }) if cx.client.is_trusted() => {
            CmdError::owned(format!("ERR Bad data format: {fault}")).unsupported()
        }
        DumpError::Value(_) => BAD_VALUE,
    })?;
    let expiry = (ttl > 0).then(|| deadline(ttl, options.absolute, cx.now));
    if expiry.is_some_and(|at| at <= cx.now) && cx.db.expiry == Expiry::Delete {
        cx.db.counters.expired += 1;
        if cx.db.remove(&key) {
            cx.changed(&key, Event::DEL);
            cx.propagate(&[b"DEL", key.bytes]);
        }
        return Ok(Reply::Ok);
    }
    let clock = cx.db.clock();
    let history = options.history.and_then(|history| history.recorded(&clock));
    let lru = history.unwrap_or_else(|| clock.fresh());
    let compressor = cx.server.keyspace.compressor();
    let entry = loaded.into_entry(key.bytes, expiry, lru);
    // The key of a migration or a RENAME has left its source, or is about to.
    if !options.is_migrated && !options.is_renamed {
        cx.check_result(&key, entry.view().total_bytes())?;
    }
    if let Some(len) = entry.view().compressible_len(compressor) {
        compressor.note_loaded(len);
        cx.client.restores = !cx.client.is_trusted();
    }
    cx.db.exists(&key); // an expired key is reported as expired, not replaced
    cx.db.put(&key, Prepared::new(entry, compressor));
    let event =
        if options.is_renamed { Event::generic("rename_to") } else { Event::generic("restore") };
    cx.changed(&key, event);
    let mut digits = itoa::Buffer::new();
    let ttl = digits.format(expiry.map_or(0, |at| at.0)).as_bytes();
    let needs_conversion = skips_checksum || is_ambiguous || !dump::has_portable_version(payload);
    if needs_conversion
        && cx.observers.contains(Observers::LOGGED)
        && let Ok(copy) = read(payload, &cx.limits())
    {
        match is_ambiguous && copy.is_ambiguous_stream() {
            true => propagate_commands(cx, &key, expiry, copy),
            false => propagate_converted(cx, &key, ttl, copy),
        }
    } else {
        propagate_restore(cx, &key, ttl, payload);
    }
    Ok(Reply::Ok)
}

fn propagate_restore(cx: &mut Ctx<'_>, key: &Key<'_>, ttl: &[u8], payload: &[u8]) {
    cx.propagate(&[b"RESTORE", key.bytes, ttl, payload, b"REPLACE", b"ABSTTL"]);
}

/// Propagates a value as the commands that rebuild it.
fn propagate_commands(cx: &mut Ctx<'_>, key: &Key<'_>, expiry: Option<Millis>, value: Loaded) {
    let mut encoder = CommandEncoder::default();
    encoder.encode(value.into_entry(key.bytes, expiry, 0).view(), &mut |_| {});
    let mut encoded = bytes::Bytes::from(std::mem::take(encoder.out())).into();
    let mut decoder = ReplyDecoder::new();
    cx.propagate(&[b"DEL", key.bytes]);
    while let Ok(Some(command)) = decoder.decode(&mut encoded) {
        let args = command.items().unwrap_or_default().iter().filter_map(Value::text);
        cx.propagate(&args.collect::<Vec<_>>());
    }
}

/// Propagates a value in the oldest RDB version that can hold it, because a replica refuses a newer
/// version than its own. Redis and Valkey have no common format for the expiry times of hash
/// fields, so those follow as commands.
fn propagate_converted(cx: &mut Ctx<'_>, key: &Key<'_>, ttl: &[u8], mut value: Loaded) {
    let mut expiring = Vec::new();
    if let Loaded::Hash(hash) = &mut value {
        expiring.extend(hash.expiring());
        for (field, _) in &expiring {
            hash.set_expiry(field, None);
        }
    }
    let entry = value.into_entry(b"", None, 0);
    let payload = dump::write(Object::of(entry.view()), cx.settings.rdbcompression);
    propagate_restore(cx, key, ttl, &payload);
    let mut digits = itoa::Buffer::new();
    for (field, at) in &expiring {
        let at = digits.format(at.0).as_bytes();
        cx.propagate(&[b"HPEXPIREAT", key.bytes, at, b"FIELDS", b"1", field]);
    }
}

/// The expiry time of a restored key. As in Redis, a time that overflows an `i64` counts as already
/// expired.
fn deadline(ttl: u64, absolute: bool, now: Millis) -> Millis {
    if absolute {
        return Millis(ttl);
    }
    let at = ttl.saturating_add(now.0);
    Millis(if i64::try_from(at).is_ok() { at } else { 0 })
}
