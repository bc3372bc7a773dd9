//! What a shard logs in a manual failover, and how it reacts to a changed `min-replicas-to-ack`.

use support::Kind::Redpoll;
use support::{TestCluster, Value, eventually, expect_ok};

use crate::cluster::loading::shows;

#[test]
fn a_clean_failover_logs_one_promotion_and_no_warning() {
    let cluster = TestCluster::start(3);
    let (primary, replica) = (&cluster.nodes[0], &cluster.start_replica(0, Redpoll));
    let before = [primary, replica].map(|node| node.log().len());
    let observer = &cluster.nodes[1];
    let owner_changes = || observer.log().matches("slots=5461 ranges=0-5460").count();
    let changes_before = owner_changes();
    expect_ok(replica, "CLUSTER FAILOVER");
    eventually("the new primary takes writes", || replica.client().run("SET b value").is_ok());
    eventually("the old primary replicates", || shows(primary, "master_link_status:up"));
    for (node, before) in [primary, replica].into_iter().zip(before) {
        let log = node.log();
        assert!(!log[before..].contains("WARN") && !log.contains("REPLICAOF"), "{log}");
    }
    assert_eq!(replica.log().matches("promoted to primary").count(), 1);
    assert!(primary.log().contains("clients unpaused"), "{}", primary.log());
    eventually("another shard logs the new owner", || owner_changes() > changes_before);
    assert!(!observer.log().contains("node removed"), "{}", observer.log());
}

#[test]
fn replicate_no_one_makes_a_replica_an_empty_primary_of_its_own_shard() {
    let cluster = TestCluster::start(1);
    let (primary, replica) = (&cluster.nodes[0], &cluster.start_replica(0, Redpoll));
    expect_ok(primary, "SET k v");
    eventually("the replica has the key", || replica.client().run("DBSIZE") == Value::Int(1));
    assert!(replica.client().run("CLUSTER REPLICATE NO TWO").is_error());
    expect_ok(primary, "CLUSTER REPLICATE NO ONE");
    expect_ok(replica, "CLUSTER REPLICATE NO ONE");
    eventually("it is a primary", || shows(replica, "role:master"));
    eventually("it is empty", || replica.client().run("DBSIZE") == Value::Int(0));
    eventually("it has a shard", || primary.client().run("CLUSTER SHARDS").items().len() == 2);
    assert!(replica.client().run("GET k").is_error_of("MOVED"));
    assert_eq!(primary.client().run("GET k").text(), "v");
    let id = primary.id();
    expect_ok(replica, &format!("CLUSTER REPLICATE {id}"));
    eventually("it has the key again", || replica.client().run("DBSIZE") == Value::Int(1));
}

#[test]
#[ignore = "slow"]
fn a_manual_failover_lasts_as_long_as_its_timeout_allows() {
    let cluster = TestCluster::start(1);
    let (primary, replica) = (&cluster.nodes[0], &cluster.start_replica(0, Redpoll));
    for node in [primary, replica] {
        expect_ok(node, "CONFIG SET cluster-manual-failover-timeout 900000");
    }
    support::set_node_timeout(900_000, [primary, replica]);
    primary.pause();
    expect_ok(replica, "CLUSTER FAILOVER");
    let has_ended = || replica.log().contains("manual failover timed out");
    // Wait beyond the default timeout of a manual failover, which is five seconds.
    assert!(!support::until(std::time::Duration::from_millis(5500), has_ended));
    primary.resume();
    eventually("the replica is promoted", || shows(replica, "role:master"));
}

#[test]
fn config_set_starts_the_guarantee_on_a_connected_replica() {
    for is_primary_first in [true, false] {
        let cluster = TestCluster::start(1);
        let (primary, replica) = (&cluster.nodes[0], &cluster.start_replica(0, Redpoll));
        let order = if is_primary_first { [primary, replica] } else { [replica, primary] };
        for node in order {
            expect_ok(node, "CONFIG SET min-replicas-to-ack 1");
        }
        eventually("the guarantee is active", || shows(primary, "shard_promise:kept"));
        assert!(shows(primary, "sync_full:1\r"));
    }
}
