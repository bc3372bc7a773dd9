//! Key-by-key migration out of a shard with the durability guarantee.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use support::{Client, Kind, TestServer, Value, encode, eventually};

use crate::cluster::{Cluster, ask, member_directives, voter_directives};

fn id(node: &TestServer) -> String {
    node.client().run("CLUSTER MYID").text()
}

fn expect_ok(node: &TestServer, command: &str) {
    let reply = node.client().run(command);
    assert!(reply.is_ok(), "{command}: {reply}");
}

/// Writes the keys `{tag}:a` to `{tag}:c`, and opens their slot. Returns the source's index.
fn open_slot(cluster: &Cluster, target: &TestServer, tag: &str) -> usize {
    for name in ["a", "b", "c"] {
        ask(cluster, &["SET", &format!("{{{tag}}}:{name}"), "old"]);
    }
    let at = cluster.primary().expect("the shard has a primary");
    let source = &cluster.shard[at];
    let slot = source.client().call(&["CLUSTER", "KEYSLOT", tag]).int();
    expect_ok(target, &format!("CLUSTER SETSLOT {slot} IMPORTING {}", id(source)));
    expect_ok(source, &format!("CLUSTER SETSLOT {slot} MIGRATING {}", id(target)));
    at
}

fn asking(target: &TestServer, command: &str) -> Value {
    let mut client = target.client();
    assert!(client.run("ASKING").is_ok());
    client.run(command)
}

/// Runs a command on a node until it is no longer refused with TRYAGAIN.
fn when_resolved(node: &TestServer, command: &str) -> Value {
    let mut reply = None;
    eventually("the keys are served again", || {
        let is_final = |it: &Value| !it.is_error_of("TRYAGAIN") && !it.is_error_of("CLUSTERDOWN");
        reply = Some(node.client().run(command)).filter(is_final);
        reply.is_some()
    });
    reply.expect("just seen")
}

/// A MIGRATE through a relay, which has passed the fence on and holds the restore back.
struct HeldRestore {
    client: Client,
    restore: Vec<u8>,
    to_target: TcpStream,
    _from_source: TcpStream,
}

impl HeldRestore {
    fn start(source: &TestServer, target: &TestServer, key: &str, timeout: &str) -> HeldRestore {
        let relay = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = relay.local_addr().expect("its address").port().to_string();
        let mut client = source.client();
        let migrate = encode(&["MIGRATE", "127.0.0.1", &port, key, "0", timeout, "REPLACE"]);
        client.send(&migrate).expect("the socket is open");
        let (mut from_source, _) = relay.accept().expect("the source connects");
        let mut to_target = TcpStream::connect(target.address()).expect("the target listens");
        for stream in [&from_source, &to_target] {
            stream.set_read_timeout(Some(support::DEFAULT_TIMEOUT)).expect("a timeout");
        }
        to_target.write_all(&read_until(&mut from_source, b"FENCE\r\n")).expect("sent");
        from_source.write_all(&read_until(&mut to_target, b"+OK\r\n+OK\r\n")).expect("sent");
        let restore = read_until(&mut from_source, b"FENCED\r\n");
        HeldRestore { client, restore, to_target, _from_source: from_source }
    }

    /// Delivers the restore. Returns the target's reply, which the source never gets.
    fn deliver(&mut self) -> String {
        self.to_target.write_all(&self.restore).expect("sent");
        String::from_utf8_lossy(&read_until(&mut self.to_target, b"\r\n")).into_owned()
    }
}

fn read_until(stream: &mut TcpStream, end: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    while !bytes.ends_with(end) {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("more bytes");
        bytes.push(byte[0]);
    }
    bytes
}

/// Story 20, first half.
fn deleted_key_stays_deleted_after_a_timeout(cluster: &Cluster, target: &TestServer) {
    let source = &cluster.shard[open_slot(cluster, target, "one")];
    let mut held = HeldRestore::start(source, target, "{one}:a", "1500");
    assert_eq!(held.deliver(), "+OK\r\n");
    // This keeps the source from revoking the copy.
    expect_ok(target, "ACL SETUSER default -restore-asking");
    assert!(held.client.read().expect("a reply").is_error_of("IOERR"));
    for command in ["DEL {one}:a", "MGET {one}:a {one}:b", "EVAL return(1) 1 {one}:a"] {
        assert!(source.client().run(command).is_error_of("TRYAGAIN"), "{command}");
    }
    assert_eq!(source.client().run("GET {one}:b").text(), "old");
    expect_ok(target, "ACL SETUSER default +restore-asking");
    assert_eq!(when_resolved(source, "DEL {one}:a").int(), 1);
    assert!(source.client().run("GET {one}:a").is_error_of("ASK"));
    assert_eq!(asking(target, "EXISTS {one}:a").int(), 0);
}

/// Story 20, second half.
fn delayed_restore_does_not_overwrite_a_newer_value(cluster: &Cluster, target: &TestServer) {
    let source = &cluster.shard[open_slot(cluster, target, "two")];
    let mut held = HeldRestore::start(source, target, "{two}:a", "1500");
    assert!(held.client.read().expect("a reply").is_error_of("IOERR"));
    expect_ok(source, &format!("MIGRATE 127.0.0.1 {} {{two}}:a 0 10000", target.port()));
    assert!(asking(target, "SET {two}:a new").is_ok());
    assert!(held.deliver().starts_with("-ERR Another connection"));
    assert_eq!(asking(target, "GET {two}:a").text(), "new");
}

fn refused_key_is_served_at_once_and_keeps_both_copies(cluster: &Cluster, target: &TestServer) {
    let source = &cluster.shard[open_slot(cluster, target, "three")];
    assert!(asking(target, "SET {three}:a other").is_ok());
    let migrate = format!("MIGRATE 127.0.0.1 {} {{three}}:a 0 10000", target.port());
    assert!(source.client().run(&migrate).to_string().contains("BUSYKEY"));
    assert_eq!(source.client().run("GET {three}:a").text(), "old");
    assert_eq!(asking(target, "GET {three}:a").text(), "other");
}

#[test]
fn interrupted_migrate_neither_revives_nor_overwrites_a_key() {
    let mut cluster = Cluster::start(&[]);
    cluster.wait_until_guaranteed();
    let target = cluster.voters.remove(0);
    eventually("the target knows the cluster", || {
        target.client().run("CLUSTER INFO").text().contains("cluster_state:ok")
    });
    deleted_key_stays_deleted_after_a_timeout(&cluster, &target);
    delayed_restore_does_not_overwrite_a_newer_value(&cluster, &target);
    refused_key_is_served_at_once_and_keeps_both_copies(&cluster, &target);

    // The source dies while the target has a copy. Its successor knows nothing of that MIGRATE.
    let at = open_slot(&cluster, &target, "four");
    let mut source = cluster.shard.remove(at);
    expect_ok(&source, &format!("MIGRATE 127.0.0.1 {} {{four}}:b 0 10000", target.port()));
    let mut held = HeldRestore::start(&source, &target, "{four}:a", "60000");
    assert_eq!(held.deliver(), "+OK\r\n");
    source.kill();
    eventually("a replica is promoted", || cluster.primary().is_some());
    let successor = &cluster.shard[cluster.primary().expect("just seen")];
    assert_eq!(when_resolved(successor, "DEL {four}:a").int(), 1);
    assert_eq!(asking(&target, "EXISTS {four}:a").int(), 0);
    assert_eq!(asking(&target, "GET {four}:b").text(), "old", "a key that has moved stays");
}

#[test]
fn redis_cli_reshards_to_redpoll_and_to_redis() {
    let start = |kind, directives: Vec<String>| {
        let mut directives: Vec<&str> = directives.iter().map(String::as_str).collect();
        if let Some(at) = directives.iter().position(|it| *it == "--worker-threads")
            && kind == Kind::Redis
        {
            directives.drain(at..at + 2);
        }
        TestServer::start_kind(kind, &directives)
    };
    let shard = (0..3).map(|_| start(Kind::Redpoll, member_directives(&[]))).collect();
    let voters = [Kind::Redpoll, Kind::Redis].map(|kind| start(kind, voter_directives()));
    let cluster = Cluster::join(shard, voters.into());
    cluster.wait_until_guaranteed();
    // The first key is in slot 0, and the second in slot 1.
    for (target, key) in cluster.voters.iter().zip(["{06S}", "{Qi}"]) {
        ask(&cluster, &["SET", key, "value"]);
        let source = &cluster.shard[cluster.primary().expect("the shard has a primary")];
        let cli = |args: &[&str]| {
            let mut command = Command::new(Kind::Redis.program("cli"));
            command.args(["--cluster", args[0], &source.address().to_string()]).args(&args[1..]);
            command.output().expect("redis-cli runs")
        };
        eventually("the nodes agree", || {
            let has_all = |node: &TestServer| {
                support::nodes_seen_by(node).len() == 5
                    && node.client().run("CLUSTER INFO").text().contains("cluster_state:ok")
            };
            cluster.nodes().all(has_all) && cli(&["check"]).status.success()
        });
        let (from, to) = (id(source), id(target));
        let nodes = ["--cluster-from", &from, "--cluster-to", &to];
        let output =
            cli(&[&["reshard", "--cluster-slots", "1", "--cluster-yes"], &nodes[..]].concat());
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
        eventually("the target serves the key", || {
            target.client().call(&["GET", key]).to_string().contains("value")
        });
    }
}
