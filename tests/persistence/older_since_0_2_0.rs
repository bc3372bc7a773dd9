//! Files written by releases 0.2.0 (a8db304c), 0.3.0 (921a138e), 0.4.0 (ab4ac62b), 0.5.0
//! (7ef9b066), 0.6.0 (0ce62304) and 0.7.0 (958ba574) load without loss. They are in `recorded/`,
//! and a release's files have the data of the DEBUG DIGEST in its file `digest`.
//!
//! The shard ran under the autopilot. Its AOFs have fingerprints, and the first also has checksum
//! records.

use std::fs;

use support::{TestServer, eventually, expect_ok, gateway, shards};

use super::recording::{
    BEYOND_DIGEST, Recording, assert_replies, assert_restored_beyond_digest, has_info, start_with,
};

struct Release {
    files: Recording,
    /// The port of the recorded primary.
    port: u16,
    /// The start of `shared_version`.
    shared_version: &'static str,
    /// The replies that the release gave for the types that 0.2.0 lacks.
    replies: &'static [(&'static str, &'static str)],
}

const JSON_AND_BLOOM: &[(&str, &str)] = &[
    ("JSON.GET document $.price", "[1.75]"),
    ("JSON.GET document $.large", "[9223372036854775813]"),
    ("JSON.GET document $.tags[1:]", "[null,true,7]"),
    ("JSON.GET rows $[499].id", "[499]"),
    ("BF.CARD filter", "101"),
    ("BF.INFO filter FILTERS", "3"),
    ("BF.EXISTS filter item0", "1"),
    ("BF.EXISTS filter late", "1"),
    ("BF.EXISTS fixed two", "0"),
];

const RELEASES: [Release; 6] = [
    Release {
        files: Recording("a8db304c"),
        port: 21541,
        shared_version: "3-8d8672e5",
        replies: &[],
    },
    Release {
        files: Recording("921a138e"),
        port: 21641,
        shared_version: "3-dda234ce",
        replies: JSON_AND_BLOOM,
    },
    Release {
        files: Recording("ab4ac62b"),
        port: 21741,
        shared_version: "3-daf6c659",
        replies: JSON_AND_BLOOM,
    },
    Release {
        files: Recording("7ef9b066"),
        port: 21841,
        shared_version: "3-7c294d50",
        replies: JSON_AND_BLOOM,
    },
    // Its hashes `page` and `late-page` were compressed in memory.
    Release {
        files: Recording("0ce62304"),
        port: 21941,
        shared_version: "3-17d4277a",
        replies: JSON_AND_BLOOM,
    },
    Release {
        files: Recording("958ba574"),
        port: 22041,
        shared_version: "3-3a3b1ae6",
        replies: JSON_AND_BLOOM,
    },
];

impl Release {
    /// The stopped nodes. Each has its own user `former`, which the shared configuration has
    /// deleted.
    fn shard(&self) -> [TestServer; 3] {
        let autopilot =
            "--autopilot-shards 1 --autopilot-replicas 2 --autopilot-replace-after 3600";
        let secret = gateway::SECRET;
        self.files.shard(
            self.port,
            &format!("{autopilot} --cluster-secret {secret} --user former on nopass"),
        )
    }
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
    for old in &RELEASES {
        let server = start_with(&[], |server| {
            old.files.copy("dump.rdb", server.directory().join("dump.rdb"))
        });
        let mut client = server.client();
        assert_replies(&mut client, BEYOND_DIGEST);
        assert_replies(&mut client, old.replies);
        // Only this file has a key in another database, which the digest leaves out.
        assert_replies(&mut client, &[("SELECT 3", "+OK"), ("GETDEL elsewhere", "three")]);
        assert!(old.files.has_data(&server));
    }
}

#[test]
fn each_old_member_is_intact_by_its_own_files() {
    for old in &RELEASES {
        for mut node in old.shard() {
            old.files.assert_intact_alone(&mut node);
            node.restart();
            assert_replies(
                &mut node.client(),
                &[("FUNCTION LIST", "stock"), ("FUNCTION LIST", "answer")],
            );
            assert_shared_configuration(&node);
        }
    }
}

#[test]
fn old_fingerprint_detects_a_changed_base() {
    for old in &RELEASES {
        let [_, mut node, _] = old.shard();
        let path = node.directory().join("appendonlydir/appendonly.aof.3.base.aof");
        let mut base = fs::read(&path).expect("the base");
        let at = base.windows(5).position(|part| part == b"hello").expect("a recorded value");
        base[at] = b'j';
        fs::write(path, base).expect("it is changed");
        node.restart();
        eventually("the member reports its state", || has_info(&node, "shard_whole:"));
        assert!(has_info(&node, "shard_whole:0"));
    }
}

#[test]
fn old_cluster_shard_resumes_under_the_autopilot() {
    for old in &RELEASES {
        let mut nodes = old.shard();
        old.files.resume(&mut nodes);
        // The ports are not known before the nodes exist.
        let seeds = nodes.each_ref().map(|node| node.address().to_string()).join(",");
        for node in &nodes {
            expect_ok(node, &format!("CONFIG SET autopilot-seeds {seeds}"));
        }
        for node in &nodes {
            eventually("the cluster has its shape and the recorded shared configuration", || {
                let info = node.client().run("INFO autopilot").text();
                info.contains("autopilot_state:ok")
                    && info.contains(&format!("shared_version:{}", old.shared_version))
            });
            assert_shared_configuration(node);
        }
        let mut client = nodes[shards::primary(&nodes)].client();
        assert_replies(&mut client, BEYOND_DIGEST);
        assert_replies(&mut client, old.replies);
    }
}

#[test]
fn old_backup_is_restored() {
    for old in &RELEASES {
        let node = old.files.restored("backup", &[]);
        assert_replies(&mut node.client(), old.replies);
        assert!(old.files.has_data(&node));
        assert_restored_beyond_digest(&[&node]);
    }
}

/// The target of a paused migration had outdated copies of the `{b}` keys, and one stray key.
#[test]
fn old_backup_of_a_migration_is_restored_without_its_copied_slots() {
    RELEASES[1].files.restored("backup-in-migration", &[]).client().check(
        r#"DBSIZE => (integer) 2
           GET {b}0 => "new"
           GET {c}stray => "kept""#,
    );
}
