//! TLS on every link, with real processes. `REDPOLL_TEST_TLS=1` runs the other suites over TLS.

mod bounds;
mod bus;
mod certificates;
mod chains;
mod key_exchange;
mod links;
mod listeners;
mod moving;
mod pki;
mod reload;
mod sentinels;
mod settings;
mod tools;
mod transport;
mod users;

use support::{Client, Kind, TestServer, Value, tls};

/// The peers that are installed, after redpoll itself.
fn kinds() -> Vec<Kind> {
    [Kind::Redpoll, Kind::Redis, Kind::Valkey91]
        .into_iter()
        .filter(|it| it.is_installed())
        .collect()
}

/// Starts a server that has only a TLS port, and uses TLS on all its links.
#[track_caller]
fn start_tls_only(kind: Kind, directives: &[&str]) -> TestServer {
    let _tls = tls::enable();
    TestServer::start_kind(kind, directives)
}

/// Starts a server with a plain port, which is its own, and a TLS port, which is returned.
#[track_caller]
fn start_with_both_ports(directives: &[&str]) -> (TestServer, u16) {
    let _plain = tls::disable();
    let port = tls::free_port();
    let certificates = tls::certificate_directives();
    let number = port.to_string();
    let mut all: Vec<&str> = certificates.iter().map(String::as_str).collect();
    all.extend(["--tls-port", &number]);
    (TestServer::start(&[&all, directives].concat()), port)
}

/// A field of INFO; empty if there is none, or the server does not reply.
fn info(port: u16, field: &str) -> String {
    let reply = Client::try_connect(port).and_then(|mut it| it.try_call(&["INFO", "everything"]));
    let Ok(reply @ Value::Bulk(_)) = reply else { return String::new() };
    let text = reply.text();
    let found = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    found.unwrap_or_default().to_owned()
}

#[track_caller]
fn expect_ok(port: u16, command: &str) {
    let reply = Client::connect(port).run(command);
    assert!(reply.is_ok(), "{command}: {reply}");
}
