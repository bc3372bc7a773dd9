//! Scripts that a test stops at a chosen point, and lets continue when it is ready.

use support::{Client, TestServer, eventually};

use crate::scripts::begin;

/// Replaces `GATE` in a script by a loop that lasts until [`open`] is called. It accesses no key.
pub fn gated(script: &str) -> String {
    let gate = "redis.log(redis.LOG_WARNING, 'at the gate')
        while redis.call('pubsub', 'numsub', 'gate')[2] == 0 do end";
    script.replace("GATE", gate)
}

/// The number of scripts that have reached their gate.
pub fn arrivals(server: &TestServer) -> usize {
    server.log().matches("at the gate").count()
}

/// Sends a request on a new connection, and waits until its script is at the gate.
pub fn begin_gated(server: &TestServer, args: &[&str]) -> Client {
    let before = arrivals(server);
    let client = begin(server, args);
    eventually("the script is at its gate", || arrivals(server) > before);
    client
}

/// Opens the gate for as long as the returned connection exists.
#[must_use]
pub fn open(server: &TestServer) -> Client {
    let mut client = server.client();
    client.run("SUBSCRIBE gate");
    client
}

/// A server on which clients wait for a script instead of getting BUSY.
pub fn start_patient(workers: &str, more: &[&str]) -> TestServer {
    let usual = ["--worker-threads", workers, "--busy-reply-threshold", "600000"];
    TestServer::start(&[&usual, more].concat())
}

/// Sends a command line on a new connection, and waits until the server has postponed it.
pub fn begin_postponed(server: &TestServer, args: &[&str]) -> Client {
    let mut observer = server.client();
    let mut blocked = || observer.run("CLIENT LIST").text().matches("flags=b ").count();
    let before = blocked();
    let client = begin(server, args);
    eventually("the request waits", || blocked() > before);
    client
}

/// A field of INFO.
pub fn info(server: &TestServer, name: &str) -> String {
    let text = server.client().run("INFO").text();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_default().to_owned()
}
