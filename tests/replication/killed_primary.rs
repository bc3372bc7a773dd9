//! A primary whose process is killed: its replica has every write that it has acknowledged.

use std::sync::atomic::{AtomicI64, Ordering};

use support::Kind::Redpoll;
use support::{Client, TestServer, Value, eventually, expect_ok, tls};

use super::nodes::{is_linked, replicate_from, start, wait_until_in_sync};

/// A primary, and a replica that receives its stream. The key `n` is 0.
pub(super) fn pair(workers: &str) -> (TestServer, TestServer) {
    let primary = start(Redpoll, &["--worker-threads", workers]);
    let replica = start(Redpoll, &[]);
    replicate_from(&replica, primary.port());
    wait_until_in_sync(&primary, &[&replica]);
    expect_ok(&primary, "SET n 0");
    wait_until_in_sync(&primary, &[&replica]);
    (primary, replica)
}

/// The value of `n` once the replica has lost its link.
fn final_value(replica: &TestServer) -> Option<i64> {
    eventually("the link is down", || !is_linked(replica));
    let value = replica.client().run("GET n");
    (!value.is_null()).then(|| value.text().parse().expect("a number"))
}

pub(super) fn with_and_without_tls(test: impl Fn()) {
    for choose in [tls::disable, tls::enable] {
        let _choice = choose();
        test();
    }
}

/// Sends each of `writes` on a connection of its own, so that all arrive together. The last must
/// end with QUIT, which makes its reply leave at once. The only worker then sleeps, so it sends
/// nothing between that reply and the kill.
fn kill_at_the_reply(primary: &mut TestServer, writes: &[&str]) {
    let requests = [writes, &["DEBUG SLEEP 2"]].concat();
    let mut clients: Vec<Client> = requests.iter().map(|_| primary.client()).collect();
    clients.iter_mut().for_each(|client| client.check("PING => +PONG"));
    primary.pause();
    for (client, request) in clients.iter_mut().zip(requests) {
        client.send(format!("{request}\r\n").as_bytes()).expect("an open connection");
    }
    primary.resume();
    clients[writes.len() - 1].read_to_close().expect("the replies");
    primary.kill();
}

#[test]
fn write_is_sent_to_the_replica_before_its_reply() {
    let cases: [(&[&str], Option<i64>); 4] = [
        (&["INCR n\r\nQUIT"], Some(1)),
        (&["MULTI\r\nINCR n\r\nEXEC\r\nQUIT"], Some(1)),
        (&["EVAL \"return redis.call('INCR', 'n')\" 1 n\r\nQUIT"], Some(1)),
        // The second DEL changes nothing, but its client must not see the key again either.
        (&["DEL n", "DEL n\r\nQUIT"], None),
    ];
    with_and_without_tls(|| {
        for (writes, expected) in cases {
            let (mut primary, replica) = pair("1");
            kill_at_the_reply(&mut primary, writes);
            assert_eq!(final_value(&replica), expected, "{writes:?}");
        }
    });
}

/// The writes exceed both the sockets' buffers and the most that a worker tries to send.
#[test]
#[ignore = "slow"]
fn replies_pass_a_stopped_replica_and_wait_for_its_socket_again_once_it_has_caught_up() {
    with_and_without_tls(|| {
        let (mut primary, replica) = pair("1");
        expect_ok(&primary, "CONFIG SET repl-flow-control no");
        replica.pause();
        let mut client = primary.client();
        for megabytes in [1, 4, 8, 45] {
            assert!(client.call(&["SET", "large", &"x".repeat(megabytes << 20)]).is_ok());
            assert_eq!(client.run("WAIT 1 150").int(), 0);
        }
        replica.resume();
        assert_eq!(client.run("WAIT 1 0").int(), 1);
        kill_at_the_reply(&mut primary, &["INCR n\r\nQUIT"]);
        assert_eq!(final_value(&replica), Some(1));
    });
}

#[test]
fn kill_under_load_loses_no_acknowledged_write() {
    with_and_without_tls(|| {
        for (workers, writers) in [("1", 8), ("4", 1), ("4", 8)] {
            let (mut primary, replica) = pair(workers);
            let acknowledged = &AtomicI64::new(0);
            std::thread::scope(|scope| {
                for mut client in (0..writers).map(|_| primary.client()) {
                    // The total fits into the sockets, even if the replica's process stalls.
                    scope.spawn(move || {
                        while let Ok(Value::Int(count @ ..400)) = client.try_call(&["INCR", "n"]) {
                            acknowledged.fetch_max(count, Ordering::Relaxed);
                        }
                    });
                }
                eventually("writes run", || acknowledged.load(Ordering::Relaxed) >= 50);
                primary.kill();
            });
            let acknowledged = acknowledged.load(Ordering::Relaxed);
            let kept = final_value(&replica);
            assert!(kept >= Some(acknowledged), "{kept:?} of {acknowledged}, {workers} workers");
        }
    });
}

/// Sends `count` increments in one pipeline, and then a request for an acknowledgement.
fn increment(client: &mut Client, count: usize) {
    client.send("INCR n\r\n".repeat(count).as_bytes()).expect("an open connection");
    (0..count).for_each(|_| assert!(!client.read().expect("a reply").is_error()));
    client.run("WAIT 2 1");
}

#[test]
fn replica_applies_the_received_stream_although_its_acknowledgements_fail() {
    with_and_without_tls(|| {
        let (mut primary, replica) = pair("1");
        replica.pause();
        let mut client = primary.client();
        (0..3).for_each(|_| increment(&mut client, 750));
        primary.kill();
        replica.resume();
        assert_eq!(final_value(&replica), Some(2250));
    });
}

#[test]
fn paused_replica_applies_the_received_stream_after_its_primary_has_died() {
    let (mut primary, replica) = pair("1");
    expect_ok(&replica, "CLIENT PAUSE 36000000 WRITE");
    increment(&mut primary.client(), 100);
    primary.kill();
    expect_ok(&replica, "CLIENT UNPAUSE");
    assert_eq!(final_value(&replica), Some(100));
}
