//! Ownership transfers between two shards with the durability guarantee.

use std::process::Command;

use support::formation::{meet, replicate};
use support::{Kind, TestServer, Value, eventually, expect_ok};

use crate::durability::cluster::{Cluster, ask, info, member_directives};

/// The hash tag of slot 0.
const TAG: &str = "{06S}";

fn cluster_info(node: &TestServer) -> String {
    node.client().run("CLUSTER INFO").text()
}

/// A cluster with a key in slot 0, and a new shard of three that has no slots.
fn two_shards() -> (Cluster, Vec<TestServer>) {
    add_shard(Cluster::start(&[]), &[])
}

/// As [`two_shards`], for this cluster and with more directives for the new shard.
pub fn add_shard(cluster: Cluster, more: &[&str]) -> (Cluster, Vec<TestServer>) {
    let directives = member_directives(more);
    let directives: Vec<&str> = directives.iter().map(String::as_str).collect();
    let new: Vec<TestServer> = (0..3).map(|_| TestServer::start(&directives)).collect();
    for node in &new {
        // A handshake may time out on a loaded machine.
        eventually("the cluster knows the new node", || {
            meet(node, &cluster.shard[0]);
            cluster.shard[0].client().run("CLUSTER NODES").text().contains(&node.id())
        });
    }
    new[1..].iter().for_each(|replica| replicate(replica, &new[0]));
    cluster.wait_until_guaranteed();
    eventually("the new shard has three members", || {
        info(&new[0], "shard_promise") == "kept"
            && info(&new[0], "shard_members").split(',').count() == 3
            && new.iter().all(|node| info(node, "shard_whole") == "1")
    });
    eventually("all nodes know each other", || {
        let knows_all = |node| {
            let text = cluster_info(node);
            text.contains("cluster_known_nodes:8") && text.contains("cluster_state:ok")
        };
        cluster.nodes().chain(&new).all(knows_all)
    });
    ask(&cluster, &["SET", TAG, "1"]);
    (cluster, new)
}

fn migrate(source: &TestServer, target: &TestServer) {
    expect_ok(source, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 9 NODE {}", target.id()));
}

/// Increments the key on whichever of the nodes serves it, and returns that node and the value.
fn increment(nodes: &[TestServer]) -> (usize, i64) {
    let mut found = None;
    eventually("a node serves the slot", || {
        let reply = |node: &TestServer| node.client().call(&["INCR", TAG]);
        let mut replies = nodes.iter().map(reply).enumerate();
        found = replies.find(|(_, reply)| !reply.is_error()).map(|(at, reply)| (at, reply.int()));
        found.is_some()
    });
    found.expect("just seen")
}

fn has_no_keys(node: &TestServer) -> bool {
    node.client().run("CLUSTER COUNTKEYSINSLOT 0") == Value::Int(0)
}

#[test]
#[ignore = "slow"]
fn slots_survive_failovers_in_a_new_shard_and_on_the_way_back() {
    let (mut cluster, mut new) = two_shards();
    let at = cluster.primary().expect("a primary");
    migrate(&cluster.shard[at], &new[0]);
    eventually("the source has deleted the keys", || has_no_keys(&cluster.shard[at]));
    new.remove(0).kill();
    let (target, value) = increment(&new);
    assert_eq!(value, 2);
    cluster.shard.remove(at).kill();

    // Move the slot back, which drains the new shard; then return it there key by key.
    ask(&cluster, &["SET", "other", "1"]);
    let source = &cluster.shard[cluster.primary().expect("a primary")];
    let target = &new[target];
    eventually("the primaries know each other's slots", || {
        let is_ok = |node| cluster_info(node).contains("cluster_state:ok");
        let moved = source.client().call(&["GET", TAG]).to_string();
        is_ok(source) && is_ok(target) && moved.contains(&format!(":{}", target.port()))
    });
    migrate(target, source);
    assert_eq!(increment(std::slice::from_ref(source)).1, 3);
    eventually("the drained shard has deleted the keys", || has_no_keys(target));
    let report = source.client().run("CLUSTER GETSLOTMIGRATIONS").to_string();
    assert!(report.contains("outside_guarantee"), "{report}");

    let (from, to) = (source.id(), target.id());
    expect_ok(target, &format!("CLUSTER SETSLOT 0 IMPORTING {from}"));
    expect_ok(source, &format!("CLUSTER SETSLOT 0 MIGRATING {to}"));
    let node = format!("CLUSTER SETSLOT 0 NODE {to}");
    assert!(target.client().run(&node).to_string().contains("still holds keys"));
    expect_ok(source, &format!("MIGRATE 127.0.0.1 {} {TAG} 0 10000", target.port()));
    expect_ok(target, &node);
    expect_ok(source, &node);
    assert_eq!(increment(std::slice::from_ref(target)).1, 4);
}

#[test]
fn stock_tool_reshards_between_shards_with_the_guarantee() {
    let (cluster, new) = two_shards();
    let source = &cluster.shard[cluster.primary().expect("a primary")];
    let address = source.address().to_string();
    let from = source.id();
    let to = new[0].id();
    let output = Command::new(Kind::Redis.program("cli"))
        .args(["--cluster", "reshard", &address, "--cluster-from", &from, "--cluster-to", &to])
        .args(["--cluster-slots", "20", "--cluster-yes"])
        .output()
        .expect("redis-cli runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    assert_eq!(increment(&new), (0, 2));
    assert!(has_no_keys(source) && !cluster_info(source).contains("cluster_slots_released"));
}

#[test]
fn stock_tool_adds_a_primary_that_has_the_setting() {
    let cluster = Cluster::start(&[]);
    cluster.wait_until_guaranteed();
    let library = "#!lua name=one\nredis.register_function('one', function() return 1 end)";
    let primary = &cluster.shard[cluster.primary().expect("a primary")];
    assert_eq!(primary.client().call(&["FUNCTION", "LOAD", library]).text(), "one");
    let mut added = Vec::new();
    for fsync in ["everysec", "always"] {
        let more = ["--appendonly", "yes", "--appendfsync", fsync];
        let directives =
            member_directives(&[&more[..], &["--min-replicas-ack-timeout", "50"]].concat());
        let new = TestServer::start(&directives.iter().map(String::as_str).collect::<Vec<_>>());
        let addresses = [&new, primary].map(|node| node.address().to_string());
        eventually("the tool adds the node", || {
            let mut tool = Command::new(Kind::Redis.program("cli"));
            let output = tool.args(["--cluster", "add-node"]).args(&addresses).output();
            output.expect("redis-cli runs").status.success()
        });
        assert!(new.client().run("FUNCTION LIST").to_string().contains("one"));
        eventually("the node has joined", || !cluster_info(&new).contains("known_nodes:1\r"));
        eventually("writes wait for a replica again", || {
            new.client().run("FUNCTION FLUSH").to_string().contains("NOACK")
        });
        added.push(new);
    }
}

#[test]
#[ignore = "slow"]
fn migration_to_a_shard_that_cannot_acknowledge_writes_fails() {
    let timeout = ["--cluster-slot-migration-write-pause-timeout", "2000"];
    let (cluster, mut new) = add_shard(Cluster::start(&[]), &timeout);
    let source = &cluster.shard[cluster.primary().expect("a primary")];
    new.drain(1..).for_each(|mut replica| replica.kill());
    migrate(source, &new[0]);
    let report = |node: &TestServer| node.client().run("CLUSTER GETSLOTMIGRATIONS").to_string();
    eventually("both ends give up", || {
        report(&new[0]).contains("cannot acknowledge writes") && report(source).contains("failed")
    });
    assert_eq!(increment(std::slice::from_ref(source)).1, 2);
    eventually("the target has deleted the keys", || has_no_keys(&new[0]));
}

fn wait_for_migration_state(source: &TestServer, state: &str) {
    eventually(state, || {
        let job = source.client().run("CLUSTER GETSLOTMIGRATIONS").items().remove(0);
        job.field("state").is_some_and(|it| it.text() == state)
    });
}

/// Migrates the key `b` to the second node, up to that node's wait for its replicas.
fn migrate_until_the_target_waits(nodes: &[TestServer]) {
    let migrate = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE {}", nodes[1].id());
    nodes[0].client().check(&format!("SET b 1 => +OK\n{migrate} => +OK"));
    wait_for_migration_state(&nodes[0], "replicating");
    eventually("the target waits", || {
        nodes[1].client().run("CLIENT LIST").text().contains(" flags=b ")
    });
}

#[test]
fn migration_stops_waiting_for_a_replica_that_the_target_has_lost() {
    let nodes = support::TestCluster::start(2).nodes;
    support::expect_ok(&nodes[1], "CONFIG SET repl-diskless-sync-delay 0 repl-timeout 3600");
    let mut replica = TestServer::start(&["--cluster-enabled", "yes"]);
    support::formation::add_replica(&replica, &nodes[1]);
    nodes[1].client().check("SET a 1 => +OK\nWAIT 1 0 => (integer) 1");
    replica.pause();
    migrate_until_the_target_waits(&nodes);
    replica.kill();
    wait_for_migration_state(&nodes[0], "success");
    nodes[1].client().check(r#"GET b => "1""#);
}

#[test]
fn migration_stops_waiting_when_the_target_turns_the_guarantee_off() {
    let nodes = support::TestCluster::start(2).nodes;
    let patient = "cluster-slot-migration-write-pause-timeout 600000";
    support::expect_ok(&nodes[1], &format!("CONFIG SET min-replicas-to-ack 1 {patient}"));
    migrate_until_the_target_waits(&nodes);
    support::expect_ok(&nodes[1], "CONFIG SET min-replicas-to-ack 0");
    wait_for_migration_state(&nodes[0], "failed");
    nodes[0].client().check(r#"GET b => "1""#);
}
