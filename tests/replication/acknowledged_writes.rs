//! Writes that wait for replica acknowledgements, and the events that end the wait.

use support::Kind::Redpoll;
use support::{TestServer, eventually, expect_ok};

use crate::replication::nodes::{info, replicate_from, start, wait_until_in_sync};

const REFUSAL: &str = "NOACK The write was applied on the primary, but not \
     acknowledged by min-replicas-to-ack replicas within min-replicas-ack-timeout";

/// A connection that waits for its write to be acknowledged.
fn writer(node: &TestServer, request: &[u8]) -> support::Client {
    let mut client = node.client();
    client.send(request).expect("the server reads");
    eventually("the client is blocked", || client_waits(node));
    client
}

fn client_waits(node: &TestServer) -> bool {
    node.client().run("CLIENT LIST").text().lines().any(|line| line.contains("flags=b "))
}

/// No replica has the write, so it must not be acknowledged, whether the setting came from the
/// command line or from CONFIG SET.
#[test]
fn a_write_is_not_acknowledged_before_there_is_a_replica() {
    let primary =
        start(Redpoll, &["--min-replicas-to-ack", "1", "--min-replicas-ack-timeout", "50"]);
    let mut client = primary.client();
    assert_eq!(client.run("SET k v").text(), REFUSAL);
    expect_ok(&primary, "CONFIG SET min-replicas-to-ack 0");
    assert!(client.run("SET k v").is_ok());
    expect_ok(&primary, "CONFIG SET min-replicas-to-ack 1");
    assert_eq!(client.run("SET k v").text(), REFUSAL);
    expect_ok(&primary, "CONFIG SET min-replicas-ack-timeout 0");
    let mut waiting = writer(&primary, b"SET k w\r\n");
    let replica = start(Redpoll, &[]);
    replicate_from(&replica, primary.port());
    assert!(waiting.read().expect("an answer").is_ok(), "the full sync includes the write");
    wait_until_in_sync(&primary, &[&replica]);
    assert_eq!(replica.client().run("GET k").text(), "w");
}

#[test]
fn waiting_writer_is_released_by_a_setting_or_role_change() {
    let primary =
        start(Redpoll, &["--min-replicas-to-ack", "1", "--min-replicas-ack-timeout", "0"]);
    let mut waiting = writer(&primary, b"SET k v\r\n");
    expect_ok(&primary, "CONFIG SET min-replicas-to-ack 0");
    assert!(waiting.read().expect("an answer").is_ok());
    expect_ok(&primary, "CONFIG SET min-replicas-to-ack 1");
    let mut waiting = writer(&primary, b"SET k w\r\n");
    let other = start(Redpoll, &[]);
    replicate_from(&primary, other.port());
    assert_eq!(waiting.read().expect("an answer").text(), REFUSAL);
    eventually("the node becomes a replica", || info(&primary, "role") == "slave");
}

#[test]
fn waitaof_fails_when_the_aof_is_turned_off() {
    let primary = start(Redpoll, &["--appendonly", "yes"]);
    let mut waiting = writer(&primary, b"WAITAOF 1 1 0\r\n");
    expect_ok(&primary, "CONFIG SET appendonly no");
    let reply = waiting.read().expect("an answer").text();
    assert_eq!(
        reply,
        "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled."
    );
}
