//! Commands that reply with a property of each match.

use super::{
    BY_MATCHES, KEY, NO_FITTING_MATCH, NO_KEY, NO_MATCH, PATH, READ, VALUE, WRONG_VALUE, document,
    optional_path,
};
use crate::commands::{Args, Command, Ctx, Reply};
use crate::keyspace::Key;
use crate::resp::{Encoder, Proto};
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec};
use crate::types::json::{Budget, Json, JsonRef, JsonType, Number, Path};

/// A command's replies in the cases without a result. Redis has other ones for each command.
pub(super) struct Inspection {
    /// The type that a match must have.
    pub kind: Option<JsonType>,
    /// For a missing key: with a JSONPath, and with a legacy path.
    pub no_key: [CmdResult<Reply>; 2],
    /// For a legacy path without a match, and for one whose match has another type.
    pub no_match: CmdResult<Reply>,
    pub wrong_type: CmdError,
}

impl Inspection {
    pub const BASE: Inspection = Inspection {
        kind: None,
        no_key: [Err(NO_KEY), Ok(Reply::Nil)],
        no_match: Err(NO_MATCH),
        wrong_type: NO_FITTING_MATCH,
    };

    /// Replies with what `write` writes for each match.
    pub fn run(
        self,
        cx: &mut Ctx<'_>,
        (key, path): (&Key<'_>, &Path),
        write: impl Fn(&mut Encoder, JsonRef<'_>),
    ) -> CmdResult<Reply> {
        let Some(document) = document(&mut cx.db, key)? else {
            let [with_jsonpath, with_legacy_path] = self.no_key;
            return if path.is_legacy() { with_legacy_path } else { with_jsonpath };
        };
        let has_type = |value: JsonRef<'_>| self.kind.is_none_or(|kind| value.kind() == kind);
        document.read(|root| {
            let matches = path.select(root, &mut Budget::of(root))?;
            match matches.first() {
                None if path.is_legacy() => return self.no_match,
                Some(first) if path.is_legacy() && !has_type(first.value) => {
                    return Err(self.wrong_type);
                }
                Some(first) if path.is_legacy() => write(cx.out, first.value),
                _ => {
                    cx.out.array(matches.len());
                    for found in &matches {
                        match has_type(found.value) && cx.out.fits(0) {
                            true => write(cx.out, found.value),
                            false => cx.out.null(),
                        }
                    }
                }
            }
            Ok(Reply::Written)
        })
    }
}

fn write_child_count(out: &mut Encoder, value: JsonRef<'_>) {
    out.int(value.child_count() as i64);
}

pub const TYPE: Command = Command::new(
    CommandSpec {
        name: "json.type",
        summary: "Get the JSON types of the values at a path",
        complexity: BY_MATCHES,
        arity: Arity::AtLeast(2),
        args: &[KEY, PATH.optional()],
        ..READ
    },
    kind,
);

fn kind(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let path = optional_path(args)?;
    if cx.out.proto() == Proto::Resp3 {
        cx.out.array(1);
    }
    let inspection = Inspection {
        no_key: [Ok(Reply::Nil), Ok(Reply::Nil)],
        no_match: Ok(Reply::Nil),
        ..Inspection::BASE
    };
    inspection.run(cx, (&key, &path), |out, value| out.bulk(value.kind().name().as_bytes()))
}

pub const STRLEN: Command = Command::new(
    CommandSpec {
        name: "json.strlen",
        summary: "Get the lengths of the JSON strings at a path",
        complexity: BY_MATCHES,
        arity: Arity::AtLeast(2),
        args: &[KEY, PATH.optional()],
        ..READ
    },
    strlen,
);

fn strlen(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let path = optional_path(args)?;
    let inspection =
        Inspection { kind: Some(JsonType::String), wrong_type: WRONG_VALUE, ..Inspection::BASE };
    inspection.run(cx, (&key, &path), |out, value| {
        out.int(value.string().unwrap_or_default().len() as i64);
    })
}

pub const OBJLEN: Command = Command::new(
    CommandSpec {
        name: "json.objlen",
        summary: "Get the numbers of members of the JSON objects at a path",
        complexity: BY_MATCHES,
        arity: Arity::AtLeast(2),
        args: &[KEY, PATH.optional()],
        ..READ
    },
    objlen,
);

const OF_OBJECTS: Inspection = Inspection {
    kind: Some(JsonType::Object),
    no_key: [Err(NO_KEY), Ok(Reply::Nil)],
    no_match: Ok(Reply::Nil),
    wrong_type: NO_FITTING_MATCH,
};

fn objlen(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let path = optional_path(args)?;
    Inspection { wrong_type: WRONG_VALUE, ..OF_OBJECTS }.run(cx, (&key, &path), write_child_count)
}

pub const OBJKEYS: Command = Command::new(
    CommandSpec {
        name: "json.objkeys",
        summary: "Get the names of the members of the JSON objects at a path",
        complexity: BY_MATCHES,
        arity: Arity::AtLeast(2),
        args: &[KEY, PATH.optional()],
        ..READ
    },
    objkeys,
);

fn objkeys(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let path = optional_path(args)?;
    OF_OBJECTS.run(cx, (&key, &path), |out, value| {
        out.array(value.child_count());
        value.members().for_each(|(name, _)| out.bulk(&name));
    })
}

pub const ARRLEN: Command = Command::new(
    CommandSpec {
        name: "json.arrlen",
        summary: "Get the lengths of the JSON arrays at a path",
        complexity: BY_MATCHES,
        arity: Arity::AtLeast(2),
        args: &[KEY, PATH.optional()],
        ..READ
    },
    arrlen,
);

fn arrlen(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let path = optional_path(args)?;
    let inspection = Inspection { kind: Some(JsonType::Array), ..Inspection::BASE };
    inspection.run(cx, (&key, &path), write_child_count)
}

pub const ARRINDEX: Command = Command::new(
    CommandSpec {
        name: "json.arrindex",
        summary: "Find a value in the JSON arrays at a path",
        complexity: BY_MATCHES,
        arity: Arity::AtLeast(4),
        args: &[
            KEY,
            PATH,
            VALUE,
            Arg::block("range", &[Arg::int("start"), Arg::int("stop").optional()]).optional(),
        ],
        ..READ
    },
    arrindex,
);

fn arrindex(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let path = Path::parse(args.bytes()?)?;
    let wanted = Json::parse(args.bytes()?)?;
    let start = if args.left() > 0 { args.int()? } else { 0 };
    let stop = if args.left() > 0 { args.int()? } else { 0 };
    args.finish()?;
    let inspection = Inspection {
        kind: Some(JsonType::Array),
        no_key: [Err(NO_KEY), Err(NO_KEY)],
        wrong_type: WRONG_VALUE,
        ..Inspection::BASE
    };
    inspection.run(cx, (&key, &path), |out, array| {
        let len = array.child_count() as i64;
        let position = |it: i64| (if it < 0 { it + len } else { it }).clamp(0, len) as usize;
        let searched = position(start)..if stop == 0 { len as usize } else { position(stop) };
        let mut elements = array.children().skip(searched.start).zip(searched);
        let found = elements.find(|((_, element), _)| element.equals(wanted.value()));
        out.int(found.map_or(-1, |(_, index)| index as i64));
    })
}

pub const RESP: Command = Command::new(
    CommandSpec {
        name: "json.resp",
        summary: "Get the values at a path of a JSON document as nested arrays",
        complexity: BY_MATCHES,
        arity: Arity::AtLeast(2),
        args: &[KEY, PATH.optional()],
        ..READ
    },
    resp,
);

fn resp(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let path = optional_path(args)?;
    let inspection = Inspection { no_key: [Ok(Reply::Nil), Ok(Reply::Nil)], ..Inspection::BASE };
    inspection.run(cx, (&key, &path), write_nested)
}

fn write_nested(out: &mut Encoder, value: JsonRef<'_>) {
    match value.kind() {
        _ if !out.fits(0) => {}
        JsonType::Null => out.null(),
        JsonType::Boolean => {
            out.simple(if value.boolean() == Some(true) { "true" } else { "false" })
        }
        JsonType::Integer | JsonType::Float => write_number(out, value.number()),
        JsonType::String => out.bulk(&value.string().unwrap_or_default()),
        JsonType::Array => {
            out.array(1 + value.child_count());
            out.simple("[");
            value.children().for_each(|(_, element)| write_nested(out, element));
        }
        JsonType::Object => {
            out.array(1 + 2 * value.child_count());
            out.simple("{");
            for (name, member) in value.members() {
                out.bulk(&name);
                write_nested(out, member);
            }
        }
    }
}

pub(super) fn write_number(out: &mut Encoder, number: Option<Number>) {
    match number {
        Some(Number::Int(value)) => out.int(value),
        Some(other) => out.double(other.as_f64()),
        None => out.null(),
    }
}
