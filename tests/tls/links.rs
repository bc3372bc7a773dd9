//! Replication, MIGRATE and slot migration over TLS, and the move of a running replica to TLS.

use support::formation::add_replica;
use support::{Client, Kind, TestCluster, TestServer, eventually, tls};

use crate::tls::{expect_ok, info, kinds, start_tls_only, start_with_both_ports};

const AT_ONCE: [&str; 4] = ["--repl-diskless-sync-delay", "0", "--rdbcompression", "no"];

/// Writes values of several records each.
fn fill(port: u16, prefix: &str) {
    let mut client = Client::connect(port);
    let mut rng = fastrand::Rng::with_seed(1);
    let mut value = vec![0; 100_000];
    for index in 0..30 {
        rng.fill(&mut value);
        assert!(client.call(&[b"SET", format!("{prefix}{index}").as_bytes(), &value[..]]).is_ok());
    }
}

/// Waits until `replica` has acknowledged a new write.
#[track_caller]
fn expect_streaming(primary: u16, replica: u16) {
    let mut client = Client::connect(primary);
    let count = client.run("INCR {a}count").int().to_string();
    eventually("the replica has the write", || {
        let mut reader = Client::connect(replica);
        reader.run("READONLY");
        reader.run("GET {a}count") == support::Value::Bulk(count.clone().into())
    });
    assert_eq!(client.run("WAIT 1 100000").int(), 1);
}

#[test]
#[ignore = "slow"]
fn replication_works_in_both_directions_with_and_without_disk() {
    let pairs = kinds().into_iter().flat_map(|peer| [(Kind::Redpoll, peer), (peer, Kind::Redpoll)]);
    let pairs: Vec<(Kind, Kind)> = pairs.collect();
    std::thread::scope(|scope| {
        for (sync, load) in [("yes", "swapdb"), ("no", "disabled")] {
            let pairs = &pairs[1..];
            scope.spawn(move || pairs.iter().for_each(|&kinds| replicate(kinds, sync, load)));
        }
    });
}

fn replicate((from, to): (Kind, Kind), sync: &str, load: &str) {
    let primary = start_tls_only(from, &[&AT_ONCE[..], &["--repl-diskless-sync", sync]].concat());
    let replica = start_tls_only(to, &["--repl-diskless-load", load]);
    fill(primary.port(), "before");
    expect_ok(replica.port(), &format!("REPLICAOF 127.0.0.1 {}", primary.port()));
    expect_streaming(primary.port(), replica.port());
    fill(primary.port(), "after");
    expect_streaming(primary.port(), replica.port());
    let values = |server: &TestServer| {
        let keys = (0..30).map(|index| format!(" before{index} after{index}"));
        server.client().run(&format!("MGET{}", keys.collect::<String>()))
    };
    assert!(values(&primary) == values(&replica), "{from:?} to {to:?}");
    let listed = info(primary.port(), "slave0");
    assert!(listed.contains(&format!("port={},", replica.port())), "{listed}");
    assert_eq!(info(primary.port(), "sync_full"), "1");
}

#[test]
fn standalone_replica_moves_to_tls_with_a_partial_resync() {
    let (primary, primary_tls) = start_with_both_ports(&AT_ONCE);
    let (replica, replica_tls) = start_with_both_ports(&[]);
    let links =
        |port| ["plain", "tls"].map(|kind| info(port, &format!("{kind}_replication_links")));
    expect_ok(replica.port(), &format!("REPLICAOF 127.0.0.1 {}", primary.port()));
    expect_streaming(primary.port(), replica.port());
    expect_ok(replica.port(), "CONFIG SET tls-replication yes");
    expect_streaming(primary.port(), replica.port());
    assert_eq!([links(primary.port()), links(replica.port())], [["1", "0"], ["1", "0"]]);
    expect_ok(replica.port(), &format!("REPLICAOF 127.0.0.1 {primary_tls}"));
    expect_streaming(primary.port(), replica.port());
    eventually("only the TLS link remains", || {
        [links(primary.port()), links(replica.port())] == [["0", "1"], ["0", "1"]]
    });
    assert!(info(primary.port(), "slave0").contains(&format!("port={replica_tls},")));
    assert_eq!(["sync_full", "sync_partial_ok"].map(|it| info(primary.port(), it)), ["1", "1"]);
}

#[test]
fn failover_to_a_replica_with_another_tls_replication_is_aborted() {
    for replica_has_tls in [true, false] {
        let (primary, primary_tls) = start_with_both_ports(&AT_ONCE);
        let (replica, _) = start_with_both_ports(&[]);
        let (with_tls, port) =
            if replica_has_tls { (&replica, primary_tls) } else { (&primary, primary.port()) };
        expect_ok(with_tls.port(), "CONFIG SET tls-replication yes");
        expect_ok(replica.port(), &format!("REPLICAOF 127.0.0.1 {port}"));
        expect_streaming(primary.port(), replica.port());
        expect_ok(primary.port(), "FAILOVER");
        eventually("the failover is aborted", || {
            info(primary.port(), "master_failover_state") == "no-failover"
                && primary.log().contains("tls-replication differs")
        });
        expect_streaming(primary.port(), replica.port());
    }
}

#[test]
fn cluster_replica_follows_tls_replication_with_a_partial_resync() {
    let directives = [&AT_ONCE[..], &["--cluster-enabled", "yes"]].concat();
    let (primary, primary_tls) = start_with_both_ports(&directives);
    let (replica, _) = start_with_both_ports(&directives);
    expect_ok(primary.port(), "CLUSTER ADDSLOTSRANGE 0 16383");
    add_replica(&replica, &primary);
    support::wait_until_up(&[&primary, &replica]);
    expect_streaming(primary.port(), replica.port());
    for (value, port, plain) in [("yes", primary_tls, "0"), ("no", primary.port(), "1")] {
        expect_ok(replica.port(), &format!("CONFIG SET tls-replication {value}"));
        eventually("the link has moved", || {
            info(replica.port(), "master_port") == port.to_string()
                && info(replica.port(), "master_link_status") == "up"
                && info(primary.port(), "plain_replication_links") == plain
        });
        expect_streaming(primary.port(), replica.port());
    }
    assert_eq!(["sync_full", "sync_partial_ok"].map(|it| info(primary.port(), it)), ["1", "2"]);
}

#[test]
fn migrate_uses_tls_under_tls_cluster_and_fails_on_a_plain_port() {
    let source = start_tls_only(Kind::Redpoll, &[]);
    let migrate = |target: &TestServer, timeout| {
        let port = target.port();
        source.client().run(&format!("MIGRATE 127.0.0.1 {port} key0 0 {timeout} COPY"))
    };
    fill(source.port(), "key");
    for kind in kinds() {
        let target = start_tls_only(kind, &[]);
        assert!(migrate(&target, 100_000).is_ok(), "{kind:?}");
        assert!(target.client().run("GET key0") == source.client().run("GET key0"));
        // Redis never answers the handshake; redpoll closes the connection.
        let plain = TestServer::start_kind(kind, &[]);
        assert!(migrate(&plain, 300).is_error_of("IOERR"), "{kind:?}");
    }
}

#[test]
fn slots_migrate_atomically_over_tls_in_both_directions() {
    let _tls = tls::enable();
    let peer = if Kind::Valkey91.is_installed() { Kind::Valkey91 } else { Kind::Redpoll };
    let cluster = TestCluster::of(&[Kind::Redpoll, peer]);
    let slot = cluster.nodes[0].client().run("CLUSTER KEYSLOT b").int();
    fill(cluster.nodes[0].port(), "{b}");
    let expected = cluster.nodes[0].client().run("GET {b}29");
    for (from, to) in [(0, 1), (1, 0)] {
        let (source, target) = (&cluster.nodes[from], &cluster.nodes[to]);
        let id = target.id();
        expect_ok(
            source.port(),
            &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {id}"),
        );
        eventually("the target serves the slot, and the source redirects", || {
            let redirect = source.client().run("GET {b}29");
            target.client().run("GET {b}29") == expected
                && redirect.is_error_of("MOVED")
                && redirect.to_string().ends_with(&format!(":{}", target.port()))
        });
    }
}
