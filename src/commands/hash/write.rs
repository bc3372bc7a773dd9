//! Setting and removing fields.

use crate::commands::{Args, Command, Ctx, Reply};
use crate::spec::{
    Arg, Arity, CmdResult, CommandSpec, Deprecated, Event, Flags, Group, KeyFlags, KeySpec, Plan,
    Properties,
};

/// The keyspace event of every command that sets a field.
const HSET_EVENT: Event = Event::hash("hset");

pub const HSET: Command = Command::new(
    CommandSpec {
        name: "hset",
        summary: "Set the string value of a hash field",
        since: "2.0.0",
        complexity: "O(1) for each field/value pair added, so O(N) to add N field/value pairs \
            when the command is called with multiple field/value pairs.",
        group: Group::Hash,
        arity: Arity::AtLeast(4),
        flags: Flags::WRITE.union(Flags::DENY_OOM).union(Flags::FAST),
        keys: &[KeySpec::one(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        args: &[
            Arg::key("key"),
            Arg::block("field_value", &[Arg::string("field"), Arg::string("value")]).multiple(),
        ],
        history: &[("4.0.0", "Accepts multiple `field` and `value` arguments.")],
        plan: Plan::Batch,
        ..CommandSpec::BASE
    },
    hset,
);

fn hset(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    set_pairs(cx, args).map(Reply::Int)
}

pub const HMSET: Command = Command::new(
    CommandSpec {
        name: "hmset",
        summary: "Set multiple hash fields to multiple values",
        since: "2.0.0",
        complexity: "O(N) where N is the number of fields being set.",
        group: Group::Hash,
        arity: Arity::AtLeast(4),
        flags: Flags::WRITE.union(Flags::DENY_OOM).union(Flags::FAST),
        keys: &[KeySpec::one(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        args: &[
            Arg::key("key"),
            Arg::block("field_value", &[Arg::string("field"), Arg::string("value")]).multiple(),
        ],
        deprecated: Some(Deprecated {
            since: "4.0.0",
            replaced_by: "`HSET` with multiple field-value pairs",
        }),
        plan: Plan::Batch,
        ..CommandSpec::BASE
    },
    hmset,
);

fn hmset(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    set_pairs(cx, args)?;
    Ok(Reply::Ok)
}

/// Sets the field-value pairs after the key. Returns the number of new fields.
fn set_pairs(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<i64> {
    let key = args.key()?;
    if !args.left().is_multiple_of(2) {
        return Err(args.wrong_arity());
    }
    let limits = cx.limits();
    let mut hash = cx.db.edit_or_create_hash(&key)?;
    let count = args.left() / 2;
    let pairs = std::iter::from_fn(|| Some((args.bytes().ok()?, args.bytes().ok()?)));
    let added = hash.insert_all(pairs, &limits);
    hash.finish(|| args.request().bytes_total());
    cx.changed_by(&key, HSET_EVENT, count);
    Ok(added as i64)
}

pub const HSETNX: Command = Command::new(
    CommandSpec {
        name: "hsetnx",
        summary: "Set the value of a hash field, only if the field does not exist",
        since: "2.0.0",
        complexity: "O(1)",
        group: Group::Hash,
        arity: Arity::Exact(4),
        flags: Flags::WRITE.union(Flags::DENY_OOM).union(Flags::FAST),
        keys: &[KeySpec::one(1, KeyFlags::RW.union(KeyFlags::INSERT))],
        args: &[Arg::key("key"), Arg::string("field"), Arg::string("value")],
        plan: Plan::Batch,
        ..CommandSpec::BASE
    },
    hsetnx,
);

fn hsetnx(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let field = args.bytes()?;
    let value = args.bytes()?;
    let limits = cx.limits();
    cx.db.expire_fields(&key, &[field]);
    let mut hash = cx.db.edit_or_create_hash(&key)?;
    let added = hash.insert_new(field, value, &limits);
    hash.finish(|| if added { args.request().bytes_total() } else { 0 });
    if added {
        cx.changed(&key, HSET_EVENT);
    }
    Ok(Reply::Flag(added))
}

pub const HDEL: Command = Command::new(
    CommandSpec {
        name: "hdel",
        summary: "Delete one or more hash fields",
        since: "2.0.0",
        complexity: "O(N) where N is the number of fields to be removed.",
        group: Group::Hash,
        arity: Arity::AtLeast(3),
        flags: Flags::WRITE.union(Flags::FAST),
        keys: &[KeySpec::one(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        args: &[Arg::key("key"), Arg::string("field").multiple()],
        history: &[("2.4.0", "Accepts multiple `field` arguments.")],
        plan: Plan::Batch,
        properties: Properties::REMOVES_MEMBERS,
        ..CommandSpec::BASE
    },
    hdel,
);

fn hdel(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let Some(mut hash) = cx.db.edit_hash(&key)? else {
        return Ok(Reply::Int(0));
    };
    let mut removed = 0;
    while args.left() > 0 {
        removed += usize::from(hash.remove(args.bytes()?));
    }
    let is_empty = removed > 0 && hash.is_empty();
    drop(hash);
    if removed > 0 {
        cx.changed_by(&key, Event::hash("hdel"), removed);
        if is_empty && cx.db.remove_if_empty(&key) {
            cx.changed_by(&key, Event::DEL, 0);
        }
    }
    Ok(Reply::Int(removed as i64))
}
