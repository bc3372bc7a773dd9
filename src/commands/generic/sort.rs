//! SORT and SORT_RO for lists, sets and sorted sets.
//!
//! BY and GET derive key names from the elements, and these keys may be in any slot. A request with
//! such a pattern therefore takes the exclusive lock, and a sharded cluster refuses patterns that
//! can name a key in another slot.

use std::ops::Range;

use super::pattern::Pattern;
use super::sort_order::{Elements, Order};
use crate::base::Slot;
use crate::base::float::parse_double;
use crate::commands::keys::Found;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::keyspace::{EntryRef, Key};
use crate::resp::RawRequest;
use crate::spec::{
    Arg, ArgKind, Arity, Begin, Categories, CmdError, CmdResult, CommandSpec, Event, Find, Flags,
    Group, KeyFlags, KeySpec, Plan,
};
use crate::state::metrics::incompatible::Reason;
use crate::types::{Collection, End, Kind, List, Set, Zset};

const NOT_A_SCORE: CmdError =
    CmdError::text("ERR One or more scores can't be converted into double");
const BY_DENIED: CmdError = CmdError::text(
    "ERR BY option of SORT denied in Cluster mode when keys formed by the pattern may be in \
     different slots.",
);
const GET_DENIED: CmdError = CmdError::text(
    "ERR GET option of SORT denied in Cluster mode when keys formed by the pattern may be in \
     different slots.",
);

const BY_NOT_PERMITTED: CmdError =
    CmdError::text("ERR BY option of SORT denied due to insufficient ACL permissions.");
const GET_NOT_PERMITTED: CmdError =
    CmdError::text("ERR GET option of SORT denied due to insufficient ACL permissions.");

pub const SORT: Command = Command::new(
    CommandSpec {
        name: "sort",
        summary: "Sort the elements in a list, set or sorted set",
        since: "1.0.0",
        complexity: "O(N+M*log(M)) where N is the number of elements in the list or set to \
            sort, and M the number of returned elements. When the elements are not \
            sorted, complexity is O(N).",
        group: Group::Generic,
        arity: Arity::AtLeast(2),
        flags: Flags::WRITE.union(Flags::DENY_OOM),
        categories: Some(
            Categories::SET
                .union(Categories::SORTED_SET)
                .union(Categories::LIST)
                .union(Categories::DANGEROUS),
        ),
        keys: &[
            KeySpec::one(1, KeyFlags::RO.union(KeyFlags::ACCESS)),
            KeySpec {
                begin: Begin::Unknown,
                find: Find::Unknown,
                flags: KeyFlags::RO.union(KeyFlags::ACCESS),
                notes: "For the optional BY/GET keyword. It is marked 'unknown' because the key \
            names derive from the content of the key we sort",
            },
            KeySpec {
                begin: Begin::Unknown,
                find: Find::Unknown,
                flags: KeyFlags::OW.union(KeyFlags::UPDATE),
                notes: "For the optional STORE keyword. It is marked 'unknown' because the \
            keyword can appear anywhere in the argument array",
            },
        ],
        args: &[
            Arg::key("key"),
            Arg::new("pattern", ArgKind::KeyPattern(1)).token("BY").optional(),
            Arg::block("offset_count", &[Arg::int("offset"), Arg::int("count")])
                .token("LIMIT")
                .optional(),
            Arg::new("pattern", ArgKind::KeyPattern(1)).token("GET").optional().multiple_token(),
            Arg::one_of("order", &[Arg::pure_token("asc", "ASC"), Arg::pure_token("desc", "DESC")])
                .optional(),
            Arg::pure_token("sorting", "ALPHA").optional(),
            Arg::new("destination", ArgKind::Key(2)).token("STORE").optional(),
        ],
        plan: Plan::Patterns,
        amplifies: true,
        ..CommandSpec::BASE
    },
    sort,
)
.with_keys(find_keys);

fn sort(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let query = Query::read(cx, args, true)?;
    run(cx, &key, query)
}

pub const SORT_RO: Command = Command::new(
    CommandSpec {
        name: "sort_ro",
        summary: "Sort the elements in a list, set or sorted set. Read-only variant of \
            SORT.",
        since: "7.0.0",
        complexity: "O(N+M*log(M)) where N is the number of elements in the list or set to \
            sort, and M the number of returned elements. When the elements are not \
            sorted, complexity is O(N).",
        group: Group::Generic,
        arity: Arity::AtLeast(2),
        flags: Flags::READONLY,
        categories: Some(
            Categories::SET
                .union(Categories::SORTED_SET)
                .union(Categories::LIST)
                .union(Categories::DANGEROUS),
        ),
        keys: &[
            KeySpec::one(1, KeyFlags::RO.union(KeyFlags::ACCESS)),
            KeySpec {
                begin: Begin::Unknown,
                find: Find::Unknown,
                flags: KeyFlags::RO.union(KeyFlags::ACCESS),
                notes: "For the optional BY/GET keyword. It is marked 'unknown' because the key \
            names derive from the content of the key we sort",
            },
        ],
        args: &[
            Arg::key("key"),
            Arg::new("pattern", ArgKind::KeyPattern(1)).token("BY").optional(),
            Arg::block("offset_count", &[Arg::int("offset"), Arg::int("count")])
                .token("LIMIT")
                .optional(),
            Arg::new("pattern", ArgKind::KeyPattern(1)).token("GET").optional().multiple_token(),
            Arg::one_of("order", &[Arg::pure_token("asc", "ASC"), Arg::pure_token("desc", "DESC")])
                .optional(),
            Arg::pure_token("sorting", "ALPHA").optional(),
        ],
        plan: Plan::Patterns,
        ..CommandSpec::BASE
    },
    sort_ro,
);

fn sort_ro(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let query = Query::read(cx, args, false)?;
    run(cx, &key, query)
}

/// The key to sort, and the last destination that is given.
fn find_keys(request: RawRequest<'_>, found: &mut Found) -> CmdResult<()> {
    found.push((1, KeyFlags::RO.union(KeyFlags::ACCESS)));
    let mut at = 2;
    let mut destination = None;
    while at + 1 < request.len() {
        let arg = request.arg(at).to_ascii_uppercase();
        if arg == b"STORE" {
            destination = Some(at + 1);
        }
        at += match &arg[..] {
            b"LIMIT" => 3,
            b"BY" | b"GET" | b"STORE" => 2,
            _ => 1,
        };
    }
    found.extend(destination.map(|at| (at as u32, KeyFlags::OW.union(KeyFlags::UPDATE))));
    Ok(())
}

/// The parsed options of SORT.
struct Query<'a> {
    /// Whether the request has GET, or a BY pattern that names keys.
    has_pattern: bool,
    /// Whether a pattern can name a key outside the sorted key's slot.
    leaves_slot: bool,
    by: Option<Pattern<'a>>,
    get: Vec<Pattern<'a>>,
    /// If false, the elements keep their stored order.
    sorted: bool,
    descending: bool,
    alpha: bool,
    offset: i64,
    /// A negative count means all elements.
    count: i64,
    store: Option<&'a [u8]>,
}

impl<'a> Query<'a> {
    fn read(cx: &mut Ctx<'_>, args: &mut Args<'a>, may_store: bool) -> CmdResult<Query<'a>> {
        let mut query = Query {
            has_pattern: false,
            leaves_slot: false,
            by: None,
            get: Vec::new(),
            sorted: true,
            descending: false,
            alpha: false,
            offset: 0,
            count: -1,
            store: None,
        };
        while let Some(token) = args.token() {
            match token.upper() {
                b"ASC" => query.descending = false,
                b"DESC" => query.descending = true,
                b"ALPHA" => query.alpha = true,
                b"LIMIT" if args.left() >= 2 => {
                    query.offset = args.int()?;
                    query.count = args.int()?;
                }
                b"STORE" if may_store => query.store = Some(args.bytes()?),
                b"BY" => {
                    let text = args.bytes()?;
                    let pattern = Pattern::new(text);
                    // Clients disable sorting with a BY pattern that has no `*`.
                    query.sorted &= pattern.varies();
                    if pattern.varies() {
                        query.check_slot(cx, args, text, BY_DENIED)?;
                    }
                    if pattern.varies() && !cx.may_read_all(args) {
                        return Err(BY_NOT_PERMITTED);
                    }
                    query.has_pattern |= pattern.varies();
                    query.by = Some(pattern);
                }
                b"GET" => {
                    let text = args.bytes()?;
                    query.get.push(Pattern::new(text));
                    query.has_pattern = true;
                    if text != b"#" {
                        query.check_slot(cx, args, text, GET_DENIED)?;
                    }
                    if !cx.may_read_all(args) {
                        return Err(GET_NOT_PERMITTED);
                    }
                }
                _ => return Err(CmdError::Syntax),
            }
        }
        Ok(query)
    }

    /// Checks that a pattern names only keys in the sorted key's slot, as several shards require.
    fn check_slot(
        &mut self,
        cx: &mut Ctx<'_>,
        args: &Args<'_>,
        pattern: &[u8],
        error: CmdError,
    ) -> CmdResult<()> {
        if self.leaves_slot || Slot::of_pattern(pattern) == Some(Slot::of(args.request().arg(1))) {
            return Ok(());
        }
        self.leaves_slot = true;
        cx.refuse_if_sharded(Reason::SortPattern, args.command(), args.request(), error)
    }

    /// The range of `len` elements that LIMIT selects.
    fn window(&self, len: usize) -> Range<usize> {
        let start = usize::try_from(self.offset.max(0)).map_or(len, |offset| offset.min(len));
        let end = match usize::try_from(self.count) {
            Ok(count) => start.saturating_add(count).min(len),
            Err(_) => len,
        };
        start..end
    }
}

fn run(cx: &mut Ctx<'_>, key: &Key<'_>, mut query: Query<'_>) -> CmdResult<Reply> {
    if cx.db.kind(key) == Some(Kind::Zset)
        && let Some(mut zset) = cx.db.get_mut::<Zset>(key)?
    {
        zset.leave_listpack();
    }
    let mut elements = match cx.db.read(key) {
        None => Elements::default(),
        Some(entry) => {
            if entry.get::<Set>().is_some() && !query.sorted && query.store.is_some() {
                // The stored result must not depend on the hash table's order.
                query.sorted = true;
                query.alpha = true;
                query.by = None;
            }
            collect(entry, &query)?
        }
    };
    if query.sorted {
        arrange(cx, &mut elements, &query)?;
    }
    match query.store {
        None => Ok(reply(cx, &elements, &query.get)),
        Some(destination) => store(cx, destination, &elements, &query),
    }
}

/// The elements in stored order. If they will not be sorted, only the LIMIT range is returned.
fn collect(entry: EntryRef<'_>, query: &Query<'_>) -> CmdResult<Elements> {
    let all = |len: usize| if query.sorted { 0..len } else { query.window(len) };
    let backwards = query.descending && !query.sorted;
    let mirrored = |len: usize| {
        let range = all(len);
        if backwards { len - range.end..len - range.start } else { range }
    };
    let mut elements = Elements::with_capacity(all(entry.elements()).len());
    if let Some(list) = entry.get::<List>() {
        list.each(mirrored(list.len()), |element| elements.push(element));
    } else if let Some(set) = entry.get::<Set>() {
        let range = all(set.len());
        set.iter().skip(range.start).take(range.len()).for_each(|member| elements.push(member));
        return Ok(elements);
    } else if let Some(zset) = entry.get::<Zset>() {
        zset.range(mirrored(zset.len())).for_each(|(member, _)| elements.push(member));
    } else {
        return Err(CmdError::WrongType);
    }
    if backwards {
        elements.reverse();
    }
    Ok(elements)
}

/// Sorts the elements, and keeps the LIMIT range of them.
fn arrange(cx: &mut Ctx<'_>, elements: &mut Elements, query: &Query<'_>) -> CmdResult<()> {
    let order = Order { window: query.window(elements.len()), descending: query.descending };
    match (&query.by, query.alpha) {
        (None, true) => elements.sort_by_bytes(order),
        (Some(by), true) => elements.sort_by_text(order, |element| by.look_up(cx, element)),
        (None, false) => elements.sort_by_number(order, score).ok_or(NOT_A_SCORE)?,
        (Some(by), false) => {
            let weight =
                |element: &[u8]| by.look_up(cx, element).map_or(Some(0.0), |it| score(&it));
            elements.sort_by_number(order, weight).ok_or(NOT_A_SCORE)?;
        }
    }
    Ok(())
}

/// Parses a score like C's `strtod`: leading whitespace is skipped, a NUL ends it, and the empty
/// string is 0.
fn score(text: &[u8]) -> Option<f64> {
    let end = text.iter().position(|&byte| byte == 0).unwrap_or(text.len());
    if end == 0 {
        return Some(0.0);
    }
    let blank = |byte: &u8| matches!(byte, b' ' | b'\t'..=b'\r');
    let start = text.iter().position(|byte| !blank(byte))?;
    parse_double(text.get(start..end)?)
}

/// Passes one element's output values to `put`: one per GET pattern, or the element itself.
fn columns(
    cx: &mut Ctx<'_>,
    element: &[u8],
    get: &[Pattern<'_>],
    mut put: impl FnMut(&mut Ctx<'_>, Option<&[u8]>),
) {
    if get.is_empty() {
        put(cx, Some(element));
    }
    for pattern in get {
        let value = pattern.look_up(cx, element);
        put(cx, value.as_deref());
    }
}

fn reply(cx: &mut Ctx<'_>, elements: &Elements, get: &[Pattern<'_>]) -> Reply {
    cx.out.array(elements.len() * get.len().max(1));
    for element in elements.iter() {
        if !cx.out.fits(get.len()) {
            break;
        }
        columns(cx, element, get, |cx, value| match value {
            Some(text) => cx.out.bulk(text),
            None => cx.out.null(),
        });
    }
    Reply::Written
}

fn store(
    cx: &mut Ctx<'_>,
    destination: &[u8],
    elements: &Elements,
    query: &Query<'_>,
) -> CmdResult<Reply> {
    let limits = cx.limits();
    // In a cluster, Redis 7.0 refuses patterns, so replicas get the result.
    let is_rewritten = query.has_pattern && cx.view.is_some();
    if is_rewritten {
        cx.propagate(&[b"DEL", destination]);
    }
    let mut list = List::default();
    for element in elements.iter() {
        columns(cx, element, &query.get, |cx, value| {
            let value = value.unwrap_or_default();
            list.push(End::Back, value, &limits);
            if is_rewritten {
                cx.propagate(&[b"RPUSH", destination, value]);
            }
        });
    }
    let key = cx.db.key(destination);
    let len = list.len();
    if len > 0 {
        cx.check_result(&key, list.heap_bytes()).inspect_err(|_| cx.effects.rewritten = None)?;
        cx.db.put_collection(&key, list);
        cx.changed_by(&key, Event::list("sortstore"), len);
    } else if cx.db.clear(&key) {
        cx.changed(&key, Event::DEL);
    }
    Ok(Reply::Int(len as i64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_read_as_c_reads_numbers() {
        for (text, expected) in [
            (&b""[..], Some(0.0)),
            (b"\0x", Some(0.0)),
            (b" \t2", Some(2.0)),
            (b"2\0x", Some(2.0)),
            (b"0x10", Some(16.0)),
            (b"-inf", Some(f64::NEG_INFINITY)),
            (b" ", None),
            (b"2 ", None),
            (b"nan", None),
            (b"1e400", None),
            (b"x", None),
        ] {
            assert_eq!(score(text), expected, "{text:?}");
        }
    }
}
