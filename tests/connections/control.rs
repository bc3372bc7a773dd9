//! CLIENT PAUSE, CLIENT KILL, removal of users, and QUIT.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};

use support::{Client, StopOnDrop, TestServer, encode, eventually, start_oracle};

const ROUNDS: usize = 30;

fn start() -> TestServer {
    TestServer::start(&["--worker-threads", "3", "--repl-diskless-sync-delay", "0"])
}

fn expect_ok(client: &mut Client, command: &str) {
    let reply = client.run(command);
    assert!(reply.is_ok(), "{command}: {reply}");
}

fn has_info(client: &mut Client, field: &str) -> bool {
    client.run("INFO").text().lines().any(|line| line == field)
}

/// Asserts that a write waits until CLIENT UNPAUSE.
fn expect_paused_writes(server: &TestServer, operator: &mut Client) {
    let mut writer = server.client();
    writer.send(&encode(&["INCR", "paused"])).expect("sent");
    // The pause is checked ten times a second; a blocked read lets that time pass.
    assert!(operator.run("XREAD BLOCK 500 STREAMS none $").is_null());
    assert!(operator.run("GET paused").is_null(), "the write has run");
    expect_ok(operator, "CLIENT UNPAUSE");
    assert_eq!(writer.read().expect("a reply").int(), 1);
    operator.run("DEL paused");
}

#[test]
fn client_pause_outlasts_other_pauses() {
    let server = start();
    let replica = TestServer::start(&["--replicaof", "127.0.0.1", &server.port().to_string()]);
    let mut operator = server.client();
    eventually("the replica is online", || operator.run("INFO").text().contains("state=online"));
    // The final snapshot cannot take the place of a directory.
    std::fs::create_dir_all(server.directory().join("dump.rdb/inside")).expect("a directory");
    // A failover waits for this replica, which misses the next write.
    replica.pause();
    expect_ok(&mut operator, "SET missed 1");
    let others: [&[&str]; 3] =
        [&["CLIENT PAUSE 1 WRITE"], &["FAILOVER", "FAILOVER ABORT"], &["SHUTDOWN SAVE NOW"]];
    for commands in others {
        expect_ok(&mut operator, "CLIENT PAUSE 3600000 WRITE");
        commands.iter().for_each(|command| drop(operator.run(command)));
        expect_paused_writes(&server, &mut operator);
    }
    expect_ok(&mut operator, "FAILOVER");
    expect_ok(&mut operator, "CLIENT UNPAUSE");
    let mut writer = server.client();
    writer.send(&encode(&["SET", "held", "1"])).expect("sent");
    eventually("the failover holds the write", || has_info(&mut operator, "blocked_clients:1"));
    expect_ok(&mut operator, "FAILOVER ABORT");
    assert!(writer.read().expect("a reply").is_ok());
    replica.resume();
}

#[test]
fn two_pauses_have_the_later_end_and_the_stricter_mode() {
    let reference = start_oracle(&[]);
    for server in reference.iter().chain([&start()]) {
        for (first, second) in [("700 WRITE", "1 ALL"), ("700 ALL", "1 WRITE")] {
            let mut client = server.client();
            let began = std::time::Instant::now();
            let [first, second] = [first, second].map(|pause| format!("CLIENT PAUSE {pause}"));
            for command in ["MULTI", &first, &second, "EXEC", "GET key"] {
                assert!(!client.run(command).is_error(), "{command}");
            }
            assert!(began.elapsed().as_millis() >= 690, "{first}, {second}: {:?}", server.kind());
        }
    }
}

/// A subscriber and a blocked client of the user `victim`.
fn victims(server: &TestServer, operator: &mut Client) -> [Client; 2] {
    expect_ok(operator, "ACL SETUSER victim on nopass ~* &* +@all");
    let [mut subscriber, mut blocked] = [server.client(), server.client()];
    expect_ok(&mut subscriber, "AUTH victim x");
    expect_ok(&mut blocked, "AUTH victim x");
    subscriber.run("SUBSCRIBE news");
    blocked.send(&encode(&["BLPOP", "list", "0"])).expect("sent");
    eventually("the client blocks", || has_info(operator, "blocked_clients:1"));
    [subscriber, blocked]
}

#[test]
fn killed_clients_are_gone_for_the_next_command() {
    let server = start();
    let mut operator = server.client();
    eventually("other clients are gone", || has_info(&mut operator, "connected_clients:1"));
    let probes =
        "RPUSH list x\r\nLPOP list\r\nPUBSUB NUMSUB news\r\nCLIENT LIST\r\nINFO clients\r\n";
    let ways = [("CLIENT KILL USER victim", false), ("CLIENT KILL USER victim", true)];
    for (kill, in_multi) in ways.into_iter().chain([("ACL DELUSER victim", false)]) {
        for _ in 0..ROUNDS {
            let _victims = victims(&server, &mut operator);
            let (before, after) = if in_multi { ("MULTI\r\n", "EXEC\r\n") } else { ("", "") };
            operator.send(format!("{before}{kill}\r\n{probes}{after}").as_bytes()).expect("sent");
            let count = if in_multi { 8 } else { 6 };
            let mut replies: Vec<_> =
                (0..count).map(|_| operator.read().expect("a reply")).collect();
            if in_multi {
                replies = replies[7].items();
            }
            assert_eq!(replies[2].text(), "x", "{kill}: a killed client was served");
            assert_eq!(replies[3].items()[1].int(), 0, "{kill}: subscribers");
            assert_eq!(replies[4].text().lines().count(), 1, "{kill}: {}", replies[4]);
            for field in ["connected_clients:1\r", "blocked_clients:0\r"] {
                assert!(replies[5].text().contains(field), "{kill}: {}", replies[5]);
            }
        }
    }
}

#[test]
fn killed_client_runs_no_further_command() {
    let server = start();
    let mut operator = server.client();
    let pipeline = encode(&["INCR", "counter"]).repeat(2000);
    for _ in 0..ROUNDS / 3 {
        let mut victim = server.client();
        let kill = format!("CLIENT KILL ID {}", victim.run("CLIENT ID").int());
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let _stop = StopOnDrop(&stop);
            scope.spawn(|| {
                while !stop.load(Ordering::SeqCst) {
                    let Ok(()) = victim.send(&pipeline) else { break };
                }
            });
            eventually("the victim writes", || !operator.run("GET counter").is_null());
            for command in ["MULTI", &kill, "DEL counter", "EXEC"] {
                operator.run(command);
            }
        });
        assert!(victim.is_closed_after_draining());
        assert!(operator.run("GET counter").is_null());
    }
}

#[test]
fn client_that_kills_itself_and_others_gets_its_reply() {
    let server = start();
    let [mut operator, mut other] = [server.client(), server.client()];
    other.run("PING");
    assert!(operator.run("CLIENT KILL TYPE normal SKIPME no").int() >= 2);
    assert!(operator.is_closed_after_draining() && other.is_closed_after_draining());
}

#[test]
fn connected_clients_counts_the_primary_but_no_replica() {
    let primary = start();
    let replica = TestServer::start(&["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    let (mut on_primary, mut on_replica) = (primary.client(), replica.client());
    eventually("the link is up", || has_info(&mut on_replica, "master_link_status:up"));
    eventually("one client", || has_info(&mut on_primary, "connected_clients:1"));
    eventually("a client and the primary", || has_info(&mut on_replica, "connected_clients:2"));
    assert!(has_info(&mut on_primary, "connected_slaves:1"));
}

#[test]
fn reply_to_quit_arrives_with_the_end_of_the_connection() {
    let server = start();
    for _ in 0..10 * ROUNDS {
        let mut stream = TcpStream::connect(server.address()).expect("connected");
        stream.write_all(b"QUIT\r\nSET after quit\r\n").expect("sent");
        let mut reply = [0; 5];
        stream.read_exact(&mut reply).expect("a reply");
        assert_eq!(&reply, b"+OK\r\n");
        stream.set_nonblocking(true).expect("a socket");
        assert_eq!(stream.read(&mut reply).map_err(|error| error.kind()), Ok(0));
    }
    assert!(server.client().run("GET after").is_null());
}
