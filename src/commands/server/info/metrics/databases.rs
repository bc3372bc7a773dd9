//! The metrics of each database.

use super::exposition::{Exposition, Kind};
use crate::base::Millis;
use crate::cluster::placement::Cause;
use crate::commands::server::info::databases::{COUNTERS, figures};
use crate::commands::server::info::placement;
use crate::commands::server::info::reading::Reading;
use crate::config::kind::Choices;
use crate::state::Server;

/// The name and the description of the metric for each of [`COUNTERS`].
const COUNTER_METRICS: [(&str, &str); COUNTERS.len()] = [
    ("db_keyspace_hits_total", "Reads that found their key in a database."),
    ("db_keyspace_misses_total", "Reads of a missing key in a database."),
    ("db_evicted_keys_total", "Keys evicted from a database."),
    ("db_expired_keys_total", "Keys of a database that were deleted because they expired."),
    ("db_rejected_writes_total", "Commands in a database that got OOM."),
    ("db_evicted_beside_queue_total", "Keys without a TTL evicted from a database with a queue."),
    ("db_evicted_while_whole_total", "Keys evicted from a database while it was whole."),
];

pub(super) fn write(out: &mut Exposition, reading: &Reading<'_>) {
    write_keys(out, reading.server, reading.now);
    let all: Vec<_> = figures(reading).into_iter().map(|it| (format!("db{}", it.db), it)).collect();
    let help = "Bytes of a database's keys and values, as they are stored.";
    let mut family = out.family("db_memory_used_bytes", Kind::Gauge, help);
    all.iter().for_each(|(db, it)| family.sample(&[("db", db)], it.bytes));
    let help = "A database's limit of maxmemory-databases, with its eviction policy.";
    let mut family = out.family("db_memory_limit_bytes", Kind::Gauge, help);
    for (db, it) in &all {
        if let Some(limit) = it.limit {
            let policy = reading.settings.policy_of(it.db).keyword();
            family.sample(&[("db", db), ("policy", policy)], limit);
        }
    }
    let help = "Bytes of a database's keys that are never evicted, such as jobs.";
    let mut family = out.family("db_kept_bytes", Kind::Gauge, help);
    all.iter().for_each(|(db, it)| family.sample(&[("db", db)], it.kept_bytes));
    let help = "The size at which a database's kept keys get OOM.";
    let mut family = out.family("db_kept_limit_bytes", Kind::Gauge, help);
    for (db, it) in &all {
        it.kept_limit.into_iter().for_each(|limit| family.sample(&[("db", db)], limit));
    }
    let help = "1 if a database is whole, with the user and the command that have placed it.";
    let mut family = out.family("db_whole", Kind::Gauge, help);
    let mut records = placement::records(reading);
    for db in all.iter().map(|(_, it)| it.db).chain([0]).filter(|_| reading.view.is_some()) {
        records.entry(db).or_default();
    }
    for (db, record) in records {
        let (db, Cause { user, command }) = (format!("db{db}"), &record.cause);
        let labels = [
            ("db", db.as_str()),
            ("declared", record.declared()),
            ("user", user.as_str()),
            ("command", command.as_str()),
        ];
        family.sample(&labels, record.is_whole);
    }
    for (index, (name, help)) in COUNTER_METRICS.into_iter().enumerate() {
        let mut family = out.family(name, Kind::Counter, help);
        all.iter().for_each(|(db, it)| family.sample(&[("db", db)], it.counters[index]));
    }
}

fn write_keys(out: &mut Exposition, server: &Server, now: Millis) {
    let keyspace = &server.keyspace;
    let counts = |db| if keyspace.is_allocated(db) { keyspace.visible_counts(db) } else { (0, 0) };
    let served = server.served_databases(&server.settings.load());
    let is_listed = |db: &u8| usize::from(*db) < served || counts(*db).0 > 0;
    let all: Vec<(String, (usize, usize))> = keyspace
        .database_numbers()
        .filter(is_listed)
        .map(|db| (format!("db{db}"), counts(db)))
        .collect();
    let mut family = out.family("db_keys", Kind::Gauge, "Keys in a database.");
    all.iter().for_each(|(db, (keys, _))| family.sample(&[("db", db)], *keys));
    let mut family = out.family("db_keys_expiring", Kind::Gauge, "Keys with a TTL in a database.");
    all.iter().for_each(|(db, (_, expiring))| family.sample(&[("db", db)], *expiring));
    let help = "The estimated mean TTL of the keys that have one.";
    let mut family = out.family("db_avg_ttl_seconds", Kind::Gauge, help);
    for db in keyspace.database_numbers().filter(|db| counts(*db).0 > 0) {
        let name = format!("db{db}");
        family.sample(&[("db", name.as_str())], keyspace.mean_ttl(db, now).0 as f64 / 1e3);
    }
}
