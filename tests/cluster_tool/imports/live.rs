//! Live imports: writes on both sides, and events that interrupt the flow of changes.

use support::{TestCluster, TestServer, Value, eventually};

use super::{Import, arrives, ask, run_all, setup, source_kind};

const MODES: [&[&str]; 2] = [&[], &["--as-replica"]];

#[test]
fn writes_of_applications_that_switch_early_are_kept() {
    let (source, cluster) = setup(&["MSET counter 10 deleted 1 session old", "PFADD visitors a"]);
    let import = Import::live(&cluster.nodes[0], &source, &[]);
    run_all(&source, &["PEXPIRE session 1500"]);
    eventually("the expiry arrives", || ask(&cluster, "PTTL session").int() != -1);
    for command in ["SET session renewed", "INCR counter", "DEL deleted", "SET created 1"] {
        ask(&cluster, command);
    }
    // Reading a HyperLogLog changes its bytes, but is not a write.
    ask(&cluster, "PFCOUNT visitors");
    run_all(&source, &["PFADD visitors b"]);
    eventually("the session expires", || source.client().run("EXISTS session").int() == 0);
    let output = import.interrupt(0);
    assert!(output.contains("Stopping: waiting for") && output.contains("[OK]"), "{output}");
    assert!(output.contains(r#"were kept: "counter", "deleted""#), "{output}");
    for (key, value) in [("session", "renewed"), ("counter", "11"), ("created", "1")] {
        assert_eq!(ask(&cluster, &format!("GET {key}")).text(), value);
    }
    assert_eq!(ask(&cluster, "EXISTS deleted"), Value::Int(0));
    assert_eq!(ask(&cluster, "PFCOUNT visitors"), Value::Int(2));
}

#[test]
fn a_key_written_on_both_sides_keeps_the_target_value_and_fails_the_import() {
    const KEY: &str = "a\u{1b}[2J";
    let (source, cluster) = setup(&[&format!("SET {KEY} first")]);
    let import = Import::live(&cluster.nodes[0], &source, &[]);
    ask(&cluster, &format!("SET {KEY} target"));
    run_all(&source, &[&format!("SET {KEY} source")]);
    let output = import.interrupt(1);
    assert!(output.contains("1 keys were written both") && !output.contains("[OK]"), "{output}");
    assert!(!output.contains('\u{1b}'), "{output:?}");
    assert_eq!(ask(&cluster, &format!("GET {KEY}")).text(), "target");
}

/// Each key is copied again and again, so some writes fall between a comparison and a copy.
#[test]
#[ignore = "slow"]
fn a_write_that_races_with_a_copy_is_not_overwritten() {
    let (source, cluster) = setup(&[]);
    let import = Import::live(&cluster.nodes[0], &source, &[]);
    let rewrite = "for i = 1, 400 do redis.call('SET', '{b}' .. i, ARGV[1]) end";
    let mut there = source.client();
    let mut here = cluster.nodes[0].client();
    there.call(&["EVAL", rewrite, "0", "0"]);
    arrives(&cluster, "{b}400", Some("0"));
    for number in 1..=400 {
        there.call(&["EVAL", rewrite, "0", &number.to_string()]);
        assert!(here.run(&format!("SET {{b}}{number} mine")).is_ok());
    }
    there.call(&["EVAL", rewrite, "0", "last"]);
    import.interrupt(1);
    for number in 1..=400 {
        assert_eq!(here.run(&format!("GET {{b}}{number}")).text(), "mine", "key {number}");
    }
}

#[test]
#[ignore = "slow"]
fn flushes_and_swaps_are_followed_for_the_imported_database_only() {
    for mode in MODES {
        let (source, cluster) = setup(&["MSET a 1 b 1"]);
        let mut import = Import::live(&cluster.nodes[0], &source, mode);
        ask(&cluster, "SET mine 1");
        run_all(&source, &["SELECT 1", "SET a other", "FLUSHDB", "SET c 1"]);
        import.wait_for("in step", 2);
        assert_eq!(ask(&cluster, "GET a").text(), "1");
        run_all(&source, &["SWAPDB 0 1"]);
        arrives(&cluster, "c", Some("1"));
        arrives(&cluster, "b", None);
        run_all(&source, &["FLUSHALL"]);
        arrives(&cluster, "c", None);
        assert!(import.interrupt(0).contains("[OK] 1 keys"));
    }
}

#[test]
fn closed_connections_lose_no_change() {
    for mode in MODES {
        let (source, cluster) = setup(&["MSET a 1 b 1", "CONFIG SET timeout 1"]);
        let mut import = Import::live(&cluster.nodes[0], &source, mode);
        import.signal("STOP");
        for node in cluster.nodes.iter().chain([&source]) {
            run_all(node, &["CLIENT KILL TYPE normal", "CLIENT KILL TYPE replica"]);
        }
        run_all(&source, &["SET a 2", "DEL b"]);
        import.signal("CONT");
        import.wait_for("in step", 2);
        assert_eq!(ask(&cluster, "GET a").text(), "2");
        assert!(ask(&cluster, "GET b").is_null());
        import.signal("TERM");
        assert!(import.ends_with(0).contains("the cluster is behind the source"));
    }
}

#[test]
fn an_import_that_may_no_longer_listen_fails() {
    let (source, cluster) = setup(&["SET a 1", "ACL SETUSER mover on >pw ~* &* +@all"]);
    let login = ["--from-user", "mover", "--from-pass", "pw"];
    let import = Import::live(&cluster.nodes[0], &source, &login);
    run_all(&source, &["ACL SETUSER mover -client|tracking", "CLIENT KILL USER mover"]);
    let output = import.ends_with(1);
    assert!(output.contains("NOPERM") && output.matches("in step").count() == 1, "{output}");
}

#[test]
fn a_source_that_restarts_with_older_data_does_not_roll_the_target_back() {
    let (mut source, cluster) = setup(&["MSET a old b old", "SAVE", "SET a new"]);
    let import = Import::live(&cluster.nodes[0], &source, &[]);
    source.kill();
    source.restart();
    assert!(import.ends_with(1).contains("of the source has restarted"));
    assert_eq!(ask(&cluster, "GET a").text(), "new");
}

#[test]
fn a_key_that_both_sides_change_to_the_same_value_is_listed() {
    let (source, cluster) = setup(&["MSET counter 10 copied 10 deleted 1"]);
    let import = Import::live(&cluster.nodes[0], &source, &[]);
    ask(&cluster, "INCR counter");
    ask(&cluster, "DEL deleted");
    run_all(&source, &["INCR counter", "INCR copied", "DEL deleted"]);
    let output = import.interrupt(0);
    assert!(output.contains("one is lost: \"counter\"\n"), "{output}");
}

#[test]
fn a_standalone_source_is_followed_to_its_new_primary() {
    let (source, cluster) = setup(&["SET a 1"]);
    let replica = TestServer::start_kind(source_kind(), &[]);
    run_all(&replica, &[&format!("REPLICAOF 127.0.0.1 {}", source.port())]);
    let is_online = || source.client().run("INFO replication").text().contains("state=online");
    eventually("the replica is online", is_online);
    let import = Import::live(&cluster.nodes[0], &source, &["--cut-over"]);
    run_all(&source, &["FAILOVER"]);
    eventually("the replica is promoted", || replica.client().run("SET a 2").is_ok());
    arrives(&cluster, "a", Some("2"));
    import.interrupt(0);
    assert!(replica.client().run("SET a 3").is_error_of("NOREPLICAS"));
}

fn library(name: &str, result: u32) -> String {
    format!("#!lua name={name}\nredis.register_function('{name}', function() return {result} end)")
}

fn on_all_nodes(cluster: &TestCluster, line: &str, holds: impl Fn(Value) -> bool) -> bool {
    cluster.nodes.iter().all(|node| holds(node.client().run(line)))
}

#[test]
fn functions_and_consumer_groups_arrive_though_tracking_does_not_report_them() {
    let (source, cluster) = setup(&["XADD stream 1-1 field value"]);
    let load = |server: &TestServer, name, result| {
        let reply = server.client().call(&["FUNCTION", "LOAD", "REPLACE", &library(name, result)]);
        assert!(!reply.is_error(), "{reply}");
    };
    for name in ["changed", "deleted", "mine"] {
        load(&source, name, 1);
    }
    let import = Import::live(&cluster.nodes[0], &source, &[]);
    cluster.nodes.iter().for_each(|node| load(node, "mine", 3));
    load(&source, "changed", 2);
    run_all(&source, &["FUNCTION DELETE deleted", "XGROUP CREATE stream group 0"]);
    run_all(&source, &["XREADGROUP GROUP group consumer STREAMS stream >"]);
    eventually("the changes arrive", || {
        let pending = ask(&cluster, "XPENDING stream group");
        on_all_nodes(&cluster, "FCALL changed 0", |reply| reply == Value::Int(2))
            && on_all_nodes(&cluster, "FCALL deleted 0", |reply| reply.is_error())
            && !pending.is_error()
            && pending.items()[0] == Value::Int(1)
    });
    import.interrupt(0);
    assert!(on_all_nodes(&cluster, "FCALL mine 0", |reply| reply == Value::Int(3)));
}

/// A value that is too large for one command is built under another name, which takes a while.
#[test]
#[ignore = "slow"]
fn a_write_during_the_copy_of_a_large_value_is_not_overwritten() {
    let (source, cluster) = setup(&["CONFIG SET rdbcompression no", "SET {b} first"]);
    let owner = &cluster.nodes[0];
    run_all(owner, &["CONFIG SET proto-max-bulk-len 1mb"]);
    let mut import = Import::live(owner, &source, &[]);
    let mut client = owner.client();
    run_all(&source, &["SETRANGE {b} 20000000 x"]);
    let write = "if #redis.call('KEYS', 'redpoll-partial:*') == 0 then return 0 end \
        redis.call('SET', KEYS[1], 'mine') return 1";
    eventually("the application writes during or after the copy", || {
        client.call(&["EVAL", write, "1", "{b}"]).int() == 1
            || client.run("STRLEN {b}").int() > 5 && client.run("SET {b} mine").is_ok()
    });
    import.signal("INT");
    eventually("the import ends", || import.child.try_wait().expect("our child").is_some());
    assert_eq!(client.run("STRLEN {b}").int(), 4, "the application's value is kept");
}
