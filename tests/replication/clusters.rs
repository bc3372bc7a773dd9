//! Replicas in a cluster: manual failover, elections, and reads from replicas.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use support::Kind::{Redis, Redpoll};
use support::formation::{add_replica, wait_until_replicas_known};
use support::{
    ClusterClient, Kind, StopOnDrop, TestCluster, TestServer, Value, eventually, forbid_elections,
    set_node_timeout, wait_until_up,
};

use crate::replication::nodes::{info, wait_until_in_sync};

/// A key of the first third of the slots.
const KEY: &str = "b";

/// Three redpoll primaries, and a replica of each kind for the first.
fn cluster() -> (TestCluster, Vec<TestServer>) {
    let cluster = TestCluster::start(3);
    let replicas = TestCluster::unjoined(&[Redpoll, Redis]).nodes;
    let first = &cluster.nodes[0];
    replicas.iter().for_each(|replica| add_replica(replica, first));
    wait_until_in_sync(first, &replicas.iter().collect::<Vec<_>>());
    wait_until_replicas_known(2, cluster.nodes.iter().chain(&replicas));
    wait_until_up(&cluster.nodes.iter().chain(&replicas).collect::<Vec<_>>());
    (cluster, replicas)
}

fn is_primary(node: &TestServer) -> bool {
    info(node, "role") == "master"
}

/// Increments a counter on whichever node serves it until `stop` is set. `counted` holds the last
/// acknowledged value.
fn count(ports: &[u16], stop: &AtomicBool, counted: &AtomicI64) {
    let mut at = 0;
    let mut client = ClusterClient::without_ask(ports[at]);
    while !stop.load(Ordering::Relaxed) {
        match client.try_call(&["INCR", KEY]) {
            Ok(Value::Int(number)) => {
                let before = counted.swap(number, Ordering::SeqCst);
                assert!(number > before, "acknowledged {before}, then {number}");
            }
            // The node is unreachable or rejects the write, so try the next one.
            _ => {
                at = (at + 1) % ports.len();
                client = ClusterClient::without_ask(ports[at]);
            }
        }
    }
}

#[test]
fn manual_failover_loses_no_write() {
    let (cluster, replicas) = cluster();
    let old = &cluster.nodes[0];
    let all_nodes = || cluster.nodes.iter().chain(&replicas);
    // A primary votes for a replica of the same primary once per two node timeouts, and Redis
    // retries only after four. The Redis replica therefore goes first, so that the second failover
    // need not wait for minutes.
    set_node_timeout(5_000, all_nodes());
    // No automatic failover may interfere.
    forbid_elections(all_nodes());
    let counted = AtomicI64::new(0);
    for new in replicas.iter().rev() {
        let ports: Vec<u16> = [old, &replicas[0], &replicas[1]].map(TestServer::port).to_vec();
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| count(&ports, &stop, &counted));
            let ending = StopOnDrop(&stop);
            eventually_counts(&counted);
            eventually("the replica is promoted", || {
                is_primary(new) || {
                    new.client().run("CLUSTER FAILOVER");
                    support::until(std::time::Duration::from_secs(2), || is_primary(new))
                }
            });
            eventually("the other nodes replicate from the new primary", || {
                replicas
                    .iter()
                    .chain([old])
                    .all(|node| std::ptr::eq(node, new) || info(node, "master_link_status") == "up")
            });
            eventually_counts(&counted);
            drop(ending);
            writer.join().expect("no write is lost");
        });
        let last = counted.load(Ordering::SeqCst).to_string();
        assert_eq!(new.client().call(&["GET", KEY]).text(), last);
        let others: Vec<&TestServer> =
            replicas.iter().chain([old]).filter(|node| !std::ptr::eq(*node, new)).collect();
        wait_until_in_sync(new, &others);
        assert_eq!(info(new, "sync_full"), "0", "{:?} served a full sync", new.kind());
    }
}

/// Waits until one more write was acknowledged.
fn eventually_counts(counted: &AtomicI64) {
    let before = counted.load(Ordering::SeqCst);
    eventually("a write is acknowledged", || counted.load(Ordering::SeqCst) > before);
}

#[test]
fn replica_is_promoted_when_its_primary_fails() {
    let (mut cluster, replicas) = cluster();
    assert!(cluster.nodes[0].client().call(&["SET", KEY, "value"]).is_ok());
    let all: Vec<&TestServer> = replicas.iter().collect();
    wait_until_in_sync(&cluster.nodes[0], &all);
    for (replica, kind) in replicas.iter().zip([Redpoll, Redis] as [Kind; 2]) {
        assert_eq!(replica.kind(), kind);
        let mut client = replica.client();
        assert!(client.call(&["GET", KEY]).is_error_of("MOVED"));
        assert!(client.run("READONLY").is_ok());
        assert_eq!(client.call(&["GET", KEY]).text(), "value");
        assert!(client.call(&["SET", KEY, "other"]).is_error_of("MOVED"));
    }
    set_node_timeout(2_000, cluster.nodes.iter().chain(&replicas));
    cluster.nodes[0].kill();
    eventually("a replica is promoted", || replicas.iter().any(is_primary));
    set_node_timeout(30_000, cluster.nodes.iter().chain(&replicas));
    let takes_writes = |node: &TestServer| node.client().call(&["SET", KEY, "after"]).is_ok();
    let mut new = None;
    eventually("the new primary accepts writes", || {
        new = replicas.iter().position(takes_writes);
        new.is_some()
    });
    let new = new.expect("just seen");
    wait_until_in_sync(&replicas[new], &[&replicas[1 - new]]);
    cluster.nodes[0].restart();
    eventually("the old primary becomes a replica", || !is_primary(&cluster.nodes[0]));
    wait_until_in_sync(&replicas[new], &[&cluster.nodes[0], &replicas[1 - new]]);
    let mut client = cluster.nodes[0].client();
    client.run("READONLY");
    assert_eq!(client.call(&["GET", KEY]).text(), "after");
}
