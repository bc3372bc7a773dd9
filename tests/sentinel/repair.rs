//! Servers that a sentinel has to reconfigure, or cannot log in to.

use std::time::Instant;

use support::{Kind, TestSentinel, TestServer, eventually, expect_ok, free_port};

use crate::sentinel::group::{is_replica_of, takes_writes};

/// A primary, its replica, and a sentinel that knows both and repairs after a second.
fn start(more: &str) -> (TestServer, TestServer, TestSentinel) {
    let primary = TestServer::start(&["--repl-diskless-sync-delay", "0"]);
    let port = primary.port().to_string();
    let replica = TestServer::start(&["--replicaof", "127.0.0.1", &port]);
    eventually("the replica is in sync", || {
        replica.client().run("INFO").text().contains("master_link_status:up")
    });
    let lines = format!(
        "sentinel monitor m 127.0.0.1 {port} 1\nsentinel failover-timeout m 1000\n\
         sentinel down-after-milliseconds m 600000\n{more}"
    );
    let sentinel = TestSentinel::start(Kind::Redpoll, &lines);
    assert!(sentinel.client().run("SENTINEL DEBUG info-period 200 publish-period 200").is_ok());
    eventually("the replica is known", || {
        sentinel.client().run("INFO").text().contains("slaves=1")
    });
    (primary, replica, sentinel)
}

#[test]
fn replica_of_a_host_name_is_redirected_whether_or_not_names_are_resolved() {
    for resolves in ["yes", "no"] {
        let (primary, replica, _sentinel) =
            start(&format!("sentinel resolve-hostnames {resolves}"));
        assert!(replica.client().run(&format!("REPLICAOF localhost {}", free_port())).is_ok());
        eventually("the replica points to the primary", || {
            is_replica_of(replica.port(), primary.port())
        });
    }
}

#[test]
fn server_with_data_is_not_made_a_replica_of_an_empty_primary() {
    let (primary, replica, sentinel) = start("");
    let mut client = replica.client();
    for command in ["CONFIG SET replica-read-only no", "SET only copy", "REPLICAOF NO ONE"] {
        assert!(client.run(command).is_ok(), "{command}");
    }
    eventually("the sentinel refuses", || sentinel.log().contains("-slave-reconf-refused"));
    assert_eq!(replica.client().run("GET only").text(), "copy");
    assert!(primary.client().run("SET new data").is_ok());
    eventually("the replica points to the primary", || {
        is_replica_of(replica.port(), primary.port())
    });
}

#[test]
fn refused_repair_is_repeated_at_most_once_per_second() {
    let elsewhere = format!("127.0.0.1 {}", free_port());
    for (target, event) in [("NO ONE", "+convert-to-slave"), (&elsewhere, "+fix-slave-config")] {
        let (primary, replica, sentinel) = start("");
        expect_ok(&replica, "ACL SETUSER default -slaveof");
        let started = Instant::now();
        expect_ok(&replica, &format!("REPLICAOF {target}"));
        let attempts = || sentinel.log().matches(event).count() as u64;
        eventually("the sentinel repeats the repair", || attempts() >= 5);
        let (attempts, elapsed) = (attempts(), started.elapsed());
        assert!(attempts <= elapsed.as_secs() + 1, "{attempts} attempts in {elapsed:?}");
        let refusal = format!("-reconf-error 127.0.0.1:{} #NOPERM", replica.port());
        assert!(sentinel.log().contains(&refusal), "{}", sentinel.log());

        expect_ok(&replica, "ACL SETUSER default +slaveof");
        eventually("the replica points to the primary", || {
            is_replica_of(replica.port(), primary.port())
        });
    }
}

#[test]
fn refused_login_is_shown_and_tried_again() {
    let primary = TestServer::start(&[]);
    let mut admin = primary.client();
    assert!(admin.run("CONFIG SET requirepass other").is_ok());
    assert!(admin.run("AUTH other").is_ok());
    let lines = format!(
        "sentinel monitor m 127.0.0.1 {} 1\nsentinel auth-pass m secret\n\
         sentinel down-after-milliseconds m 600000",
        primary.port()
    );
    let sentinel = TestSentinel::start(Kind::Redpoll, &lines);
    let flags = || sentinel.client().run("SENTINEL MASTER m").field("flags").expect("flags").text();
    eventually("the login has failed", || admin.run("INFO errorstats").text().contains("NOAUTH"));
    assert_eq!(flags(), "master,disconnected");
    assert!(admin.run("CONFIG SET requirepass secret").is_ok());
    eventually("the sentinel has logged in", || flags() == "master");
}

/// Kills the primary, waits for the failover, and restarts it with a key that its successor lacks.
fn return_with_own_data(primary: &mut TestServer, replica: &TestServer, sentinel: &TestSentinel) {
    assert!(replica.client().run("CONFIG SET min-replicas-to-write 1").is_ok());
    primary.kill();
    assert!(
        sentinel
            .client()
            .run("SENTINEL SET m down-after-milliseconds 2000 failover-timeout 10000")
            .is_ok()
    );
    eventually("the replica is promoted", || sentinel.log().contains("+switch-master"));
    let other = TestServer::start(&[]);
    assert!(other.client().run("SET old data").is_ok() && other.client().run("SAVE").is_ok());
    let file = |server: &TestServer| server.directory().join("dump.rdb");
    std::fs::copy(file(&other), file(primary)).expect("a snapshot");
    primary.restart();
}

#[test]
#[ignore = "slow"]
fn former_primary_replicates_from_an_elected_empty_one_that_needs_a_replica() {
    let (mut primary, replica, sentinel) = start("");
    return_with_own_data(&mut primary, &replica, &sentinel);
    eventually("the new primary takes writes", || takes_writes(replica.port()));
}

#[test]
#[ignore = "slow"]
fn former_primary_is_demoted_although_a_sentinel_announces_it_under_another_name() {
    let (mut primary, replica, sentinel) = start("");
    assert!(primary.client().run("SET some data").is_ok());
    let lines = format!("sentinel monitor other 127.0.0.1 {} 2", primary.port());
    let other = TestSentinel::start(Kind::Redpoll, &lines);
    assert!(other.client().run("SENTINEL DEBUG info-period 200 publish-period 100").is_ok());
    let mut listener = replica.client();
    listener.run("SUBSCRIBE __sentinel__:hello");
    for _ in 0..5 {
        eventually("the other sentinel sends a hello", || {
            listener.read().expect("a hello").to_string().contains(",other,")
        });
    }
    // With a longer period, this sentinel notices the former primary's return only after the other
    // sentinel has announced that server.
    assert!(sentinel.client().run("SENTINEL DEBUG publish-period 1000").is_ok());
    return_with_own_data(&mut primary, &replica, &sentinel);
    eventually("the old primary points to the new one", || {
        is_replica_of(primary.port(), replica.port())
    });
}

#[test]
fn lone_sentinel_below_its_quorum_does_not_replace_unrelated_data() {
    let wrong = TestServer::start(&[]);
    let real = TestServer::start(&[]);
    assert!(wrong.client().run("SET stray 1").is_ok() && real.client().run("SET real 1").is_ok());
    let lines = format!(
        "sentinel monitor m 127.0.0.1 {} 2\nsentinel known-replica m 127.0.0.1 {}",
        wrong.port(),
        real.port()
    );
    let sentinel = TestSentinel::start(Kind::Redpoll, &lines);
    assert!(sentinel.client().run("SENTINEL DEBUG info-period 200 publish-period 200").is_ok());
    let decisions = ["-slave-reconf-refused", "+convert-to-slave"];
    eventually("the sentinel logs a decision", || {
        decisions.iter().any(|event| sentinel.log().contains(event))
    });
    assert!(takes_writes(real.port()) && !sentinel.log().contains("+convert-to-slave"));
}
