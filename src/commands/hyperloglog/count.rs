//! PFCOUNT: cardinality estimation.

use super::refuse;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::keyspace::{Expiry, TextBuffer};
use crate::spec::{
    Arg, Arity, CmdError, CmdResult, CommandSpec, Event, Flags, Group, KeyFlags, KeySpec, Plan,
};
use crate::types::hyperloglog::{self, REGISTERS};

pub const PFCOUNT: Command = Command::new(
    CommandSpec {
        name: "pfcount",
        summary: "Return the approximated cardinality of the set(s) observed by the \
            HyperLogLog at key(s).",
        since: "2.8.9",
        complexity: "O(1) with a very small average constant time when called with a single key. \
            O(N) with N being the number of keys, and much bigger constant times, when \
            called with multiple keys.",
        group: Group::Hyperloglog,
        arity: Arity::AtLeast(2),
        flags: Flags::READONLY.union(Flags::MAY_REPLICATE),
        keys: &[KeySpec::range(1, -1, 1, KeyFlags::RW.union(KeyFlags::ACCESS)).notes(
            "RW because it may change the internal representation of the key, and \
            propagate to replicas",
        )],
        args: &[Arg::key("key").multiple()],
        // The cost per key is bounded by the number of registers.
        plan: Plan::BySize,
        differs: "A replica does not cache the count inside the HyperLogLog, so that the key's \
                  bytes stay the same as on the primary.",
        ..CommandSpec::BASE
    },
    pfcount,
);

fn pfcount(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    if args.left() > 1 {
        return count_union(cx, args);
    }
    let key = args.key()?;
    let mut buffer = TextBuffer::new();
    let Some(entry) = cx.db.read(&key) else {
        return Ok(Reply::Int(0));
    };
    let bytes = entry.string().ok_or(CmdError::WrongType)?.text(&mut buffer);
    hyperloglog::validate(bytes).map_err(refuse)?;
    let cached = hyperloglog::cached_count(bytes);
    let count = match cached {
        Some(count) => count,
        None => hyperloglog::count(bytes).map_err(refuse)?,
    };
    if cached.is_some() && entry.encoding() == "raw" {
        return Ok(Reply::Int(count as i64));
    }
    if cx.db.expiry == Expiry::Hide {
        // A replica does not cache the count: its value must stay identical to the primary's.
        return Ok(Reply::Int(count as i64));
    }
    // The string gets the raw encoding even if nothing is written.
    cx.db.edit_string(&key, 0, |bytes| {
        if cached.is_none() {
            hyperloglog::cache_count(bytes, count);
        }
    })?;
    if cached.is_none() {
        cx.changed(&key, Event::SILENT);
    }
    Ok(Reply::Int(count as i64))
}

/// Counts the union of several keys. The result is not cached.
fn count_union(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let mut registers = Box::new([0; REGISTERS]);
    let mut buffer = TextBuffer::new();
    while args.left() > 0 {
        let key = args.key()?;
        if let Some(value) = cx.db.string(&key)? {
            let bytes = value.text(&mut buffer);
            hyperloglog::merge_into(&mut registers, bytes).map_err(refuse)?;
        }
    }
    Ok(Reply::Int(hyperloglog::count_registers(&registers) as i64))
}
