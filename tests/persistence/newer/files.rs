//! Files that Redis 8.8 and Valkey 9.1 wrote, from `recorded/`. These tests need neither server.

use std::fs;
use std::path::{Path, PathBuf};

use support::{Kind, TestServer, encode, run_to_end};

use super::{describe_stream, ids_of, redpoll, start};
use crate::persistence::aof_files::refusal;

fn recorded(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/persistence/recorded").join(name)
}

fn read(name: &str) -> Vec<u8> {
    fs::read(recorded(name)).expect("a recorded file")
}

fn with_snapshot(name: &str) -> TestServer {
    let server = TestServer::stopped(Kind::Redpoll, &[]);
    fs::write(server.directory().join("dump.rdb"), read(name)).expect("a writable directory");
    server
}

/// A stopped server whose AOF consists of this base file.
pub(super) fn with_aof(content: &[u8]) -> TestServer {
    let server = TestServer::stopped(Kind::Redpoll, &["--appendonly", "yes"]);
    let directory = server.directory().join("appendonlydir");
    fs::create_dir(&directory).expect("a writable directory");
    fs::write(directory.join("base"), content).expect("a writable directory");
    let manifest = "file base seq 1 type b\n";
    fs::write(directory.join("appendonly.aof.manifest"), manifest).expect("a writable directory");
    server
}

pub(super) fn commands(lines: &[&str]) -> Vec<u8> {
    lines.iter().flat_map(|line| encode(&line.split(' ').collect::<Vec<_>>())).collect()
}

fn assert_common_keys(server: &TestServer) {
    let mut client = server.client();
    assert_eq!(client.run("GET text").text(), "value");
    assert_eq!(client.run("LRANGE list 0 -1").to_string(), r#"["a", "b"]"#);
    assert_eq!(client.run("HPEXPIRETIME hash FIELDS 1 f").items()[0].int(), 4_102_444_800_000);
    assert_eq!(client.run("XPENDING s g").items()[0].int(), 3);
}

#[test]
fn snapshot_and_aof_of_redis_8_8_load_with_their_stream_state() {
    for mut server in [
        with_snapshot("redis88/dump.rdb"),
        with_aof(&read("redis88/dump.rdb")),
        with_aof(&read("redis88/commands.aof")),
    ] {
        server.restart();
        assert_common_keys(&server);
        let mut client = server.client();
        let stream = describe_stream(&mut client, "s");
        let fields = ["length", "idmp-maxsize", "iids-tracked", "iids-added", "iids-duplicates"];
        assert_eq!(fields.map(|name| stream.field(name).expect("a field").int()), [5, 7, 2, 2, 1]);
        assert_eq!(client.run("XADD s IDMP p i * x y").text(), "4102444800000-1");
        assert_eq!(client.run("XADD s IDMPAUTO p * b 6 a 5").text(), "4102444800000-2");
        let claimed = client.run("XREADGROUP GROUP g d COUNT 2 CLAIM 1000000000000 STREAMS s >");
        assert_eq!(ids_of(&claimed), ["3-0", "1-0"]);
        assert!(client.run("DEL s hash").int() == 2 && client.run("SAVE").is_ok());
        let saved = fs::read(server.directory().join("dump.rdb")).expect("a snapshot");
        assert!(saved.starts_with(b"REDIS0010"), "a plain stream needs no newer version");
    }
}

#[test]
fn snapshots_of_valkey_9_1_load_also_during_a_slot_import() {
    let mut server = with_snapshot("valkey91/dump.rdb");
    server.restart();
    assert_common_keys(&server);
    let mut server = with_snapshot("valkey91/importing.rdb");
    server.restart();
    assert_eq!(server.client().run("GET a").text(), "1");
}

#[test]
fn files_with_unsupported_types_are_refused_by_key_and_left_unchanged() {
    let array = "key 'array' in database 0 has the type array";
    let vectors = "key 'vectors' in database 0 has the type vectorset";
    let snapshot = read("redis88/unsupported.rdb");
    let server = with_snapshot("redis88/unsupported.rdb");
    let log = refusal(&server, &["--appendonly", "no"]);
    assert!(log.contains(array) || log.contains(vectors), "{log}");
    let path = server.directory().join("dump.rdb");
    assert_eq!(fs::read(&path).expect("the snapshot"), snapshot);
    let arguments = ["check-rdb", path.to_str().expect("a path")];
    let (is_ok, report) = run_to_end(env!("CARGO_BIN_EXE_redpoll"), &arguments);
    assert!(!is_ok && report.contains(array) && report.contains(vectors), "{report}");
    assert!(report.contains("Checksum OK") && report.contains("5 keys read"), "{report}");
    for (content, reason) in [
        (snapshot, "which redpoll does not support"),
        (commands(&["SET a 1", "arset k 0 x"]), "key 'k' has the type array"),
        (commands(&["MULTI", "VADD v VALUES 1 1 e", "EXEC"]), "key 'v' has the type vectorset"),
    ] {
        let server = with_aof(&content);
        let log = refusal(&server, &[]);
        assert!(log.contains(reason), "{log}");
        assert_eq!(
            fs::read(server.directory().join("appendonlydir/base")).expect("the AOF"),
            content
        );
    }
}

#[test]
#[ignore = "needs Redis 8.8"]
fn replica_and_restore_name_an_unsupported_key_and_change_nothing() {
    let cases =
        [("ARSET k 0 x", "array", "disabled"), ("VADD k VALUES 1 1 e", "vectorset", "swapdb")];
    for (command, type_name, mode) in cases {
        let Some(primary) = start(Kind::Redis88, &[]) else { return };
        let replica = redpoll(&["--repl-diskless-load", mode]);
        super::run_all(&mut primary.client(), "SET before 1");
        super::replicate(&replica, &primary);
        super::run_all(&mut primary.client(), command);
        let reason = format!("key 'k' in database 0 has the type {type_name}");
        support::eventually("the full sync is refused", || replica.log().contains(&reason));
        assert_eq!(replica.client().run("KEYS *").to_string(), r#"["before"]"#);
        let support::Value::Bulk(payload) = primary.client().run("DUMP k") else {
            panic!("no DUMP")
        };
        let mut client = replica.client();
        assert!(client.run("REPLICAOF NO ONE").is_ok());
        let reply = client.call(&[&b"RESTORE"[..], b"before", b"0", &payload, b"REPLACE"]);
        assert!(reply.to_string().contains(&format!("has the type {type_name}")), "{reply}");
        assert_eq!(client.run("GET before").text(), "1");
    }
}

#[test]
fn aof_loads_if_it_only_selects_a_missing_database() {
    for lines in [
        &["SET k v", "SELECT 99"][..],
        &["SELECT 99", "SELECT 0", "SET k v"],
        &["SELECT 99", "MULTI", "SELECT 0", "SET k v", "EXEC"],
    ] {
        let mut server = with_aof(&commands(lines));
        server.restart();
        server.client().check("EXISTS k => (integer) 1");
    }
}

#[test]
fn aof_is_refused_if_a_write_is_not_understood() {
    for lines in [
        &["XADD s FUTURE x 1-1 a b"][..],
        &["ZADD z FUTURE 1 1 a"],
        &["HSET h f v", "HPEXPIREAT h 4102444800000 FUTURE FIELDS 1 f"],
        &["MULTI", "SET k v", "EXPIRE k 100 FUTURE", "EXEC"],
        &["RESTORE k 0 payload-of-a-later-version"],
        &["SELECT 99", "SET k v"],
        &["SELECT 99", "MULTI", "SET k v", "EXEC"],
    ] {
        let log = refusal(&with_aof(&commands(lines)), &[]);
        assert!(log.contains("does not take such arguments"), "{lines:?}: {log}");
    }
}

#[test]
fn check_aof_lists_unknown_commands() {
    let lines = ["SET a 1", "arset k 0 x", "ARSET k 1 y", "XGROUP FUTURE s"];
    let server = with_aof(&commands(&lines));
    let path = server.directory().join("appendonlydir/appendonly.aof.manifest");
    let arguments = ["check-aof", path.to_str().expect("a path")];
    let (is_ok, report) = run_to_end(env!("CARGO_BIN_EXE_redpoll"), &arguments);
    assert!(!is_ok && !report.contains("All AOF files"), "{report}");
    assert_eq!(report.matches("Unknown command ARSET in AOF base").count(), 1, "{report}");
    assert!(report.contains("Unknown command XGROUP FUTURE"), "{report}");
}

/// A writable replica logs its primary's commands even if local writes made them fail.
#[test]
fn aof_loads_if_a_supported_write_fails() {
    let mut server = with_aof(&commands(&[
        "SET k text",
        "INCR k",
        "LPUSH k a",
        "RENAME missing other",
        "XADD s 2-0 a b",
        "XADD s 1-0 a b",
        "XCLAIM s missing c 0 2-0",
        "COPY s s",
        "PEXPIREAT k 99999999999999999999",
        "SETRANGE k -1 x",
        "SET last 1",
    ]));
    server.restart();
    assert_eq!(server.client().run("MGET k last").to_string(), r#"["text", "1"]"#);
}
