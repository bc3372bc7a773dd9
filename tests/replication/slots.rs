//! When a primary loses a slot, the slot's keys are also deleted on its replicas and in its AOF.

use support::Kind::{Redis, Redpoll};
use support::formation::add_replica;
use support::{TestCluster, TestServer, Value, eventually, expect_ok};

use crate::replication::nodes::{info, wait_until_in_sync};

/// The slot of `{b}`, in the first half.
const SLOT: u16 = 3300;

fn keys(node: &TestServer) -> Vec<Value> {
    let mut keys = node.client().run("KEYS *").items();
    keys.sort();
    keys
}

/// Two primaries, the first with an append-only file and a replica of each kind.
fn cluster() -> (TestCluster, Vec<TestServer>) {
    let cluster = TestCluster::start(2);
    let replicas = TestCluster::unjoined(&[Redpoll, Redis]).nodes;
    let first = &cluster.nodes[0];
    replicas.iter().for_each(|replica| add_replica(replica, first));
    expect_ok(first, "CONFIG SET appendonly yes");
    eventually("the AOF is created", || {
        info(first, "aof_rewrite_in_progress") == "0" && info(first, "aof_rewrites") == "1"
    });
    (cluster, replicas)
}

#[test]
fn keys_of_a_lost_slot_are_deleted_on_replicas_and_in_the_aof() {
    let (mut cluster, replicas) = cluster();
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);
    for index in 0..50 {
        for tag in ["b", "c"] {
            expect_ok(first, &format!("SET {{{tag}}}{index} value"));
        }
    }
    let all: Vec<&TestServer> = replicas.iter().collect();
    wait_until_in_sync(first, &all);

    expect_ok(second, &format!("CLUSTER SETSLOT {SLOT} IMPORTING {}", first.id()));
    expect_ok(second, &format!("CLUSTER SETSLOT {SLOT} NODE {}", second.id()));
    eventually("the keys are gone", || keys(first).len() == 50);
    wait_until_in_sync(first, &all);
    for replica in &replicas {
        assert_eq!(keys(replica), keys(first), "{:?}", replica.kind());
    }

    let expected = keys(first);
    let first = &mut cluster.nodes[0];
    first.stop();
    first.set_directives(&["--cluster-enabled", "yes", "--appendonly", "yes"]);
    first.restart();
    eventually("the file is loaded", || info(first, "loading") == "0");
    assert_eq!(keys(first), expected);
}
