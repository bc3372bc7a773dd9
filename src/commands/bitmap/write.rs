//! Commands that write bits.

use std::borrow::Cow;

use smallvec::SmallVec;

use super::bit_offset;
use super::bits::{self, Join};
use crate::commands::{Args, Command, Ctx, Reply};
use crate::keyspace::{Key, Lifetime, NewStr};
use crate::spec::{
    Arg, ArgKind, Arity, CmdError, CmdResult, CommandSpec, Event, Flags, Group, KeyFlags, KeySpec,
    Plan,
};

pub const SETBIT: Command = Command::new(
    CommandSpec {
        name: "setbit",
        summary: "Sets or clears the bit at offset in the string value stored at key",
        since: "2.2.0",
        complexity: "O(1)",
        group: Group::Bitmap,
        arity: Arity::Exact(4),
        flags: Flags::WRITE.union(Flags::DENY_OOM),
        keys: &[KeySpec::one(1, KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::UPDATE))],
        args: &[Arg::key("key"), Arg::int("offset"), Arg::int("value")],
        plan: Plan::Batch,
        amplifies: true,
        ..CommandSpec::BASE
    },
    setbit,
);

fn setbit(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let offset = bit_offset(cx, args.bytes()?)?;
    let bit = match args.int() {
        Ok(0) => false,
        Ok(1) => true,
        _ => return Err(CmdError::text("ERR bit is not an integer or out of range")),
    };
    let len = cx.db.view_string(&key)?.map_or(0, |value| value.len());
    let needed = offset / 8 + 1;
    let _room = cx.make_room(len, needed)?;
    let was = cx.db.edit_string(&key, needed, |bytes| bits::set(bytes, offset, bit))?;
    if was != bit || needed > len {
        cx.changed(&key, Event::string("setbit"));
    }
    Ok(Reply::Flag(was))
}

pub const BITOP: Command = Command::new(
    CommandSpec {
        name: "bitop",
        summary: "Perform bitwise operations between strings",
        since: "2.6.0",
        complexity: "O(N)",
        group: Group::Bitmap,
        arity: Arity::AtLeast(4),
        flags: Flags::WRITE.union(Flags::DENY_OOM),
        keys: &[
            KeySpec::one(2, KeyFlags::OW.union(KeyFlags::UPDATE)),
            KeySpec::range(3, -1, 1, KeyFlags::RO.union(KeyFlags::ACCESS)),
        ],
        args: &[
            Arg::one_of(
                "operation",
                &[
                    Arg::pure_token("and", "AND"),
                    Arg::pure_token("or", "OR"),
                    Arg::pure_token("xor", "XOR"),
                    Arg::pure_token("not", "NOT"),
                    Arg::pure_token("diff", "DIFF").since("8.2.0"),
                    Arg::pure_token("diff1", "DIFF1").since("8.2.0"),
                    Arg::pure_token("andor", "ANDOR").since("8.2.0"),
                    Arg::pure_token("one", "ONE").since("8.2.0"),
                ],
            ),
            Arg::key("destkey"),
            Arg::new("key", ArgKind::Key(1)).multiple(),
        ],
        plan: Plan::ByData,
        amplifies: true,
        ..CommandSpec::BASE
    },
    bitop,
);

/// An operation of BITOP. DIFF, DIFF1, ANDOR and ONE are from Redis 8.2.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
    /// Bits set in the first source and in no other.
    Diff,
    /// Bits set in another source but not in the first.
    Diff1,
    /// Bits set in the first source and in at least one other.
    AndOr,
    /// Bits set in exactly one source.
    One,
}

impl Operation {
    /// Parses an operation name, which must be in upper case.
    fn named(arg: &[u8]) -> Option<Operation> {
        Some(match arg {
            b"AND" => Operation::And,
            b"OR" => Operation::Or,
            b"XOR" => Operation::Xor,
            b"NOT" => Operation::Not,
            b"DIFF" => Operation::Diff,
            b"DIFF1" => Operation::Diff1,
            b"ANDOR" => Operation::AndOr,
            b"ONE" => Operation::One,
            _ => return None,
        })
    }

    /// Whether older Redis versions lack the operation. Its result is then propagated instead of
    /// the command.
    fn is_newer(self) -> bool {
        !matches!(self, Operation::And | Operation::Or | Operation::Xor | Operation::Not)
    }

    /// Whether the first source is combined last, with the union of the others.
    fn meets_the_others(self) -> bool {
        matches!(self, Operation::Diff1 | Operation::AndOr)
    }

    fn join(self, is_last: bool) -> Join {
        match self {
            Operation::And => Join::And,
            Operation::AndOr if is_last => Join::And,
            Operation::Diff => Join::AndNot,
            Operation::Diff1 if is_last => Join::AndNot,
            Operation::Xor => Join::Xor,
            _ => Join::Or,
        }
    }

    /// # Errors
    /// If there are too many sources, or too few.
    fn check(self, name: &[u8], sources: usize) -> CmdResult<()> {
        const ONE_TOO_MANY: CmdError =
            CmdError::text("ERR BITOP NOT must be called with a single source key.");
        if self == Operation::Not && sources > 1 {
            return Err(ONE_TOO_MANY);
        }
        let has_others = self == Operation::Diff || self.meets_the_others();
        if has_others && sources < 2 {
            let text = b" must be called with at least two source keys.";
            return Err(CmdError::echoing(&[b"ERR BITOP ", name, text]));
        }
        Ok(())
    }
}

fn bitop(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let name = args.token().ok_or(CmdError::Syntax)?;
    let operation = Operation::named(name.upper()).ok_or(CmdError::Syntax)?;
    let target = args.key()?;
    operation.check(name.upper(), args.left())?;
    let mut sources: SmallVec<Key<'_>, 8> = SmallVec::new();
    let mut len = 0;
    while args.left() > 0 {
        let key = args.key()?;
        len = len.max(cx.db.string(&key)?.map_or(0, |value| value.len()));
        sources.push(key);
    }
    if len == 0 {
        if cx.db.clear(&target) {
            cx.changed(&target, Event::DEL);
        }
        return Ok(Reply::Int(0));
    }
    let _room = cx.make_room_for(cx.client.db, &target, len)?;
    let result = combine(cx, operation, &mut sources, len)?;
    let argv: [&[u8]; 3] = [b"SET", target.bytes, &result];
    if operation.is_newer() {
        cx.propagate(&argv);
    }
    cx.db.set_string(&target, NewStr::RawOwned(result), Lifetime::Forever);
    cx.changed(&target, Event::string("set"));
    Ok(Reply::Int(len as i64))
}

/// Computes the result, which is as long as the longest source.
fn combine(
    cx: &Ctx<'_>,
    operation: Operation,
    sources: &mut [Key<'_>],
    len: usize,
) -> CmdResult<Vec<u8>> {
    if operation.meets_the_others() {
        sources.rotate_left(1);
    }
    let source = |key: &Key<'_>| -> CmdResult<Cow<'_, [u8]>> {
        Ok(cx.db.view_string(key)?.map(|value| value.to_cow()).unwrap_or_default())
    };
    let (first, second, others) = match &*sources {
        [first, second, others @ ..] => (source(first)?, source(second)?, others),
        [only] if operation == Operation::Not => return Ok(bits::inverted(&source(only)?)),
        [only] => return Ok(source(only)?.into_owned()),
        [] => return Ok(Vec::new()),
    };
    let mut result = bits::joined(&first, &second, operation.join(others.is_empty()), len);
    // ONE is the union without the bits that several sources have.
    let mut common = Vec::new();
    if operation == Operation::One {
        common = bits::joined(&first, &second, Join::And, len);
    }
    for (index, key) in others.iter().enumerate() {
        let bytes = source(key)?;
        bits::accumulate_common(&mut common, &result, &bytes);
        bits::join(&mut result, &bytes, operation.join(index + 1 == others.len()));
    }
    bits::join(&mut result, &common, Join::AndNot);
    Ok(result)
}
