//! INFO of the whole cluster, in the form of a standalone primary's.

use std::collections::BTreeMap;

use super::merge::decode;
use crate::commands::server::info::human_bytes;
use crate::resp::Encoder;

/// The fields that would reveal the cluster, with the values that the gateway reports instead.
const FIXED: &[(&str, &str)] = &[
    ("redis_mode", "standalone"),
    ("server_mode", "standalone"),
    ("cluster_enabled", "0"),
    ("role", "master"),
];
/// The fields that are summed over the primaries, besides those that begin with `used_memory`.
const SUMMED: &[&str] = &[
    "maxmemory",
    "keyspace_hits",
    "keyspace_misses",
    "expired_keys",
    "evicted_keys",
    "compressed_values",
    "compressed_original_bytes",
    "compressed_stored_bytes",
    "compression_dictionaries",
];

/// Merges the replies of the primaries, followed by that of the gateway's own node. The last reply
/// provides the Gateway section, and everything else if no primary has answered.
pub(super) fn merge(frames: &[Vec<u8>], out: &mut Encoder) {
    let text_of = |frame: &Vec<u8>| Some(String::from_utf8_lossy(decode(frame)?.text()?).into());
    let Some((home, primaries)) = frames.split_last() else { return out.null() };
    let Some(home_text) = text_of(home) else { return out.raw(home) };
    let mut texts: Vec<String> = primaries.iter().filter_map(text_of).collect();
    if texts.is_empty() {
        texts.push(String::clone(&home_text));
    }
    // Describe a primary that is not loading: clients wait for `loading:0` before their first
    // request, although it may be for another shard.
    texts.sort_by_key(|text| field(text, "loading") == Some("1"));
    let mut merged = String::new();
    let mut is_keyspace = false;
    for line in texts[0].lines() {
        match line.split_once(':') {
            Some((name, _)) if is_keyspace || has_address(name) => {}
            Some((name, value)) => {
                let own = replacement(name, &texts, &home_text);
                merged.extend([name, ":", own.as_deref().unwrap_or(value), "\r\n"]);
            }
            None => {
                merged.extend([line, "\r\n"]);
                is_keyspace = line == "# Keyspace";
                merged.extend(is_keyspace.then(|| keyspace(&texts)));
            }
        }
    }
    out.verbatim(*b"txt", merged.as_bytes());
}

/// Whether a field has the address of a replica or a primary. Libraries that discover such nodes
/// would send them requests, and get MOVED.
fn has_address(name: &str) -> bool {
    let is_replica = name.strip_prefix("slave").is_some_and(|it| it.parse::<u32>().is_ok());
    is_replica || matches!(name, "master_host" | "master_port")
}

fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// The value of a field that is not simply the first primary's.
fn replacement(name: &str, primaries: &[String], home: &str) -> Option<String> {
    if name.starts_with("gateway_") {
        return field(home, name).map(str::to_owned);
    }
    let plain = name.trim_end_matches("_human");
    if SUMMED.contains(&plain) || (plain.starts_with("used_memory") && !plain.ends_with("_time")) {
        let add = |sum: u64, text: &String| sum.checked_add(field(text, plain)?.parse().ok()?);
        let sum = primaries.iter().try_fold(0, add)?;
        return Some(if plain == name { sum.to_string() } else { human_bytes(sum) });
    }
    FIXED.iter().find(|fixed| fixed.0 == name).map(|fixed| fixed.1.to_owned())
}

/// The lines of the Keyspace section, such as `db0:keys=2,expires=1,avg_ttl=500`.
fn keyspace(primaries: &[String]) -> String {
    let mut databases: BTreeMap<u32, Vec<Vec<(&str, u128)>>> = BTreeMap::new();
    for line in primaries.iter().flat_map(|text| text.lines()) {
        let parsed = line.strip_prefix("db").and_then(|rest| rest.split_once(':'));
        if let Some((Ok(db), counts)) = parsed.map(|(db, counts)| (db.parse(), counts)) {
            let counts = counts.split(',').filter_map(|count| count.split_once('='));
            let number = |text: &str| u128::from(text.parse::<u64>().unwrap_or(0));
            databases.entry(db).or_default().push(counts.map(|it| (it.0, number(it.1))).collect());
        }
    }
    let count = |shard: &[(&str, u128)], name: &str| {
        shard.iter().find(|count| count.0 == name).map_or(0, |count| count.1)
    };
    let mut lines = String::new();
    for (db, shards) in databases {
        let sum = |name: &str| shards.iter().map(|shard| count(shard, name)).sum::<u128>();
        let ttls = shards.iter().map(|shard| count(shard, "avg_ttl") * count(shard, "expires"));
        let average = ttls.fold(0, u128::saturating_add) / sum("expires").max(1);
        let total = |name| if name == "avg_ttl" { average } else { sum(name) };
        let counts: Vec<_> =
            shards[0].iter().map(|it| format!("{}={}", it.0, total(it.0))).collect();
        lines += &format!("db{db}:{}\r\n", counts.join(","));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_figures_of_compression_are_sums() {
        for name in ["compressed_values", "compressed_original_bytes", "compressed_stored_bytes"] {
            let primaries = [3, 4].map(|value| format!("# Memory\r\n{name}:{value}\r\n"));
            assert_eq!(replacement(name, &primaries, "").as_deref(), Some("7"));
        }
    }
}
