//! The bounds on handshakes, and clients of the wrong kind.

use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use support::{Client, TestServer, eventually, tls};

use crate::tls::{expect_ok, info, start_with_both_ports};

fn plain_client(port: u16) -> Client {
    Client::try_connect_with(SocketAddr::from(([127, 0, 0, 1], port)), None).expect("connected")
}

/// A connection that has sent the beginning of a handshake, and nothing else.
fn stalled(port: u16) -> Client {
    let mut client = plain_client(port);
    client.send(&[0x16, 3, 1]).expect("sent");
    client
}

#[test]
fn wrong_kind_of_client_is_closed_at_once_and_logged_once() {
    let (server, port) = start_with_both_ports(&["--tls-handshake-timeout", "600000"]);
    for _ in 0..5 {
        drop(TcpStream::connect(("127.0.0.1", port)).expect("a health check"));
        let mut plain = plain_client(port);
        plain.send(b"PING\r\n").expect("sent");
        assert_eq!(plain.read_to_close().expect("closed"), b"");
        let config = Some(tls::client_config(rustls::ALL_VERSIONS));
        let error = Client::try_connect_with(server.address(), config).err().expect("closed");
        assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof);
    }
    eventually("all are counted", || info(port, "tls_connections_rejected") == "10");
    for reason in ["plain text on the TLS port", "TLS handshake on the plain port"] {
        let lines = server.log().matches(reason).count();
        // A slow machine may reach the log's next rate-limit window.
        assert!((1..=2).contains(&lines), "{reason}: {lines}");
    }
    let echoed = server.client().call(&[&b"ECHO"[..], b"\x16\x03\x01"]);
    assert_eq!(echoed.text().len(), 3, "only the first bytes of a connection count");
}

#[test]
fn handshake_timeout_closes_a_stalled_peer_but_no_idle_client() {
    let (server, port) = start_with_both_ports(&[]);
    let mut idle = Client::connect(port);
    expect_ok(server.port(), "CONFIG SET tls-handshake-timeout 300");
    let started = Instant::now();
    for mut client in [plain_client(port), stalled(port)] {
        assert!(client.is_closed_after_draining());
    }
    assert!(started.elapsed() >= Duration::from_millis(300));
    assert_eq!(idle.run("PING").to_string(), "+PONG");
    eventually("it is logged", || server.log().contains("tls-handshake-timeout"));
}

#[test]
fn stalled_handshakes_at_the_limit_give_way_to_a_client() {
    let directives = ["--tls-handshake-timeout", "600000", "--tls-max-pending-handshakes", "3"];
    let (server, port) = start_with_both_ports(&directives);
    let pending = || info(server.port(), "tls_handshakes_pending");
    let started = Instant::now();
    let mut peers = vec![stalled(port), stalled(port)];
    assert_eq!(Client::connect(port).run("PING").to_string(), "+PONG");
    assert_eq!(
        (pending(), info(server.port(), "tls_connections_rejected")),
        ("2".into(), "0".into())
    );
    peers.push(stalled(port));
    eventually("the limit is reached", || pending() == "3");
    assert_eq!(Client::connect(port).run("PING").to_string(), "+PONG");
    assert!(started.elapsed() >= Duration::from_secs(2), "the oldest had its time");
    assert!(peers[0].is_closed_after_draining());
    assert_eq!(
        (pending(), info(server.port(), "tls_connections_rejected")),
        ("2".into(), "1".into())
    );
}

#[test]
#[ignore = "slow"]
fn handshakes_keep_their_places_for_longer_after_a_slow_one_has_succeeded() {
    let directives = ["--tls-handshake-timeout", "600000", "--tls-max-pending-handshakes", "2"];
    let (server, port) = start_with_both_ports(&directives);
    let wait_for_pending = |count| {
        eventually("the count", || info(server.port(), "tls_handshakes_pending") == count);
    };
    let _oldest = stalled(port);
    let mut slow = TcpStream::connect(("127.0.0.1", port)).expect("connected");
    wait_for_pending("2");
    // The slow peer stays silent while another client waits for the oldest one's place.
    let accepted = Instant::now();
    Client::connect(port).check("PING => +PONG");
    let delay = accepted.elapsed();
    tls::handshake(&mut slow, tls::client_config(rustls::ALL_VERSIONS)).expect("it has a place");
    wait_for_pending("0");

    let started = Instant::now();
    let mut peers = [stalled(port), stalled(port)];
    Client::connect(port).check("PING => +PONG");
    assert!(started.elapsed() >= delay + Duration::from_secs(2), "{:?}", started.elapsed());
    assert!(peers[0].is_closed_after_draining());
}

#[test]
fn malformed_handshakes_are_rejected() {
    let (server, port) = start_with_both_ports(&[]);
    let mut rng = fastrand::Rng::with_seed(1);
    // The longest possible ClientHello, one byte to a record.
    let hello = [1, 0, 0xff, 0xff].into_iter().chain(std::iter::repeat_n(0, 20_000));
    let endless: Vec<u8> = hello.flat_map(|byte| [0x16, 3, 1, 0, 1, byte]).collect();
    let random = (1..=50_u8).map(|len| {
        let body = std::iter::repeat_with(|| rng.u8(..)).take(len.into());
        [0x16, 3, 1, 0, len + 4, 1, 0, 0, len].into_iter().chain(body).collect()
    });
    let mut peers = Vec::new();
    for bytes in random.chain([endless]) {
        let mut peer = TcpStream::connect(("127.0.0.1", port)).expect("connected");
        drop(peer.write_all(&bytes)); // the server may close first
        peers.push(peer);
    }
    eventually("all are rejected", || info(port, "tls_connections_rejected") == "51");
    assert!(!server.log().contains("tls-handshake-timeout"));
}

/// The CPU time in nanoseconds of the threads whose name begins with `prefix`.
fn cpu_time(server: &TestServer, prefix: &str) -> u64 {
    let threads = fs::read_dir(format!("/proc/{}/task", server.pid())).expect("it runs");
    let time = |thread: fs::DirEntry| {
        let read = |name| fs::read_to_string(thread.path().join(name)).ok();
        read("comm").filter(|name| name.starts_with(prefix))?;
        read("schedstat")?.split(' ').next()?.parse::<u64>().ok()
    };
    threads.filter_map(|thread| time(thread.ok()?)).sum()
}

#[test]
fn handshakes_complete_on_their_own_threads() {
    let (server, port) = start_with_both_ports(&[]);
    for _ in 0..100 {
        // A new configuration has no session to resume.
        let config = Some(tls::client_config(rustls::ALL_VERSIONS));
        Client::try_connect_with(([127, 0, 0, 1], port).into(), config).expect("connected");
    }
    eventually("all are counted", || info(server.port(), "tls_handshakes_completed") == "100");
    // Each has a key exchange, a signature and two verifications: over 50 microseconds anywhere.
    assert!(cpu_time(&server, "tls-clients") > 100 * 50_000);
}
