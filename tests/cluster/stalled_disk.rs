//! A disk that stalls for ten seconds. Only commands that need the disk may wait.

use std::assert_matches;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use support::formation::{Role, form, wait_for_full_sync};
use support::{
    TestCluster, TestServer, Value, encode, nodes_seen_by, preload, set_node_timeout, wait_until_up,
};

/// The duration of the stall: more than twice the node timeout.
const STALL: Duration = Duration::from_secs(10);
/// The node timeout in milliseconds.
const NODE_TIMEOUT: u32 = 4000;

/// A preloaded library whose fsync blocks while the file named by `DISK_STANDS_STILL` exists.
const SYNCS: &str = r#"
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static void stand_still(void) {
    const char *still = getenv("DISK_STANDS_STILL");
    while (still && access(still, F_OK) == 0) usleep(10000);
}
int fsync(int fd) { stand_still(); return syscall(SYS_fsync, fd); }
int fdatasync(int fd) { stand_still(); return syscall(SYS_fdatasync, fd); }
"#;

/// Three primaries and a replica of the first, on one disk.
fn cluster(directory: &Path, still: &Path) -> TestCluster {
    let preload = preload(directory, SYNCS);
    let names = format!("DISK_STANDS_STILL={}", still.display());
    let directives = [
        "--cluster-enabled",
        "yes",
        "--cluster-node-timeout",
        "30000",
        "--repl-diskless-sync-delay",
        "0",
        "--appendonly",
        "yes",
    ];
    let start = |_| TestServer::start_under(&["env", &preload, &names], &directives);
    let nodes: Vec<TestServer> = (0..4).map(start).collect();
    let roles = [
        Role::Primary(0, 5460),
        Role::Primary(5461, 10922),
        Role::Primary(10923, 16383),
        Role::ReplicaOf(0),
    ];
    form(&nodes, &roles);
    wait_until_up(&nodes.iter().collect::<Vec<_>>());
    wait_for_full_sync(&nodes[3], &nodes[0]);
    TestCluster { nodes }
}

#[test]
#[ignore = "needs an idle machine"]
fn stalled_disk_causes_no_failover_and_blocks_no_other_client() {
    support::run_alone();
    let directory = tempfile::tempdir().expect("a directory");
    let still = directory.path().join("still");
    let cluster = cluster(directory.path(), &still);
    let nodes = &cluster.nodes;
    set_node_timeout(NODE_TIMEOUT, nodes);
    let roles = || -> Vec<Vec<String>> {
        nodes_seen_by(&nodes[1]).into_iter().map(|node| node.flags).collect()
    };
    let before = roles();

    fs::write(&still, "").expect("writable");
    let mut waits = nodes[1].client();
    waits.send(&encode(&["CLUSTER", "BUMPEPOCH"])).expect("sent");
    let begun = Instant::now();
    let mut asked = 0;
    while begun.elapsed() < STALL {
        for (node, key) in nodes.iter().zip(["{b}", "{c}", "{a}"]) {
            let mut client = node.client();
            assert!(client.run(&format!("SET {key} {asked}")).is_ok());
            assert_eq!(client.run(&format!("GET {key}")).text(), asked.to_string());
            assert!(client.run("CLUSTER INFO").text().contains("cluster_state:ok"));
            assert!(client.run("CONFIG SET maxmemory-samples 6").is_ok());
            assert!(client.run("CLUSTER SETSLOT 3300 STABLE").is_ok());
        }
        asked += 1;
    }
    assert!(asked > 0);
    assert_eq!(roles(), before, "no node was marked as failed or replaced");
    waits.set_read_limit(Duration::from_millis(50));
    assert!(waits.read().is_err(), "BUMPEPOCH must not reply before the epoch is saved");

    fs::remove_file(&still).expect("there");
    waits.set_read_limit(Duration::from_secs(120));
    let answer = waits.read().expect("answered at last");
    assert_matches!(&answer, Value::Simple(text) if text.starts_with(b"BUMPED"), "{answer}");
}
