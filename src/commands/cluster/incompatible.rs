//! CLUSTER INCOMPATIBLE: the gateway requests that several shards refuse.

use super::enabled;
use crate::base::Millis;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::keyspace::kept::{Categories, Category, KeptRules};
use crate::resp::Encoder;
use crate::spec::{Arity, CmdResult, CommandSpec, DatabaseUse, Flags, Group};
use crate::state::metrics::incompatible::Entry;
use std::collections::BTreeSet;

pub const CLUSTER_INCOMPATIBLE: Command = Command::new(
    CommandSpec {
        name: "cluster|incompatible",
        summary: "List the gateway requests that several shards refuse",
        since: "8.8.0",
        complexity: "O(1)",
        group: Group::Cluster,
        arity: Arity::Exact(2),
        flags: Flags::ADMIN.union(Flags::NO_SCRIPT).union(Flags::STALE).union(Flags::LOADING),
        databases: DatabaseUse::All,
        tips: &["nondeterministic_output"],
        differs: "Redis lacks it. It supplies `redpoll cluster check` and the console with the \
                  node's latest 64 kinds of such requests, and needs access to all databases. \
                  `keys` is empty unless the user may read all keys.",
        ..CommandSpec::BASE
    },
    cluster_incompatible,
);

fn cluster_incompatible(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    enabled(cx)?;
    let shows_keys = cx.may_read_all(args);
    let now = cx.monotonic_now();
    let record = &cx.server.stats.incompatible;
    let since = record.reset_at().max(cx.server.identity.started);
    let entries = record.entries();
    cx.out.map(3);
    write_number(cx.out, "observed-seconds", now.since(since).as_secs());
    cx.out.bulk(b"requests");
    cx.out.array(entries.len());
    for entry in &entries {
        write_entry(cx.out, entry, now, shows_keys);
    }
    // A restart erases the record, but not the keys of a queue library.
    let (keyspace, rules) = (&cx.server.keyspace, KeptRules::of(cx.settings));
    let names = Categories::JOBS.with(Category::Named);
    let has_queue = |db: &u8| rules.kept(keyspace, *db).sizes.sum(names).keys > 0;
    let queues = keyspace.allocated_numbers().filter(has_queue);
    let databases: BTreeSet<u8> = record.needing_whole().iter().chain(queues).collect();
    cx.out.bulk(b"need-whole");
    cx.out.array(databases.len());
    databases.into_iter().for_each(|db| cx.out.int(db.into()));
    Ok(Reply::Written)
}

fn write_entry(out: &mut Encoder, entry: &Entry, now: Millis, shows_keys: bool) {
    let conflict = &entry.conflict;
    out.map(11);
    write_number(out, "count", entry.count);
    write_number(out, "seconds-ago", now.since(entry.latest).as_secs());
    write_number(out, "refused", entry.is_refused.into());
    write_text(out, "user", &entry.user);
    write_number(out, "db", entry.db.into());
    write_text(out, "command", conflict.command.as_bytes());
    write_text(out, "script", &conflict.script);
    write_text(out, "call", conflict.call.unwrap_or_default().as_bytes());
    write_text(out, "reason", conflict.reason.name().as_bytes());
    let keys: Vec<&[u8]> = conflict.keys.examples().filter(|_| shows_keys).collect();
    out.bulk(b"keys");
    out.array(keys.len());
    keys.into_iter().for_each(|key| out.bulk(key));
    write_number(out, "served-whole", conflict.is_served_whole.into());
}

fn write_number(out: &mut Encoder, name: &str, number: u64) {
    out.bulk(name.as_bytes());
    out.int(i64::try_from(number).unwrap_or(i64::MAX));
}

fn write_text(out: &mut Encoder, name: &str, text: &[u8]) {
    out.bulk(name.as_bytes());
    out.bulk(text);
}
