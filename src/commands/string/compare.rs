//! Compare-and-set conditions on strings (IFEQ, IFNE, IFDEQ, IFDNE), and the commands for digests
//! and conditional deletion.

use crate::commands::{Args, Command, Ctx, Reply};
use crate::keyspace::{Key, StrRef, TextBuffer};
use crate::spec::{
    Arg, Arity, CmdError, CmdResult, CommandSpec, Event, Flags, Group, KeyFlags, KeySpec, Plan,
};

const BAD_CONDITION: CmdError =
    CmdError::UnknownOption("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
const NO_STRING: CmdError =
    CmdError::text("ERR Key should be of string type if conditions are specified");
const BAD_DIGEST: CmdError = CmdError::text("ERR must be exactly 16 hexadecimal characters");
const DIGEST_LEN: usize = 16;

/// A condition on the value of a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expected<'a> {
    text: &'a [u8],
    /// Whether `text` is a digest instead of a value.
    is_digest: bool,
    pub equal: bool,
}

impl<'a> Expected<'a> {
    /// Reads the condition's value if the upper-case `arg` names a condition.
    pub fn take(arg: &[u8], args: &mut Args<'a>) -> CmdResult<Option<Expected<'a>>> {
        let (is_digest, equal) = match arg {
            b"IFEQ" => (false, true),
            b"IFNE" => (false, false),
            b"IFDEQ" => (true, true),
            b"IFDNE" => (true, false),
            _ => return Ok(None),
        };
        Ok(Some(Expected { text: args.bytes()?, is_digest, equal }))
    }

    /// Rejects a client's digest of the wrong length, which would differ from that of any value.
    /// As in Redis, callers do that only if the key exists.
    pub fn validate(self, cx: &Ctx<'_>) -> CmdResult<()> {
        let is_malformed = self.is_digest && self.text.len() != DIGEST_LEN;
        if is_malformed && !cx.client.carries_dataset() { Err(BAD_DIGEST) } else { Ok(()) }
    }

    /// Whether an existing string meets the condition.
    pub fn meets(self, value: StrRef<'_>) -> bool {
        let mut buffer = TextBuffer::new();
        let value = value.text(&mut buffer);
        let is_it = match self.is_digest {
            true => digest(value).as_bytes().eq_ignore_ascii_case(self.text),
            false => value == self.text,
        };
        is_it == self.equal
    }
}

/// The XXH3 hash of a string, in hexadecimal digits.
fn digest(value: &[u8]) -> String {
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(value))
}

fn delete(cx: &mut Ctx<'_>, key: &Key<'_>) {
    cx.db.remove(key);
    cx.changed(key, Event::DEL);
    cx.propagate(&[b"DEL", key.bytes]);
}

pub const DIGEST: Command = Command::new(
    CommandSpec {
        name: "digest",
        summary: "Get the XXH3 hash of a string in hexadecimal digits",
        since: "8.4.0",
        complexity: "O(N) where N is the length of the string.",
        group: Group::String,
        arity: Arity::Exact(2),
        flags: Flags::READONLY.union(Flags::FAST),
        keys: &[KeySpec::one(1, KeyFlags::RO.union(KeyFlags::ACCESS))],
        args: &[Arg::key("key")],
        plan: Plan::ByData,
        ..CommandSpec::BASE
    },
    digest_command,
);

fn digest_command(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let Some(value) = cx.db.string(&args.key()?)? else {
        return Ok(Reply::Nil);
    };
    let digest = digest(value.text(&mut TextBuffer::new()));
    cx.out.bulk(digest.as_bytes());
    Ok(Reply::Written)
}

pub const DELEX: Command = Command::new(
    CommandSpec {
        name: "delex",
        summary: "Delete a key, if its value or the value's digest is, or is not, the given one",
        since: "8.4.0",
        complexity: "O(1) for IFEQ and IFNE, O(N) for IFDEQ and IFDNE where N is the length of the \
            string.",
        group: Group::String,
        arity: Arity::AtLeast(2),
        flags: Flags::WRITE.union(Flags::FAST),
        keys: &[KeySpec::one(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        args: &[
            Arg::key("key"),
            Arg::one_of(
                "condition",
                &[
                    Arg::string("ifeq-value").token("IFEQ"),
                    Arg::string("ifne-value").token("IFNE"),
                    Arg::string("ifdeq-digest").token("IFDEQ"),
                    Arg::string("ifdne-digest").token("IFDNE"),
                ],
            )
            .optional(),
        ],
        plan: Plan::ByData,
        differs: "COMMAND GETKEYSANDFLAGS reports the same flags for its key with and without a \
                  condition.",
        ..CommandSpec::BASE
    },
    delex,
);

fn delex(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let meets = match args.left() {
        0 => cx.db.exists(&key),
        2 => {
            let arg = args.token().ok_or(CmdError::Syntax)?;
            let expected = Expected::take(arg.upper(), args)?.ok_or(BAD_CONDITION);
            let validity = expected.clone().and_then(|expected| expected.validate(cx));
            match cx.db.string(&key).map_err(|_| NO_STRING)? {
                Some(value) => validity.and(expected)?.meets(value),
                None => false,
            }
        }
        _ => return Err(args.wrong_arity()),
    };
    if meets {
        delete(cx, &key);
    }
    Ok(Reply::Flag(meets))
}

pub const DELIFEQ: Command = Command::new(
    CommandSpec {
        name: "delifeq",
        summary: "Delete a key if its value is equal to the given one",
        since: "9.0.0",
        complexity: "O(1)",
        group: Group::String,
        arity: Arity::Exact(3),
        flags: Flags::WRITE.union(Flags::FAST),
        keys: &[KeySpec::one(1, KeyFlags::RM.union(KeyFlags::ACCESS).union(KeyFlags::DELETE))],
        args: &[Arg::key("key"), Arg::string("value")],
        plan: Plan::Batch,
        ..CommandSpec::BASE
    },
    delifeq,
);

fn delifeq(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let expected = Expected { text: args.bytes()?, is_digest: false, equal: true };
    let equal = cx.db.string(&key)?.is_some_and(|value| expected.meets(value));
    if equal {
        delete(cx, &key);
    }
    Ok(Reply::Flag(equal))
}
