//! Files written by shard members of version e5a946c8 load without loss, and leave the members
//! intact. They are in `recorded/e5a946c8/`, with the DEBUG DIGEST of every node in `digest`.

use std::collections::BTreeMap;
use std::fs;

use support::{Program, TestServer, binary, eventually, free_port};

use super::recording::{Recording, assert_replies, has_info, start_with};

const OLD: Recording = Recording("e5a946c8");

fn shard() -> [TestServer; 3] {
    OLD.shard(21441, "")
}

#[test]
fn each_old_member_is_intact_by_its_own_files() {
    shard().iter_mut().for_each(|node| OLD.assert_intact_alone(node));
}

#[test]
fn old_cluster_shard_resumes() {
    OLD.resume(&mut shard());
}

#[test]
fn old_member_without_its_base_is_recovering() {
    let no_base = "file appendonly.aof.2.incr.aof seq 2 type i\n";
    for (part, content) in [("2.base.rdb", ""), ("manifest", no_base)] {
        let [mut node, ..] = shard();
        let path = node.directory().join(format!("appendonlydir/appendonly.aof.{part}"));
        fs::write(path, content).expect("it is changed");
        node.restart();
        eventually("the member reports its state", || has_info(&node, "shard_whole:"));
        assert!(has_info(&node, "shard_whole:0"), "{part}");
    }
}

#[test]
fn old_member_of_a_sentinel_group_is_intact() {
    let server = start_with(&["--min-replicas-to-ack", "1"], |server| {
        OLD.copy_data("member", server.directory());
        let name = format!("member-{}.conf", server.port());
        OLD.copy("member/member-21411.conf", server.directory().join(name));
    });
    eventually("the member is intact", || has_info(&server, "shard_whole:1"));
    assert!(OLD.has_data(&server) && has_info(&server, "shard_protocol:2"));
}

#[test]
fn old_sentinel_conf_keeps_every_line() {
    let ports: BTreeMap<_, _> =
        (21411..=21413).chain(21421..=21423).map(|port| (port, free_port())).collect();
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("conf");
    let text = OLD.with_own_ports("sentinel.conf", &ports);
    fs::write(&path, &text).expect("a copy");
    let mut program = Program::start(directory.path(), &[&binary(), "sentinel", "conf"]);
    let status = format!("address=127.0.0.1:{},slaves=2,sentinels=3", ports[&21411]);
    let replies = [("INFO sentinel", &*status), ("SENTINEL FLUSHCONFIG", "OK")];
    assert_replies(&mut program.connect(ports[&21421]), &replies);
    let saved = fs::read_to_string(path).expect("saved");
    for line in text.lines() {
        assert!(saved.lines().any(|saved| saved == line), "{line} is missing in\n{saved}");
    }
}
