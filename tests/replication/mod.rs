//! Replication between redpoll and redis-server nodes: full syncs, broken links, chains, role
//! changes, and what replicas reject.

mod acknowledged_writes;
mod acknowledgements;
mod admission;
mod batches;
mod clusters;
mod databases;
mod empty_primary;
mod failures;
mod field_expiry;
mod flow_control;
mod full_sync;
mod killed_primary;
mod limits;
mod local_keys;
mod local_writes;
pub mod nodes;
mod parallel_apply;
mod proxy;
mod restarts;
mod restore;
mod roles;
mod shutdown;
mod slots;
mod soak;

use std::sync::atomic::{AtomicBool, Ordering};

use nodes::{
    expect_equal, fill, info, number, replicate_from, start, wait_until_in_sync, wait_until_linked,
};
use proxy::Proxy;
use support::Kind::{Redis, Redpoll};
use support::{Client, Kind, StopOnDrop, TestServer, eventually, is_usual_reference};

/// The tested combinations of primary and replica.
const PAIRS: [(Kind, Kind); 3] = [(Redis, Redpoll), (Redpoll, Redis), (Redpoll, Redpoll)];

#[test]
fn replica_gets_a_full_sync_and_then_the_stream() {
    for (primary, replica) in PAIRS {
        for diskless in ["yes", "no"] {
            let primary = start(primary, &["--repl-diskless-sync", diskless]);
            let replica = start(replica, &[]);
            fill(&primary, "before:");
            fill(&replica, "gone:");
            replicate_from(&replica, primary.port());
            expect_equal(&primary, &[&replica]);
            fill(&primary, "after:");
            expect_equal(&primary, &[&replica]);
            assert_eq!(number(&primary, "sync_full"), 1);
            assert_eq!(info(&replica, "role"), "slave");
            let state = format!("port={},state=online", replica.port());
            eventually("the replica is online", || info(&primary, "slave0").contains(&state));
        }
    }
}

/// A replica behind a proxy, in sync with its primary.
fn behind_proxy(primary: Kind, replica: Kind) -> (TestServer, Proxy, TestServer) {
    let (primary, replica) = (start(primary, &[]), start(replica, &[]));
    let proxy = Proxy::to(primary.port());
    fill(&primary, "first:");
    replicate_from(&replica, proxy.port);
    expect_equal(&primary, &[&replica]);
    (primary, proxy, replica)
}

#[test]
fn broken_link_recovers_by_partial_resync() {
    for (primary, replica) in PAIRS {
        let (primary, proxy, replica) = behind_proxy(primary, replica);
        proxy.close();
        eventually("the link is down", || info(&replica, "master_link_status") == "down");
        fill(&primary, "meanwhile:");
        proxy.open();
        expect_equal(&primary, &[&replica]);
        assert_eq!(number(&primary, "sync_full"), 1);
        assert_eq!(number(&primary, "sync_partial_ok"), 1);
    }
}

#[test]
#[ignore = "slow"]
fn a_link_may_break_inside_a_transaction_and_inside_a_value() {
    for (primary, replica) in PAIRS {
        let (primary, proxy, replica) = behind_proxy(primary, replica);
        let mut client = primary.client();
        // A transaction of a few hundred bytes, then values of a few hundred kilobytes.
        for (cut, key) in [(70, "t"), (150, "u"), (300, "v"), (5_000, "w"), (120_000, "x")] {
            wait_until_in_sync(&primary, &[&replica]);
            proxy.cut_after(cut);
            client.run("MULTI");
            for index in 0..10 {
                client.call(&["SET", &format!("{key}{index}"), &"v".repeat(20)]);
                client.call(&["SELECT", &(index % 3).to_string()]);
            }
            client.run("EXEC");
            client.call(&["SET", key, &"large".repeat(50_000)]);
            eventually("the link was cut", || !proxy.is_armed());
            expect_equal(&primary, &[&replica]);
        }
        assert_eq!(number(&primary, "sync_full"), 1, "every resync must be partial");
        assert!(number(&primary, "sync_partial_ok") >= 5);
    }
}

#[test]
#[ignore = "slow"]
fn replica_recovers_from_a_broken_link_during_a_full_sync() {
    for (primary, replica) in PAIRS {
        for diskless in ["yes", "no"] {
            let primary = start(primary, &["--repl-diskless-sync", diskless]);
            let replica = start(replica, &[]);
            let proxy = Proxy::to(primary.port());
            fill(&primary, "data:");
            fill(&replica, "old:");
            proxy.cut_after(3_000);
            replicate_from(&replica, proxy.port);
            eventually("the link was cut", || !proxy.is_armed());
            expect_equal(&primary, &[&replica]);
        }
    }
}

#[test]
fn replica_beyond_the_backlog_gets_a_full_sync() {
    for (primary, replica) in PAIRS {
        let (primary, proxy, replica) = behind_proxy(primary, replica);
        assert!(primary.client().run("CONFIG SET repl-backlog-size 16384").is_ok());
        proxy.close();
        // The primary keeps the log for a replica until it notices that the link is down.
        eventually("the link is gone", || number(&primary, "connected_slaves") == 0);
        let mut client = primary.client();
        for index in 0..40 {
            client.call(&["SET", &format!("k{}", index % 5), &"x".repeat(50_000)]);
        }
        proxy.open();
        expect_equal(&primary, &[&replica]);
        assert_eq!(number(&primary, "sync_full"), 2);
    }
}

#[test]
#[ignore = "slow"]
fn chained_replicas_receive_the_same_stream() {
    for kinds in [[Redis, Redpoll, Redis, Redpoll], [Redpoll, Redis, Redpoll, Redpoll]] {
        let nodes = kinds.map(|kind| start(kind, &[]));
        let [top, first, second, third] = &nodes;
        fill(top, "a:");
        let near = Proxy::to(top.port());
        let far = Proxy::to(first.port());
        replicate_from(first, near.port);
        wait_until_linked(first);
        replicate_from(second, far.port);
        wait_until_linked(second);
        replicate_from(third, second.port());
        expect_equal(top, &[first, second, third]);
        fill(top, "b:");
        expect_equal(top, &[first, second, third]);
        for (proxy, prefix) in [(&near, "c:"), (&far, "d:")] {
            proxy.cut();
            fill(top, prefix);
            expect_equal(top, &[first, second, third]);
        }
        let fulls = [top, first, second].map(|node| number(node, "sync_full"));
        assert_eq!(fulls, [1, 1, 1], "every resync must be partial");
    }
}

#[test]
fn several_replicas_share_one_full_sync() {
    // The primary waits until all three replicas have requested a sync.
    let waits = ["--repl-diskless-sync-delay", "600", "--repl-diskless-sync-max-replicas", "3"];
    let primary = start(Redpoll, &waits);
    fill(&primary, "a:");
    // Valkey 9 would get a separate sync in another format.
    let third = if is_usual_reference() { Redis } else { Redpoll };
    let replicas = [third, Redpoll, Redpoll].map(|kind| start(kind, &[]));
    replicas.iter().for_each(|replica| replicate_from(replica, primary.port()));
    let all: Vec<&TestServer> = replicas.iter().collect();
    expect_equal(&primary, &all);
    fill(&primary, "b:");
    expect_equal(&primary, &all);
    let made = || primary.log().matches("full resync finished").count();
    eventually("the full sync is logged", || made() > 0);
    assert_eq!(made(), 1);
    assert_eq!(number(&primary, "sync_full"), 3);
}

#[test]
fn replica_keeps_expired_keys_until_the_primary_deletes_them() {
    for (primary, replica) in PAIRS {
        let (primary, replica) = (start(primary, &[]), start(replica, &[]));
        replicate_from(&replica, primary.port());
        wait_until_linked(&replica);
        let mut client = primary.client();
        client.run("DEBUG SET-ACTIVE-EXPIRE 0");
        client.run("SET short 1 PX 300");
        client.run("SET long 1 EX 1000");
        wait_until_in_sync(&primary, &[&replica]);
        let mut reader = replica.client();
        eventually("the replica hides the expired key", || reader.run("GET short").is_null());
        // The replica keeps the key until the primary deletes it.
        assert_eq!(reader.run("DBSIZE").to_string(), "(integer) 2");
        // Each node reads its own clock, at different moments.
        eventually("the key has also expired on the primary", || client.run("GET short").is_null());
        expect_equal(&primary, &[&replica]);
        assert_eq!(reader.run("DBSIZE").to_string(), "(integer) 1");
    }
}

/// Commands that arrive during the reload must be applied after it, not interleaved with it.
#[test]
fn replica_reloads_its_dataset_while_replicating() {
    let aof = ["--appendonly", "yes"];
    let (primary, replica) = (start(Redpoll, &[]), start(Redpoll, &aof));
    replicate_from(&replica, primary.port());
    wait_until_in_sync(&primary, &[&replica]);
    let port = primary.port();
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut client = Client::connect(port);
            for number in 0.. {
                client.run(&format!("RPUSH list:{} {number}", number % 10));
                client.run(&format!("INCR counter:{}", number % 10));
                if stop.load(Ordering::Relaxed) {
                    return;
                }
            }
        });
        let _ending = StopOnDrop(&stop);
        for command in ["DEBUG LOADAOF", "DEBUG RELOAD"].repeat(6) {
            let is_quiet = || info(&replica, "aof_rewrite_in_progress") == "0";
            eventually("the file is complete", is_quiet);
            // The reload's snapshot may have to wait for another snapshot.
            eventually("the reload succeeds", || replica.client().run(command).is_ok());
        }
    });
    expect_equal(&primary, &[&replica]);
    assert_eq!(number(&primary, "sync_full"), 1);
}

/// A key may have expired when it is reloaded. Its deletion must still be propagated.
#[test]
fn keys_that_expire_before_a_reload_are_deleted_on_replicas() {
    let (primary, replica) = (start(Redpoll, &[]), start(Redpoll, &[]));
    replicate_from(&replica, primary.port());
    wait_until_in_sync(&primary, &[&replica]);
    let mut client = primary.client();
    client.run("DEBUG SET-ACTIVE-EXPIRE 0");
    client.run("SET gone 1 PX 1");
    client.run("SET stays 1");
    wait_until_in_sync(&primary, &[&replica]);
    assert!(client.run("DEBUG RELOAD").is_ok());
    client.run("DEBUG SET-ACTIVE-EXPIRE 1");
    eventually("the key is deleted on both nodes", || {
        [&primary, &replica].iter().all(|node| node.client().run("DBSIZE").int() == 1)
    });
    expect_equal(&primary, &[&replica]);
}
