//! Files written by release 0.2.0 (a8db304c) load without loss. They are in `recorded/a8db304c/`,
//! and all have the data of the DEBUG DIGEST in `digest`.
//!
//! The shard ran under the autopilot. Its AOFs have fingerprints, and the first also has checksum
//! records.

use std::fs;

use support::{TestServer, eventually, expect_ok, gateway, shards};

use super::recording::{
    BEYOND_DIGEST, Recording, assert_replies, assert_restored_beyond_digest, has_info, start_with,
};

const OLD: Recording = Recording("a8db304c");

/// The stopped nodes. Each has its own user `former`, which the shared configuration has deleted.
fn shard() -> [TestServer; 3] {
    let autopilot = "--autopilot-shards 1 --autopilot-replicas 2 --autopilot-replace-after 3600";
    let secret = gateway::SECRET;
    OLD.shard(21541, &format!("{autopilot} --cluster-secret {secret} --user former on nopass"))
}

#[track_caller]
fn assert_shared_configuration(node: &TestServer) {
    let rules = "~app:* resetchannels -@all +get +set";
    let replies = [
        ("CONFIG GET maxmemory-policy", "volatile-lru"),
        ("ACL LIST", rules),
        ("AUTH former any", "WRONGPASS"),
        ("AUTH app wrong", "WRONGPASS"),
        ("AUTH app secret", "+OK"),
    ];
    assert_replies(&mut node.client(), &replies);
}

#[test]
fn old_snapshot_is_loaded_with_functions() {
    let server =
        start_with(&[], |server| OLD.copy("dump.rdb", server.directory().join("dump.rdb")));
    let mut client = server.client();
    assert_replies(&mut client, BEYOND_DIGEST);
    // Only this file has a key in another database, which the digest leaves out.
    assert_replies(&mut client, &[("SELECT 3", "+OK"), ("GETDEL elsewhere", "three")]);
    assert!(OLD.has_data(&server));
}

#[test]
fn each_old_member_is_intact_by_its_own_files() {
    for mut node in shard() {
        OLD.assert_intact_alone(&mut node);
        node.restart();
        assert_replies(
            &mut node.client(),
            &[("FUNCTION LIST", "stock"), ("FUNCTION LIST", "answer")],
        );
        assert_shared_configuration(&node);
    }
}

#[test]
fn old_fingerprint_detects_a_changed_base() {
    let [_, mut node, _] = shard();
    let path = node.directory().join("appendonlydir/appendonly.aof.3.base.aof");
    let mut base = fs::read(&path).expect("the base");
    let at = base.windows(5).position(|part| part == b"hello").expect("a recorded value");
    base[at] = b'j';
    fs::write(path, base).expect("it is changed");
    node.restart();
    eventually("the member reports its state", || has_info(&node, "shard_whole:"));
    assert!(has_info(&node, "shard_whole:0"));
}

#[test]
fn old_cluster_shard_resumes_under_the_autopilot() {
    let mut nodes = shard();
    OLD.resume(&mut nodes);
    // The ports are not known before the nodes exist.
    let seeds = nodes.each_ref().map(|node| node.address().to_string()).join(",");
    for node in &nodes {
        expect_ok(node, &format!("CONFIG SET autopilot-seeds {seeds}"));
    }
    for node in &nodes {
        eventually("the cluster has its shape and the recorded shared configuration", || {
            let info = node.client().run("INFO autopilot").text();
            info.contains("autopilot_state:ok") && info.contains("shared_version:3-8d8672e5")
        });
        assert_shared_configuration(node);
    }
    assert_replies(&mut nodes[shards::primary(&nodes)].client(), BEYOND_DIGEST);
}

#[test]
fn old_backup_is_restored() {
    let node = start_with(&["--cluster-enabled", "yes"], |_| {});
    expect_ok(&node, "CLUSTER ADDSLOTSRANGE 0 16383");
    support::wait_until_up(&[&node]);
    let backup = OLD.path("backup").display().to_string();
    let args = ["cluster", "restore", &node.address().to_string(), &backup, "--yes"];
    let (is_ok, printed) = support::run_to_end(&support::binary(), &args);
    assert!(is_ok, "{printed}");
    assert!(OLD.has_data(&node));
    assert_restored_beyond_digest(&[&node]);
}
