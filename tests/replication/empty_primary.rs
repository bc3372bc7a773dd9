//! Cluster primaries that restart without their data. A replica that has the data must be promoted.

use support::Kind::{Redis, Redpoll};
use support::formation::{add_replica, wait_until_replicas_known};
use support::{Kind, TestCluster, TestServer, eventually, expect_ok, nodes_seen_by};

use crate::replication::nodes::{info, wait_until_in_sync};

/// A key of the first half of the slots.
const KEY: &str = "b";
/// Timeouts long enough that none expires, however slow the machine is.
const LONG_TIMEOUTS: [&str; 6] = [
    "--cluster-enabled",
    "yes",
    "--cluster-node-timeout",
    "300000",
    "--cluster-empty-primary-wait",
    "300000",
];

/// Two primaries of which the first, redpoll, has a replica and the key.
fn cluster(other: Kind, replica: Kind) -> (TestCluster, TestServer) {
    let mut cluster = TestCluster::of(&[Redpoll, other]);
    let replica = TestCluster::unjoined(&[replica]).nodes.remove(0);
    let first = &cluster.nodes[0];
    for node in [first, &cluster.nodes[1], &replica] {
        let set = node.client().run("CONFIG SET cluster-node-timeout 300000");
        assert!(set.is_ok(), "{set}");
    }
    add_replica(&replica, first);
    assert!(first.client().call(&["SET", KEY, "value"]).is_ok());
    wait_until_in_sync(first, &[&replica]);
    wait_until_replicas_known(1, cluster.nodes.iter().chain([&replica]));
    // A node shows a replica before it has saved it, and the tests kill this node.
    expect_ok(first, "CLUSTER SAVECONFIG");
    cluster.nodes[0].set_directives(&LONG_TIMEOUTS);
    (cluster, replica)
}

#[test]
#[ignore = "slow"]
fn replica_is_promoted_when_its_primary_restarts_empty() {
    for (other, replica) in [(Redpoll, Redpoll), (Redis, Redpoll), (Redpoll, Redis)] {
        let (mut cluster, replica) = cluster(other, replica);
        cluster.nodes[0].kill();
        // Pause the replica so that it cannot be promoted while the test inspects its primary.
        replica.pause();
        cluster.nodes[0].restart();
        let old = &cluster.nodes[0];
        let read = old.client().call(&["GET", KEY]);
        assert!(read.is_error_of("CLUSTERDOWN"), "{read}");
        let sync = old.client().run("PSYNC ? -1");
        assert!(sync.is_error_of("LOADING"), "{sync}");
        replica.resume();
        eventually("the replica takes over", || info(&replica, "role") == "master");
        eventually("the promoted replica serves its data", || {
            replica.client().call(&["GET", KEY]).to_string() == "\"value\""
        });
        wait_until_in_sync(&replica, &[old]);
        let mut client = old.client();
        assert!(client.run("READONLY").is_ok());
        assert_eq!(client.call(&["GET", KEY]).text(), "value");
    }
}

#[test]
#[ignore = "slow"]
fn an_empty_shard_keeps_its_primary_after_a_restart() {
    let (mut cluster, replica) = cluster(Redpoll, Redpoll);
    cluster.nodes[0].client().check(&format!("DEL {KEY} => 1"));
    wait_until_in_sync(&cluster.nodes[0], &[&replica]);
    cluster.nodes[0].kill();
    eventually("the link is down", || info(&replica, "master_link_status") == "down");
    cluster.nodes[0].restart();
    let primary = &cluster.nodes[0];
    eventually("the primary serves", || primary.client().call(&["SET", KEY, "new"]).is_ok());
    eventually("the other primary has cleared FAIL", || {
        nodes_seen_by(&cluster.nodes[1]).iter().all(|node| !node.has_flag("fail"))
    });
    wait_until_in_sync(primary, &[&replica]);
}

#[test]
fn a_primary_that_comes_back_with_its_data_or_without_replicas_serves() {
    let (mut cluster, mut replica) = cluster(Redpoll, Redpoll);
    assert!(cluster.nodes[0].client().run("SAVE").is_ok());
    cluster.nodes[0].kill();
    cluster.nodes[0].restart();
    let serves = |node: &TestServer, expected: &str| {
        node.client().call(&["GET", KEY]).to_string() == expected
    };
    eventually("the node serves its saved data", || serves(&cluster.nodes[0], "\"value\""));
    wait_until_in_sync(&cluster.nodes[0], &[&replica]);
    assert_eq!(info(&cluster.nodes[0], "role"), "master");

    replica.stop();
    let mut other = cluster.nodes[1].client();
    let gone = nodes_seen_by(&cluster.nodes[0]).into_iter().find(|node| node.has_flag("slave"));
    let forget = format!("CLUSTER FORGET {}", gone.expect("the replica").id);
    assert!(other.run(&forget).is_ok());
    cluster.nodes[0].client().run(&forget);
    expect_ok(&cluster.nodes[0], "CLUSTER SAVECONFIG");
    cluster.nodes[0].kill();
    std::fs::remove_file(cluster.nodes[0].directory().join("dump.rdb")).expect("it was saved");
    cluster.nodes[0].restart();
    eventually("the node serves an empty dataset", || serves(&cluster.nodes[0], "(null bulk)"));
}
