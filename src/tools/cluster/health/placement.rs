//! Whole databases that have outgrown the home shard. Their texts are printable.

use super::drift::Subject;
use super::{Finding, Kind};
use crate::tools::client::Info;
use crate::tools::cluster::database_stats::{self, DatabaseStats};
use crate::tools::cluster::show::bytes;

/// A home shard with fewer commands per second is not busy, however idle the others are.
const BUSY_OPS_MIN: u64 = 1000;
/// Without `maxmemory`, smaller whole databases do not make a home shard full.
const FULL_BYTES_MIN: u64 = 64 << 20;

const REMEDY: &str = "give each cache its own database number, and run `redpoll cluster place \
    NODE DB spread` for that. Or give the nodes more memory or cores";

pub(super) fn examine(nodes: &[Subject<'_>]) -> Vec<Finding> {
    let owners = nodes.iter().filter(|(member, _)| !member.slots.is_empty());
    let owners: Vec<&Info> = owners.filter_map(|(_, status)| status.info()).collect();
    of_primaries(&owners)
}

fn of_primaries(primaries: &[&Info]) -> Vec<Finding> {
    let (home, others): (Vec<&Info>, _) =
        primaries.iter().partition(|it| it.number("placement_home") == 1);
    let Some(home) = home.first().filter(|_| !others.is_empty()) else { return Vec::new() };
    let mut whole = database_stats::sum([(*home, true)]);
    whole.retain(|it| it.whole);
    if whole.is_empty() {
        return Vec::new();
    }
    let mean = |field| {
        others.iter().map(|it| it.number(field)).fold(0, u64::saturating_add) / others.len() as u64
    };
    let mut problems =
        Vec::from_iter(whole.iter().filter(|it| it.evicted_while_whole > 0).map(|it| {
            format!(
                "{} has evicted {} keys, and has only one shard's memory",
                describe(it),
                it.evicted_while_whole
            )
        }));
    let (rate, usual) = (home.number("placement_command_rate"), mean("placement_command_rate"));
    if rate >= BUSY_OPS_MIN && rate / 2 > usual {
        problems.push(format!(
            "the home shard runs {rate} commands per second, and the others {usual} on average"
        ));
    }
    let (size, maxmemory) = (whole.iter().map(|it| it.bytes).sum(), home.number("maxmemory"));
    let least = if maxmemory == 0 { FULL_BYTES_MIN } else { maxmemory / 10 };
    // All shards of a cache are full, so there the share of the memory counts.
    let is_crowded = maxmemory > 0 && size > maxmemory / 2;
    if is_crowded || size > least.max(mean("used_memory_dataset")) {
        problems.push(format!(
            "the home shard is much fuller than the others: its whole databases take {}",
            bytes(size)
        ));
    }
    problems.into_iter().map(|what| Kind::Placement.warning(what, REMEDY)).collect()
}

/// A note for each database that is whole or declared.
pub(in crate::tools::cluster) fn notes<'a>(
    infos: impl Iterator<Item = (&'a Info, bool)>,
) -> Vec<String> {
    let placed = database_stats::sum(infos).into_iter();
    let note = |it: DatabaseStats| {
        let placement = if it.whole { "whole" } else { "spread" };
        let (database, size) = (it.database, bytes(it.bytes));
        Some(format!("database {database} ({size}) is {placement}, because of {}", it.placed_by?))
    };
    placed.filter_map(note).collect()
}

fn describe(stats: &DatabaseStats) -> String {
    let cause = stats.placed_by.as_deref().unwrap_or_default();
    format!("database {}, which is whole because of {cause},", stats.database)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(whole: &str, home: &str, other: &str) -> Vec<String> {
        let home = Info::parse(&format!(
            "placement_version:2\nplacement_home:1\nmaxmemory:1000\n{home}\n\
             placement_db1:placement=whole,user=app,command=evalsha,moves=1\ndbstat_db1:{whole}"
        ));
        let found = of_primaries(&[&home, &Info::parse(other)]);
        found.into_iter().map(|it| it.what).collect()
    }

    #[test]
    fn eviction_names_the_request_that_has_gathered() {
        assert_eq!(findings("evicted_while_whole=0", "", ""), [""; 0]);
        assert!(findings("evicted_while_whole=1", "", "")[0].contains("EVALSHA of user app"));
    }

    #[test]
    fn home_is_busy_above_twice_the_others_and_a_least_rate() {
        for (home, other, count) in [(999, 0, 0), (1000, 0, 1), (2000, 1000, 0), (2002, 1000, 1)] {
            let rate = |rate| format!("placement_command_rate:{rate}");
            assert_eq!(findings("", &rate(home), &rate(other)).len(), count, "{home} {other}");
        }
    }

    #[test]
    fn home_is_full_above_the_others_data_or_half_its_memory() {
        for (whole, other, count) in
            [(100, 0, 0), (101, 0, 1), (300, 300, 0), (301, 300, 1), (500, 900, 0), (501, 900, 1)]
        {
            let other = format!("used_memory_dataset:{other}");
            assert_eq!(
                findings(&format!("used_memory={whole}"), "", &other).len(),
                count,
                "{whole}"
            );
        }
    }
}
