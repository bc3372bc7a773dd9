//! A replica's reaction to failed commands from its primary and to disk errors.

use support::Kind::{Redis, Redpoll};
use support::{eventually, expect_ok};

use crate::replication::nodes::{info, number, replicate_from, start, wait_until_in_sync};

#[test]
fn failed_command_from_the_primary_is_counted_or_stops_the_replica() {
    for kind in [Redis, Redpoll] {
        let primary = start(Redpoll, &[]);
        let mut replica = start(kind, &["--replica-read-only", "no"]);
        replicate_from(&replica, primary.port());
        wait_until_in_sync(&primary, &[&replica]);
        expect_ok(&replica, "SET key string");
        let push = || {
            assert!(primary.client().run("LPUSH key element").to_string().starts_with("(integer)"))
        };
        push();
        eventually("the error is counted", || info(&replica, "unexpected_error_replies") == "1");
        let mut client = primary.client();
        for line in ["MULTI", "LPUSH key other", "SET after value", "EXEC"] {
            client.run(line);
        }
        wait_until_in_sync(&primary, &[&replica]);
        eventually("the error is counted", || info(&replica, "unexpected_error_replies") == "2");
        assert_eq!(replica.client().run("GET after").text(), "value");

        // The replica is writable, so the failure is tolerated.
        expect_ok(&replica, "CONFIG SET propagation-error-behavior panic");
        push();
        eventually("the error is counted", || info(&replica, "unexpected_error_replies") == "3");
        expect_ok(&replica, "CONFIG RESETSTAT");
        assert_eq!(number(&replica, "unexpected_error_replies"), 0);
        expect_ok(&replica, "CONFIG SET propagation-error-behavior panic-on-replicas");
        expect_ok(&replica, "CONFIG SET replica-read-only yes");
        assert!(!replica.has_exited());
        push();
        eventually("the replica exits", || replica.has_exited());
    }
}

#[test]
fn failed_command_from_the_aof_is_counted() {
    let mut server = start(Redpoll, &["--appendonly", "yes"]);
    expect_ok(&server, "SET key string");
    server.stop();
    let file = server.directory().join("appendonlydir/appendonly.aof.1.incr.aof");
    let mut content = std::fs::read(&file).expect("it was written");
    content.extend(b"*3\r\n$5\r\nLPUSH\r\n$3\r\nkey\r\n$1\r\nx\r\n");
    std::fs::write(&file, content).expect("our own directory");
    server.restart();
    eventually("the AOF is loaded", || info(&server, "loading") == "0");
    assert_eq!(number(&server, "unexpected_error_replies"), 1);
}

/// A Valkey primary propagates CLUSTER SETSLOT to its replicas.
#[test]
fn propagated_cluster_setslot_is_not_an_error() {
    let mut server = start(Redpoll, &["--appendonly", "yes", "--cluster-enabled", "yes"]);
    server.stop();
    let file = server.directory().join("appendonlydir/appendonly.aof.1.incr.aof");
    let reported = b"*4\r\n$7\r\nCLUSTER\r\n$7\r\nSETSLOT\r\n$1\r\n5\r\n$6\r\nSTABLE\r\n";
    std::fs::write(&file, reported).expect("our own directory");
    server.restart();
    eventually("the AOF is loaded", || info(&server, "loading") == "0");
    assert_eq!(number(&server, "unexpected_error_replies"), 0);
}

/// The replica ignores disk errors. The test creates a directory that blocks its snapshot file.
const ON_A_FULL_DISK: [&str; 4] =
    ["--replica-ignore-disk-write-errors", "yes", "--dbfilename", "blocked"];

#[test]
fn replica_that_cannot_save_exits_unless_disk_errors_are_ignored() {
    for kind in [Redis, Redpoll] {
        let primary = start(Redpoll, &[]);
        let mut replica = start(kind, &ON_A_FULL_DISK);
        replicate_from(&replica, primary.port());
        wait_until_in_sync(&primary, &[&replica]);
        // A snapshot cannot replace a directory.
        let file = replica.directory().join("blocked");
        drop(std::fs::remove_file(&file));
        std::fs::create_dir(&file).expect("our own directory");
        let set = replica.client().call(&["CONFIG", "SET", "save", "900 1"]);
        assert!(set.is_ok(), "{set}");
        replica.client().run("BGSAVE");
        eventually("the save fails", || info(&replica, "rdb_last_bgsave_status") == "err");
        eventually("the replica replies with MISCONF", || {
            replica.client().run("PING").is_error_of("MISCONF")
        });
        expect_ok(&primary, "SET key value");
        wait_until_in_sync(&primary, &[&replica]);
        expect_ok(&replica, "CONFIG SET replica-ignore-disk-write-errors no");
        expect_ok(&primary, "SET key other");
        eventually("the replica exits", || replica.has_exited());
    }
}
