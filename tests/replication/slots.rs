//! When a primary loses a slot, the slot's keys are also deleted on its replicas and in its AOF.

use support::Kind::{Redis, Redpoll};
use support::{TestCluster, TestServer, Value, eventually};

use crate::replication::nodes::{info, wait_until_in_sync};

/// The slot of `{b}`, in the first half.
const SLOT: u16 = 3300;

fn keys(node: &TestServer) -> Vec<Value> {
    let mut keys = node.client().run("KEYS *").items();
    keys.sort();
    keys
}

#[track_caller]
fn expect_ok(node: &TestServer, command: &str) {
    let reply = node.client().run(command);
    assert!(reply.is_ok(), "{command}: {reply}");
}

/// Two primaries, the first with an append-only file and a replica of each kind.
fn cluster() -> (TestCluster, Vec<TestServer>) {
    let cluster = TestCluster::start(2);
    let replicas = TestCluster::unjoined(&[Redpoll, Redis]).nodes;
    let first = &cluster.nodes[0];
    let id = first.client().run("CLUSTER MYID").text();
    for replica in &replicas {
        expect_ok(replica, &format!("CLUSTER MEET 127.0.0.1 {}", first.port()));
        let replicate = format!("CLUSTER REPLICATE {id}");
        eventually("CLUSTER REPLICATE is accepted", || replica.client().run(&replicate).is_ok());
    }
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

    let id = |node: &TestServer| node.client().run("CLUSTER MYID").text();
    expect_ok(second, &format!("CLUSTER SETSLOT {SLOT} IMPORTING {}", id(first)));
    expect_ok(second, &format!("CLUSTER SETSLOT {SLOT} NODE {}", id(second)));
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
