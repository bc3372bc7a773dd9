//! Intersection, union and difference of sets.
//!
//! Replies are streamed from the sets themselves; only the commands that store build a new one.

use smallvec::SmallVec;

use crate::commands::difference::merge_threshold;
use crate::commands::{Args, Command, Ctx, Reply, bulk_value};
use crate::keyspace::{Key, LockedSlots};
use crate::resp::Encoder;
use crate::spec::{
    Arg, ArgKind, Arity, Begin, CmdError, CmdResult, CommandSpec, Event, Find, Flags, Group,
    KeyFlags, KeySpec, Merge, Plan, Route,
};
use crate::state::clients::client::Narrowing;
use crate::types::set::Lookup;
use crate::types::{Collection, Limits, Set, ValueRef};

const KEY_COUNT: CmdError = CmdError::text("ERR numkeys should be greater than 0");
const TOO_MANY_KEYS: CmdError =
    CmdError::text("ERR Number of keys can't be greater than number of args");
const NEGATIVE_LIMIT: CmdError = CmdError::text("ERR LIMIT can't be negative");

/// Up to this many sets, a union removes duplicates by looking each member up in the earlier sets.
/// With more, building a temporary set is cheaper.
const UNION_LOOKUPS_MAX: usize = 4;

const READ: KeyFlags = KeyFlags::RO.union(KeyFlags::ACCESS);
const INTER_COMPLEXITY: &str = "O(N*M) worst case where N is the cardinality of the smallest set \
    and M is the number of sets.";
const UNION_COMPLEXITY: &str = "O(N) where N is the total number of elements in all given sets.";

/// The common part of the declarations of SINTER, SUNION and SDIFF.
const COMBINE: CommandSpec = CommandSpec {
    since: "1.0.0",
    complexity: UNION_COMPLEXITY,
    group: Group::Set,
    arity: Arity::AtLeast(2),
    flags: Flags::READONLY,
    keys: &[KeySpec::range(1, -1, 1, READ)],
    args: &[Arg::key("key").multiple()],
    tips: &["nondeterministic_output_order"],
    plan: Plan::ByData,
    ..CommandSpec::BASE
};

/// The common part of the STORE variants' declarations.
const STORE: CommandSpec = CommandSpec {
    since: "1.0.0",
    complexity: UNION_COMPLEXITY,
    group: Group::Set,
    arity: Arity::AtLeast(3),
    flags: Flags::WRITE.union(Flags::DENY_OOM),
    keys: &[KeySpec::one(1, KeyFlags::OW.union(KeyFlags::UPDATE)), KeySpec::range(2, -1, 1, READ)],
    args: &[Arg::key("destination"), Arg::new("key", ArgKind::Key(1)).multiple()],
    plan: Plan::ByData,
    amplifies: true,
    ..CommandSpec::BASE
};

pub const SINTER: Command = Command::new(
    CommandSpec {
        name: "sinter",
        summary: "Intersect multiple sets",
        complexity: INTER_COMPLEXITY,
        gateway: Some(Route::Split(Merge::Intersection)),
        ..COMBINE
    },
    sinter,
);

fn sinter(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    match cx.client.narrowing {
        None => reply(cx, args, Operation::Intersection),
        Some(_) => narrowed_sinter(cx, args),
    }
}

/// One slot's part of a gateway's SINTER across slots.
fn narrowed_sinter(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let keys = read_keys(args, args.left())?;
    use_all(cx, &keys)?;
    let sets = sets(&cx.db, &keys)?;
    let smallest = sets.iter().map(|set| set.map_or(0, Collection::len)).min().unwrap_or(0);
    match cx.client.narrowing.as_deref() {
        Some(&Narrowing::Size(max)) if smallest > max => return Ok(Reply::Int(smallest as i64)),
        Some(Narrowing::Among(members)) => {
            let is_common =
                |member: &&[u8]| sets.iter().all(|set| set.is_some_and(|set| set.contains(member)));
            let members = members.as_raw().args().filter(is_common);
            write_set(members.map(ValueRef::Bytes), cx.out);
        }
        _ => write_set(intersection(&sets), cx.out),
    }
    Ok(Reply::Written)
}

pub const SUNION: Command = Command::new(
    CommandSpec {
        name: "sunion",
        summary: "Add multiple sets",
        gateway: Some(Route::Split(Merge::Union)),
        ..COMBINE
    },
    sunion,
);

fn sunion(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    reply(cx, args, Operation::Union)
}

pub const SDIFF: Command = Command::new(
    CommandSpec { name: "sdiff", summary: "Subtract multiple sets", ..COMBINE },
    sdiff,
);

fn sdiff(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    reply(cx, args, Operation::Difference)
}

pub const SINTERSTORE: Command = Command::new(
    CommandSpec {
        name: "sinterstore",
        summary: "Intersect multiple sets and store the resulting set in a key",
        complexity: INTER_COMPLEXITY,
        ..STORE
    },
    sinterstore,
);

fn sinterstore(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    store(cx, args, Operation::Intersection, "sinterstore")
}

pub const SUNIONSTORE: Command = Command::new(
    CommandSpec {
        name: "sunionstore",
        summary: "Add multiple sets and store the resulting set in a key",
        ..STORE
    },
    sunionstore,
);

fn sunionstore(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    store(cx, args, Operation::Union, "sunionstore")
}

pub const SDIFFSTORE: Command = Command::new(
    CommandSpec {
        name: "sdiffstore",
        summary: "Subtract multiple sets and store the resulting set in a key",
        ..STORE
    },
    sdiffstore,
);

fn sdiffstore(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    store(cx, args, Operation::Difference, "sdiffstore")
}

pub const SINTERCARD: Command = Command::new(
    CommandSpec {
        name: "sintercard",
        summary: "Intersect multiple sets and return the cardinality of the result",
        since: "7.0.0",
        complexity: INTER_COMPLEXITY,
        group: Group::Set,
        arity: Arity::AtLeast(3),
        flags: Flags::READONLY,
        keys: &[KeySpec {
            begin: Begin::Index(1),
            find: Find::Count { index: 0, first: 1, step: 1 },
            flags: READ,
            notes: "",
        }],
        args: &[
            Arg::int("numkeys"),
            Arg::key("key").multiple(),
            Arg::int("limit").token("LIMIT").optional(),
        ],
        plan: Plan::ByData,
        ..CommandSpec::BASE
    },
    sintercard,
);

fn sintercard(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let count = args.int().ok().and_then(|count| usize::try_from(count).ok());
    let count = count.filter(|&count| count > 0).ok_or(KEY_COUNT)?;
    if count > args.left() {
        return Err(TOO_MANY_KEYS);
    }
    let keys = read_keys(args, count)?;
    let mut limit = 0;
    while let Some(token) = args.token() {
        if token.upper() != b"LIMIT" || args.left() == 0 {
            return Err(CmdError::Syntax);
        }
        let number = args.int().ok().and_then(|number| usize::try_from(number).ok());
        limit = number.ok_or(NEGATIVE_LIMIT)?;
    }
    use_all(cx, &keys)?;
    let limit = if limit == 0 { usize::MAX } else { limit };
    let count = intersection(&sets(&cx.db, &keys)?).take(limit).count();
    Ok(Reply::Int(count as i64))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Intersection,
    Union,
    Difference,
}

type Keys<'a> = SmallVec<Key<'a>, 8>;
/// The operand sets. `None` is a missing key, which counts as an empty set.
type Sets<'a> = SmallVec<Option<&'a Set>, 8>;

fn read_keys<'a>(args: &mut Args<'a>, count: usize) -> CmdResult<Keys<'a>> {
    (0..count).map(|_| args.key()).collect()
}

/// Records an access to each key, and refuses keys of another type.
fn use_all(cx: &mut Ctx<'_>, keys: &[Key<'_>]) -> CmdResult<()> {
    for key in keys {
        cx.db.get::<Set>(key)?;
    }
    Ok(())
}

fn sets<'a>(db: &'a LockedSlots<'_>, keys: &[Key<'_>]) -> CmdResult<Sets<'a>> {
    keys.iter().map(|key| Ok(db.view::<Set>(key)?)).collect()
}

/// Streams the resulting set.
fn reply(cx: &mut Ctx<'_>, args: &mut Args<'_>, operation: Operation) -> CmdResult<Reply> {
    let keys = read_keys(args, args.left())?;
    use_all(cx, &keys)?;
    let limits = cx.limits();
    let sets = sets(&cx.db, &keys)?;
    let out = &mut *cx.out;
    match operation {
        Operation::Intersection => write_set(intersection(&sets), out),
        Operation::Difference => write_set(difference(&sets, &limits), out),
        Operation::Union if sets.len() <= UNION_LOOKUPS_MAX => write_set(union(&sets), out),
        Operation::Union => write_set(sum(&sets, &limits).iter(), out),
    }
    Ok(Reply::Written)
}

fn write_set<'a>(members: impl Iterator<Item = ValueRef<'a>>, out: &mut Encoder) {
    let mark = out.begin_deferred();
    let mut count = 0;
    members.for_each(|member| {
        bulk_value(out, member);
        count += 1;
    });
    out.end_set(mark, count);
}

/// Stores the resulting set under the first key.
fn store(
    cx: &mut Ctx<'_>,
    args: &mut Args<'_>,
    operation: Operation,
    event: &'static str,
) -> CmdResult<Reply> {
    let destination = args.key()?;
    let keys = read_keys(args, args.left())?;
    use_all(cx, &keys)?;
    let limits = cx.limits();
    let sets = sets(&cx.db, &keys)?;
    let result = match operation {
        Operation::Intersection => collect(intersection(&sets), &limits),
        Operation::Difference if is_cheaper_to_remove(&sets) => remainder(&sets, &limits),
        Operation::Difference => collect(difference(&sets, &limits), &limits),
        Operation::Union => sum(&sets, &limits),
    };
    drop(sets);
    let len = result.len();
    if len > 0 {
        cx.check_result(&destination, result.heap_bytes())?;
        cx.db.put_collection(&destination, result);
        cx.changed(&destination, Event::set(event));
    } else if cx.db.clear(&destination) {
        cx.changed(&destination, Event::DEL);
    }
    Ok(Reply::Int(len as i64))
}

/// The members of the smallest set that all others have.
fn intersection<'a>(sets: &[Option<&'a Set>]) -> impl Iterator<Item = ValueRef<'a>> {
    let smallest = sets.iter().copied().min_by_key(|set| set.map_or(0, Collection::len)).flatten();
    let mut others: SmallVec<&Set, 8> = sets.iter().copied().flatten().collect();
    others.retain(|other| !smallest.is_some_and(|smallest| std::ptr::eq(*other, smallest)));
    // Check the smallest set first: it is the most likely to lack a member.
    others.sort_unstable_by_key(|other| other.len());
    select(smallest, others.into_iter(), true)
}

/// The members of `set` that all `others` have, or that none has if `is_wanted` is false.
fn select<'a>(
    set: Option<&'a Set>,
    others: impl Iterator<Item = &'a Set>,
    is_wanted: bool,
) -> impl Iterator<Item = ValueRef<'a>> {
    let mut others: SmallVec<Lookup<'a>, 4> = others.map(Set::lookup).collect();
    let members = set.into_iter().flat_map(Set::iter);
    members.filter(move |&member| others.iter_mut().all(|it| it.contains(member) == is_wanted))
}

/// The members of the first set that no other has.
fn difference<'a>(sets: &[Option<&'a Set>], limits: &Limits) -> impl Iterator<Item = ValueRef<'a>> {
    let (first, others) = sets.split_first().expect("a first key");
    let others = others.iter().copied().flatten();
    // A set minus itself is empty.
    let first = first.filter(|&first| !others.clone().any(|other| std::ptr::eq(first, other)));
    let threshold =
        merge_threshold(first.map_or(0, Collection::len), others.clone().map(Collection::len));
    let small = others.clone().filter(|set| set.len() < threshold);
    let merged = (threshold > 0).then(|| merge(small, limits));
    let large = others.filter(move |set| set.len() >= threshold);
    select(first, large, false).filter(move |member| {
        merged.as_ref().is_none_or(|set| !set.contains(member.text(&mut itoa::Buffer::new())))
    })
}

/// Whether to compute the difference by removing members from a copy of the first set. This is
/// Redis' heuristic, and clients can observe it: a copy that had non-integer members does not
/// become an intset again.
fn is_cheaper_to_remove(sets: &[Option<&Set>]) -> bool {
    let first = sets[0].map_or(0, Collection::len);
    let there = sets.iter().flatten().count();
    first * there / 2 > sets.iter().flatten().map(|set| set.len()).sum()
}

/// The first set without the members of the others.
fn remainder(sets: &[Option<&Set>], limits: &Limits) -> Set {
    let (first, others) = sets.split_first().expect("a first key");
    let mut left = collect(first.iter().flat_map(|set| set.iter()), limits);
    let mut digits = itoa::Buffer::new();
    for member in others.iter().flatten().flat_map(|set| set.iter()) {
        left.remove(member.text(&mut digits));
    }
    left
}

/// The members of each set that no set before it has.
fn union<'a>(sets: &[Option<&'a Set>]) -> impl Iterator<Item = ValueRef<'a>> {
    let before = |index: usize| sets[..index].iter().copied().flatten();
    (0..sets.len()).flat_map(move |index| select(sets[index], before(index), false))
}

/// Builds the union as a new set.
fn sum(sets: &[Option<&Set>], limits: &Limits) -> Set {
    if sets.len() <= UNION_LOOKUPS_MAX {
        return collect(union(sets), limits);
    }
    merge(sets.iter().copied().flatten(), limits)
}

/// Inserts the members of all sets into a new one.
fn merge<'a>(sets: impl Iterator<Item = &'a Set>, limits: &Limits) -> Set {
    let mut set = Set::default();
    let mut digits = itoa::Buffer::new();
    for member in sets.flat_map(Set::iter) {
        set.insert(member.text(&mut digits), limits);
    }
    set
}

/// Builds a set from distinct members.
fn collect<'a>(members: impl Iterator<Item = ValueRef<'a>>, limits: &Limits) -> Set {
    let mut all: SmallVec<ValueRef<'_>, 64> = SmallVec::new();
    members.for_each(|member| all.push(member));
    Set::from_distinct(&all, limits)
}
