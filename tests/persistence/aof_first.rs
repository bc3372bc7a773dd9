//! `appendonly yes` on a node that has a snapshot but no AOF yet.

use std::fs;
use std::path::PathBuf;

use support::{Kind, TestServer, eventually};

use crate::persistence::aof_dataset::{add, digest, files, fill};
use crate::persistence::aof_files::{ALWAYS, refusal};

/// A stopped server with a snapshot, and the digest of its data.
fn with_snapshot() -> (TestServer, String) {
    let mut server = TestServer::start(&["--enable-debug-command", "yes"]);
    let mut client = server.client();
    fill(&mut client);
    assert!(client.run("SET brief 1 PX 1").is_ok());
    assert!(client.run("SAVE").is_ok());
    eventually("the key has expired", || client.run("EXISTS brief").int() == 0);
    let before = digest(&mut client);
    server.kill();
    server.set_directives(&ALWAYS);
    (server, before)
}

fn snapshot(server: &TestServer) -> PathBuf {
    server.directory().join("dump.rdb")
}

#[test]
fn first_aof_is_created_from_the_snapshot() {
    let (mut server, before) = with_snapshot();
    server.restart();
    let mut client = server.client();
    assert_eq!(digest(&mut client), before);
    // Later commands must not see the expired key.
    assert_eq!(client.run("INCR brief").int(), 1);
    add(&mut client);
    let before = digest(&mut client);
    server.kill();
    fs::remove_file(snapshot(&server)).expect("it is still there");
    server.restart();
    assert_eq!(digest(&mut server.client()), before);
}

/// An existing AOF takes precedence over the snapshot, even if it is empty.
#[test]
fn empty_aof_overrides_the_snapshot_but_an_empty_directory_does_not() {
    let (mut server, before) = with_snapshot();
    fs::create_dir(server.directory().join("appendonlydir")).expect("our own directory");
    server.restart();
    let mut client = server.client();
    assert_eq!(digest(&mut client), before);
    client.run("FLUSHALL");
    let empty = digest(&mut client);
    server.kill();
    server.restart();
    assert_eq!(digest(&mut server.client()), empty);
}

#[test]
fn unreadable_snapshot_is_neither_skipped_nor_replaced() {
    let (mut server, before) = with_snapshot();
    let path = snapshot(&server);
    let whole = fs::read(&path).expect("the snapshot");
    let newer = [b"REDIS0099", &whole[9..]].concat();
    for (bytes, expected) in [(&whole[..whole.len() / 2], "unexpected end"), (&newer, "version 99")]
    {
        fs::write(&path, bytes).expect("our own file");
        let output = refusal(&server, &["--save", "1 1"]);
        assert!(output.contains("dump.rdb") && output.contains(expected), "{output}");
        assert_eq!(fs::read(&path).expect("the snapshot"), bytes);
    }
    fs::write(&path, &whole).expect("our own file");
    server.restart();
    assert_eq!(digest(&mut server.client()), before);
}

#[test]
fn aof_files_without_a_manifest_are_not_overwritten() {
    let (mut server, _) = with_snapshot();
    server.restart();
    add(&mut server.client());
    let before = digest(&mut server.client());
    server.kill();
    let directory = server.directory().join("appendonlydir");
    let manifest = directory.join("appendonly.aof.manifest");
    let temporary = directory.join("temp-appendonly.aof.manifest");
    let whole = fs::read(&manifest).expect("the manifest");
    fs::remove_file(&manifest).expect("our own file");
    let output = refusal(&server, &[]);
    assert!(output.contains("has no manifest, but has appendonly.aof.1.base.rdb"), "{output}");
    fs::write(&manifest, &whole).expect("our own file");
    server.restart();
    assert_eq!(digest(&mut server.client()), before);
    server.kill();
    // The creation of the AOF was interrupted before its last step.
    let incremental = directory.join(files(&server).pop().expect("a file"));
    fs::remove_file(incremental).expect("our own file");
    fs::remove_file(snapshot(&server)).expect("it is still there");
    fs::remove_file(&manifest).expect("our own file");
    fs::write(temporary, "file appendonly.aof.1.base.rdb seq 1 type b\n")
        .expect("our own directory");
    server.restart();
    assert!(server.client().run("DBSIZE").int() > 10);
}

/// The replica requests a partial resync, as it would without an AOF.
#[test]
fn replica_does_a_partial_resync_from_its_snapshot() {
    let primary = TestServer::start(&["--repl-diskless-sync-delay", "0"]);
    let address = format!("127.0.0.1 {}", primary.port());
    let follow = ["--replicaof", &address];
    let mut replica = TestServer::start_kind(Kind::Redpoll, &follow);
    let arrives = |replica: &TestServer, value: &str| {
        primary.client().call(&["SET", "key", value]);
        eventually("the write arrives", || {
            replica.client().run("GET key").to_string().contains(value)
        });
    };
    arrives(&replica, "first");
    assert!(replica.client().run("SAVE").is_ok());
    replica.kill();
    replica.set_directives(&[&follow[..], &ALWAYS].concat());
    replica.restart();
    arrives(&replica, "second");
    let stats = primary.client().run("INFO stats").text();
    assert!(stats.contains("sync_full:1\r") && stats.contains("sync_partial_ok:1\r"), "{stats}");
}

/// The AOF was off for a while, so it is older than the snapshot.
#[test]
fn stale_aof_does_not_override_a_newer_snapshot() {
    let mut server = TestServer::start(&ALWAYS);
    assert!(server.client().run("SET old 1").is_ok());
    server.stop();
    let without = ["--save", "3600 1", "--appendonly", "no"];
    server.set_directives(&without);
    server.restart();
    server.client().run("SET new 1");
    // The shutdown saves a final snapshot.
    server.stop();
    server.set_directives(&ALWAYS);
    server.restart();
    assert_eq!(server.client().run("EXISTS new").int(), 1);
    assert!(server.client().run("SET newer 1").is_ok());
    server.kill();
    server.restart();
    assert_eq!(server.client().run("EXISTS new newer").int(), 2);
    // If no snapshot was saved meanwhile, the AOF is still current.
    server.stop();
    server.set_directives(&["--save", ""]);
    server.restart();
    server.stop();
    server.set_directives(&ALWAYS);
    server.restart();
    assert_eq!(server.client().run("EXISTS new newer").int(), 2);
}

/// The harness sends PING as soon as the port is open, so INFO would count a LOADING error.
#[test]
fn node_with_nothing_to_load_never_replies_loading() {
    let absent = support::free_port().to_string();
    for directives in [&ALWAYS[..], &["--replicaof", "127.0.0.1", &absent]] {
        let mut server = TestServer::stopped(Kind::Redpoll, directives);
        for start in ["first", "second"] {
            server.restart();
            let errors = server.client().run("INFO errorstats").text();
            assert!(!errors.contains("LOADING"), "{start} start with {directives:?}: {errors}");
            server.stop();
        }
    }
}
