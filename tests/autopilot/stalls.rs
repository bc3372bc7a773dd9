//! A node whose host freezes it repeatedly.

use std::time::{Duration, Instant};

use support::shards::{field, info_number, tool};
use support::{Client, TestServer, eventually, gateway, until};

use super::fleet::{Fleet, under_writes};
use crate::monitoring::http;

/// Requests wait for a frozen primary, and no stall is long enough for an election.
const CACHE: &str = "--profile cache --maxmemory 100mb --cluster-node-timeout 10000 \
    --min-replicas-ack-timeout 0 --gateway-outage-timeout 0 --shutdown-timeout 0";
const UNREADY: &str = "this node is stalling";
const RETURNED: &str = "no longer stepping aside";

fn let_pass(millis: u64) {
    until(Duration::from_millis(millis), || false);
}

/// Freezes a node, and returns when it has noticed that.
fn stall(node: &TestServer, millis: u64) {
    let before = info_number(node, "total_stalls");
    node.pause();
    let_pass(millis);
    node.resume();
    eventually("the stall is counted", || info_number(node, "total_stalls") > before);
}

fn make_stalling(node: &TestServer) {
    (0..3).for_each(|_| stall(node, 650));
    assert_eq!(info_number(node, "stalling"), 1);
}

/// A cache on one shard whose first primary has stepped aside, and that node's index.
fn single_shard_after_stalls() -> (Fleet, usize) {
    let fleet = Fleet::formed(1, 2, &format!("{CACHE} --cluster-single-shard yes"));
    let nodes = fleet.shards().remove(0);
    let slow = &fleet.nodes[nodes[0]];
    under_writes(gateway::client(&fleet.nodes[nodes[1]]), || {
        make_stalling(slow);
        eventually("it gives up its slots", || field(slow, "role") == "slave");
    });
    assert_eq!(info_number(slow, "autopilot_steps_aside"), 1);
    (fleet, nodes[0])
}

#[test]
fn stalling_node_is_named_without_a_setting_and_keeps_its_clients() {
    let nodes = gateway::primaries(&[]).nodes;
    let slow = &nodes[1];
    let port = http::enable(slow);
    let mut client = gateway::client(slow);
    make_stalling(slow);
    stall(slow, 650);
    assert_eq!(slow.log().matches("this node is stalling").count(), 1);
    assert!(info_number(slow, "total_stalled_ms") >= 4 * 550);
    assert!(http::get(port, "/metrics").body.contains("\nredis_stalling 1\n"));
    let (_, report) = tool(&format!("check {}", nodes[0].address()));
    assert!(report.contains(&format!("{} is stalling:", slow.address())), "{report}");
    eventually("it is ready", || http::get(port, "/readyz").status == 200);
    client.check("SET c 1 => +OK");
}

#[test]
fn node_closes_its_gateways_connections_where_no_write_runs_twice() {
    let (fleet, slow) = single_shard_after_stalls();
    let slow = &fleet.nodes[slow];
    let connect = |script: &str| {
        let mut client = gateway::client(slow);
        client.check(script);
        client
    };
    let send = |client: &mut Client, text: &str| client.send(text.as_bytes()).expect("it is open");
    // After this, the node closes no connection before its next stall.
    let mut marker = connect("PING => PONG");
    stall(slow, 650);
    assert!(marker.is_closed_after_draining());
    let mut idle = connect("INCR idle => 1");
    let mut in_transaction = connect("MULTI => +OK\nINCR queued => QUEUED");
    let [mut blocked, mut has_written] = [(); 2].map(|()| connect("PING => PONG"));
    send(&mut blocked, "BLPOP list 0\r\nINCR behind\r\n");
    send(&mut has_written, "INCR ahead\r\nBLPOP list 0\r\nINCR behind\r\n");
    has_written.check("=> 1");
    // This client never pauses: a part of its next request has always arrived.
    let mut busy = connect("PING => PONG");
    send(&mut busy, "INCR busy\r\nINCR");
    busy.check("=> 1");
    let mut direct = slow.client();

    stall(slow, 650);
    assert!(idle.is_closed_after_draining());
    send(&mut busy, " busy\r\nINCR");
    busy.check("=> 2");
    in_transaction.check("EXEC => 1");
    assert!(in_transaction.is_closed_after_draining());
    assert_eq!(blocked.read_to_close().expect("a close"), b"");
    connect("RPUSH list element => 1");
    has_written.check("=> element\n=> (integer) 1");
    assert!(has_written.is_closed_after_draining());

    let mut acknowledged = 2;
    let mut increment = || {
        let reply = busy.send(b" busy\r\nINCR").and_then(|()| busy.read());
        reply.map(|it| acknowledged = it.int()).is_ok()
    };
    eventually("the busy connection is closed", || {
        stall(slow, 650);
        until(Duration::from_millis(300), || !increment())
    });
    assert_eq!(connect("PING => PONG").run("INCRBY busy 0").int(), acknowledged);
    assert!(info_number(slow, "gateway_closed_stalling") >= 5);
    direct.check("PING => PONG");
}

#[test]
#[ignore = "slow"]
fn node_stays_aside_until_most_nodes_stall() {
    let (fleet, at) = single_shard_after_stalls();
    let slow = &fleet.nodes[at];
    let is_replica = |node: &TestServer| field(node, "role") == "slave";
    let other = fleet.nodes.iter().find(|node| node.port() != slow.port() && is_replica(node));
    let other = other.expect("another replica");
    let port = http::enable(slow);
    let is_aside = || http::get(port, "/readyz").body.contains(UNREADY);
    let is_ready = || http::get(port, "/readyz").status == 200;

    // The other replica answers a poll while the node is frozen, and the timeout expires meanwhile.
    stall(slow, 650);
    other.pause();
    let_pass(400);
    slow.pause();
    other.resume();
    let_pass(2100);
    slow.resume();
    assert!(!until(Duration::from_secs(1), || !is_aside()) && !slow.log().contains(RETURNED));

    make_stalling(other);
    eventually("it is ready, because most nodes stall", is_ready);
    assert_eq!(info_number(other, "autopilot_steps_aside"), 0);
}

#[test]
#[ignore = "slow"]
fn failover_on_shutdown_prefers_the_replica_that_does_not_stall() {
    let (mut fleet, slow) = single_shard_after_stalls();
    fleet.wait_for_shape(1, 2);
    let primary = fleet.shards()[0][0];
    let healthy = 3 - slow - primary;
    fleet.nodes[primary].client().check("CONFIG SET shutdown-timeout 60 => +OK");
    let mut client = gateway::client(&fleet.nodes[healthy]);
    client.check("FLUSHALL => +OK");
    under_writes(client, || fleet.nodes[primary].stop());
    let asked = format!("asking a replica to take over replica={}", fleet.nodes[healthy].id());
    assert!(fleet.nodes[primary].log().contains(&asked));
    assert_eq!(field(&fleet.nodes[healthy], "role"), "master");
}

/// Another node hangs, so each poll lasts until the stalling node is frozen again.
#[test]
#[ignore = "slow"]
fn primary_that_is_frozen_for_two_seconds_of_three_steps_aside_within_15_seconds() {
    let fleet = Fleet::formed(3, 1, CACHE);
    let shards = fleet.shards();
    let [healthy, slow, hung] =
        [shards[0][0], shards[1][0], shards[2][1]].map(|at| &fleet.nodes[at]);
    let port = http::enable(slow);
    hung.pause();
    under_writes(gateway::client(healthy), || {
        let began = Instant::now();
        for round in 1..=5 {
            slow.pause();
            until(Duration::from_secs(3 * round - 1).saturating_sub(began.elapsed()), || false);
            slow.resume();
            until(Duration::from_secs(3 * round).saturating_sub(began.elapsed()), || false);
        }
        assert_eq!(field(slow, "role"), "slave");
        let readiness = http::get(port, "/readyz");
        assert!(readiness.status == 503 && readiness.body.contains(UNREADY), "{readiness:?}");
    });
    assert!(!slow.log().contains(RETURNED));
    hung.resume();
}
