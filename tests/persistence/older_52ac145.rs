//! Files written by version 52ac145 load without loss. They are in `recorded/52ac145/`.

use std::collections::BTreeMap;
use std::fs;

use support::{
    Kind, Program, TestCluster, TestServer, binary, eventually, free_port, nodes_seen_by,
    run_to_end,
};

use super::recording::{
    BEYOND_DIGEST, Recording, assert_replies, assert_restored_beyond_digest, has_info, start_with,
};

const OLD: Recording = Recording("52ac145");
/// DEBUG DIGEST on that version: of `dump.rdb`, of the AOF, and of the shard member.
const SAVED: &str = "e0832dd3fd9a16beb25558c0cf01d29cbb9792d6";
const APPENDED: &str = "b2ef927efac5b27cb59330c01c458e56c5c5cfa1";
const MEMBER: &str = "efc142ead538de8f4b84ccaa39786b05a652bdce";
/// The recorded primaries, in the order of their slots. The first wrote `nodes.conf`.
const PRIMARIES: [&str; 3] = [
    "3fa3d1893aba917ece8464798ab8b57f99090494",
    "bc191fb8f477592c46405b7c50459c577ca5dba3",
    "6c0128a7488750e42e2069abdd7642e9ef692064",
];

#[test]
fn old_snapshot_is_loaded_with_functions() {
    let server =
        start_with(&[], |server| OLD.copy("dump.rdb", server.directory().join("dump.rdb")));
    assert_replies(&mut server.client(), &[&[("DEBUG DIGEST", SAVED)], BEYOND_DIGEST].concat());
}

#[test]
fn old_aof_is_loaded_and_continued() {
    let mut server = start_with(&["--appendonly", "yes", "--appendfsync", "always"], |server| {
        for part in ["manifest", "2.base.rdb", "2.incr.aof"] {
            let name = format!("appendonlydir/appendonly.aof.{part}");
            OLD.copy(&name, server.directory().join(&name));
        }
    });
    assert_replies(&mut server.client(), &[("DEBUG DIGEST", APPENDED), ("APPEND text !", "12")]);
    server.kill();
    server.restart();
    let later = [("GET text", "hello world!"), ("FCALL late 0", "appended")];
    assert_replies(&mut server.client(), &[&later, BEYOND_DIGEST].concat());
}

#[test]
fn old_shard_member_is_intact_after_a_clean_shutdown() {
    let server = start_with(&["--min-replicas-to-ack", "1"], |server| {
        OLD.copy("member/dump.rdb", server.directory().join("dump.rdb"));
        let name = format!("member-{}.conf", server.port());
        OLD.copy("member/member-21312.conf", server.directory().join(name));
    });
    let mut client = server.client();
    // The recorded term is 2. One vote of two members is a quorum, so the node elects itself.
    eventually("the member is intact, and has started a term", || {
        let info = client.run("INFO replication").text();
        info.contains("shard_whole:1") && !info.contains("shard_term:2-")
    });
    let term = "shard_term:3-f75270e361fe88b4be8ebbb88143986dff5b63af";
    let voter = "26b27977813139f400273157b8c64ea39b237276";
    let replies =
        [("DEBUG DIGEST", MEMBER), ("INFO replication", term), ("INFO replication", voter)];
    assert_replies(&mut client, &replies);
}

#[test]
fn old_nodes_conf_keeps_in_place_updates_and_shard_state() {
    let ports = (21331..=21336).chain(31331..=31336).map(|port| (port, free_port())).collect();
    let server =
        start_with(&["--cluster-enabled", "yes", "--min-replicas-to-ack", "1"], |server| {
            let text = OLD.with_own_ports("nodes.conf", &ports);
            fs::write(server.directory().join("nodes.conf"), text).expect("a copy");
        });
    assert_eq!(nodes_seen_by(&server).len(), 6);
    let replies = [
        ("CLUSTER MYID", PRIMARIES[0]),
        // Only the in-place updates have the config epoch 7 and the gap in the slots.
        ("CLUSTER NODES", " 7 connected 0-4 6-5460"),
        ("CLUSTER INFO", "cluster_current_epoch:7"),
        ("CLUSTER SAVECONFIG", "OK"),
    ];
    assert_replies(&mut server.client(), &replies);
    let saved = fs::read_to_string(server.directory().join("nodes.conf")).expect("saved");
    assert!(saved.contains(&format!("redpoll-shard 1-{};bound", PRIMARIES[0])), "{saved}");
}

#[test]
fn old_sentinel_conf_keeps_every_line() {
    let ports: BTreeMap<_, _> =
        (21311..=21313).chain(21321..=21323).map(|port| (port, free_port())).collect();
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("conf");
    let text = OLD.with_own_ports("sentinel.conf", &ports);
    fs::write(&path, &text).expect("a copy");
    // The servers are gone, and this sentinel must not start a failover meanwhile.
    let patient = ["--sentinel", "down-after-milliseconds", "shop", "3600000"];
    let binary = binary();
    let args = [&[&binary, "sentinel", "conf"][..], &patient].concat();
    let mut program = Program::start(directory.path(), &args);
    let status = format!("address=127.0.0.1:{},slaves=2,sentinels=3", ports[&21312]);
    let replies = [
        ("SENTINEL MYID", "1545901b70cba99bb710b01052124e3bd6bba70d"),
        ("INFO sentinel", &status),
        ("SENTINEL FLUSHCONFIG", "OK"),
    ];
    assert_replies(&mut program.connect(ports[&21321]), &replies);
    let saved = fs::read_to_string(path).expect("saved");
    for line in text.lines().filter(|line| !line.contains("down-after")) {
        assert!(saved.lines().any(|saved| saved == line), "{line} is missing in\n{saved}");
    }
}

#[test]
fn old_backup_is_restored_and_old_plan_is_resumed() {
    let cluster = TestCluster::start(3);
    let node = &cluster.addresses()[0];
    let tool = |args: &[&str]| {
        let (is_ok, printed) = run_to_end(&binary(), &[&["cluster"], args, &["--yes"]].concat());
        assert!(is_ok, "{printed}");
    };
    tool(&["restore", node, &OLD.path("backup").display().to_string()]);
    let owners = [0, 8000, 16383].map(|slot| cluster.first_owner(slot));
    assert_eq!(owners.map(|owner| owner.client().run("DBSIZE").int()).iter().sum::<i64>(), 13);
    assert_restored_beyond_digest(&owners);

    let ids = owners.map(|owner| owner.client().run("CLUSTER MYID").text());
    // In the cluster for which the plan was made, the second node had this slot.
    tool(&["reshard", node, "--to", &ids[1], "--range", "10922"]);
    let renamed = PRIMARIES.iter().zip(&ids);
    let plan = renamed.fold(OLD.text("plan.json"), |plan, (old, new)| plan.replace(old, new));
    let path = owners[0].directory().join("plan.json");
    fs::write(&path, plan).expect("a copy");
    tool(&["rebalance", node, "--plan", &path.display().to_string()]);
    assert_replies(&mut owners[0].client(), &[("CLUSTER NODES", " 10905-10923 16367-16383")]);
    assert!(!path.exists(), "a finished plan is deleted");
}

/// DEBUG DIGEST of every node in `shard/`.
const SHARD: &str = "abe5bba8f75f94c92c8ad8c824663ef0d6a83d7f";

#[test]
fn old_shard_member_with_an_aof_is_intact_after_each_clean_shutdown() {
    let mut server = start_with(&["--min-replicas-to-ack", "1", "--appendonly", "yes"], |server| {
        OLD.copy_data("shard/21351", server.directory());
        let name = format!("member-{}.conf", server.port());
        OLD.copy("shard/21351/member-21351.conf", server.directory().join(name));
    });
    for _ in 0..2 {
        eventually("the member is intact", || has_info(&server, "shard_whole:1"));
        server.stop();
        server.restart();
    }
    assert!(has_info(&server, "shard_whole:1"));
}

/// The three nodes were stopped with the guarantee on. They have an AOF, an AOF with preallocation,
/// and a snapshot.
#[test]
fn old_cluster_shard_resumes_and_converts_its_files() {
    let common = "--cluster-enabled yes --cluster-node-timeout 2000 --min-replicas-to-ack 1 \
                  --repl-diskless-sync-delay 0 --enable-debug-command yes";
    let kinds = ["--appendonly yes", "--appendonly yes --appendfsync always", "--save 3600 1"];
    let mut nodes = kinds.map(|kind| {
        let directives: Vec<&str> = common.split(' ').chain(kind.split(' ')).collect();
        TestServer::stopped(Kind::Redpoll, &directives)
    });
    OLD.copy_shard(21341, &nodes);
    for _ in ["from the old files", "from the converted files"] {
        nodes.iter_mut().for_each(TestServer::restart);
        eventually("the shard takes writes", || {
            nodes.iter().any(|node| node.client().run("SET text hello").is_ok())
                && nodes.iter().filter(|node| has_info(node, "link_status:up")).count() == 2
                && nodes.iter().all(|node| has_info(node, "shard_protocol:2"))
        });
        for node in &nodes {
            eventually("the node has the data", || {
                node.client().run("DEBUG DIGEST").to_string().contains(SHARD)
            });
        }
        nodes.iter_mut().for_each(TestServer::stop);
    }
}
