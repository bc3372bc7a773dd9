use std::collections::BTreeSet;

use super::super::{Scope, scope};
use super::*;
use crate::engine::testing::Local;

/// Combines one section. In the arguments and the result, spaces separate the lines.
fn combined(title: &str, primaries: &[&str], asked: usize, home: &str) -> String {
    let text = |lines: &str| format!("# {title}\r\n{}\r\n", lines.replace(' ', "\r\n"));
    let primaries: Vec<_> = primaries.iter().map(|lines| text(lines)).collect();
    let reply = String::from_utf8(combine(&primaries, asked, &[], &text(home))).unwrap();
    reply.lines().skip(1).collect::<Vec<_>>().join(" ")
}

#[test]
fn reply_of_a_single_primary_keeps_every_line() {
    let mut local = Local::default();
    local.check("SET a b => +OK");
    local.run(&["INCR", "a"]);
    let reply = local.run(&["INFO", "everything"]);
    let own = String::from_utf8_lossy(reply.text().unwrap()).into_owned();
    let figures = "active_clients=1,application_clients=1,plain_clients=1";
    let answer = format!("{own}# {}\r\nnode:{figures}\r\n", nodes::TITLE);
    let all = String::from_utf8(combine(&[answer], 1, &[], &own)).unwrap();
    let [own, all] = [&own, &all].map(|text| text.lines().collect::<BTreeSet<_>>());
    let different: Vec<_> = own.symmetric_difference(&all).copied().collect();
    assert_eq!(different, ["gateway_shards:1", "gateway_shards_answered:1"]);
}

#[test]
fn fields_combine_by_their_rules() {
    let cases = [
        ("CPU", "used_cpu_sys", ["0.900001", "1.100002"], "2.000003"),
        ("CPU", "used_cpu_sys_main_thread", ["9.000000", "10.000000"], "10.000000"),
        ("Memory", "compressed_values", ["3", "4"], "7"),
        ("Memory", "maxmemory", ["1024", "512"], "1536 maxmemory_human:1.50K"),
        ("Memory", "maxmemory_policy", ["a", "b"], "a"),
        ("Persistence", "loading", ["1", "0"], "0"),
        ("Persistence", "rdb_last_save_time", ["20", "10"], "10"),
        ("Persistence", "rdb_last_bgsave_time_sec", ["-1", "-1"], "-1"),
        ("Persistence", "aof_last_write_status", ["ok", "err"], "err"),
        ("Latencystats", "latency_percentiles_usec_get", ["p50=1.003", "p50=2.007"], "p50=2.007"),
        (
            "Commandstats",
            "cmdstat_get",
            ["calls=1,usec=9,usec_per_call=9.00", "calls=2,usec=2,usec_per_call=1.00"],
            "calls=3,usec=11,usec_per_call=3.67",
        ),
        (
            "Keyspace",
            "db0",
            ["keys=9,expires=1,avg_ttl=500", "keys=3,expires=3,avg_ttl=100"],
            "keys=12,expires=4,avg_ttl=200",
        ),
    ];
    for (title, name, values, expected) in cases {
        let [first, second] = values.map(|value| format!("{name}:{value}"));
        assert_eq!(combined(title, &[&first, &second], 2, ""), format!("{name}:{expected}"));
    }
}

#[test]
fn hit_ratio_is_weighted_by_the_reads_of_the_shards_that_know_it() {
    let primaries = [
        "keyspace_hits:5 hit_ratio:unknown",
        "keyspace_hits:30 hit_ratio:1.0000",
        "keyspace_misses:10 hit_ratio:0.0000",
    ];
    assert!(combined("Stats", &primaries, 3, "").contains(" hit_ratio:0.7500 "));
}

#[test]
fn estimate_is_unknown_unless_it_covers_the_shards_of_the_hit_ratio() {
    let estimate = |other: &str| {
        let known = "keyspace_hits:10 hit_ratio:0.9000 hit_ratio_at_2x_memory:0.9000";
        let reply = combined("Stats", &[known, other], 2, "");
        reply
            .split(' ')
            .find_map(|it| it.strip_prefix("hit_ratio_at_2x_memory:"))
            .unwrap()
            .to_owned()
    };
    let others = [
        "keyspace_hits:10 hit_ratio:0.1000 hit_ratio_at_2x_memory:unknown",
        "keyspace_hits:10 hit_ratio:0.1000 hit_ratio_at_2x_memory:0.3000",
        "keyspace_hits:0 hit_ratio:unknown hit_ratio_at_2x_memory:unknown",
    ];
    assert_eq!(others.map(estimate), ["unknown", "0.6000", "0.9000"]);
}

#[test]
fn family_has_the_lines_of_every_primary() {
    let primaries = ["db10:keys=1", "db2:keys=2 db10:keys=3"];
    assert_eq!(combined("Keyspace", &primaries, 3, ""), "db2:keys=2 db10:keys=4");
}

#[test]
fn incomplete_counters_are_left_out() {
    let lines = "keyspace_hits:1 pubsubshard_channels:1";
    assert_eq!(
        combined("Stats", &[lines, lines], 3, lines),
        "instantaneous_ops_per_sec:0 pubsubshard_channels:2 gateway_shards:3 \
         gateway_shards_answered:2"
    );
    assert!(!combined("Stats", &[], 1, lines).contains("keyspace_hits"));
    assert_eq!(combined("CPU", &["used_cpu_sys:1.0"], 2, ""), "");
    assert_eq!(combined("Errorstats", &["errorstat_ERR:count=1"], 2, ""), "");
    let own = "gateway_retries:7";
    assert_eq!(combined("Gateway", &["gateway_retries:1"], 2, own), own);
}

#[test]
fn counters_that_only_some_releases_have_are_left_out() {
    let primaries = ["used_cpu_sys:1 used_cpu_user:1 future:1", "used_cpu_sys:1"];
    assert_eq!(combined("CPU", &primaries, 2, ""), "used_cpu_sys:2");
}

#[test]
fn replication_section_has_no_field_of_a_replica_and_names_no_node() {
    let replica = "role:slave master_host:h master_link_status:down connected_slaves:0";
    assert_eq!(combined("Replication", &[], 1, replica), "role:master");
    assert_eq!(combined("Replication", &[replica], 1, ""), "role:master");
    let primary = "role:master connected_slaves:1 slave0:ip=h,port=2";
    assert_eq!(combined("Replication", &[primary], 1, replica), "role:master connected_slaves:1");
}

#[test]
fn extreme_and_malformed_numbers_cause_no_panic() {
    let huge = "170141183460469231731687303715884.105727";
    for value in [huge, &format!("-{huge}"), "", ".", "%", "1.2345678", "é.é", "NaN", "1.-2"] {
        let line = format!("cmdstat_a:calls={},usec={value},usec_per_call={value},=,", u64::MAX);
        assert!(combined("Commandstats", &[&line, &line], 2, "").starts_with("cmdstat_a:calls="));
    }
}

#[test]
fn rules_use_only_the_fields_and_nodes_of_their_section() {
    for section in SECTIONS {
        let has = |name: &&str| section.fields.iter().any(|field| field.name == *name);
        for field in section.fields {
            let is_valid = match Rule::of(section, field) {
                Rule::Home | Rule::Fixed(_) | Rule::Omitted => true,
                Rule::OnePrimary => section.scope != Scope::Home,
                _ if section.scope != Scope::AllPrimaries => false,
                Rule::Mean(weights) => weights.iter().all(has),
                Rule::Estimate { compared, weights } => has(&compared) && weights.iter().all(has),
                Rule::Human(bytes) => has(&bytes),
                Rule::Sum => !["_ratio", "_perc", "_max"].iter().any(|it| field.name.ends_with(it)),
                _ => true,
            };
            assert!(is_valid, "{} needs another rule", field.name);
        }
    }
}

#[test]
fn request_has_the_widest_scope_of_its_sections() {
    let of = |line: &str| scope(line.split_whitespace().map(str::as_bytes));
    assert_eq!(["gateway cluster", "unknown"].map(of), [Scope::Home; 2]);
    assert_eq!(["SERVER", "gateway replication"].map(of), [Scope::OnePrimary; 2]);
    assert_eq!(["", "default", "all", "server cpu"].map(of), [Scope::AllPrimaries; 4]);
}
