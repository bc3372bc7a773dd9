//! Atomic slot migration.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use support::Kind::{Redpoll, Valkey91};
use support::formation::meet;
use support::{
    ClusterClient, TestCluster, TestServer, Value, eventually, expect_ok, set_node_timeout,
    wait_until_up,
};

use crate::cluster::SHORT_NODE_TIMEOUT;

/// A field of the newest migration that a node knows of; empty if there is none.
fn job(node: &TestServer, field: &str) -> String {
    let jobs = node.client().run("CLUSTER GETSLOTMIGRATIONS").items();
    let Some(job) = jobs.into_iter().next() else { return String::new() };
    let fields = job.items();
    let pair = fields.chunks(2).find(|pair| pair[0].text() == field).expect("a known field");
    match &pair[1] {
        Value::Int(number) => number.to_string(),
        text => text.text(),
    }
}

#[track_caller]
pub fn migrate(source: &TestServer, slots: &str, target: &TestServer) {
    expect_ok(source, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slots} NODE {}", target.id()));
}

#[track_caller]
pub fn await_state(node: &TestServer, state: &str) {
    let mut last = String::new();
    let is_there = support::until(std::time::Duration::from_secs(120), || {
        last = format!("{} {}", job(node, "state"), job(node, "message"));
        last.split(' ').next() == Some(state)
    });
    assert!(is_there, "expected {state}, not {last}");
}

#[test]
fn all_types_migrate_under_writes_without_client_errors() {
    let cluster = TestCluster::start(2);
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    let mut client = source.client();
    // {b} is in slot 3300, {f} in 3168, both of the first node.
    for command in [
        "SET {b}text value PX 90000000",
        "RPUSH {b}list a b c",
        "HSET {b}hash field value other 2",
        "SADD {b}set 1 2 3",
        "ZADD {b}zset 1 one 2 two",
        "XADD {b}stream 5-1 field value",
        "XGROUP CREATE {b}stream readers 0",
        "SET {b}gone soon",
        "SET {f}stays here",
    ] {
        let reply = client.run(command);
        assert!(!reply.is_error_of("ERR"), "{command}: {reply}");
    }
    (0..2000).for_each(|at| drop(client.call(&["SET", &format!("{{b}}{at}"), "value"])));
    let expiry = client.run("PEXPIRETIME {b}text");
    let stop = AtomicBool::new(false);
    let counted = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut client = ClusterClient::without_ask(source.port());
            let mut count = 0;
            while !stop.load(Ordering::Relaxed) {
                count += 1;
                assert_eq!(client.call(&["INCR", "{b}counter"]), Value::Int(count));
                assert_eq!(client.call(&["RPUSH", "{b}log", "entry"]), Value::Int(count));
            }
            count
        });
        migrate(source, "3300 3300", target);
        eventually("the target owns the slot", || {
            target.client().run("GET {b}text").text() == "value"
        });
        stop.store(true, Ordering::Relaxed);
        writer.join().expect("no wrong answer")
    });
    await_state(source, "success");
    await_state(target, "success");
    let mut client = target.client();
    assert_eq!(client.run("GET {b}counter").text(), counted.to_string());
    assert_eq!(client.run("LLEN {b}log"), Value::Int(counted));
    assert_eq!(client.run("PEXPIRETIME {b}text"), expiry);
    assert_eq!(client.run("LRANGE {b}list 0 -1").items().len(), 3);
    assert_eq!(client.run("HGET {b}hash other").text(), "2");
    assert_eq!(client.run("XINFO GROUPS {b}stream").items().len(), 1);
    assert_eq!(client.run("CLUSTER COUNTKEYSINSLOT 3300"), Value::Int(2009));
    eventually("the source has dropped its copy", || {
        source.client().run("DBSIZE") == Value::Int(1)
    });
    assert!(source.client().run("GET {b}text").is_error_of("MOVED"));
}

/// Writes keys and starts a migration that is throttled until the test lifts the rate limit.
fn start_throttled_migration(source: &TestServer, target: &TestServer) {
    let mut client = source.client();
    for at in 0..300 {
        client.call(&["SET", &format!("{{b}}{at}"), &"x".repeat(1000)]);
    }
    expect_ok(source, "CONFIG SET cluster-migration-max-rate 100");
    migrate(source, "3300 3300", target);
    eventually("the target has received some keys", || {
        // Importing keys are counted here, as in Valkey, whose tools rely on it.
        target.client().run("CLUSTER COUNTKEYSINSLOT 3300") != Value::Int(0)
    });
}

#[test]
fn importing_keys_are_invisible_and_dropped_if_the_migration_fails() {
    let cluster = TestCluster::start(2);
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    // The first chunks of the snapshot are sent before the rate limit applies.
    expect_ok(source, "SET {b}first value");
    start_throttled_migration(source, target);
    let mut client = target.client();
    assert_eq!(client.run("DBSIZE"), Value::Int(0));
    assert_eq!(client.run("KEYS *").items(), []);
    assert_eq!(client.run("SCAN 0 COUNT 1000").items()[1].items(), []);
    assert!(client.run("RANDOMKEY").is_null());
    assert!(client.run("ASKING").is_ok());
    assert!(client.run("GET {b}1").is_error_of("MOVED"));
    assert_eq!(job(target, "state"), "receiving-snapshot");
    let again = source.client().run(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 1 NODE {}", "x"));
    assert_eq!(again.text(), "ERR Invalid node name: x");
    assert!(source.client().run("CLUSTER SETSLOT 1 STABLE").is_error_of("ERR"));

    expect_ok(source, "CLUSTER CANCELSLOTMIGRATIONS");
    await_state(source, "cancelled");
    await_state(target, "failed");
    let is_empty = || target.client().run("CLUSTER COUNTKEYSINSLOT 3300") == Value::Int(0);
    eventually("the imported keys are dropped", is_empty);
    assert_eq!(source.client().run("DBSIZE"), Value::Int(301));

    for (flushed, other) in [(target, source), (source, target)] {
        start_throttled_migration(source, target);
        expect_ok(flushed, "FLUSHALL");
        await_state(flushed, "failed");
        assert_eq!(job(flushed, "message"), "Data was flushed");
        await_state(other, "failed");
        eventually("nothing is left", is_empty);
    }
    let nothing = source.client().run("CLUSTER CANCELSLOTMIGRATIONS");
    assert_eq!(nothing.text(), "ERR No migrations ongoing");
}

#[test]
#[ignore = "slow"]
fn import_times_out_if_its_source_is_frozen_but_not_if_it_is_throttled() {
    let cluster = TestCluster::start(2);
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    expect_ok(target, "CONFIG SET repl-timeout 4");
    start_throttled_migration(source, target);
    assert!(!support::until(Duration::from_secs(6), || job(target, "state") == "failed"));
    expect_ok(target, "CONFIG SET cluster-node-timeout 500");
    source.pause();
    await_state(target, "failed");
    assert_eq!(job(target, "message"), "Timed out after too long with no interaction");
}

/// The migration job is lost in the crash, so its keys must neither be served nor reappear.
#[test]
fn killed_target_drops_partially_imported_keys() {
    let directives =
        ["--cluster-enabled", "yes", "--cluster-node-timeout", "30000", "--appendonly", "yes"];
    let mut cluster = TestCluster::joined([(); 2].map(|()| TestServer::start(&directives)).into());
    start_throttled_migration(&cluster.nodes[0], &cluster.nodes[1]);
    let aof = cluster.nodes[1].directory().join("appendonlydir/appendonly.aof.1.incr.aof");
    eventually("the AOF has a whole imported key, and the start of the next", || {
        let content = std::fs::read(&aof).expect("the AOF exists");
        String::from_utf8_lossy(&content).matches("{b}").count() >= 2
    });
    cluster.nodes[1].kill();
    await_state(&cluster.nodes[0], "failed");
    cluster.nodes[1].restart();
    cluster.wait_until_up();
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    eventually("the imported keys are dropped", || {
        target.client().run("CLUSTER COUNTKEYSINSLOT 3300") == Value::Int(0)
    });
    expect_ok(source, "CONFIG SET cluster-migration-max-rate 0");
    migrate(source, "3300 3300", target);
    await_state(source, "success");
    assert_eq!(target.client().run("DBSIZE"), Value::Int(300));
}

/// Each round kills a node after more acknowledged writes: before, during and after the ownership
/// transfer.
#[test]
#[ignore = "slow"]
fn no_acknowledged_write_is_lost_when_source_or_target_is_killed() {
    let mut cluster = TestCluster::start(2);
    let settings = "--appendonly yes --appendfsync always --cluster-enabled yes \
        --cluster-slot-migration-write-pause-timeout 1000 --cluster-node-timeout 3000";
    for node in &mut cluster.nodes {
        node.stop();
        node.set_directives(&settings.split(' ').collect::<Vec<_>>());
        node.restart();
    }
    cluster.wait_until_up();
    let rounds = std::env::var("REDPOLL_ROUNDS").map_or(6, |n| n.parse().expect("a number"));
    let mut source = 0;
    let mut acknowledged = 1;
    expect_ok(&cluster.nodes[0], "SET {b}count 1");
    for round in 0..rounds {
        let nodes = &mut cluster.nodes;
        let mut client = ClusterClient::without_ask(nodes[source].port());
        migrate(&nodes[source], "3300 3300", &nodes[1 - source]);
        for _ in 0..round * 60 / rounds {
            acknowledged += 1;
            assert_eq!(client.call(&["INCR", "{b}count"]), Value::Int(acknowledged));
        }
        let victim = &mut nodes[(source + round) % 2];
        victim.kill();
        victim.restart();
        cluster.wait_until_up();
        eventually("one node has every acknowledged write, and the other has no keys", || {
            let ask = |node: usize, command| cluster.nodes[node].client().run(command);
            let is_over = |node| ["", "success", "failed"].contains(&&*job(node, "state"));
            source = usize::from(ask(0, "GET {b}count").is_error());
            cluster.nodes.iter().all(is_over)
                && ask(source, "GET {b}count") == Value::Bulk(acknowledged.to_string().into())
                && ask(1 - source, "CLUSTER COUNTKEYSINSLOT 3300") == Value::Int(0)
        });
    }
}

#[test]
fn operator_can_pause_and_resume_a_migration() {
    let cluster = TestCluster::start(2);
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    start_throttled_migration(source, target);
    expect_ok(source, "CLUSTER PAUSESLOTMIGRATIONS");
    assert_eq!(job(source, "halted"), "1");
    expect_ok(source, "CONFIG SET cluster-migration-max-rate 0");
    eventually("all is copied", || job(source, "state") == "waiting-to-pause");
    eventually("the progress is reported", || job(source, "keys_done") == "300");
    expect_ok(source, "SET {b}late value");
    expect_ok(source, &format!("CLUSTER RESUMESLOTMIGRATIONS {}", job(source, "name")));
    await_state(source, "success");
    assert_eq!(target.client().run("GET {b}late").text(), "value");
}

/// The target's replica receives the imported keys and tracks their import state across failovers.
#[test]
fn replica_of_the_target_drops_failed_imports_and_serves_completed_ones() {
    let cluster = TestCluster::start(3);
    let mut replica = cluster.start_replica(1, Redpoll);
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    let keys = |node: &TestServer| node.client().run("CLUSTER COUNTKEYSINSLOT 3300");

    start_throttled_migration(source, target);
    eventually("the replica has received some keys", || keys(&replica) != Value::Int(0));
    assert_eq!(replica.client().run("DBSIZE"), Value::Int(0));
    expect_ok(&replica, "CLUSTER FAILOVER");
    await_state(source, "failed");
    eventually("both nodes have dropped the keys", || {
        keys(&replica) == Value::Int(0) && keys(target) == Value::Int(0)
    });
    assert_eq!(source.client().run("DBSIZE"), Value::Int(300));

    expect_ok(source, "CONFIG SET cluster-migration-max-rate 0");
    expect_ok(&replica, "CONFIG SET min-replicas-to-ack 1");
    eventually("the replica is promoted", || {
        replica.client().run("ROLE").items()[0].text() == "master"
    });
    eventually("the new primary has an online replica", || {
        replica.client().run("INFO replication").text().contains("state=online")
    });
    migrate(source, "3300 3300", &replica);
    await_state(source, "success");
    eventually("the replica serves the imported keys", || {
        target.client().run("DBSIZE") == Value::Int(300)
    });
    set_node_timeout(SHORT_NODE_TIMEOUT, cluster.nodes.iter().chain([&replica]));
    replica.kill();
    eventually("the former target is primary again", || {
        target.client().run("STRLEN {b}1") == Value::Int(1000)
    });
}

#[test]
fn target_imports_slots_with_cluster_migration_import() {
    let cluster = TestCluster::start(2);
    let (source, target) = (&cluster.nodes[0], &cluster.nodes[1]);
    expect_ok(source, "SET {b}key value");
    let mut client = target.client();
    let refused = client.run("CLUSTER MIGRATION IMPORT 16000 16001");
    assert_eq!(refused.text(), "ERR this node is already the owner of the slot range");
    let task = client.run("CLUSTER MIGRATION IMPORT 3300 3300").text();
    let state = |node: &TestServer, field: usize| {
        let found = node.client().run(&format!("CLUSTER MIGRATION STATUS ID {task}")).items();
        found.first().map(|one| one.items()[2 * field + 1].text()).unwrap_or_default()
    };
    eventually("both nodes report completion", || {
        [source, target].iter().all(|node| state(node, 5) == "completed")
    });
    assert_eq!((state(target, 4), state(source, 4)), ("import".to_owned(), "migrate".to_owned()));
    assert_eq!(client.run("GET {b}key").text(), "value");
    assert_eq!(client.run("CLUSTER MIGRATION CANCEL ALL"), Value::Int(0));
}

#[test]
#[ignore = "needs Valkey 9.1"]
fn slots_move_to_valkey_and_back() {
    if !Valkey91.is_installed() {
        return;
    }
    let cluster = TestCluster::of(&[Redpoll, Valkey91]);
    let (ours, theirs) = (&cluster.nodes[0], &cluster.nodes[1]);
    let mut client = ours.client();
    (0..500).for_each(|at| drop(client.call(&["RPUSH", &format!("{{b}}{at}"), "a", "b", "c"])));
    for (from, to) in [(ours, theirs), (theirs, ours)] {
        migrate(from, "3300 3301", to);
        eventually("the slots are there", || to.client().run("LLEN {b}499") == Value::Int(3));
        assert_eq!(to.client().run("DBSIZE"), Value::Int(500));
        eventually("nothing is left", || from.client().run("DBSIZE") == Value::Int(0));
    }
}

/// Starts a migration of slot 3300 whose target announces a port of this test. Returns the source,
/// the target, and the source's connection, which has a small receive buffer.
fn intercept_migration() -> (TestServer, TestServer, TcpStream) {
    let port = support::free_port();
    let bus = support::free_port();
    let listener = TcpListener::bind(("127.0.0.1", port)).expect("a free port");
    socket2::SockRef::from(&listener).set_recv_buffer_size(256 << 10).expect("a buffer size");
    let directives = format!(
        "--cluster-enabled yes --cluster-node-timeout 30000 --cluster-announce-port {port}
        --cluster-port {bus} --cluster-announce-bus-port {bus}"
    );
    let target = TestServer::start(&directives.split_whitespace().collect::<Vec<_>>());
    let source = TestCluster::start(1).nodes.remove(0);
    meet(&target, &source);
    wait_until_up(&[&source, &target]);
    expect_ok(&source, "CONFIG SET repl-timeout 3600");
    expect_ok(&source, "CONFIG SET cluster-slot-migration-write-pause-timeout 3600000");
    migrate(&source, "3300 3300", &target);
    let (mut link, _) = listener.accept().expect("the source connects");
    link.set_read_timeout(Some(support::DEFAULT_TIMEOUT)).expect("a timeout");
    link.write_all(b"+OK\r\n").expect("the source reads");
    (source, target, link)
}

#[test]
#[ignore = "slow"]
fn writes_pause_only_when_the_backlog_is_within_its_limit() {
    let _plain = support::tls::disable();
    // The value exceeds the socket buffers, so it is still being sent when its key arrives.
    let value = "x".repeat(24 << 20);
    for (limit, is_within) in [(-1, true), (25 << 20, true), (23 << 20, false)] {
        let (source, _target, link) = intercept_migration();
        expect_ok(&source, &format!("CONFIG SET slot-migration-max-failover-repl-bytes {limit}"));
        let mut lines = BufReader::new(&link).lines();
        let mut read_through =
            |wanted: &str| assert!(lines.any(|line| line.expect("the source sends") == wanted));
        read_through("SNAPSHOT-EOF");
        assert!(source.client().call(&["SET", "{b}first", &value]).is_ok());
        read_through("{b}first");
        assert!(source.client().call(&["SET", "{b}backlog", &value]).is_ok());
        let request = support::encode(&["CLUSTER", "SYNCSLOTS", "REQUEST-PAUSE"]);
        (&link).write_all(&request).expect("the source reads");
        await_state(&source, "waiting-to-pause");

        // The source measures its backlog between the two values.
        read_through("{b}backlog");
        if !is_within {
            expect_ok(&source, "SET {b}last 1");
            assert_eq!(job(&source, "state"), "waiting-to-pause");
            read_through("{b}last");
        }
        await_state(&source, "failover-paused");
    }
}
