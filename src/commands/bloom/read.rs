//! Commands that only read filters.

use super::{BY_ITEMS, ITEM, KEY, NOT_FOUND, READ};
use crate::base::number::format_significant;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::resp::Proto;
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec};
use crate::types::bloom::{Bloom, Header, Item, LayerHeader};

const UNKNOWN_FIELD: CmdError =
    CmdError::text("ERR the field must be CAPACITY, SIZE, FILTERS, ITEMS or EXPANSION");

pub const EXISTS: Command = Command::new(
    CommandSpec {
        name: "bf.exists",
        summary: "Test whether a Bloom filter may have an item",
        complexity: BY_ITEMS,
        arity: Arity::Exact(3),
        args: &[KEY, ITEM],
        ..READ
    },
    exists,
);

/// As in Redis, a key of another type has no items.
fn exists(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let filter = cx.db.get::<Bloom>(&args.key()?).unwrap_or(None);
    while args.left() > 0 {
        let item = args.bytes()?;
        cx.out.bool(filter.is_some_and(|filter| filter.contains(Item::new(item))));
    }
    Ok(Reply::Written)
}

pub const MEXISTS: Command = Command::new(
    CommandSpec {
        name: "bf.mexists",
        summary: "Test whether a Bloom filter may have each of several items",
        complexity: BY_ITEMS,
        arity: Arity::AtLeast(3),
        args: &[KEY, ITEM.multiple()],
        ..READ
    },
    mexists,
);

fn mexists(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    cx.out.array(args.left() - 1);
    exists(cx, args)
}

pub const CARD: Command = Command::new(
    CommandSpec {
        name: "bf.card",
        summary: "Get the number of items that were new when they were added to a Bloom filter",
        complexity: "O(1)",
        arity: Arity::Exact(2),
        args: &[KEY],
        ..READ
    },
    card,
);

fn card(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let filter = cx.db.get::<Bloom>(&args.key()?)?;
    Ok(Reply::Int(filter.map_or(0, |filter| filter.header().items() as i64)))
}

pub const INFO: Command = Command::new(
    CommandSpec {
        name: "bf.info",
        summary: "Get the capacity, size and other properties of a Bloom filter",
        complexity: "O(1)",
        arity: Arity::AtLeast(2),
        args: &[
            KEY,
            Arg::one_of(
                "property",
                &[
                    Arg::pure_token("capacity", "CAPACITY"),
                    Arg::pure_token("size", "SIZE"),
                    Arg::pure_token("filters", "FILTERS"),
                    Arg::pure_token("items", "ITEMS"),
                    Arg::pure_token("expansion", "EXPANSION"),
                ],
            )
            .optional(),
        ],
        ..READ
    },
    info,
);

/// Each field's token, its name in the reply, and its value.
type Field = (&'static [u8], &'static str, fn(&Header) -> Option<u64>);
const FIELDS: [Field; 5] = [
    (b"CAPACITY", "Capacity", |it| {
        Some(it.layers().iter().fold(0, |sum, it| it.capacity.saturating_add(sum)))
    }),
    // The bytes that Redis takes.
    (b"SIZE", "Size", |it| Some((32 + 64 * it.layers().len() + it.bytes()) as u64)),
    (b"FILTERS", "Number of filters", |it| Some(it.layers().len() as u64)),
    (b"ITEMS", "Number of items inserted", |it| Some(it.items())),
    (b"EXPANSION", "Expansion rate", |it| it.is_scaling().then(|| it.expansion().into())),
];

fn info(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let token = args.token();
    if args.left() > 0 {
        return Err(args.wrong_arity());
    }
    let header = cx.db.get::<Bloom>(&key)?.ok_or(NOT_FOUND)?.header();
    let fields = match token {
        Some(token) => std::slice::from_ref(
            FIELDS.iter().find(|it| it.0 == token.upper()).ok_or(UNKNOWN_FIELD)?,
        ),
        None => &FIELDS,
    };
    let has_names = token.is_none() || cx.out.proto() == Proto::Resp3;
    if has_names {
        cx.out.map(fields.len())
    } else {
        cx.out.array(1)
    }
    for (_, name, read) in fields {
        if has_names {
            cx.out.simple(name);
        }
        read(header).map_or(Reply::Nil, |value| Reply::Int(value as i64)).encode(cx.out);
    }
    Ok(Reply::Written)
}

pub const DEBUG: Command = Command::new(
    CommandSpec {
        name: "bf.debug",
        summary: "Describe the layers of a Bloom filter",
        complexity: "O(N) where N is the number of layers",
        arity: Arity::Exact(2),
        args: &[KEY],
        ..READ
    },
    debug,
);

fn debug(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let header = cx.db.get::<Bloom>(&args.key()?)?.ok_or(NOT_FOUND)?.header();
    cx.out.array(1 + header.layers().len());
    cx.out.bulk(format!("size:{}", header.items()).as_bytes());
    for LayerHeader { bytes, hashes, capacity, items, error_rate, .. } in header.layers() {
        let bits = bytes * 8;
        let fields = format!(
            "bytes:{bytes} bits:{bits} hashes:{hashes} hashwidth:64 capacity:{capacity} \
             size:{items} ratio:"
        );
        cx.out.bulk(&[fields.as_bytes(), &format_significant(*error_rate, 6)].concat());
    }
    Ok(Reply::Written)
}
