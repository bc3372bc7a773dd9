//! Idempotency records and released entries survive every way of storing or copying a stream.

use std::fs;

use support::Kind::{self, Redis, Redis88, Redpoll, Valkey91};
use support::{Client, TestServer, Value, eventually};

use super::{
    await_sync, describe_stream, ids_of, info, redpoll, replicate, run_all, start, without,
};

/// Builds the stream `s`. A released entry and a recorded entry are deleted afterwards.
const BUILD: &str = "
    XADD s 1-0 a 1
    XADD s 2-0 a 2
    XADD s 3-0 a 3
    XADD s 4-0 a 4
    XGROUP CREATE s g 0
    XREADGROUP GROUP g c STREAMS s >
    XNACK s g FATAL IDS 1 4-0
    XNACK s g SILENT IDS 2 2-0 1-0
    XSETID s 4102444800000-0
    XCFGSET s IDMP-DURATION 3600
    XADD s IDMP p i * a 5
    XADD s IDMPAUTO q * a 6 b 7
    XADD s IDMP p i * a 5
    XDEL s 2-0 4102444800000-1";

const PAIRS: [(Kind, Kind); 3] = [(Redpoll, Redpoll), (Redis88, Redpoll), (Redpoll, Redis88)];

/// Checks the state that XINFO does not show, on a copy of the stream that [`BUILD`] made.
#[track_caller]
fn assert_behavior(client: &mut Client) {
    assert_eq!(client.run("XADD s IDMP p i * x y").text(), "4102444800000-1");
    assert_eq!(client.run("XADD s IDMPAUTO q * b 7 a 6").text(), "4102444800000-2");
    let claimed = client.run("XREADGROUP GROUP g d CLAIM 600000 STREAMS s >");
    assert_eq!(ids_of(&claimed), ["4-0", "1-0", "4102444800000-2"]);
}

/// Describes the stream `s` without `lag`, which versions estimate differently after deletions.
fn describe(client: &mut Client) -> String {
    without(&["lag"], &describe_stream(client, "s")).to_string()
}

fn built(server: &TestServer) -> String {
    let mut client = server.client();
    run_all(&mut client, BUILD);
    describe(&mut client)
}

#[track_caller]
fn assert_copy(server: &TestServer, expected: &str) {
    let mut client = server.client();
    assert_eq!(describe(&mut client), expected);
    assert_behavior(&mut client);
}

#[test]
fn stream_state_survives_snapshots_restore_migrate_and_copy() {
    for (from, to) in PAIRS {
        let (Some(source), Some(mut target)) = (start(from, &[]), start(to, &[])) else { continue };
        let expected = built(&source);
        run_all(&mut source.client(), "SAVE");
        target.stop();
        fs::copy(source.directory().join("dump.rdb"), target.directory().join("dump.rdb"))
            .expect("a copy");
        target.restart();
        assert_copy(&target, &expected);
        let Value::Bulk(payload) = source.client().run("DUMP s") else { panic!("no payload") };
        assert!(target.client().call(&[&b"RESTORE"[..], b"t", b"0", &payload]).is_ok());
        run_all(&mut target.client(), "COPY t s REPLACE");
        assert_copy(&target, &expected);
        run_all(
            &mut source.client(),
            &format!("MIGRATE 127.0.0.1 {} s 0 60000 REPLACE", target.port()),
        );
        assert_copy(&target, &expected);
    }
}

#[test]
fn stream_state_survives_the_aof_and_its_rewrites() {
    for (preamble, rewrites) in [("yes", false), ("yes", true), ("no", true)] {
        let settings = ["--appendonly", "yes", "--aof-use-rdb-preamble", preamble];
        let mut source = redpoll(&settings);
        let mut expected = built(&source);
        if rewrites {
            run_all(&mut source.client(), "BGREWRITEAOF");
            let base = |extension| format!("appendonlydir/appendonly.aof.2.base.{extension}");
            eventually("the rewrite has ended", || {
                ["rdb", "aof"]
                    .iter()
                    .any(|extension| source.directory().join(base(extension)).exists())
                    && info(&source, "aof_rewrite_in_progress") == "0"
            });
        }
        if preamble == "no" {
            let counter = |count| format!("\"iids-duplicates\", (integer) {count}");
            expected = expected.replace(&counter(1), &counter(0));
        }
        source.stop();
        for mut target in [Redpoll, Redis88].into_iter().filter_map(|kind| start(kind, &settings)) {
            target.stop();
            super::copy_aof(&source, &target);
            target.restart();
            assert_copy(&target, &expected);
        }
    }
}

#[test]
fn stream_state_reaches_replicas_by_full_sync_and_by_commands() {
    for (from, to) in PAIRS {
        let Some(primary) = start(from, &[]) else { continue };
        let (Some(early), Some(late)) = (start(to, &[]), start(to, &[])) else { continue };
        replicate(&early, &primary);
        let expected = built(&primary);
        replicate(&late, &primary);
        for replica in [early, late] {
            await_sync(&replica, &primary);
            assert_eq!(info(&replica, "unexpected_error_replies"), "0");
            run_all(&mut replica.client(), "REPLICAOF NO ONE");
            assert_copy(&replica, &expected);
        }
        assert_eq!(info(&primary, "sync_full"), "2");
    }
}

#[test]
fn expired_message_is_added_again_on_replicas_too() {
    let primary = redpoll(&["--stream-idmp-duration", "1"]);
    let replicas: Vec<_> =
        [Redpoll, Redis88].into_iter().filter_map(|kind| start(kind, &[])).collect();
    replicas.iter().for_each(|replica| replicate(replica, &primary));
    let mut client = primary.client();
    let first = client.run("XADD s IDMP p i * a 1").text();
    let mut second = first.clone();
    eventually("the record expires", || {
        second = client.run("XADD s IDMP p i * a 1").text();
        second != first
    });
    let time =
        |id: &str| id.split('-').next().and_then(|ms| ms.parse::<u64>().ok()).expect("an ID");
    assert!(time(&second) >= time(&first) + 1000);
    for replica in &replicas {
        await_sync(replica, &primary);
        let stream = describe_stream(&mut replica.client(), "s");
        let fields =
            ["length", "idmp-duration"].map(|name| stream.field(name).expect("a field").int());
        assert_eq!(fields, [2, 1]);
    }
}

#[test]
fn limits_from_the_settings_survive_a_reload_and_records_count_as_memory() {
    let server = redpoll(&["--stream-idmp-maxsize", "500"]);
    let mut client = server.client();
    // A record expires by the time in its ID.
    let id = "4102444800000-0";
    run_all(&mut client, &format!("XADD s {id} a 1\nXGROUP CREATE s g 0"));
    run_all(&mut client, &format!("XNACK s g FAIL IDS 1 {id} FORCE\nDEBUG RELOAD\nDEBUG RELOAD"));
    assert_eq!(describe_stream(&mut client, "s").field("idmp-maxsize"), Some(Value::Int(500)));
    let before = client.run("MEMORY USAGE s").int();
    run_all(&mut client, &format!("XIDMPRECORD s p {} {id}", "i".repeat(10_000)));
    assert!(client.run("MEMORY USAGE s").int() >= before + 10_000);
    run_all(&mut client, "XCFGSET s IDMP-MAXSIZE 1");
    assert_eq!(client.run("MEMORY USAGE s").int(), before);
}

#[test]
fn older_replicas_refuse_a_full_sync_only_while_a_stream_needs_version_14() {
    for kind in [Redis, Valkey91] {
        let Some(replica) = start(kind, &[]) else { continue };
        let primary = redpoll(&[]);
        run_all(
            &mut primary.client(),
            "XADD s 1-0 a 1\nXGROUP CREATE s g 0\nXNACK s g FAIL IDS 1 1-0 FORCE",
        );
        run_all(&mut replica.client(), &format!("REPLICAOF 127.0.0.1 {}", primary.port()));
        eventually("the replica refuses the version", || {
            replica.log().contains("RDB format version 14")
        });
        run_all(&mut primary.client(), "XREADGROUP GROUP g c CLAIM 0 STREAMS s >");
        await_sync(&replica, &primary);
        assert_eq!(replica.client().run("XPENDING s g").items()[0].int(), 1);
    }
}
