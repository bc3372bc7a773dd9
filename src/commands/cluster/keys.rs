//! CLUSTER subcommands for slots and their keys. They bypass the control plane, because admin tools
//! query many slots in a row.

use super::{enabled, other_databases, too_many};
use crate::base::number::parse_i64;
use crate::base::{Slot, SlotSet};
use crate::commands::{Args, Command, Ctx, Reply};
use crate::keyspace::Place;
use crate::spec::{
    Arg, Arity, Categories, CmdError, CmdResult, CommandSpec, DatabaseUse, Flags, Group, Plan,
    Route,
};

const NEEDS_SELECT: &str = "If a MIGRATING or IMPORTING slot has keys outside database 0 on this \
    node, send SELECT first. The node may otherwise refuse the command, so that a tool that knows \
    only database 0 does not leave those keys behind.";

pub const CLUSTER_COUNTKEYSINSLOT: Command = Command::new(
    CommandSpec {
        name: "cluster|countkeysinslot",
        summary: "Return the number of local keys in the specified hash slot",
        since: "3.0.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::Exact(3),
        flags: Flags::STALE,
        args: &[Arg::int("slot")],
        plan: Plan::AllSlots,
        gateway: Some(Route::Refused),
        differs: NEEDS_SELECT,
        ..CommandSpec::BASE
    },
    cluster_countkeysinslot,
);

fn cluster_countkeysinslot(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    enabled(cx)?;
    let slot = slot(args.int()?).ok_or(CmdError::text("ERR Invalid slot"))?;
    if waits_for_reservation(cx, slot) {
        return Ok(Reply::Written);
    }
    let (count, _) = cx.db.all_slots(args.plan())?.routed_size(cx.client.db, slot);
    other_databases::check_count(cx, args.plan(), slot, count)?;
    Ok(Reply::Int(count as i64))
}

pub const CLUSTER_GETKEYSINSLOT: Command = Command::new(
    CommandSpec {
        name: "cluster|getkeysinslot",
        summary: "Return local key names in the specified hash slot",
        since: "3.0.0",
        complexity: "O(log(N)) where N is the number of requested keys",
        group: Group::Cluster,
        arity: Arity::Exact(4),
        flags: Flags::STALE,
        args: &[Arg::int("slot"), Arg::int("count")],
        tips: &["nondeterministic_output"],
        plan: Plan::AllSlots,
        gateway: Some(Route::Refused),
        differs: NEEDS_SELECT,
        ..CommandSpec::BASE
    },
    cluster_getkeysinslot,
);

fn cluster_getkeysinslot(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    enabled(cx)?;
    let number = args.int()?;
    let count = args.int()?;
    let (Some(slot), Ok(count)) = (slot(number), usize::try_from(count)) else {
        return Err(CmdError::text("ERR Invalid slot or number of keys"));
    };
    if waits_for_reservation(cx, slot) {
        return Ok(Reply::Written);
    }
    other_databases::check_listing(cx, args.plan(), slot)?;
    let mark = cx.out.begin_deferred();
    let mut found = 0;
    let out = &mut *cx.out;
    // Include expired keys: COUNTKEYSINSLOT counts them, and a slot cannot change its owner while
    // it contains any.
    cx.db.all_slots(args.plan())?.each_routed(slot, count, |entry| {
        out.bulk(entry.key());
        found += 1;
    });
    cx.out.end_array(mark, found);
    Ok(Reply::Written)
}

pub const CLUSTER_FLUSHSLOT: Command = Command::new(
    CommandSpec {
        name: "cluster|flushslot",
        summary: "Removes all keys from the target slot.",
        since: "9.0.0",
        complexity: "O(N) where N is the number of keys in the target slot",
        group: Group::Cluster,
        arity: Arity::AtLeast(3),
        flags: Flags::WRITE.union(Flags::ADMIN).union(Flags::NO_ASYNC_LOADING),
        categories: Some(Categories::KEYSPACE),
        args: &[
            Arg::int("slot"),
            Arg::one_of(
                "flush-type",
                &[Arg::pure_token("async", "ASYNC"), Arg::pure_token("sync", "SYNC")],
            )
            .optional(),
        ],
        plan: Plan::Exclusive,
        databases: DatabaseUse::All,
        ..CommandSpec::BASE
    },
    cluster_flushslot,
);

/// ASYNC and SYNC behave alike: large values are always freed in the background.
fn cluster_flushslot(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    enabled(cx)?;
    if args.left() > 2 {
        return Err(too_many(args));
    }
    let number = parse_i64(args.bytes()?).and_then(slot);
    let slot = number.ok_or(CmdError::text("ERR Invalid or out of range slot"))?;
    match args.token().map(|token| token.upper().to_vec()).as_deref() {
        None | Some(b"ASYNC" | b"SYNC") => {}
        Some(_) => return Err(CmdError::Syntax),
    }
    delete_keys(cx, args.plan(), slot)?;
    Ok(Reply::Ok)
}

pub const TRIMSLOTS: Command = Command::new(
    CommandSpec {
        name: "trimslots",
        summary: "An internal command that deletes the keys of slots that have migrated",
        since: "8.4.0",
        complexity: "O(N) where N is the number of keys in the slots",
        group: Group::Server,
        arity: Arity::AtLeast(5),
        flags: Flags::WRITE,
        categories: Some(Categories::KEYSPACE.union(Categories::DANGEROUS)),
        args: &[Arg::block(
            "ranges",
            &[
                Arg::int("numranges"),
                Arg::block("slots", &[Arg::int("startslot"), Arg::int("endslot")]).multiple(),
            ],
        )
        .token("RANGES")],
        plan: Plan::Exclusive,
        gateway: Some(Route::Refused),
        databases: DatabaseUse::All,
        ..CommandSpec::BASE
    },
    trimslots,
);

/// Redis propagates this command after a slot migration. A standalone server runs it too, because
/// it may load a cluster node's AOF. Every malformed form is a syntax error, which stops that load.
fn trimslots(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    if !cx.client.is_trusted() {
        enabled(cx)?;
        return Err(CmdError::text("ERR TRIMSLOTS is accepted only from the primary or the AOF"));
    }
    if !args.take_word("RANGES") {
        return Err(CmdError::Syntax);
    }
    let count = parse_i64(args.bytes()?).ok_or(CmdError::Syntax)?;
    let mut ranges = Vec::new();
    for _ in 0..count {
        match [args.bytes()?, args.bytes()?].map(|arg| parse_i64(arg).and_then(slot)) {
            [Some(first), Some(last)] if first <= last => ranges.push((first, last)),
            _ => return Err(CmdError::Syntax),
        }
    }
    args.finish()?;
    let slots = SlotSet::from_ranges(ranges);
    for slot in slots.iter() {
        delete_keys(cx, args.plan(), slot)?;
    }
    Ok(Reply::Ok)
}

/// Deletes the keys of a slot in every database, and propagates a DEL for each.
fn delete_keys(cx: &mut Ctx<'_>, plan: Plan, slot: Slot) -> CmdResult<()> {
    let mut names: Vec<(u8, Box<[u8]>)> = Vec::new();
    cx.db.all_slots(plan)?.in_each_database(|all| {
        if all.routed_size(all.db(), slot).0 > 0 {
            all.each_routed(slot, usize::MAX, |entry| names.push((all.db(), entry.key().into())));
        }
    });
    for (db, name) in names {
        cx.delete_in(db, &name);
    }
    Ok(())
}

pub const CLUSTER_KEYSLOT: Command = Command::new(
    CommandSpec {
        name: "cluster|keyslot",
        summary: "Returns the hash slot of the specified key",
        since: "3.0.0",
        complexity: "O(N) where N is the number of bytes in the key",
        group: Group::Cluster,
        arity: Arity::Exact(3),
        flags: Flags::STALE,
        args: &[Arg::string("key")],
        plan: Plan::Batch,
        gateway: Some(Route::Home),
        ..CommandSpec::BASE
    },
    cluster_keyslot,
);

fn cluster_keyslot(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    enabled(cx)?;
    Ok(Reply::Int(i64::from(Slot::of(args.bytes()?).number())))
}

/// Whether a long script has reserved the slot in any database. If so, the command is retried when
/// the script ends.
pub(super) fn waits_for_reservation(cx: &mut Ctx<'_>, slot: Slot) -> bool {
    let places = cx.server.keyspace.database_numbers().map(|db| Place { db, slot });
    cx.waits_for_reservation(|reservations| reservations.on(places))
}

fn slot(number: i64) -> Option<Slot> {
    u16::try_from(number).ok().and_then(Slot::new)
}
