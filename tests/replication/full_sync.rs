//! Full syncs and what a replica serves during one: `repl-diskless-load`, `rdb-del-sync-files`,
//! functions.

use support::Kind::{Redis, Redpoll};
use support::{Client, Kind, TestServer, eventually, expect_ok};

use crate::replication::nodes::{
    expect_equal, fill, info, number, replicate_from, start, wait_until_in_sync,
};
use crate::replication::proxy::Proxy;

/// The bytes that pass before the proxy stalls: the handshake and the start of the snapshot.
const PART: i64 = 3_000;

/// Disconnects the replica, and writes more than the smallest backlog holds.
fn overrun(primary: &TestServer, proxy: &Proxy) {
    proxy.close();
    // The primary keeps the log for a replica until it notices that the link is down.
    eventually("the link is gone", || number(primary, "connected_slaves") == 0);
    let mut client = primary.client();
    for index in 0..40 {
        client.call(&["SET", &format!("k{}", index % 5), &"x".repeat(50_000)]);
    }
}

/// A primary and an in-sync replica with `repl-diskless-load swapdb`, connected through a proxy.
fn swapping(primary: Kind) -> (TestServer, Proxy, TestServer) {
    let primary = start(primary, &[]);
    let replica = start(Redpoll, &["--repl-diskless-load", "swapdb"]);
    let proxy = Proxy::to(primary.port());
    fill(&primary, "first:");
    replicate_from(&replica, proxy.port);
    expect_equal(&primary, &[&replica]);
    expect_ok(&primary, "CONFIG SET repl-backlog-size 16384");
    (primary, proxy, replica)
}

fn digest(node: &TestServer) -> String {
    node.client().run("DEBUG DIGEST").to_string()
}

#[test]
fn old_dataset_with_the_same_replid_is_served_during_async_loading() {
    let _plain = support::tls::disable(); // the proxy would stall inside a record
    for kind in [Redis, Redpoll] {
        let (primary, proxy, replica) = swapping(kind);
        let old = digest(&replica);
        overrun(&primary, &proxy);
        proxy.hold_after(PART);
        proxy.open();
        eventually("the full sync is in progress", || proxy.is_holding());
        eventually("async loading has started", || info(&replica, "async_loading") == "1");
        assert_eq!(info(&replica, "loading"), "0");
        assert_eq!(info(&replica, "master_sync_in_progress"), "1");
        let mut client = replica.client();
        assert_eq!(client.run("GET first:s").text(), "value");
        assert!(client.run("GET k1").is_null(), "a partial snapshot must not be visible");
        assert_eq!(digest(&replica), old);
        for refused in ["BGSAVE", "SAVE", "BGREWRITEAOF", "REPLICAOF NO ONE", "PSYNC ? -1"] {
            assert!(client.run(refused).is_error_of("LOADING"), "{refused}");
        }
        assert!(client.run("SET k v").is_error_of("READONLY"));
        expect_ok(&replica, "CONFIG SET replica-serve-stale-data no");
        assert!(client.run("GET first:s").is_error_of("MASTERDOWN"));
        expect_ok(&replica, "CONFIG SET replica-serve-stale-data yes");

        // A client blocked on a stream gets the entry that the full sync brings.
        let mut waiting = replica.client();
        let read = support::encode(&["XREAD", "BLOCK", "0", "STREAMS", "new", "0"]);
        waiting.send(&read).expect("the server reads");
        eventually("the client is blocked", || info(&replica, "blocked_clients") == "1");
        proxy.close();
        eventually("the full sync is aborted", || info(&replica, "async_loading") == "0");
        assert_eq!(digest(&replica), old, "a partial snapshot must change nothing");

        primary.client().run("XADD new 1-1 field value");
        proxy.hold_after(PART);
        proxy.open();
        eventually("the next full sync is in progress", || proxy.is_holding());
        assert_eq!(digest(&replica), old);
        proxy.release();
        assert_eq!(waiting.read().expect("an entry").items().len(), 1);
        expect_equal(&primary, &[&replica]);
        assert_ne!(digest(&replica), old);
    }
}

#[test]
#[ignore = "slow"]
fn interrupted_full_sync_leaves_the_dataset_unchanged() {
    let (primary, proxy, replica) = swapping(Redpoll);
    let sub = start(Redpoll, &[]);
    replicate_from(&sub, replica.port());
    expect_equal(&primary, &[&replica, &sub]);
    for (index, bytes) in [250, 2_000, 9_000].into_iter().enumerate() {
        let old = digest(&replica);
        overrun(&primary, &proxy);
        fill(&primary, &format!("more{index}:"));
        proxy.hold_after(bytes);
        proxy.open();
        eventually("the full sync is in progress", || proxy.is_holding());
        proxy.close();
        eventually("the full sync is aborted", || info(&replica, "master_sync_in_progress") == "0");
        assert_eq!(digest(&replica), old, "cut after {bytes} bytes");
        proxy.open();
        expect_equal(&primary, &[&replica, &sub]);
    }
    fill(&primary, "last:");
    expect_equal(&primary, &[&replica, &sub]);
}

/// Each load mode, and whether a replica serves its old data while it receives a full sync with
/// another replication ID.
const MODES: [(&str, bool); 3] = [("disabled", true), ("on-empty-db", true), ("swapdb", false)];

#[test]
#[ignore = "slow"]
fn dataset_with_another_replid_is_served_again_after_a_failed_full_sync() {
    let _plain = support::tls::disable(); // the proxy would stall inside a record
    for (mode, serves) in MODES {
        let primary = start(Redpoll, &[]);
        let replica = start(Redpoll, &["--repl-diskless-load", mode]);
        fill(&primary, "theirs:");
        fill(&replica, "ours:");
        let old = digest(&replica);
        let proxy = Proxy::to(primary.port());
        proxy.hold_after(PART);
        replicate_from(&replica, proxy.port);
        eventually("the full sync is in progress", || proxy.is_holding());
        if serves {
            assert_eq!(replica.client().run("GET ours:s").text(), "value", "{mode}");
        } else {
            let refused = || replica.client().run("GET ours:s").is_error_of("LOADING");
            eventually("nothing is served", refused);
            assert_eq!(info(&replica, "loading"), "1");
        }
        proxy.close();
        eventually("the old data is served again", || {
            replica.client().run("GET ours:s").to_string() == "\"value\""
        });
        assert_eq!(digest(&replica), old, "{mode}");
        assert_eq!(info(&replica, "loading"), "0");
        proxy.open();
        expect_equal(&primary, &[&replica]);
    }
}

#[test]
#[ignore = "slow"]
fn an_empty_replica_loads_from_the_connection() {
    for (primary, diskless) in [(Redis, "yes"), (Redis, "no"), (Redpoll, "yes"), (Redpoll, "no")] {
        for mode in ["on-empty-db", "swapdb"] {
            let primary = start(primary, &["--repl-diskless-sync", diskless]);
            let replica = start(Redpoll, &["--repl-diskless-load", mode]);
            fill(&primary, "a:");
            replicate_from(&replica, primary.port());
            expect_equal(&primary, &[&replica]);
            fill(&primary, "b:");
            expect_equal(&primary, &[&replica]);
            assert!(!replica.directory().join("dump.rdb").exists(), "no file was needed");
            assert_eq!(number(&primary, "sync_full"), 1);
        }
    }
}

#[test]
fn aof_is_recreated_after_async_loading() {
    let primary = start(Redpoll, &[]);
    let directives = ["--repl-diskless-load", "swapdb", "--appendonly", "yes"];
    let mut replica = start(Redpoll, &directives);
    fill(&primary, "a:");
    fill(&replica, "gone:");
    replicate_from(&replica, primary.port());
    expect_equal(&primary, &[&replica]);
    fill(&primary, "b:");
    wait_until_in_sync(&primary, &[&replica]);
    let expected = digest(&primary);
    eventually("there is a new base", || {
        info(&replica, "aof_rewrite_in_progress") == "0" && number(&replica, "aof_rewrites") > 0
    });
    replica.stop();
    replica.restart();
    eventually("the AOF is loaded", || digest(&replica) == expected);
}

/// Checks whether a primary and its replica keep the RDB files of a full sync.
fn expect_files(kind: Kind, setting: &str, (save, remove, kept): (&str, &str, bool)) {
    let has_file = |node: &TestServer| node.directory().join("dump.rdb").exists();
    let directives = ["--repl-diskless-sync", "no", "--save", "", setting, remove];
    let (primary, replica) = (start(kind, &directives), start(kind, &directives));
    for node in [&primary, &replica] {
        assert!(node.client().call(&["CONFIG", "SET", "save", save]).is_ok());
        // The full sync's file replaces an existing snapshot.
        expect_ok(node, "SAVE");
        assert!(has_file(node));
    }
    fill(&primary, "a:");
    replicate_from(&replica, primary.port());
    expect_equal(&primary, &[&replica]);
    eventually("the files are kept or deleted as configured", || {
        has_file(&primary) == kept && has_file(&replica) == kept
    });
    expect_ok(&primary, "SAVE");
    assert!(has_file(&primary));
}

#[test]
#[ignore = "slow"]
fn sync_files_are_deleted_if_persistence_is_off() {
    let cases =
        [("", "yes", false), ("", "no", true), ("3600 1", "yes", true), ("3600 1", "no", true)];
    std::thread::scope(|scope| {
        for kind in [Redis, Redpoll] {
            for case in cases {
                scope.spawn(move || expect_files(kind, "--rdb-del-sync-files", case));
            }
        }
    });
}

/// A node that crashes would load the file, and give its replica those outdated values.
#[test]
fn a_cache_that_gives_up_lost_shards_keeps_no_sync_file() {
    expect_files(Redpoll, "--autopilot-give-up-lost", ("", "yes", false));
}

#[test]
fn full_sync_sets_rdb_last_load_keys_loaded() {
    for kind in [Redis, Redpoll] {
        for mode in ["disabled", "swapdb"] {
            let primary = start(Redpoll, &[]);
            let replica = start(kind, &["--repl-diskless-load", mode]);
            assert!(primary.client().run("MSET a 1 b 2 c 3").is_ok());
            replicate_from(&replica, primary.port());
            wait_until_in_sync(&primary, &[&replica]);
            assert_eq!(info(&replica, "rdb_last_load_keys_loaded"), "3", "{kind:?} {mode}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn functions_are_replicated_by_full_sync_and_stream() {
    // The function is read-only, so a replica may call it.
    let source = |name: &str| {
        let function = "flags={'no-writes'}, callback=function() return 1 end";
        format!("#!lua name={name}\nredis.register_function{{function_name='{name}', {function}}}")
    };
    for mode in ["disabled", "swapdb"] {
        for (one, other) in [(Redis, Redpoll), (Redpoll, Redis), (Redpoll, Redpoll)] {
            let directives: &[&str] =
                if other == Redpoll { &["--repl-diskless-load", mode] } else { &[] };
            let (primary, replica) = (start(one, &[]), start(other, directives));
            primary.client().call(&["FUNCTION", "LOAD", &source("first")]);
            fill(&primary, "a:");
            replicate_from(&replica, primary.port());
            expect_equal(&primary, &[&replica]);
            assert_eq!(replica.client().run("FCALL_RO first 0").int(), 1);
            primary.client().call(&["FUNCTION", "LOAD", &source("second")]);
            fill(&primary, "b:");
            expect_equal(&primary, &[&replica]);
            assert_eq!(replica.client().run("FCALL_RO second 0").int(), 1);
            assert_eq!(number(&primary, "sync_full"), 1);
        }
    }
}

#[test]
fn rdb_filter_only_omits_the_keys() {
    for kind in [Redis, Redpoll] {
        let primary = start(kind, &["--repl-diskless-sync", "no"]);
        fill(&primary, "a:");
        expect_ok(&primary, "SAVE");
        let file = std::fs::read(primary.directory().join("dump.rdb")).expect("a snapshot");
        for filter in ["", "functions"] {
            let mut client = primary.client();
            let filter = ["REPLCONF", "capa", "eof", "rdb-only", "1", "rdb-filter-only", filter];
            assert!(client.call(&filter).is_ok());
            client.send(b"SYNC\r\n").expect("the server reads");
            let copy = client.read_to_close().expect("the connection closes after the snapshot");
            let text = String::from_utf8_lossy(&copy).into_owned();
            assert!(text.contains("$EOF:") && text.contains("REDIS00"), "{text:?}");
            assert!(!text.contains("a:s"), "{kind:?}");
        }
        let after = std::fs::read(primary.directory().join("dump.rdb")).expect("a snapshot");
        assert_eq!(after, file, "dump.rdb must not be overwritten");
        let refused =
            |client: &str| primary.client().call(&["REPLCONF", "rdb-filter-only", client]);
        for bad in ["keys", "\"functions", "'functions", "functions x"] {
            assert!(refused(bad).is_error(), "{bad}");
        }
    }
}

/// Requests only a snapshot, with further `options` of REPLCONF.
fn request_snapshot(primary: &TestServer, options: &str) -> Client {
    let mut client = primary.client();
    client.check(&format!("REPLCONF rdb-only 1 {options} => +OK"));
    client.send(b"SYNC\r\n").expect("the server reads");
    client
}

#[test]
fn filtered_sync_stays_diskless_beside_a_replica_that_needs_a_file() {
    let primary = start(Redpoll, &["--repl-diskless-sync-delay", "600"]);
    let mut filtered = request_snapshot(&primary, "capa eof rdb-filter-only functions");
    eventually("the first replica waits", || number(&primary, "sync_full") == 1);
    let _needs_file = request_snapshot(&primary, "capa psync2");
    eventually("the second replica waits", || number(&primary, "sync_full") == 2);
    expect_ok(&primary, "CONFIG SET repl-diskless-sync-delay 0");
    let copy = filtered.read_to_close().expect("the connection closes after the snapshot");
    assert!(String::from_utf8_lossy(&copy).contains("$EOF:"), "dump.rdb was overwritten");
}

#[test]
fn replicas_that_share_a_file_each_receive_all_of_it() {
    let primary = start(Redpoll, &["--repl-diskless-sync-delay", "600", "--rdbcompression", "no"]);
    // The file is larger than a socket's buffers, so the two transfers overlap.
    primary.client().check("SETRANGE k 31999999 x => 32000000");
    let first = request_snapshot(&primary, "capa eof");
    eventually("the first replica waits", || number(&primary, "sync_full") == 1);
    // This replica needs a file, which ends the delay for both.
    let second = request_snapshot(&primary, "capa psync2");
    for mut client in [first, second] {
        let copy = client.read_to_close().expect("the connection closes after the snapshot");
        let file = std::fs::read(primary.directory().join("dump.rdb")).expect("a snapshot");
        assert!(copy.ends_with(&file), "{} of {} bytes", copy.len(), file.len());
    }
}

#[test]
fn flushdb_drops_the_old_dataset_before_the_transfer() {
    let _plain = support::tls::disable(); // the proxy would stall inside a record
    let primary = start(Redpoll, &[]);
    fill(&primary, "theirs:");
    for (mode, completes) in [("flushdb", true), ("flush-before-load", false)] {
        let mut replica = start(Redpoll, &["--repl-diskless-load", mode, "--appendonly", "yes"]);
        fill(&replica, "ours:");
        let proxy = Proxy::to(primary.port());
        proxy.hold_after(PART);
        replicate_from(&replica, proxy.port);
        eventually("the old keys are gone", || info(&replica, "db0").is_empty());
        assert_eq!(info(&replica, "loading"), "1");
        if completes {
            proxy.release();
            expect_equal(&primary, &[&replica]);
            continue;
        }
        // After a promotion, the AOF must not bring the old keys back.
        proxy.close();
        eventually("the replica is promoted", || replica.client().run("REPLICAOF NO ONE").is_ok());
        eventually("it takes writes", || replica.client().run("SET new 1").is_ok());
        replica.stop();
        replica.restart();
        assert_eq!(replica.client().run("DBSIZE").int(), 1);
    }
}

#[test]
fn only_syncs_that_become_files_are_compressed() {
    const BYTES: i64 = 1 << 20;
    let sent_for = |diskless, request: &dyn Fn(&TestServer)| {
        let primary = start(Redpoll, &["--repl-diskless-sync", diskless]);
        assert!(primary.client().call(&["SET", "k", &"x".repeat(BYTES as usize)]).is_ok());
        request(&primary);
        number(&primary, "total_net_repl_output_bytes")
    };
    let replicate = |primary: &TestServer, load| {
        let replica = start(Redpoll, &["--repl-diskless-load", load]);
        replicate_from(&replica, primary.port());
        expect_equal(primary, &[&replica]);
    };
    let back_up = |primary: &TestServer| {
        let mut client = primary.client();
        client.check("REPLCONF capa eof => +OK\nREPLCONF rdb-only 1 => +OK");
        client.send(b"SYNC\r\n").expect("an open connection");
        assert!(client.read_to_close().expect("a snapshot").starts_with(b"$EOF:"));
    };
    assert!(sent_for("yes", &|it| replicate(it, "flushdb")) > BYTES);
    assert!(sent_for("yes", &|it| replicate(it, "disabled")) < BYTES / 10);
    assert!(sent_for("no", &|it| replicate(it, "flushdb")) < BYTES / 10);
    assert!(sent_for("yes", &back_up) < BYTES / 10);
}
