use std::assert_matches;

use super::super::settings::Settings;
use super::super::status::{Migration, Named, Probed, Status};
use super::*;
use crate::tools::client::{FailureKind, Node, Silent, member};

const A: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
const B: &str = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";
const C: &str = "cccccccccccccccccccccccccccccccccccccccc";

/// A topology from each node's view: the ID and slots of every node, its own first.
fn topology(views: &[[(&str, &str); 3]]) -> Topology {
    let node = |view: &[(&str, &str); 3]| {
        let line = |(index, (id, slots)): (usize, &(&str, &str))| {
            let flags = if index == 0 { "myself,master" } else { "master" };
            format!("{id} h:{}@1 {flags} - 0 0 1 connected {slots}", id.as_bytes()[0])
        };
        let text: Vec<String> = view.iter().enumerate().map(line).collect();
        let (me, others) = member::parse(&text.join("\n"))
            .expect("lines")
            .split_first()
            .map_or_else(|| panic!("somebody"), |(me, others)| (me.clone(), others.to_vec()));
        Node { me, others }
    };
    Topology { nodes: views.iter().map(node).collect(), silent: Vec::new() }
}

fn all_see(a: &str, b: &str, c: &str) -> Topology {
    topology(&[[(A, a), (B, b), (C, c)], [(B, b), (A, a), (C, c)], [(C, c), (A, a), (B, b)]])
}

fn problems(topology: &Topology) -> Vec<String> {
    let found = examine(topology).into_iter().filter(|finding| finding.is_error);
    found.map(|finding| finding.what).collect()
}

#[test]
fn healthy_cluster_has_no_findings() {
    assert_eq!(problems(&all_see("0-5000", "5001-10000", "10001-16383")), [""; 0]);
}

#[test]
fn primary_that_has_missed_its_failover_needs_the_network_and_no_fix() {
    let mut topology = all_see("0-10000", "0-10000", "10001-16383");
    topology.nodes[1].me.config_epoch = 2;
    assert_matches!(examine(&topology)[0].remedy, Remedy::Fix(_));
    topology.nodes[0].others[0].primary = Some(topology.nodes[0].me.id);
    topology.nodes[2].others[0].connected = false;
    let found = examine(&topology);
    assert_eq!(found[0].remedy, Remedy::ReconnectOldPrimary);
    assert!(!found.iter().any(|it| it.remedy.to_string().contains("cluster fix`")));
}

#[test]
fn each_problem_is_reported() {
    let found = problems(&all_see("0-5000", "5003-10000", "10001-16383"));
    assert_eq!(found, ["no node owns the slots 5001-5002"]);

    let mut lost = all_see("0-5000", "5001-10000", "10001-16383");
    let seen = lost.nodes.pop().expect("three").me;
    lost.silent.push(Silent { seen, why: FailureKind::NoReply.because("no route") });
    assert_eq!(problems(&lost)[0], "h:99, which owns 6383 slots, does not answer: no route");
    lost.silent[0].why.kind = FailureKind::Refused;
    assert!(examine(&lost)[0].remedy.to_string().contains("password"));

    let both = all_see("0-5001", "5001-10000", "10001-16383");
    assert_eq!(problems(&both)[0], "h:97 and h:98 both own the slots 5001");

    let unfinished = [format!("0-5000 [7->-{B}]"), format!("5001-10000 [7-<-{A}]")];
    let found = problems(&all_see(&unfinished[0], &unfinished[1], "10001-16383"));
    assert_eq!(found, ["slots 7 are migrating from h:97 to h:98"]);

    let stale = format!("5001-10000 [10001-<-{A}]");
    let found = problems(&all_see("0-5000", &stale, "10001-16383"));
    assert_eq!(found, ["h:98 has slots in importing state: 10001"]);

    let (a, b, c) = ((A, "0-5000"), (B, "5001-10000"), (C, "10001-16383"));
    let late = topology(&[[a, b, c], [b, a, c], [c, (A, "0-4999"), (B, "5000-10000")]]);
    assert_eq!(problems(&late), ["h:99 sees other owners of the slots 5000"]);
}

#[test]
fn silent_replica_is_not_said_to_lack_the_keys() {
    for is_replica in [false, true] {
        let mut cluster = all_see("0-5000", "5001-16383", "");
        let primary = is_replica.then_some(cluster.nodes[1].me.id);
        (cluster.nodes[2].me.is_replica, cluster.nodes[2].me.primary) = (is_replica, primary);
        let silence = |it: Node| Silent { seen: it.me, why: FailureKind::NoReply.because("") };
        cluster.silent = cluster.nodes.drain(1..).map(silence).collect();
        assert_eq!(examine(&cluster)[0].remedy == Remedy::GiveUpKeys, !is_replica);
    }
}

#[test]
fn takeover_is_advised_only_without_a_majority_of_the_primaries() {
    const D: &str = "dddddddddddddddddddddddddddddddddddddddd";
    for (silent, remedy) in
        [(1, "`redpoll cluster failover --force`"), (2, "`redpoll cluster failover --takeover`")]
    {
        let mut cluster = all_see("0-5000", "5001-10000", "10001-16383");
        let mut replica = topology(&[[(D, ""), (A, "0-5000"), (B, "5001-10000")]]).nodes.remove(0);
        (replica.me.is_replica, replica.me.primary) = (true, Some(cluster.nodes[0].me.id));
        cluster.nodes.push(replica);
        let silence = |it: Node| Silent { seen: it.me, why: FailureKind::NoReply.because("") };
        cluster.silent = cluster.nodes.drain(..silent).map(silence).collect();
        let advice = examine(&cluster).remove(0).remedy.to_string();
        assert!(advice.contains(remedy), "{advice}");
    }
}

/// Only a primary announces its slots, so a new node cannot learn those of a silent one.
#[test]
fn gossip_is_not_said_to_spread_the_slots_of_a_silent_primary() {
    let (a, b, c) = ((A, "0-5000"), (B, "5001-10000"), (C, "10001-16383"));
    for is_silent in [false, true] {
        let mut cluster = topology(&[[a, b, c], [b, a, c], [c, (A, ""), b]]);
        let silence = |it: Node| Silent { seen: it.me, why: FailureKind::NoReply.because("") };
        cluster.silent = cluster.nodes.drain(..usize::from(is_silent)).map(silence).collect();
        let found = examine(&cluster).into_iter().find(|it| it.what.contains("other owners"));
        assert_eq!(found.expect("a finding").remedy.to_string().contains("gossip"), !is_silent);
    }
}

#[test]
fn meet_is_advised_if_most_nodes_may_have_new_addresses() {
    let advice = |answering: usize, received: u64| {
        let mut cluster = all_see("0-5000", "5001-10000", "10001-16383");
        let silence = |it: Node| Silent { seen: it.me, why: FailureKind::NoReply.because("") };
        cluster.silent = cluster.nodes.drain(answering..).map(silence).collect();
        for seen in cluster.nodes.iter_mut().flat_map(|node| &mut node.others) {
            seen.connected = false;
        }
        let status = Status {
            info: info(&format!("{PRIMARY} cluster_stats_messages_received:{received}")),
            settings: settings(&[]),
            users: named(&[]),
            functions: named(&[]),
            migrations: Ok(Vec::new()),
        };
        let statuses = [(cluster.nodes[0].me.id, status)].into_iter().collect();
        let remedy = examine_all(&cluster, &statuses).remove(0).remedy.to_string();
        ["CLUSTER MEET", "--give-up-lost"].map(|text| remedy.contains(text))
    };
    assert_eq!(advice(1, 0), [true, false]);
    assert_eq!(advice(1, 9), [true, true]);
    assert_eq!(advice(2, 9), [false, true]);
}

/// The findings for primaries `h:97` and `h:98` and the first one's replica `h:99`, without those
/// about this layout. `change` edits their statuses, which are healthy and equal.
fn findings(change: impl FnOnce(&mut [Status; 3])) -> Vec<String> {
    let mut cluster = all_see("0-5000", "5001-16383", "");
    let primary = cluster.nodes[0].me.id;
    let replica = &mut cluster.nodes[2].me;
    (replica.is_replica, replica.primary) = (true, Some(primary));
    let mut statuses = [PRIMARY, PRIMARY, REPLICA].map(|fields| Status {
        info: info(fields),
        settings: settings(&[("maxmemory", "0"), ("masterauth", "hunter2"), ("port", "1")]),
        users: named(&[("app", "#1234")]),
        functions: named(&[]),
        migrations: Ok(Vec::new()),
    });
    change(&mut statuses);
    let statuses = cluster.nodes.iter().map(|node| node.me.id).zip(statuses).collect();
    let topology = examine(&cluster);
    let is_new = |one: &Finding| {
        !topology.contains(one) && ![Kind::NoReplica, Kind::FewShards].contains(&one.kind)
    };
    let found = examine_all(&cluster, &statuses).into_iter().filter(is_new);
    let show = |one: Finding| {
        assert!(!one.blocks_moves, "{one:?}");
        format!("{}: {}", if one.is_error { "error" } else { "warning" }, one.what)
    };
    found.map(show).collect()
}

const PRIMARY: &str = "role:master master_repl_offset:50 connected_slaves:1";
const REPLICA: &str = "role:slave master_link_status:up slave_repl_offset:50";

fn info(fields: &str) -> Probed<Info> {
    Ok(Info::parse(&format!("redpoll_version:1.0 {fields}").replace(' ', "\r\n")))
}

fn settings(pairs: &[(&str, &str)]) -> Probed<Settings> {
    Ok(Settings::of(pairs.iter().copied()))
}

fn named(pairs: &[(&str, &str)]) -> Probed<Named> {
    Ok(pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect())
}

#[test]
fn each_info_field_that_shows_a_problem_gives_one_finding() {
    assert_eq!(findings(|_| {}), [""; 0]);
    let members = |other: &str| format!("shard_acks_needed:1 shard_members:{A},{other}");
    let problem = |name: &str| format!("shard_problem:{name} shard_reason:{C}");
    let released = |target: &str| format!("cluster_slots_released:{target}=1-2+7");
    let lacks = format!("shard_promise:waiting shard_lacks:{C}");
    for (node, fields, expected) in [
        (2, "slave_repl_offset:51", ""),
        (0, "total_stalls:9 stalling:0", ""),
        (0, "stalling:1", "warning: h:97 is stalling: it has frozen repeatedly"),
        (2, "stalling:1 autopilot_steps_aside:1", "warning: h:99 is stalling, and steps aside"),
        (2, "unexpected_error_replies:1", "warning: replica h:99 has failed to run 1"),
        (0, "db0:keys=2,expires=2", ""),
        (0, "db0:keys=2,expires=1", "warning: replica h:99 lacks 1 keys"),
        (2, "slave_repl_offset:49", "warning: replica h:99 lags behind h:97"),
        (
            2,
            "master_link_status:down master_link_down_since_seconds:-1",
            "error: replica h:99 has never",
        ),
        (
            2,
            "master_link_status:down master_sync_in_progress:1",
            "error: replica h:99 is in a full",
        ),
        (0, &lacks, "error: the shard of h:97 waits for votes and serves no keys: h:99"),
        (0, &members(C), ""),
        (0, &members(&"d".repeat(40)), "error: h:97 cannot take writes: too few of its members"),
        (0, "shard_promise:kept shard_acks_needed:2", "error: h:97 cannot take writes"),
        (0, "shard_promise:acknowledged", "warning: the shard of h:97 does not have the guarantee"),
        (0, "shard_promise:kept shard_problem:none", ""),
        (0, &problem("members-lost"), "error: h:97 cannot take writes: h:99"),
        (0, &problem("no-election-quorum"), "error: the shard of h:97 waits for votes"),
        (0, &problem("version-1"), "warning: the guarantee of min-replicas-to-ack is limited"),
        (2, &problem("version-1"), ""),
        (2, &problem("foreign-primary"), "error: replica h:99 refuses its primary"),
        (0, &released(C), "warning: slots 1-2,7 of h:97 are unavailable until h:99"),
        (0, &released(&"d".repeat(40)), "error: slots 1-2,7 of h:97 are unavailable"),
        (0, "cluster_slots_in_conflict:1-2+7", "error: h:97 has the keys of slots 1-2,7"),
        (0, "cluster_slots_without_target:7-7", "error: slots 7 of h:97 are MIGRATING to a shard"),
        (1, "cluster_state:fail", "error: cluster_state is fail on h:98"),
        (1, "aof_last_write_status:err", "error: h:98 refuses writes and PING"),
        (1, "rdb_last_bgsave_status:err refusal_reasons:none", "warning: h:98 cannot save"),
        (1, "maxmemory:10 used_memory:11 maxmemory_policy:noeviction", "error: h:98 refuses"),
        (1, "maxmemory:10 used_memory:9 maxmemory_policy:volatile-lru", "warning: h:98 uses 90%"),
        (1, "maxmemory:10 used_memory:11 maxmemory_policy:allkeys-lru db0:keys=1", ""),
        (0, "maxmemory:100 repl_backlog_size:49", ""),
        (0, "maxmemory:100 repl_backlog_size:50", "warning: h:97 has a repl-backlog-size of 50%"),
        (0, "maxmemory:0 repl_backlog_size:50", ""),
        (1, "refusal_reasons:busy", "error: h:98 refuses commands (BUSY)"),
        (1, "refusal_reasons:few-replicas", "error: h:98 refuses writes (NOREPLICAS)"),
        (1, "refusal_reasons:loading loading:1", "error: h:98 is loading"),
        (1, "refusal_reasons:of-a-later-release", "warning: h:98 refuses or delays"),
        (
            1,
            "redpoll_version:1.1",
            "warning: versions differ: redpoll 1.0 on h:97, h:99; redpoll 1.1",
        ),
    ] {
        let healthy = if node == 2 { REPLICA } else { PRIMARY };
        let found = findings(|nodes| nodes[node].info = info(&format!("{healthy} {fields}")));
        assert_eq!(found.len(), usize::from(!expected.is_empty()), "{fields}: {found:?}");
        assert!(found.concat().starts_with(expected), "{fields}: {found:?}");
    }
}

#[test]
fn differences_are_warnings_that_show_no_secret() {
    let found = findings(|nodes| {
        nodes[1].settings =
            settings(&[("maxmemory", "9"), ("masterauth", "other"), ("port", "2"), ("own", "1")]);
        nodes[1].users = named(&[("app", "#5678")]);
        nodes[1].functions = named(&[("lib", "digest")]);
        nodes[2].users = Err(FailureKind::Denied.because("NOPERM"));
        let migration = Migration { target: None, slots: "1-2".to_owned(), is_paused: true };
        nodes[0].migrations = Ok(vec![migration]);
    });
    let expected = [
        "a migration of slots 1-2 from h:97 is paused",
        "setting masterauth differs: value 1 on h:97, h:99; value 2 on h:98",
        "setting maxmemory differs: 0 on h:97, h:99; 9 on h:98",
        "users not checked on h:99 (h:99: NOPERM)",
        "user app differs: definition 1 on h:97; definition 2 on h:98",
        "function library lib differs: missing on h:97; definition 1 on h:98",
    ];
    assert_eq!(found, expected.map(|text| format!("warning: {text}")));
}

#[test]
fn shard_whose_nodes_differ_in_compression_is_reported() {
    let of_shards = |values: [&str; 3]| {
        let mut found = findings(|nodes| {
            for (node, value) in nodes.iter_mut().zip(values) {
                node.settings = match value {
                    "unknown" => Err(FailureKind::Denied.because("NOPERM")),
                    "absent" => settings(&[]),
                    _ => settings(&[("value-compression", value)]),
                };
            }
        });
        found.retain(|what| what.contains("the shard of"));
        found.concat()
    };
    for values in [["yes"; 3], ["no"; 3], ["yes", "no", "yes"], ["yes", "yes", "unknown"]] {
        assert_eq!(of_shards(values), "", "{values:?}");
    }
    for (values, expected) in [
        (["yes", "yes", "no"], "h:97, but not on h:99"),
        (["yes", "yes", "absent"], "h:97, but not on h:99"),
        (["no", "yes", "yes"], "h:99, but not on h:97"),
    ] {
        let expected = format!("warning: the shard of h:97 has value-compression on {expected}");
        assert!(of_shards(values).starts_with(&expected), "{values:?}");
    }
}

/// The findings about zones. Each word of `layout` is a shard, and each letter is the zone of one
/// node, with the primary first. A node with `-` has no zone.
fn zone_findings(layout: &str, acks: &str) -> Vec<String> {
    let mut nodes = Vec::new();
    let mut statuses = Statuses::new();
    for (slot, shard) in layout.split(' ').enumerate() {
        let primary = nodes.len() + 1;
        for (number, zone) in (primary..).zip(shard.chars()) {
            let role = match number == primary {
                true => format!("master - 0 0 1 connected {slot}"),
                false => format!("slave {primary:040} 0 0 1 connected"),
            };
            let line = format!("{number:040} h:{number}@1 myself,{role}");
            let me = member::parse(&line).expect("a line").remove(0);
            let settings = settings(&[
                ("availability-zone", &zone.to_string().replace('-', "")),
                ("min-replicas-to-ack", acks),
            ]);
            let users = named(&[]);
            let functions = named(&[]);
            let migrations = Ok(Vec::new());
            let status = Status { info: info(""), settings, users, functions, migrations };
            statuses.insert(me.id, status);
            nodes.push(Node { me, others: Vec::new() });
        }
    }
    let found = examine_all(&Topology { nodes, silent: Vec::new() }, &statuses);
    found.into_iter().map(|it| it.what).filter(|what| what.contains("zone")).collect()
}

#[test]
fn zone_with_a_whole_shard_or_half_of_the_primaries_is_reported() {
    for layout in ["ab bc ca", "ab ac bc ba ca", "a b c", "a a a", "aa ab c-", "ab ba"] {
        assert_eq!(zone_findings(layout, "0"), [""; 0], "{layout}");
    }
    let whole = r#"h:4 and all its replicas are in zone "b""#;
    assert_eq!(zone_findings("aab bbb cac", "0"), [whole]);
    let half = r#"zone "a" has 2 of the 4 primaries: if it is lost, no replica can be elected"#;
    assert_eq!(zone_findings("abc acb bca cab", "0"), [half]);
    assert_eq!(zone_findings("abc acb bca cab", "1"), [""; 0]);
}

#[test]
fn shards_with_replicas_are_reported_if_all_nodes_declare_the_same_zone() {
    let shards = [1, 4].map(|port| format!(r#"h:{port} and all its replicas are in zone "a""#));
    assert_eq!(zone_findings("aa a aaa", "0"), shards);
    assert_eq!(zone_findings("aa a aa-", "0"), [""; 0]);
    assert_eq!(zone_findings("-- - ---", "0"), [""; 0]);
}

/// The findings if the replica has these INFO fields and settings, and the primaries have
/// `cluster-databases 4`.
fn findings_with_databases(fields: &str, pairs: &[(&str, &str)]) -> Vec<String> {
    findings(|statuses| {
        for status in &mut statuses[..2] {
            status.info = info(PRIMARY);
            status.settings = settings(&[("cluster-databases", "4")]);
        }
        statuses[2].info = info(&format!("{REPLICA} {fields}"));
        statuses[2].settings = settings(pairs);
    })
}

#[test]
fn node_that_cannot_hold_several_databases_is_an_error() {
    const ONE: (&str, &str) = ("cluster-databases", "1");
    let is_error = |fields, settings: &[_]| {
        let found = findings_with_databases(fields, settings);
        found.iter().any(|it| it.starts_with("error: the cluster has 4") && it.contains("h:99"))
    };
    assert_eq!(findings_with_databases("", &[("cluster-databases", "4")]), [""; 0]);
    assert_eq!(
        findings_with_databases("", &[ONE]),
        ["warning: setting cluster-databases differs: 4 on h:97, h:98; 1 on h:99"]
    );
    assert!(is_error("redpoll_version: redis_version:8.8.0", &[]));
    assert!(!is_error("redpoll_version: valkey_version:9.1.0", &[ONE]));
}

#[test]
fn keys_in_a_database_that_their_primary_does_not_serve_are_an_error() {
    let with_keys_in = |database: u32, single_shard: &str| {
        let found = findings(|statuses| {
            statuses[1].info = info(&format!("{PRIMARY} db{database}:keys=1"));
            statuses[1].settings =
                settings(&[("cluster-databases", "2"), ("cluster-single-shard", single_shard)]);
        });
        let error = "error: h:98 has keys that clients cannot reach";
        found.iter().any(|it| it.starts_with(error) && it.contains(&format!(": db{database}")))
    };
    assert!(with_keys_in(2, "no"));
    assert!(!with_keys_in(1, "no") && !with_keys_in(2, "yes"));
}
