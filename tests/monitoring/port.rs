//! The HTTP port: its settings, its access rules and its limits.

use std::assert_matches;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use support::network::{HUB, rerun_in_namespaces};
use support::{Client, TestServer, binary, eventually, free_port, run_to_end, tls};

use crate::monitoring::http::{Reply, basic, connect, enable, exchange, get, get_with, start};

fn status_for_host(port: u16, host: &str) -> u16 {
    let request = format!("GET /metrics HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    exchange(port, request.as_bytes()).status
}

/// Sends a probe on a connection that stays open.
fn probe(socket: &mut TcpStream) {
    socket.write_all(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n").expect("it is open");
    let mut received = Vec::new();
    let mut byte = [0];
    while !received.ends_with(b"\r\n\r\nok\n") {
        socket.read_exact(&mut byte).expect("it is open");
        received.extend(byte);
    }
}

fn is_closed(socket: &mut TcpStream) -> bool {
    match socket.read(&mut [0]) {
        Ok(count) => count == 0,
        Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
    }
}

#[test]
fn config_set_opens_moves_and_closes_the_port() {
    let server = TestServer::start(&[]);
    let mut client = server.client();
    assert_eq!(client.run("CONFIG GET http-port").items()[1].text(), "0");
    let first = enable(&server);
    let mut open = connect(first).expect("the port is open");
    probe(&mut open);
    let second = enable(&server);
    assert!(connect(first).is_err() && is_closed(&mut open));
    let refusal = client.run(&format!("CONFIG SET http-port {}", server.port())).to_string();
    assert!(refusal.contains("http-port") && refusal.contains("Unable to listen"), "{refusal}");
    assert_eq!(get(second, "/healthz").body, "ok\n");
    assert!(client.run("CONFIG SET bind 127.0.0.2").is_ok());
    assert!(connect(second).is_err() && TcpStream::connect(("127.0.0.2", second)).is_ok());
    assert!(client.run("CONFIG SET http-port 0").is_ok());
    assert!(TcpStream::connect(("127.0.0.2", second)).is_err());
}

#[test]
fn host_must_be_an_address_or_an_allowed_name() {
    let (server, port) = start(&["--cluster-announce-hostname", "node-1.example"]);
    let check = |hosts: &[&str], status| {
        hosts.iter().for_each(|host| assert_eq!(status_for_host(port, host), status, "{host}"));
    };
    check(&["10.1.2.3", "10.1.2.3:80", "[::1]", "[::1]:80", "LocalHost:1", "node-1.example."], 200);
    check(&["a.svc:80", "other", "localhost.example", "127.0.0.1.example"], 421);
    check(&["", ":80", "[a.svc]", "localhost:x", "a@localhost", "localhost\r\nHost: a.svc"], 400);
    assert!(server.client().call(&["CONFIG", "SET", "http-allowed-hosts", "*.svc other"]).is_ok());
    check(&["a.svc:80", "OTHER"], 200);
    check(&["a.svc.example", "another"], 421);
    assert_eq!(exchange(port, b"GET /healthz HTTP/1.0\r\n\r\n").status, 200);
    assert_eq!(exchange(port, b"GET /healthz HTTP/1.1\r\nConnection: close\r\n\r\n").status, 400);
}

#[test]
fn bad_and_oversized_requests_are_refused() {
    let (_server, port) = start(&[]);
    let with_header = |bytes| get_with(port, "/healthz", &[&format!("X: {}", "x".repeat(bytes))]);
    assert_eq!([31 << 10, 33 << 10].map(|bytes| with_header(bytes).status), [200, 431]);
    let send = |method: &str, bytes: usize| {
        let head = format!("{method} /metrics HTTP/1.0\r\nContent-Length: {bytes}\r\n\r\n");
        exchange(port, (head + &"x".repeat(bytes)).as_bytes())
    };
    assert_eq!([4096, 4097].map(|bytes| send("GET", bytes).status), [200, 413]);
    assert_eq!(send("POST", 0).status, 405);
    let head = send("HEAD", 0);
    assert_eq!((head.status, head.body.as_str()), (200, ""));
    assert_eq!(head.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));
    assert_eq!(head.header("x-content-type-options"), Some("nosniff"));
    assert_eq!(exchange(port, b"*1\r\n$4\r\nPING\r\n").status, 400);
    assert_eq!(get(port, "/metrics/none").status, 404);
}

#[test]
fn slow_and_idle_connections_time_out() {
    let (_server, port) = start(&["--http-timeout", "300"]);
    let began = Instant::now();
    let sent = ["", "GET / HTTP/1.1\r\nHos", "POST / HTTP/1.0\r\nContent-Length: 9\r\n\r\nx"];
    let sockets = sent.map(|text| {
        let mut socket = connect(port).expect("the port is open");
        socket.write_all(text.as_bytes()).expect("it is open");
        socket
    });
    for mut socket in sockets {
        let ended = socket.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
        assert_matches!(ended, Ok(_) | Err(std::io::ErrorKind::ConnectionReset));
        assert!(began.elapsed() >= Duration::from_millis(300));
    }
}

#[test]
fn new_connection_replaces_the_least_recently_active() {
    let (_server, port) = start(&["--http-timeout", "3600000"]);
    let open = |_| {
        let mut socket = connect(port).expect("the port is open");
        probe(&mut socket);
        socket
    };
    let mut sockets: Vec<TcpStream> = (0..64).map(open).collect();
    probe(&mut sockets[0]);
    sockets.push(open(64));
    assert!(is_closed(&mut sockets.remove(1)));
    sockets.iter_mut().for_each(probe);
}

#[test]
fn metrics_need_a_user_that_may_run_info() {
    let (server, port) = start(&["--requirepass", "se:cret"]);
    let mut client = server.client();
    assert!(client.run("AUTH se:cret").is_ok());
    for user in ["scraper on >one +info", "reader on >two +get ~*", "former off >three +info"] {
        assert!(client.run(&format!("ACL SETUSER {user}")).is_ok());
    }
    let status = |user, password| get_with(port, "/metrics", &[&basic(user, password)]).status;
    let refusal = get(port, "/metrics");
    assert_eq!(refusal.status, 401);
    assert!(refusal.header("www-authenticate").is_some_and(|it| it.starts_with("Basic ")));
    assert_eq!(get_with(port, "/metrics", &["Authorization: Basic !"]).status, 401);
    assert_eq!([status("default", "se:cret"), status("", "se:cret")], [200, 200]);
    assert_eq!([status("scraper", "one"), status("reader", "two")], [200, 403]);
    assert_eq!([status("scraper", "two"), status("former", "three")], [401, 401]);
    assert!(client.run("INFO stats").text().contains("acl_access_denied_auth:2\r\n"));
    assert!(client.run("ACL LOG 1").to_string().contains("former"));
    assert_eq!([get(port, "/healthz").status, get(port, "/readyz").status], [200, 200]);
    assert!(client.run("CONFIG SET http-metrics-auth no").is_ok());
    assert_eq!(get(port, "/metrics").status, 200);
}

#[test]
#[ignore = "needs namespaces"]
fn protected_mode_leaves_other_machines_only_the_probes() {
    if rerun_in_namespaces() {
        return;
    }
    let (server, port) = start(&["--bind", "127.0.0.1", HUB, "--http-metrics-auth", "no"]);
    let from_outside = |path: &str| {
        let mut socket = TcpStream::connect((HUB, port)).expect("open");
        let mut bytes = Vec::new();
        socket.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).expect("open");
        socket.read_to_end(&mut bytes).expect("a response");
        Reply::parse(&bytes).expect("a response").status
    };
    assert_eq!(["/healthz", "/readyz", "/metrics", "/"].map(from_outside), [200, 200, 403, 403]);
    assert_eq!(get(port, "/metrics").status, 200);
    assert!(server.client().run("CONFIG SET requirepass secret").is_ok());
    assert_eq!(from_outside("/metrics"), 200);
}

#[test]
fn port_uses_tls_if_the_node_does() {
    let _tls = tls::enable();
    let (server, port) = start(&[]);
    let config = tls::client_config(rustls::ALL_VERSIONS);
    let client = Client::try_connect_with(([127, 0, 0, 1], port).into(), Some(config));
    let mut client = client.expect("a handshake");
    client.send(b"GET /metrics HTTP/1.0\r\n\r\n").expect("it is open");
    let reply = Reply::parse(&client.read_to_close().expect("a response")).expect("a response");
    assert!(reply.body.contains("expiry_timestamp_seconds{certificate=\"server\"} "), "{reply:?}");
    assert_eq!(
        ["/readyz", "/primaryz", "/metrics", "/"].map(|path| get(port, path).status),
        [200, 200, 403, 403]
    );
    assert!(server.client().run("CONFIG SET tls-http no").is_ok());
    assert_eq!(get(port, "/metrics").status, 200);
    let _plain = tls::disable();
    let (without_files, _) = start(&[]);
    assert!(without_files.client().run("CONFIG SET tls-http yes").is_error());
}

#[test]
fn port_accepts_plain_text_while_the_node_does() {
    let _tls = tls::enable();
    let (server, port) = start(&[]);
    let mut client = server.client();
    let both = format!("port {}", free_port());
    for (settings, status) in [
        (&*both, 200),
        ("http-metrics-auth no", 403),
        ("cluster-allow-mixed-tls yes", 200),
        ("cluster-allow-mixed-tls no tls-auth-clients optional", 200),
        ("http-metrics-auth yes tls-http yes", 403),
        ("port 0 tls-http optional", 200),
        ("tls-http auto", 403),
    ] {
        assert!(client.run(&format!("CONFIG SET {settings}")).is_ok());
        assert_eq!(get(port, "/metrics").status, status, "{settings}");
        let config = tls::client_config(rustls::ALL_VERSIONS);
        assert!(Client::try_connect_with(([127, 0, 0, 1], port).into(), Some(config)).is_ok());
    }
}

#[test]
fn local_up_prints_the_address_of_the_metrics() {
    check_address_of_local_up(&[]);
}

#[test]
fn address_of_a_local_tls_cluster_needs_no_certificate() {
    check_address_of_local_up(&["--tls"]);
}

fn check_address_of_local_up(options: &[&str]) {
    let directory = tempfile::tempdir().expect("a directory");
    let dir = directory.path().to_str().expect("a plain name");
    let local =
        |args: &[&str]| run_to_end(&binary(), &[&["local"], args, &["--dir", dir]].concat());
    // A connection of another test may have the HTTP port as its local port.
    eventually("the HTTP port is free", || {
        let port = free_port();
        let first = port.to_string();
        let (is_up, output) = local(
            &[&["up", "--masters", "1", "--replicas", "0", "--port", &first], options].concat(),
        );
        let is_printed = output.contains(&format!("http://127.0.0.1:{}/metrics\n", port + 20_000));
        let request = b"GET /metrics HTTP/1.0\r\n\r\n";
        let reply = is_printed
            .then(|| crate::monitoring::http::try_exchange(port + 20_000, request))
            .flatten();
        assert!(local(&["down", "--wipe"]).0 && is_up, "{output}");
        assert!(reply.is_some_and(|it| it.status == 200) || output.contains("no HTTP"), "{output}");
        is_printed
    });
}
