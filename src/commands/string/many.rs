//! Commands that store several strings at once.

use smallvec::SmallVec;

use super::new_value;
use super::set::{propagate_set, store};
use crate::commands::expiry::ExpiryOption;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::keyspace::Lifetime;
use crate::spec::{
    Arg, ArgKind, Arity, Begin, CmdError, CmdResult, CommandSpec, Find, Flags, Group, KeyFlags,
    KeySpec, Plan, Properties, Route,
};

pub const MSET: Command = Command::new(
    CommandSpec {
        name: "mset",
        summary: "Set multiple keys to multiple values",
        since: "1.0.1",
        complexity: "O(N) where N is the number of keys to set.",
        group: Group::String,
        arity: Arity::AtLeast(3),
        flags: Flags::WRITE.union(Flags::DENY_OOM),
        keys: &[KeySpec::range(1, -1, 2, KeyFlags::OW.union(KeyFlags::UPDATE))],
        args: &[Arg::block("key_value", &[Arg::key("key"), Arg::string("value")]).multiple()],
        tips: &["request_policy:multi_shard", "response_policy:all_succeeded"],
        plan: Plan::Batch,
        properties: Properties::IGNORES_OLD_VALUES,
        ..CommandSpec::BASE
    },
    mset,
);

fn mset(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    check_pairs(args)?;
    store_pairs(cx, args)?;
    Ok(Reply::Ok)
}

pub const MSETNX: Command = Command::new(
    CommandSpec {
        name: "msetnx",
        summary: "Set multiple keys to multiple values, only if none of the keys exist",
        since: "1.0.1",
        complexity: "O(N) where N is the number of keys to set.",
        group: Group::String,
        arity: Arity::AtLeast(3),
        flags: Flags::WRITE.union(Flags::DENY_OOM),
        keys: &[KeySpec::range(1, -1, 2, KeyFlags::OW.union(KeyFlags::INSERT))],
        args: &[Arg::block("key_value", &[Arg::key("key"), Arg::string("value")]).multiple()],
        plan: Plan::Batch,
        ..CommandSpec::BASE
    },
    msetnx,
);

fn msetnx(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    check_pairs(args)?;
    let mut pairs = *args;
    while pairs.left() > 0 {
        let key = pairs.key()?;
        pairs.bytes()?;
        if cx.db.write(&key).is_some() {
            return Ok(Reply::Flag(false));
        }
    }
    store_pairs(cx, args)?;
    Ok(Reply::Flag(true))
}

fn check_pairs(args: &Args<'_>) -> CmdResult<()> {
    if args.left().is_multiple_of(2) { Ok(()) } else { Err(args.wrong_arity()) }
}

fn store_pairs(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<()> {
    while args.left() > 0 {
        let key = args.key()?;
        store(cx, &key, new_value(args.value()?), Lifetime::Forever);
    }
    Ok(())
}

const BAD_COUNT: CmdError = CmdError::text("ERR invalid numkeys value");

pub const MSETEX: Command = Command::new(
    CommandSpec {
        name: "msetex",
        summary: "Set multiple keys to multiple values, and when they expire",
        since: "8.4.0",
        complexity: "O(N) where N is the number of keys to set.",
        group: Group::String,
        arity: Arity::AtLeast(4),
        flags: Flags::WRITE.union(Flags::DENY_OOM),
        keys: &[KeySpec {
            begin: Begin::Index(1),
            find: Find::Count { index: 0, first: 1, step: 2 },
            flags: KeyFlags::OW.union(KeyFlags::UPDATE),
            notes: "",
        }],
        args: &[
            Arg::int("numkeys"),
            Arg::block("data", &[Arg::key("key"), Arg::string("value")]).multiple(),
            Arg::one_of("condition", &[Arg::pure_token("nx", "NX"), Arg::pure_token("xx", "XX")])
                .optional(),
            Arg::one_of(
                "expiration",
                &[
                    Arg::int("seconds").token("EX"),
                    Arg::int("milliseconds").token("PX"),
                    Arg::new("unix-time-seconds", ArgKind::UnixTime).token("EXAT"),
                    Arg::new("unix-time-milliseconds", ArgKind::UnixTime).token("PXAT"),
                    Arg::pure_token("keepttl", "KEEPTTL"),
                ],
            )
            .optional(),
        ],
        tips: &["request_policy:multi_shard", "response_policy:all_succeeded"],
        plan: Plan::ByData,
        gateway: Some(Route::Keys),
        differs: "It raises the keyspace event `set` before `expire`, as SET does.",
        ..CommandSpec::BASE
    },
    msetex,
);

fn msetex(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let count = args.int().ok().and_then(|count| i32::try_from(count).ok());
    let count = usize::try_from(count.unwrap_or(0)).ok().filter(|&count| count > 0);
    let count = count.ok_or(BAD_COUNT)?;
    if count > args.left() / 2 {
        return Err(CmdError::text("ERR wrong number of key-value pairs"));
    }
    let pairs = *args;
    for _ in 0..2 * count {
        args.bytes()?;
    }
    let (all_exist, lifetime) = read_options(args, cx)?;
    if let Some(wanted) = all_exist {
        let mut pairs = pairs;
        for _ in 0..count {
            if cx.db.write(&pairs.key()?).is_some() != wanted {
                return Ok(Reply::Flag(false));
            }
            pairs.bytes()?;
        }
    }
    store_all(cx, (pairs, count), lifetime)?;
    Ok(Reply::Flag(true))
}

/// Reads the condition (`true` for XX: all keys must exist; `false` for NX: none may) and the
/// expiry.
fn read_options(args: &mut Args<'_>, cx: &Ctx<'_>) -> CmdResult<(Option<bool>, Lifetime)> {
    let mut all_exist = None;
    let mut option = ExpiryOption::default();
    while let Some(token) = args.token() {
        match token.upper() {
            arg @ (b"NX" | b"XX") => {
                let wanted = arg == b"XX";
                if all_exist.replace(wanted).is_some_and(|other| other != wanted) {
                    return Err(CmdError::Syntax);
                }
            }
            b"KEEPTTL" => option.choose(ExpiryOption::Keep)?,
            arg if option.take(arg, args)? => {}
            _ => return Err(CmdError::Syntax),
        }
    }
    let lifetime = match option.deadline(cx.now, args.command().spec.name)? {
        Some(at) => Lifetime::Until(at),
        None if option == ExpiryOption::Keep => Lifetime::Keep,
        None => Lifetime::Forever,
    };
    Ok((all_exist, lifetime))
}

/// Stores all pairs, and propagates them in commands that every version supports.
fn store_all(
    cx: &mut Ctx<'_>,
    (mut pairs, count): (Args<'_>, usize),
    lifetime: Lifetime,
) -> CmdResult<()> {
    let mut plain: SmallVec<&[u8], 16> = SmallVec::new();
    for _ in 0..count {
        let (key, value) = (pairs.key()?, pairs.value()?);
        store(cx, &key, new_value(value), lifetime);
        match lifetime {
            Lifetime::Forever => plain.extend([key.bytes, value.0]),
            _ => propagate_set(cx, &key, value.0, lifetime),
        }
    }
    if !plain.is_empty() {
        plain.insert(0, b"MSET");
        cx.propagate(&plain);
    }
    Ok(())
}
