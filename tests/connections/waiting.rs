//! Blocked clients: timeouts and input backpressure.

use std::assert_matches;
use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::time::Duration;

use support::{TestServer, Value, encode, eventually};

#[test]
fn each_blocking_command_has_its_own_timeout() {
    let server = TestServer::start(&[]);
    let mut client = server.client();
    let mut other = server.client();
    client.send(&encode(&["BLPOP", "list", "1000"])).expect("sent");
    eventually("the client is blocked", || {
        other.run("INFO clients").text().contains("blocked_clients:1\r")
    });
    other.run("RPUSH list x");
    assert_eq!(client.read().expect("served").items()[1], Value::Bulk(b"x".to_vec()));
    assert!(client.run("BLPOP list 0.01").is_null(), "the second one is short");
}

#[test]
fn input_of_a_blocked_client_is_bounded() {
    let server = TestServer::start(&[]);
    let mut client = TcpStream::connect(("127.0.0.1", server.port())).expect("connected");
    client.set_write_timeout(Some(Duration::from_secs(1))).expect("set");
    client.write_all(&encode(&["BLPOP", "list", "0"])).expect("sent");
    // More than the kernel buffers of both sockets hold.
    let pings = encode(&["PING"]).repeat(5_000_000);
    let error = client.write_all(&pings).expect_err("the server stops reading");
    assert_matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut, "{error}");
    // The end of the connection waits behind the unread input, so the client stays blocked.
    server.leave_held(&[support::Held::Waiters]);
}
