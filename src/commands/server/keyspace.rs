//! Commands on whole databases.

use std::sync::atomic::Ordering;

use crate::commands::gateway::scope::{self, OpenSlots};
use crate::commands::{Args, CallContext, Command, Ctx, Reply};
use crate::keyspace::Reservations;
use crate::spec::{
    Arg, Arity, Categories, CmdError, CmdResult, CommandSpec, DatabaseUse, Flags, Group, Merge,
    Plan, Properties, Route,
};
use crate::state::conditions::Condition;
use crate::state::control::SnapshotRequest;
use crate::state::metrics::incompatible::Reason;
use crate::state::{ClientFlags, ControlRequest, Request};

pub const DBSIZE: Command = Command::new(
    CommandSpec {
        name: "dbsize",
        summary: "Return the number of keys in the selected database",
        since: "1.0.0",
        complexity: "O(1)",
        group: Group::Server,
        arity: Arity::Exact(1),
        flags: Flags::READONLY.union(Flags::FAST),
        categories: Some(Categories::KEYSPACE),
        tips: &["request_policy:all_shards", "response_policy:agg_sum"],
        plan: Plan::Batch,
        gateway: Some(Route::AllSlots(Merge::Sum)),
        differs: "It counts while other commands run, so it may include a new key and miss one \
                  that was created just before. An exact count would have to stop all workers.",
        ..CommandSpec::BASE
    },
    dbsize,
);

fn dbsize(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    // Wait for a script that holds the whole keyspace: the key count may show its partial writes.
    if cx.waits_for_reservation(Reservations::on_keyspace) {
        return Ok(Reply::Written);
    }
    scope::serve(cx, OpenSlots::Wait, |cx, slots| {
        let size = cx.db.size(cx.client.db);
        let Some(slots) = slots.filter(|slots| cx.db.has_keys_outside(slots)) else {
            return Ok(Reply::Int(size as i64));
        };
        if cx.retries_exclusively() {
            return Ok(Reply::Written);
        }
        let all = cx.db.all_slots(Plan::Exclusive)?;
        Ok(Reply::Int(slots.iter().map(|slot| all.slot_len(slot)).sum::<usize>() as i64))
    })
}

pub const FLUSHDB: Command = Command::new(
    CommandSpec {
        name: "flushdb",
        summary: "Remove all keys from the current database",
        since: "1.0.0",
        complexity: "O(N) where N is the number of keys in the selected database",
        group: Group::Server,
        arity: Arity::AtLeast(1),
        flags: Flags::WRITE,
        categories: Some(Categories::KEYSPACE.union(Categories::DANGEROUS)),
        args: &[Arg::one_of(
            "async",
            &[
                Arg::pure_token("async", "ASYNC").since("4.0.0"),
                Arg::pure_token("sync", "SYNC").since("6.2.0"),
            ],
        )
        .optional()],
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        history: &[
            ("4.0.0", "Added the `ASYNC` flushing mode modifier."),
            ("6.2.0", "Added the `SYNC` flushing mode modifier."),
        ],
        plan: Plan::Exclusive,
        gateway: Some(Route::AllSlots(Merge::Any)),
        differs: "Even with SYNC, a background thread frees most of the memory, so `used_memory` \
                  falls shortly after the reply.",
        properties: Properties::REPLACES_DATABASE,
        ..CommandSpec::BASE
    },
    flushdb,
);

fn flushdb(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    read_mode(args)?;
    scope::serve(cx, OpenSlots::SourceFirst, |cx, _| {
        cx.invalidate_all();
        let keys = flush(cx, cx.client.db);
        log_flush(cx, "FLUSHDB", Some(cx.client.db), keys);
        Ok(Reply::Ok)
    })
}

pub const FLUSHALL: Command = Command::new(
    CommandSpec {
        name: "flushall",
        summary: "Remove all keys from all databases",
        since: "1.0.0",
        complexity: "O(N) where N is the total number of keys in all databases",
        group: Group::Server,
        arity: Arity::AtLeast(1),
        flags: Flags::WRITE,
        categories: Some(Categories::KEYSPACE.union(Categories::DANGEROUS)),
        args: &[Arg::one_of(
            "async",
            &[
                Arg::pure_token("async", "ASYNC").since("4.0.0"),
                Arg::pure_token("sync", "SYNC").since("6.2.0"),
            ],
        )
        .optional()],
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        history: &[
            ("4.0.0", "Added the `ASYNC` flushing mode modifier."),
            ("6.2.0", "Added the `SYNC` flushing mode modifier."),
        ],
        plan: Plan::Exclusive,
        databases: DatabaseUse::All,
        gateway: Some(Route::AllSlots(Merge::Any)),
        differs: "Even with SYNC, a background thread frees most of the memory, so `used_memory` \
                  falls shortly after the reply. It does not abort a running full sync or AOF \
                  rewrite, and may then save the empty snapshot only after its reply.",
        properties: Properties::REPLACES_DATABASE,
        ..CommandSpec::BASE
    },
    flushall,
);

fn flushall(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    read_mode(args)?;
    scope::serve_in(cx, None, OpenSlots::SourceFirst, |cx, _| {
        cx.invalidate_all();
        let keys = (0..cx.db.keyspace().databases()).map(|db| flush(cx, db as u8)).sum();
        log_flush(cx, "FLUSHALL", None, keys);
        cx.server.persistence.flushes.fetch_add(1, Ordering::Relaxed);
        save_emptiness(cx)
    })
}

/// Cancels a running BGSAVE and, with save points, saves the empty dataset. The reply waits for
/// that, unless the command comes from the primary or a script.
fn save_emptiness(cx: &mut Ctx<'_>) -> CmdResult<Reply> {
    let is_loading = cx.server.conditions.load().contains(Condition::LOADING);
    let is_saving = cx.server.persistence.saves.lock().began.is_some();
    if (cx.settings.save.is_empty() && !is_saving) || is_loading {
        return Ok(Reply::Ok);
    }
    if cx.client.flags.contains(ClientFlags::PRIMARY) || cx.within == CallContext::Script {
        let request = Request::Snapshot(SnapshotRequest::SaveFlushed);
        cx.server.control.post(ControlRequest { request, from: None });
        return Ok(Reply::Ok);
    }
    cx.post_control_request(Request::Snapshot(SnapshotRequest::SaveFlushed))
}

/// Accepts ASYNC and SYNC, which behave alike: memory is always freed in the background.
fn read_mode(args: &mut Args<'_>) -> CmdResult<()> {
    match args.token() {
        None => Ok(()),
        Some(arg) if matches!(arg.upper(), b"ASYNC" | b"SYNC") => args.finish(),
        Some(_) => Err(CmdError::Syntax),
    }
}

/// Empties a database, and returns the number of its keys.
fn flush(cx: &mut Ctx<'_>, db: u8) -> u64 {
    // Propagate even if the database is empty: replicas may still have keys.
    cx.propagate_always();
    cx.flushes_migrations();
    cx.flushes_move(db);
    cx.changing_all(db);
    let keys = cx.db.flush(db) as u64;
    cx.effects.changes += keys;
    keys
}

/// Logs the user and the address of the client that has run a flush. Replicas and the loader of the
/// AOF do not know that client, and log nothing.
fn log_flush(cx: &Ctx<'_>, command: &str, db: Option<u8>, keys: u64) {
    if cx.client.carries_dataset() {
        return;
    }
    let Some(suppressed) = cx.server.stats.flush_log.admit(cx.monotonic_now(), keys) else {
        return;
    };
    let suppressed = (suppressed > 0).then_some(suppressed);
    let user = cx.client.user.as_ref().map(|user| String::from_utf8_lossy(&user.name));
    let user = user.as_deref();
    let address = cx.client.shared.address();
    tracing::info!(command, db, keys, user, address, suppressed, "a client has flushed the keys");
}

pub const SWAPDB: Command = Command::new(
    CommandSpec {
        name: "swapdb",
        summary: "Swaps two Redis databases",
        since: "4.0.0",
        complexity: "O(N) where N is the count of clients watching or blocking on keys from \
            both databases.",
        group: Group::Server,
        arity: Arity::Exact(3),
        flags: Flags::WRITE.union(Flags::FAST),
        categories: Some(Categories::KEYSPACE.union(Categories::DANGEROUS)),
        args: &[Arg::int("index1"), Arg::int("index2")],
        plan: Plan::Exclusive,
        databases: DatabaseUse::NamedFrom(1),
        gateway: Some(Route::First),
        properties: Properties::REPLACES_DATABASE,
        ..CommandSpec::BASE
    },
    swapdb,
);

fn swapdb(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    const IN_CLUSTER: &str = "ERR SWAPDB is not allowed in cluster mode";
    let refusal = match cx.has_only_database_0() {
        true => cx.only_database_0(IN_CLUSTER),
        false => CmdError::text(IN_CLUSTER).unsupported(),
    };
    cx.refuse_if_sharded(Reason::Database, args.command(), args.request(), refusal)?;
    const BAD_FIRST: CmdError = CmdError::text("ERR invalid first DB index");
    const BAD_SECOND: CmdError = CmdError::text("ERR invalid second DB index");
    let one = args.int32().map_err(|_| BAD_FIRST)?;
    let other = args.int32().map_err(|_| BAD_SECOND)?;
    let (one, other) = (cx.database(one)?, cx.database(other)?);
    if one != other {
        cx.check_swap(one, other)?;
        cx.check_swap(other, one)?;
    }
    cx.effects.changes += 1;
    if one == other {
        return Ok(Reply::Ok);
    }
    // Watched keys and keys with blocked clients may exist in either database, before or after the
    // swap.
    [one, other].into_iter().for_each(|db| cx.changing_all(db));
    cx.invalidate_all_if_tracked();
    cx.db.swap(one, other);
    [one, other].into_iter().for_each(|db| cx.changing_all(db));
    Ok(Reply::Ok)
}

#[cfg(test)]
mod tests {
    use crate::engine::testing::Local;

    #[test]
    fn a_transaction_sees_how_many_keys_it_has_made() {
        Local::default().check(
            "
            SET a 1 => +OK
            MULTI => +OK
            MSET b 1 c 1 => +QUEUED
            DBSIZE => +QUEUED
            DEL a b => +QUEUED
            DBSIZE => +QUEUED
            EXEC => [+OK :3 :2 :1]
            ",
        );
    }
}
