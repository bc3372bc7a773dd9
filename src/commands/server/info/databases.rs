//! INFO's Dbstats section: the memory and the counters of each database.
//!
//! The Keyspace section cannot take them, because redis_exporter reads its lines by position.

use std::fmt::Write;

use super::field::{Field, Lines, each};
use super::reading::Reading;
use super::rule::Rule;
use crate::config::kind::Choices;
use crate::keyspace::Sharing;
use crate::keyspace::evict::Standing;
use crate::keyspace::kept::KeptRules;
use crate::state::metrics::databases::DatabaseCounter;
use crate::state::metrics::shard::{Rows, padded};

/// The counters of a database. A primary hands them over by their position.
pub(super) const COUNTERS: [(&str, DatabaseCounter); 7] = [
    ("hits", |it| &it.hits),
    ("misses", |it| &it.misses),
    ("evicted_keys", |it| &it.evicted_keys),
    ("expired_keys", |it| &it.expired_keys),
    ("rejected_writes", |it| &it.rejected_writes),
    ("evicted_beside_queue", |it| &it.evicted_beside_queue),
    ("evicted_while_whole", |it| &it.evicted_while_whole),
];

pub(super) const FIELDS: &[Field] = &[each(
    "dbstat_db<n>",
    "A database that has keys, a limit, or a counter above zero. `used_memory` is the bytes of its \
     keys and values as they are stored, and `keys` their number. `hits`, `misses`, \
     `evicted_keys`, `expired_keys` and `rejected_writes`, which got OOM, are counters. `limit` is \
     its limit of `maxmemory-databases` in bytes, or 0, and `limit_used_perc` the part in use. \
     `spared` is 1 while it loses no key to other databases, and `policy` is its eviction policy. \
     `kept_bytes` is the part of its memory that holds [kept keys](memory.md#kept-keys), \
     `kept_limit` the size at which those get OOM, and `kept_used_perc` their ratio. \
     `evicted_beside_queue` counts the keys without a TTL that it has lost while it had a queue, \
     and `evicted_while_whole` all that it has lost while it was whole.",
    write,
)
.cumulative()
.with_subfields(&[
    ("limit_used_perc", Rule::Max),
    ("kept_used_perc", Rule::Max),
    ("spared", Rule::Min),
    ("policy", Rule::OnePrimary),
])];

/// The figures of one database.
pub(super) struct DatabaseFigures {
    pub db: u8,
    pub bytes: u64,
    pub keys: usize,
    pub limit: Option<u64>,
    pub kept_bytes: u64,
    /// The size at which the kept keys stop growing. `None` without `maxmemory`.
    pub kept_limit: Option<u64>,
    /// The values of [`COUNTERS`].
    pub counters: [u64; COUNTERS.len()],
}

/// The node's own counters of each database that has any.
pub(super) fn rows(reading: &Reading<'_>) -> Rows {
    let server = reading.server;
    let row = |db| COUNTERS.map(|(_, counter)| server.stats.of_database(db, counter));
    let rows = server.keyspace.database_numbers().map(|db| (db, row(db)));
    let used = rows.filter(|(_, row)| row.iter().any(|&count| count > 0));
    used.map(|(db, row)| (db.to_string(), row.to_vec())).collect()
}

/// The databases that have keys, a limit, or a counter above zero.
pub(super) fn figures(reading: &Reading<'_>) -> Vec<DatabaseFigures> {
    let keyspace = &reading.server.keyspace;
    let rows = reading.rows(|it| &it.databases, rows);
    let served = reading.server.served_databases(reading.settings);
    let rules = KeptRules::of(reading.settings);
    let figures = |db: u8| {
        let row = rows.get(itoa::Buffer::new().format(db));
        let keys = keyspace.visible_counts(db).0;
        let limit = reading.settings.limit_of(db).filter(|_| usize::from(db) < served);
        if keys == 0 && limit.is_none() && row.is_none() {
            return None;
        }
        let kept = rules.kept(keyspace, db);
        let bound = || match rules.bounds(keyspace, db) {
            bounds if kept.has_backlog() => bounds.backlog,
            bounds => bounds.full.min(limit.unwrap_or(u64::MAX)),
        };
        Some(DatabaseFigures {
            db,
            bytes: keyspace.database_bytes(db),
            keys,
            limit,
            kept_bytes: kept.size.bytes,
            kept_limit: (rules.maxmemory > 0).then(bound),
            counters: padded(row.map_or(&[], Vec::as_slice)),
        })
    };
    keyspace.database_numbers().filter_map(figures).collect()
}

fn write(lines: &mut Lines, reading: &Reading<'_>) {
    let Reading { server, settings, .. } = *reading;
    let mut evictable = Vec::new();
    if settings.maxmemory > 0 && settings.maxmemory_policy.may_evict(true) {
        let expiring = settings.maxmemory_policy.is_volatile();
        Sharing::of(settings).list_evictable(&server.keyspace, expiring, &mut evictable);
    }
    for DatabaseFigures { db, bytes, keys, limit, kept_bytes, kept_limit, counters } in
        figures(reading)
    {
        let mut line = format!("used_memory={bytes},keys={keys}");
        for ((name, _), count) in COUNTERS.iter().zip(counters) {
            write!(line, ",{name}={count}").expect("writing to a String cannot fail");
        }
        let (used, kept_used) = (percent(bytes, limit), percent(kept_bytes, kept_limit));
        let is_exposed = evictable.iter().any(|it| it.db == db && it.standing <= Standing::Exposed);
        lines.put(
            &format!("dbstat_db{db}"),
            format_args!(
                "{line},limit={},limit_used_perc={used:.2},spared={},policy={},\
                 kept_bytes={kept_bytes},kept_limit={},kept_used_perc={kept_used:.2}",
                limit.unwrap_or(0),
                u8::from(!is_exposed),
                settings.policy_of(db).keyword(),
                kept_limit.unwrap_or(0),
            ),
        );
    }
}

fn percent(bytes: u64, limit: Option<u64>) -> f64 {
    limit.map_or(0.0, |limit| 100.0 * bytes as f64 / limit.max(1) as f64)
}
