//! `create` with unsuitable nodes, after an interruption, and with a bus port that opens late.

use std::io::Read;
use std::net::TcpListener;
use std::process::Stdio;

use support::Kind::Redpoll;

use support::{TestCluster, TestServer, eventually, expect_ok, set_node_timeout};

use crate::cluster_tool::members::replication;
use crate::cluster_tool::{address, command, done, run};

fn create(nodes: &[String]) -> Vec<&str> {
    ["create", "--yes"].into_iter().chain(nodes.iter().map(String::as_str)).collect()
}

#[test]
fn create_names_every_refused_node_and_resumes_only_its_own_plan() {
    let cluster = TestCluster::unjoined(&[Redpoll; 3]);
    let standalone = TestServer::start(&[]);
    let nodes = cluster.addresses();
    expect_ok(&cluster.nodes[0], "CLUSTER ADDSLOTSRANGE 0 5460");
    expect_ok(&cluster.nodes[1], "CLUSTER ADDSLOTSRANGE 5461 10921");

    let refused = run(&create(&[nodes.clone(), vec![address(&standalone)]].concat()));
    let is_named = [&nodes[0], &nodes[1], &address(&standalone), &nodes[2]]
        .map(|node| refused.err.contains(&format!("{node} ")));
    assert!(refused.code == 1 && is_named == [true, true, true, false], "{refused:?}");
    assert_eq!(run(&create(&nodes)).code, 1, "the second node's slots are not those of the plan");

    expect_ok(&cluster.nodes[1], "CLUSTER ADDSLOTS 10922");
    done(&create(&nodes));
    cluster.wait_until_up();
    let repeated = run(&create(&nodes));
    assert!(repeated.code == 1 && repeated.err.contains("it is up"), "{repeated:?}");
}

#[test]
#[ignore = "slow"]
fn create_resumes_during_the_first_sync() {
    let cluster = TestCluster::unjoined(&[Redpoll; 6]);
    let set_delay = |seconds| {
        let command = format!("CONFIG SET repl-diskless-sync-delay {seconds}");
        cluster.nodes.iter().for_each(|node| expect_ok(node, &command));
    };
    set_delay(600);
    let nodes = cluster.addresses();
    let args = [create(&nodes), vec!["--replicas", "1"]].concat();
    let mut tool = command(&args).stdout(Stdio::null()).spawn().expect("the program");
    let is_replica = |node: &&TestServer| replication(node, "role") == "slave";
    eventually("the replicas wait", || cluster.nodes.iter().filter(is_replica).count() == 3);
    cluster.wait_until_up();
    tool.kill().and_then(|()| tool.wait()).expect("our own child");
    expect_ok(&cluster.nodes[0], "SET {b} written-meanwhile");

    let mut tool = command(&args).stdout(Stdio::piped()).spawn().expect("the program");
    let mut plan = tool.stdout.take().expect("a pipe");
    plan.read_exact(&mut [0]).expect("the tool accepts the nodes, and prints its plan");
    set_delay(0);
    assert!(tool.wait().expect("our own child").success());
}

#[test]
#[ignore = "slow"]
fn create_repeats_meet_after_a_handshake_has_timed_out() {
    let cluster = TestCluster::unjoined(&[Redpoll; 3]);
    let mute = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = mute.local_addr().expect("an address").port();
    set_node_timeout(1000, &cluster.nodes);
    expect_ok(&cluster.nodes[0], &format!("CONFIG SET cluster-announce-bus-port {port}"));
    let nodes = cluster.addresses();
    let mut tool = command(&create(&nodes)).stdout(Stdio::null()).spawn().expect("the program");
    let has_handshake =
        || cluster.nodes[2].client().run("CLUSTER NODES").text().contains("handshake");
    eventually("the handshake starts", has_handshake);
    eventually("the handshake times out", || !has_handshake());
    expect_ok(&cluster.nodes[0], "CONFIG SET cluster-announce-bus-port 0");
    assert!(tool.wait().expect("our own child").success());
}
