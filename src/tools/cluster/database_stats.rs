//! The figures of each database, from the nodes' `INFO dbstats`. No I/O.
//!
//! The console's page declares the same type in `server/http/console/assets/model.d.ts`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::show;
use crate::cluster::placement::{Cause, Placement};
use crate::tools::client::{Info, property};

/// One database of a node or a cluster. The counters are those since the nodes started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DatabaseStats {
    pub database: u8,
    /// The memory of its keys on the primaries.
    pub bytes: u64,
    pub keys: u64,
    pub hits: u64,
    pub misses: u64,
    pub evicted: u64,
    /// The writes that got OOM.
    pub refused: u64,
    /// The used share of its limit, on the primary where that is highest.
    pub limit_percent: Option<f64>,
    /// The memory of its kept keys, and their highest share of their bound on a primary.
    #[serde(default)]
    pub kept_bytes: u64,
    #[serde(default)]
    pub kept_percent: Option<f64>,
    /// The keys without a TTL that it has lost while it had a queue.
    #[serde(default)]
    pub evicted_beside_queue: u64,
    /// The keys that it has lost while it was whole.
    #[serde(default)]
    pub evicted_while_whole: u64,
    /// Whether it is whole on the home shard.
    #[serde(default)]
    pub whole: bool,
    /// The user and the command that have placed it, if any have.
    #[serde(default)]
    pub placed_by: Option<String>,
    /// Its eviction policy.
    pub policy: String,
}

impl DatabaseStats {
    /// Whether writes can get OOM at its limit. A database that may evict any key is normally full.
    pub(super) fn is_protected(&self) -> bool {
        !self.policy.starts_with("allkeys")
    }
}

/// Sums the figures of nodes, each given with whether its keys count. A replica's are copies.
pub(super) fn sum<'a>(nodes: impl IntoIterator<Item = (&'a Info, bool)>) -> Vec<DatabaseStats> {
    let mut databases: BTreeMap<u8, DatabaseStats> = BTreeMap::new();
    let mut placement = Placement::default();
    for (info, has_own_keys) in nodes {
        if info.number("placement_version") > placement.version {
            placement = info.placement();
        }
        for (field, number) in info.names("dbstat_db") {
            let Ok(database) = number.parse() else { continue };
            let stats = databases.entry(database).or_default();
            let add = |sum: &mut u64, name| *sum = sum.saturating_add(info.count(field, name));
            stats.database = database;
            add(&mut stats.hits, "hits");
            add(&mut stats.misses, "misses");
            add(&mut stats.evicted, "evicted_keys");
            add(&mut stats.refused, "rejected_writes");
            add(&mut stats.evicted_beside_queue, "evicted_beside_queue");
            add(&mut stats.evicted_while_whole, "evicted_while_whole");
            if !has_own_keys {
                continue;
            }
            add(&mut stats.bytes, "used_memory");
            add(&mut stats.keys, "keys");
            add(&mut stats.kept_bytes, "kept_bytes");
            let raise = |highest: &mut Option<f64>, used, limit| {
                let limit = info.count(field, limit);
                let used =
                    (limit > 0).then(|| 100.0 * info.count(field, used) as f64 / limit as f64);
                *highest = highest.iter().copied().chain(used).reduce(f64::max);
            };
            raise(&mut stats.limit_percent, "used_memory", "limit");
            raise(&mut stats.kept_percent, "kept_bytes", "kept_limit");
            let policy = property(info.text(field), "policy").unwrap_or_default();
            stats.policy = show::escaped(policy.as_bytes());
        }
    }
    for (database, record) in placement.databases {
        let stats = databases.entry(database).or_default();
        let Cause { user, command } = &record.cause;
        let cause = format!(
            "{} of user {}",
            command.as_str().to_uppercase().replace('|', " "),
            user.as_str()
        );
        stats.database = database;
        stats.whole = record.is_whole;
        stats.placed_by = (record.is_whole || record.declaration.is_some()).then_some(cause);
    }
    databases.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_add_only_their_counters_and_the_fullest_primary_stands_for_the_limit() {
        let node = |bytes| {
            Info::parse(&format!("dbstat_db3:used_memory={bytes},keys=2,hits=5,limit=200,policy=p"))
        };
        let [fuller, emptier, replica] = [150, 50, 190].map(node);
        let expected = DatabaseStats {
            database: 3,
            bytes: 200,
            keys: 4,
            hits: 15,
            limit_percent: Some(75.0),
            policy: "p".to_owned(),
            ..DatabaseStats::default()
        };
        assert_eq!(sum([(&fuller, true), (&emptier, true), (&replica, false)]), [expected]);
    }
}
