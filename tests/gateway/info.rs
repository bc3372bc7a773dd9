//! INFO on the gateway, which combines the fields of the primaries.

use support::gateway::{self, client};
use support::{Client, eventually, formation, set_node_timeout, shards};

fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// All sections, as soon as this number of shards answers in time.
#[track_caller]
fn info_of_shards(client: &mut Client, count: &str) -> String {
    let mut info = String::new();
    eventually("the shards answer", || {
        info = client.run("INFO everything").text();
        assert_eq!(field(&info, "gateway_shards"), Some("3"));
        field(&info, "gateway_shards_answered") == Some(count)
    });
    info
}

#[track_caller]
fn calls(info: &str, command: &str) -> u64 {
    let line = field(info, &format!("cmdstat_{command}")).unwrap_or("calls=0");
    line.split(['=', ',']).nth(1).and_then(|it| it.parse().ok()).expect("a number")
}

#[test]
fn every_gateway_reports_the_commands_and_errors_of_all_shards() {
    let mut nodes = gateway::primaries(&[]).nodes;
    let plain = ["--min-replicas-to-ack", "0", "--cluster-shard-failover", "no"];
    nodes.push(gateway::node(&shards::directives(&plain)));
    formation::add_replica(&nodes[3], &nodes[2]);
    formation::wait_for_full_sync(&nodes[3], &nodes[2]);
    for node in &nodes {
        for key in ["a", "b", "c"] {
            client(node).check(&format!("SET {key} v => +OK\nGET {key} => v"));
        }
        client(node).check("LPOP a => -WRONGTYPE");
    }
    for node in &nodes {
        let info = info_of_shards(&mut client(node), "3");
        assert_eq!(["set", "get", "lpop"].map(|command| calls(&info, command)), [12, 12, 4]);
        assert_eq!(field(&info, "keyspace_hits"), Some("12"));
        assert_eq!(field(&info, "errorstat_WRONGTYPE"), Some("count=4"));
    }
}

#[test]
fn forwarded_request_counts_once() {
    let nodes = gateway::primaries(&["--worker-threads", "1"]).nodes;
    let mut client = client(&nodes[0]);
    client.check("GET a => null");
    let mut owner = nodes[2].client();
    owner.check("CONFIG RESETSTAT => +OK");
    // The gateway copies the new name to its link before it forwards the request.
    client.check("CLIENT SETNAME new => +OK\nGET a => null");
    let info = owner.run("INFO stats").text();
    assert_eq!(field(&info, "total_commands_processed"), Some("2"), "CONFIG RESETSTAT and GET");
    assert!(!info_of_shards(&mut client, "3").contains("peer|"));
    let mut histograms = String::new();
    eventually("the shards answer", || {
        histograms = client.run("LATENCY HISTOGRAM").to_string();
        histograms.contains("calls")
    });
    assert!(!histograms.contains("peer|"), "{histograms}");
}

#[test]
fn counters_are_left_out_while_a_primary_hangs() {
    let nodes = gateway::primaries(&[]).nodes;
    set_node_timeout(3_600_000, &nodes);
    let mut client = client(&nodes[1]);
    client.check("MGET a b c => null");
    nodes[0].pause();
    let partial = info_of_shards(&mut client, "2");
    nodes[0].resume();
    let complete = info_of_shards(&mut client, "3");
    for name in ["keyspace_misses", "total_commands_processed", "used_cpu_user", "cmdstat_mget"] {
        assert!(field(&partial, name).is_none() && field(&complete, name).is_some(), "{name}");
    }
    assert!(field(&partial, "used_memory").is_some());
}

#[test]
fn sections_about_one_node_ask_no_other_shard() {
    let nodes = gateway::primaries(&[]).nodes;
    let mut client = client(&nodes[1]);
    client.check(
        "INFO server => redis_mode:standalone
        INFO replication => role:master
        INFO cluster => cluster_enabled:0
        INFO gateway => gateway_links_out:0",
    );
}
