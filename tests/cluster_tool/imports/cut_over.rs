//! `--cut-over`: the source acknowledges no write that the target lacks.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use redpoll::base::Slot;
use support::{
    Client, Kind, StopOnDrop, TestCluster, TestServer, Value, encode, eventually, free_port, tls,
};

use super::{Import, arrives, ask, run_all, setup, source_kind};
use crate::cluster_tool::{address, command};

const LOGIN: [&str; 4] = ["--from-user", "mover", "--from-pass", "pw"];

/// Increments a counter until the source refuses, or `stop` is set. Returns the last value.
fn count(source: &TestServer, stop: &AtomicBool) -> i64 {
    let mut client = source.client();
    let mut last = 0;
    while !stop.load(Ordering::SeqCst) {
        match client.run("INCR counter") {
            Value::Int(value) => last = value,
            refusal => {
                assert!(refusal.is_error_of("NOREPLICAS"), "{refusal}");
                break;
            }
        }
    }
    last
}

fn wait_for_first_write(source: &TestServer) {
    eventually("the writer has begun", || source.client().run("EXISTS counter").int() == 1);
}

#[test]
fn paused_writes_fail_and_acknowledged_writes_arrive() {
    for (kind, mode) in [(source_kind(), "--as-replica"), (Kind::Redpoll, "--live")] {
        let source = TestServer::start_kind(kind, &["--repl-diskless-sync-delay", "0"]);
        let cluster = TestCluster::start(2);
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let _end = StopOnDrop(&stop);
            let writer = scope.spawn(|| count(&source, &stop));
            wait_for_first_write(&source);
            let mut import = Import::start(&cluster.nodes[0], &source, &["--cut-over", mode]);
            if mode == "--live" {
                import.wait_for("in step", 1);
                import.signal("INT");
            }
            let output = import.ends_with(0);
            assert!(output.contains("[OK]") && output.contains("now rejects writes"), "{output}");
            let acknowledged = writer.join().expect("the writer");
            assert_eq!(ask(&cluster, "GET counter").text(), acknowledged.to_string());
            assert!(output.contains("`CONFIG SET min-replicas-to-write 0` on each"), "{output}");
        });
        run_all(&source, &["CONFIG SET min-replicas-to-write 0", "INCR counter"]);
    }
}

#[test]
fn a_source_that_refuses_config_stays_paused() {
    let (source, cluster) = setup(&["SET a 1", "ACL SETUSER mover on >pw ~* &* +@all -config"]);
    let options = [&LOGIN[..], &["--cut-over"]].concat();
    let output = Import::start(&cluster.nodes[0], &source, &options).ends_with(0);
    assert!(
        output.contains("paused for 60 minutes") && output.contains("CLIENT UNPAUSE"),
        "{output}"
    );
    let mut writer = source.client();
    writer.send(&encode(&["SET", "a", "2"])).expect("the source");
    writer.set_read_limit(Duration::from_millis(200));
    assert!(writer.read().is_err(), "the write is not paused");
    run_all(&source, &["CLIENT UNPAUSE"]);
}

#[test]
fn a_source_that_cannot_be_paused_is_followed_until_it_is_quiet() {
    let (source, cluster) = setup(&["ACL SETUSER mover on >pw ~* &* +@all -@admin"]);
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let end = StopOnDrop(&stop);
        let writer = scope.spawn(|| count(&source, &stop));
        wait_for_first_write(&source);
        let options = [&LOGIN[..], &["--cut-over"]].concat();
        let mut import = Import::start(&cluster.nodes[0], &source, &options);
        import.wait_for("writes cannot be paused", 1);
        let before = ask(&cluster, "GET counter");
        eventually("it still follows", || ask(&cluster, "GET counter") != before);
        drop(end);
        let acknowledged = writer.join().expect("the writer");
        assert!(import.ends_with(0).contains("still accepts writes"));
        assert_eq!(ask(&cluster, "GET counter").text(), acknowledged.to_string());
    });
}

/// Starts a proxy to `source` that increments a counter there before it forwards a request. The
/// source is therefore busy whenever a client looks, however long any process stalls.
fn ever_busy(source: &TestServer) -> String {
    let listener = TcpListener::bind(("127.0.0.1", free_port())).expect("a free port");
    let proxy = listener.local_addr().expect("an address");
    let source = source.address();
    let forward = move |mut client: TcpStream| -> io::Result<()> {
        let mut writer = Client::try_connect_to(source)?;
        let mut server = TcpStream::connect(source)?;
        let mut replies = server.try_clone()?;
        let mut to_client = client.try_clone()?;
        std::thread::spawn(move || io::copy(&mut replies, &mut to_client));
        let mut request = [0; 4096];
        while let count @ 1.. = client.read(&mut request)? {
            writer.try_call(&["INCR", "counter"])?;
            server.write_all(&request[..count])?;
        }
        server.shutdown(Shutdown::Both)
    };
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(move || forward(client));
        }
    });
    proxy.to_string()
}

#[test]
#[ignore = "slow"]
fn without_a_cut_over_a_busy_source_gets_a_warning_and_no_ok() {
    let _plain = tls::disable();
    for has_lagging_replica in [false, true] {
        let (source, cluster) = setup(&[]);
        // The import waits five seconds for this replica, and does not watch the source meanwhile.
        let owner = cluster.first_owner(Slot::of(b"counter").index());
        let replica = has_lagging_replica.then(|| super::add_replica(owner));
        if let Some(replica) = &replica {
            run_all(replica, &["CONFIG SET masterauth wrong", "CLIENT KILL TYPE master"]);
        }
        let target = address(&cluster.nodes[0]);
        let proxy = ever_busy(&source);
        let mut import =
            Import::spawn(&mut command(&["import", &target, "--from", &proxy, "--live"]));
        import.wait_for("in step", 1);
        let output = import.interrupt(0);
        assert!(output.contains("still being written to") && !output.contains("[OK]"), "{output}");
    }
}

#[test]
#[ignore = "slow"]
fn the_source_accepts_writes_again_after_a_failure_or_a_kill_during_the_pause() {
    for (is_killed, may_unpause) in [(false, true), (false, false), (true, true)] {
        let (source, cluster) = setup(&["SET b 1"]);
        // The import waits for this replica while the source is paused.
        let replica = super::add_replica(&cluster.nodes[0]);
        let mut import = Import::live(&cluster.nodes[0], &source, &["--cut-over"]);
        run_all(&replica, &["CONFIG SET masterauth wrong", "CLIENT KILL TYPE master"]);
        import.signal("INT");
        import.wait_for("Pausing writes", 1);
        let paused = || source.client().run("INFO commandstats").text().contains("client|pause");
        eventually("the source is paused", paused);
        if is_killed {
            drop(import);
        } else {
            if !may_unpause {
                run_all(&source, &["ACL SETUSER default -client|unpause"]);
            }
            run_all(&cluster.nodes[0], &["ACL SETUSER default -info"]);
            let output = import.ends_with(1);
            assert!(output.contains("the source accepts writes again"), "{output}");
            assert_eq!(output.contains("when its pause expires"), !may_unpause, "{output}");
            if !may_unpause {
                continue;
            }
        }
        run_all(&source, &["SET b 2"]);
    }
}

#[test]
fn a_source_that_cannot_be_paused_has_to_be_quiet_for_three_seconds() {
    let (source, cluster) = setup(&["SET a 1", "ACL SETUSER mover on >pw ~* &* +@all -@admin"]);
    let options = [&LOGIN[..], &["--cut-over"]].concat();
    let started = Instant::now();
    let output = Import::start(&cluster.nodes[0], &source, &options).ends_with(0);
    assert!(started.elapsed() >= Duration::from_secs(3) && !output.contains("Closing"), "{output}");
}

#[test]
#[ignore = "slow"]
fn a_conflict_before_or_during_the_pause_leaves_the_source_open() {
    for is_late in [false, true] {
        // Without CLIENT PAUSE the source takes writes until CONFIG SET makes it refuse them.
        let (source, cluster) = setup(&["SET a 1", "ACL SETUSER mover on >pw ~* &* +@all"]);
        run_all(&source, &["ACL SETUSER mover -client|pause"]);
        let options = [&LOGIN[..], &["--cut-over", "--live", "--json"]].concat();
        let import = Import::start(&cluster.nodes[0], &source, &options);
        arrives(&cluster, "a", Some("1"));
        ask(&cluster, "SET a target");
        // Ctrl-C during the initial copy would abort the import. That copy has ended once the
        // import has sent FUNCTION LIST to the source five times.
        let stats = || source.client().run("INFO commandstats").text();
        let polls = |text: String| {
            let (_, rest) = text.split_once("function|list:calls=")?;
            rest.split(',').next()?.parse::<u32>().ok()
        };
        eventually("the import follows", || polls(stats()) > Some(4));
        if !is_late {
            run_all(&source, &["SET a source"]);
        }
        import.signal("INT");
        if is_late {
            eventually("the pause is refused", || stats().contains("client|pause"));
            run_all(&source, &["SET a source"]);
        }
        let output = import.ends_with(1);
        assert!(output.contains(r#""source_writes":"accepted""#), "{output}");
        assert!(output.contains(r#""error":"1 keys were written both"#), "{output}");
        run_all(&source, &["SET a 2"]);
    }
}

#[test]
#[ignore = "slow"]
fn a_loss_in_the_target_ends_the_import_before_the_source_is_closed() {
    for cause in ["FLUSHALL", "has restarted", "has evicted keys"] {
        let (source, mut cluster) = setup(&["SET b 1"]);
        let import = Import::live(&cluster.nodes[0], &source, &["--cut-over"]);
        let node = &mut cluster.nodes[0];
        match cause {
            "FLUSHALL" => run_all(node, &["FLUSHALL"]),
            "has restarted" => {
                node.kill();
                node.restart();
            }
            _ => run_all(node, &["CONFIG SET maxmemory 1 maxmemory-policy allkeys-lru"]),
        }
        let output = import.ends_with(1);
        assert!(output.contains(cause) && output.contains("still accepts writes"), "{output}");
        assert_eq!(output.matches("in step").count(), 1, "{output}");
        run_all(&source, &["SET b 2"]);
    }
}
