//! Keyspace iteration: KEYS, SCAN and RANDOMKEY.

use crate::base::{Slot, glob};
use crate::commands::gateway::scope::{self, OpenSlots};
use crate::commands::scan::{Extra, Options, Page, read_cursor};
use crate::commands::{Args, Command, Ctx, Reply, gateway, observers};
use crate::keyspace::EntryRef;
use crate::keyspace::Reservations;
use crate::spec::{
    Arg, ArgKind, Arity, Categories, CmdResult, CommandSpec, Event, Flags, Group, Merge, Plan,
    Properties, Route,
};
use crate::state::ClientFlags;

pub const KEYS: Command = Command::new(
    CommandSpec {
        name: "keys",
        summary: "Find all keys matching the given pattern",
        since: "1.0.0",
        complexity: "O(N) with N being the number of keys in the database, under the \
            assumption that the key names in the database and the given pattern have \
            limited length.",
        group: Group::Generic,
        arity: Arity::Exact(2),
        flags: Flags::READONLY,
        categories: Some(Categories::KEYSPACE.union(Categories::DANGEROUS)),
        args: &[Arg::new("pattern", ArgKind::Pattern)],
        tips: &["request_policy:all_shards", "nondeterministic_output_order"],
        plan: Plan::AllSlots,
        gateway: Some(Route::AllSlots(Merge::Elements)),
        differs: "A pattern with a hash tag before its first wildcard, such as `{user:7}:*`, \
                  searches only that slot, even on a standalone node. The pattern `**` matches an \
                  empty key name, as `*` does.",
        properties: Properties::MATCHES_KEYS,
        ..CommandSpec::BASE
    },
    keys,
);

fn keys(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    if cx.waits_for_reservation(Reservations::first) {
        return Ok(Reply::Written);
    }
    let pattern = args.bytes()?;
    let only_slot = Slot::of_pattern(pattern);
    if only_slot.is_none() && cx.retries_exclusively() {
        return Ok(Reply::Written);
    }
    let pattern = glob::Pattern::new(pattern);
    scope::serve(cx, OpenSlots::Wait, |cx, served| {
        let mark = cx.out.begin_deferred();
        let mut found = 0;
        let out = &mut *cx.out;
        let mut show = |entry: EntryRef<'_>| {
            if pattern.matches(entry.key()) {
                out.bulk(entry.key());
                found += 1;
            }
        };
        let served = served.filter(|served| cx.db.has_keys_outside(served));
        let slots = cx.db.all_slots(args.plan())?;
        match (only_slot, served) {
            (Some(slot), _) => slots.scan_slot(slot, usize::MAX, show),
            (None, Some(served)) => {
                served.iter().for_each(|slot| slots.scan_slot(slot, usize::MAX, &mut show));
            }
            (None, None) => slots.each_key(show),
        }
        cx.out.end_array(mark, found);
        Ok(Reply::Written)
    })
}

pub const SCAN: Command = Command::new(
    CommandSpec {
        name: "scan",
        summary: "Incrementally iterate the keys space",
        since: "2.8.0",
        complexity: "O(1) for every call. O(N) for a complete iteration, including enough \
            command calls for the cursor to return back to 0. N is the number of \
            elements inside the collection.",
        group: Group::Generic,
        arity: Arity::AtLeast(2),
        flags: Flags::READONLY,
        args: &[
            Arg::int("cursor"),
            Arg::new("pattern", ArgKind::Pattern).token("MATCH").optional(),
            Arg::int("count").token("COUNT").optional(),
            Arg::string("type").token("TYPE").since("6.0.0").optional(),
        ],
        tips: &["nondeterministic_output", "request_policy:special", "response_policy:special"],
        history: &[("6.0.0", "Added the `TYPE` subcommand.")],
        plan: Plan::AllSlots,
        gateway: Some(Route::Scan),
        differs: "One call can show a key that is being renamed under both names or neither. An \
                  empty or negative cursor is accepted, as in Redis 7.0, and MATCH works as the \
                  pattern of KEYS does.",
        ..CommandSpec::BASE
    },
    scan,
);

fn scan(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    if cx.waits_for_reservation(Reservations::first) {
        return Ok(Reply::Written);
    }
    let cursor = read_cursor(args.bytes()?)?;
    let options = Options::read(args, Extra::Type)?;
    if cx.client.flags.contains(ClientFlags::GATEWAY) {
        return gateway::scan::page(cx, args, cursor, &options);
    }
    let mut page = Page::new(cx.out);
    let server = cx.server;
    let show = |entry: EntryRef<'_>| {
        if options.wants(entry.kind()) && options.matches(entry.key()) {
            page.push(entry.key());
        }
    };
    let expired = |place, key: &[u8]| observers::removed(server, place, key, Event::EXPIRED);
    let mut slots = cx.db.all_slots(args.plan())?;
    let next = match options.pattern_slot() {
        Some(slot) => slots.scan_only(slot, cursor, options.count, show, expired),
        None => slots.scan(cursor, options.count, show, expired),
    };
    page.finish(next, cx.out);
    Ok(Reply::Written)
}

pub const RANDOMKEY: Command = Command::new(
    CommandSpec {
        name: "randomkey",
        summary: "Return a random key from the keyspace",
        since: "1.0.0",
        complexity: "O(1)",
        group: Group::Generic,
        arity: Arity::Exact(1),
        flags: Flags::READONLY,
        tips: &["request_policy:all_shards", "response_policy:special", "nondeterministic_output"],
        plan: Plan::AllSlots,
        gateway: Some(Route::AllSlots(Merge::Any)),
        ..CommandSpec::BASE
    },
    randomkey,
);

fn randomkey(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    if cx.waits_for_reservation(Reservations::first) {
        return Ok(Reply::Written);
    }
    let server = cx.server;
    let expired = |place, key: &[u8]| observers::removed(server, place, key, Event::EXPIRED);
    scope::serve(cx, OpenSlots::SourceFirst, |cx, served| {
        let mut slots = cx.db.all_slots(args.plan())?;
        let mut key = slots.random_key(cx.rng, expired);
        // A slot that has just left keeps its keys for a while.
        if let Some(served) = served
            && key.as_ref().is_some_and(|key| !served.contains(Slot::of(key)))
        {
            key = slots.key_among(served, cx.rng);
        }
        let Some(key) = key else {
            // Confirm under the exclusive lock that the database is empty: the only key may have
            // been renamed into a slot that the search had already passed.
            return Ok(if cx.retries_exclusively() { Reply::Written } else { Reply::Nil });
        };
        cx.out.bulk(&key);
        Ok(Reply::Written)
    })
}

#[cfg(test)]
mod tests {
    use crate::base::Millis;
    use crate::engine::testing::Local;
    use crate::replication::Logging;

    /// Covers top-level commands and transactions, which hold the exclusive lock.
    #[test]
    fn scan_deletes_expired_keys_and_propagates_the_deletion() {
        for script in [
            "SCAN 0 COUNT 100 => [\"0\" [\"live\"]]",
            "MULTI => +OK\nSCAN 0 COUNT 100 => +QUEUED\nEXEC => [[\"0\" [\"live\"]]]",
        ] {
            let mut local = Local::default();
            local.server.log.set_logging(Logging::On);
            local.check("SET gone v PX 1 => +OK\nSET live v => +OK");
            local.advance_clock(Millis(2));
            local.check(script);
            local.check("DBSIZE => :1");
            let log = local.server.log.read(0, usize::MAX).expect("the log is complete").concat();
            let removal = b"*2\r\n$3\r\nDEL\r\n$4\r\ngone\r\n";
            assert!(log.windows(removal.len()).any(|part| part == removal));
        }
    }
}
