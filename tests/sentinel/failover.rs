//! Failovers run by sentinels, and their announcement to clients.

use support::{Client, Kind, TestSentinel, TestServer, eventually};

use crate::sentinel::group::{Group, is_replica_of};
use crate::sentinel::guarantee::info;

#[test]
fn killed_primary_is_replaced_and_returns_as_a_replica() {
    let mut group = Group::start(Kind::Redpoll, &[], [Kind::Redpoll; 3]);
    let old = group.servers[0].port();
    let mut listeners: Vec<Client> = group.sentinels.iter().map(TestSentinel::client).collect();
    for listener in &mut listeners {
        listener.run("SUBSCRIBE +switch-master");
    }
    let new = group.replace_primary();
    for listener in &mut listeners {
        let message = listener.read().expect("a message").items();
        assert_eq!(message[2].text(), format!("m 127.0.0.1 {old} 127.0.0.1 {new}"));
    }
    let other = group.servers[1..].iter().map(TestServer::port).find(|port| *port != new);
    eventually("the other replica is reconfigured", || is_replica_of(other.expect("two"), new));
    group.servers[0].restart();
    eventually("the old primary becomes a replica", || is_replica_of(old, new));
    let promoted = format!("sentinel monitor m 127.0.0.1 {new} 2");
    assert!(group.sentinels.iter().all(|sentinel| sentinel.file().contains(&promoted)));
}

/// One sentinel leads the failover, one agrees that the primary is down, and one only votes. The
/// servers are of either kind.
#[test]
#[ignore = "slow"]
fn sentinels_of_both_kinds_lead_and_vote_in_one_quorum() {
    if !Kind::Redis.is_installed() {
        return;
    }
    let (ours, theirs) = (Kind::Redpoll, Kind::Redis);
    for sentinels in [[ours, theirs, theirs], [theirs, ours, ours]] {
        for servers in [ours, theirs] {
            let mut group = Group::start(servers, &[], sentinels);
            let ask = |at: usize, set: &str| {
                let set = format!("SENTINEL SET m {set}");
                assert!(group.sentinels[at].client().run(&set).is_ok(), "{set}");
            };
            // With this quorum the second sentinel never starts a failover itself.
            ask(1, "quorum 3");
            (0..2).for_each(|at| ask(at, "down-after-milliseconds 2000"));
            let old = group.servers[0].port();
            group.servers[0].kill();
            let new = group.wait_for_new_primary(old);
            assert!(group.sentinels[0].log().contains("+elected-leader"), "{sentinels:?}");
            let other = group.servers[1..].iter().map(TestServer::port).find(|port| *port != new);
            eventually("the other replica is reconfigured", || {
                is_replica_of(other.expect("two"), new)
            });
        }
    }
}

#[test]
#[ignore = "slow"]
fn sentinel_failover_command_replaces_the_primary() {
    let group = Group::start(Kind::Redpoll, &[], [Kind::Redpoll; 3]);
    let old = group.servers[0].port();
    let asked = || group.sentinels[0].client().run("SENTINEL FAILOVER m");
    eventually("the sentinel knows a healthy replica", || asked().is_ok());
    eventually("all sentinels report a new primary", || {
        group.named().is_some_and(|port| port != old)
    });
    let new = group.named().expect("they agree");
    eventually("the old primary becomes a replica", || is_replica_of(old, new));
}

#[test]
fn sentinel_that_cannot_save_promotes_a_replica_only_if_it_is_alone() {
    for is_alone in [false, true] {
        let primary = TestServer::start(&["--repl-diskless-sync-delay", "0"]);
        let port = primary.port();
        let replica = TestServer::start(&["--replicaof", "127.0.0.1", &port.to_string()]);
        eventually("the replica is in sync", || info(&replica, "master_link_status") == "up");
        let lines = format!("sentinel monitor m 127.0.0.1 {port} 1");
        let _other = (!is_alone).then(|| TestSentinel::start(Kind::Redpoll, &lines));
        let sentinel = TestSentinel::start(Kind::Redpoll, &lines);
        let ask = |command: &str| sentinel.client().run(command);
        eventually("the replica is saved", || sentinel.file().contains("known-replica"));
        eventually("the other is saved", || is_alone || sentinel.file().contains("known-sentinel"));
        assert!(ask("SENTINEL FLUSHCONFIG").is_ok());

        // A save cannot replace a directory.
        let file = sentinel.directory().join("sentinel.conf");
        std::fs::remove_file(&file).expect("the file is removed");
        std::fs::create_dir(&file).expect("a directory");
        if !is_alone {
            eventually("the command is refused", || {
                let reply = ask("SENTINEL FAILOVER m");
                assert!(!reply.is_ok(), "the epoch is not saved");
                reply.to_string().contains("Failed to save")
            });
            eventually("the save is retried", || {
                sentinel.log().matches("could not save").count() > 1
            });
            assert!(!sentinel.log().contains("+selected-slave"));
            assert!(is_replica_of(replica.port(), port));
            std::fs::remove_dir(&file).expect("the directory is removed");
        }
        eventually("the command is accepted", || ask("SENTINEL FAILOVER m").is_ok());
        eventually("the replica is promoted", || info(&replica, "role") == "master");
    }
}
