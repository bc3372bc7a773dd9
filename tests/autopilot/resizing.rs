//! `redpoll cluster resize`, and the shape that it shares.

use std::process::{Command, Stdio};

use support::shards::tool;
use support::{TestServer, binary, eventually, gateway, tls};

use super::fleet::{DURABLE, Fleet, reports, under_writes};

const CACHE: &str = "--profile cache --maxmemory 100mb --min-replicas-ack-timeout 0 \
    --gateway-outage-timeout 0 --shutdown-timeout 0 --shutdown-on-sigterm default";
const SINGLE: &str = "--cluster-single-shard yes";
const SHARDED: &str = "--cluster-single-shard no --autopilot-shards 3 --autopilot-replicas 1";
/// For tests in which no node fails, so that a stalled machine causes no failover.
const PATIENT: &str = "CONFIG SET cluster-node-timeout 15000 => +OK";

/// Starts the nodes `new` with files for three shards, and waits until they have joined.
fn install(fleet: &mut Fleet, new: impl IntoIterator<Item = usize>) {
    let old = fleet.directives.clone();
    fleet.directives += &format!(" {SHARDED}");
    fleet.start(new);
    fleet.directives = old;
    let count = fleet.running().count();
    eventually("the new nodes have joined", || {
        fleet.running().all(|node| {
            let table = node.client().run("CLUSTER NODES").text();
            let has_met_all = table.lines().count() == count && !table.contains("handshake");
            has_met_all && !fleet.shards_seen_by(node).is_empty() && !is_loading(node)
        })
    });
}

fn is_loading(node: &TestServer) -> bool {
    node.client().run("DBSIZE").is_error()
}

/// A cache on one shard, and three nodes that await its growth.
fn installed() -> Fleet {
    let mut fleet = Fleet::formed(1, 2, &format!("{CACHE} {SINGLE}"));
    fleet.add(3);
    install(&mut fleet, 3..6);
    fleet
}

fn resize(fleet: &Fleet, options: &str) -> (bool, String) {
    let node = fleet.running().next().expect("a node runs");
    tool(&format!("resize {} {options}", node.address()))
}

#[track_caller]
fn resized(fleet: &Fleet, options: &str) -> String {
    let (is_done, text) = resize(fleet, &format!("{options} --yes"));
    assert!(is_done, "{text}");
    text
}

#[track_caller]
fn assert_refused(fleet: &Fleet, options: &str, reason: &str) {
    let (is_done, text) = resize(fleet, options);
    assert!(!is_done && text.contains(reason), "{options}: {text}");
}

fn has_setting(node: &TestServer, name: &str, value: &str) -> bool {
    node.client().run(&format!("CONFIG GET {name}")).items()[1].text() == value
}

#[track_caller]
fn assert_all_have(fleet: &Fleet, name: &str, value: &str) {
    assert!(fleet.running().all(|node| has_setting(node, name, value)), "{name} {value}");
}

/// Starts a resize, and kills the tool once all nodes have its first edit.
fn interrupt(fleet: &Fleet, shards: &str) {
    let mut tool = Command::new(binary());
    tool.arg("cluster").args(tls::client_options_if_enabled());
    tool.args(["resize", &fleet.nodes[0].address().to_string(), "--yes", "--shards", shards]);
    let mut tool = tool.stdout(Stdio::null()).spawn().expect("the tool starts");
    let has_edit = || fleet.running().all(|node| has_setting(node, "autopilot-shards", shards));
    let is_edited = support::until(support::DEFAULT_TIMEOUT, has_edit);
    tool.kill().and_then(|()| tool.wait()).expect("the tool ends");
    assert!(is_edited);
}

#[test]
fn cache_grows_from_one_shard_and_returns_without_losing_a_write() {
    let mut fleet = installed();
    fleet.running().for_each(|node| node.client().check(PATIENT));
    let protection = ["CONFIG", "SET", "maxmemory-databases", "2 policy=noeviction limit=20%"];
    assert!(fleet.client().call(&protection).is_ok());
    fleet.client().check(
        "SELECT 2 => +OK
         RPUSH waiting job => 1
         LMOVE waiting running LEFT RIGHT => job",
    );
    assert_refused(&fleet, "--shards 2 --yes", "use one shard, or at least three");
    assert_refused(&fleet, "--shards 4 --yes", "start 2 more");
    assert_refused(&fleet, "--shards 3", "Database 2 (");
    fleet.client().check("SWAPDB 8 9 => +OK");
    assert_refused(&fleet, "--shards 3 --yes", "SWAPDB, by user \"default\" in database 0");
    assert_refused(&fleet, "--shards 3 --allow-incompatible", "(noeviction) loses its guarantee");
    assert!(reports(&fleet.nodes[0], "", "autopilot_shape_source:own"));

    under_writes(fleet.client(), || {
        let text = resized(&fleet, "--shards 3 --allow-incompatible");
        assert!(text.contains("[OK] 3 shards with 1 replica"), "{text}");
        assert_eq!(fleet.shards().len(), 3);
    });
    assert_all_have(&fleet, "min-replicas-to-ack", "0");
    assert_all_have(&fleet, "gateway-cluster-commands", "no");
    assert!(fleet.client().run("INFO placement").text().contains("placement_db2:placement=whole"));
    assert!(resized(&fleet, "--shards 3 --json").contains("\"changed\":false"));
    assert!(fleet.running().all(|node| !reports(node, "", "shared_overrides")));
    fleet.nodes[0].client().check(
        "CONFIG SET autopilot-shards 4 => has been resized
         CONFIG UNSET autopilot-shards => cannot be unset",
    );

    // The node's file still has one shard.
    let old = fleet.shards().iter().map(|shard| shard[1]).find(|at| *at < 3).expect("a replica");
    fleet.nodes[old].kill();
    fleet.start([old]);
    fleet.nodes[old].client().check(PATIENT);
    assert!(has_setting(&fleet.nodes[old], "cluster-single-shard", "no"));
    assert!(fleet.nodes[old].log().contains("overrides this node's own"));
    fleet.wait_for_shape(3, 1);

    let mut client = fleet.client();
    client.check("FLUSHDB => +OK");
    under_writes(client, || {
        interrupt(&fleet, "1");
        let (_, text) = tool(&format!("check {}", fleet.nodes[0].address()));
        // The tool is too quick for the kill only if this thread has stalled for seconds.
        let is_finished = || has_setting(&fleet.nodes[0], "cluster-single-shard", "yes");
        assert!(text.contains("resize to one shard is not finished") || is_finished(), "{text}");
        eventually("the guarantee is on", || {
            fleet.running().all(|node| has_setting(node, "min-replicas-to-ack", "1"))
        });
        fleet.client().check("SET old v => +OK\nRENAME old new => +OK\nGETDEL new => v");
        let text = resized(&fleet, "--shards 1");
        assert!(text.contains("[OK] 1 shard with 2 replicas"), "{text}");
        assert!(text.contains("does not need node-3:"), "{text}");
    });
    assert_all_have(&fleet, "cluster-single-shard", "yes");
    assert_all_have(&fleet, "min-replicas-to-ack", "1");
    fleet.client().check("SELECT 2 => +OK\nLMOVE running waiting LEFT RIGHT => job");
}

/// The new nodes' names sort first, so the autopilot would prefer them as replicas.
#[test]
fn nodes_that_await_a_resize_do_not_block_the_failover_of_a_single_shard() {
    let mut fleet = Fleet::new(1, 2, &format!("{CACHE} {SINGLE}"));
    fleet.add(2);
    fleet.first_seed = 2;
    fleet.start(2..5);
    fleet.wait_for_shape(1, 2);
    fleet.first_seed = 0;
    install(&mut fleet, 0..2);
    eventually("all nodes wait for the resize", || {
        fleet.running().all(|node| reports(node, "waiting", "redpoll cluster resize"))
    });
    let shards = fleet.shards_seen_by(&fleet.nodes[2]);
    let [primary, one, other] = shards[0][..].try_into().expect("the old three nodes");
    let (_, report) = tool(&format!("check {}", fleet.nodes[primary].address()));
    assert!(
        report.contains("redpoll cluster resize") && !report.contains("no majority"),
        "{report}"
    );
    gateway::client(&fleet.nodes[primary]).check("SET page old => +OK");
    fleet.nodes[primary].kill();
    eventually("a replica has taken over", || {
        [one, other].iter().any(|at| fleet.nodes[*at].client().run("SET other 1").is_ok())
    });
    gateway::client(&fleet.nodes[one]).check("GET page => old");
}

#[test]
fn shape_is_set_only_where_it_would_last() {
    let cluster = ["--cluster-enabled", "yes", "--cluster-secret", gateway::SECRET];
    let plain = TestServer::start(&cluster);
    let (is_done, text) = tool(&format!("resize {} --shards 3 --yes", plain.address()));
    assert!(!is_done && text.contains("has no autopilot"), "{text}");
    plain.client().check(
        "CLUSTER SET-SHAPE autopilot-shards 3 hz => wrong number
         CLUSTER SET-SHAPE autopilot-shards 3 => READONLY
         CLUSTER ADDSLOTS 0 => +OK
         CLUSTER SET-SHAPE autopilot-shards 2 => fewer than three
         ACL SETUSER viewer on >pw +cluster|nodes +info => +OK",
    );
    let line = format!("resize {} --shards 3 --user viewer -a pw", plain.address());
    let (is_done, text) = tool(&line);
    assert!(!is_done && text.contains("config|get"), "{text}");

    let seeds = [&cluster[..], &["--autopilot-seeds", "127.0.0.1"]].concat();
    let pod = TestServer::start_under(&["env", "REDPOLL_FIXED_SHAPE=yes"], &seeds);
    let (is_done, text) = tool(&format!("resize {} --shards 3 --yes", pod.address()));
    assert!(!is_done && text.contains("helm upgrade"), "{text}");
}

#[test]
#[ignore = "slow"]
fn shape_survives_a_restart_of_all_nodes_and_a_new_node_with_the_old_file() {
    let mut fleet = installed();
    resized(&fleet, "--shards 3");
    fleet.nodes.iter_mut().for_each(TestServer::kill);
    fleet.start(0..6);
    fleet.wait_for_shape(3, 1);
    fleet.wipe([0]);
    fleet.start([0]);
    fleet.wait_for_shape(3, 1);
    assert_all_have(&fleet, "cluster-single-shard", "no");
    fleet.client().check("SET page new => +OK");
}

#[test]
#[ignore = "slow"]
fn resize_is_reversed_midway_in_both_directions() {
    let fleet = installed();
    fleet.running().for_each(|node| node.client().check(PATIENT));
    under_writes(fleet.client(), || {
        interrupt(&fleet, "3");
        eventually("a new shard has slots", || fleet.shards().len() > 1);
        interrupt(&fleet, "1");
        resized(&fleet, "--shards 3");
    });
    fleet.wait_for_shape(3, 1);
}

#[test]
#[ignore = "slow"]
fn resize_outlasts_a_crash_of_the_coordinator() {
    let mut fleet = Fleet::formed(3, 1, CACHE);
    fleet.add(2);
    install(&mut fleet, 6..8);
    let coordinator = fleet.shards()[0][0];
    let line = format!("resize {} --shards 4 --yes", fleet.nodes[coordinator].address());
    std::thread::scope(|scope| {
        let resizing = scope.spawn(|| tool(&line));
        eventually("the new shard has slots", || fleet.shards().len() == 4);
        fleet.nodes[coordinator].kill();
        eventually("a replica has taken over", || fleet.shards()[0][0] != coordinator);
        fleet.start([coordinator]);
        let (is_done, text) = resizing.join().expect("the tool has ended");
        assert!(is_done, "{text}");
    });
    fleet.wait_for_shape(4, 1);
}

#[test]
#[ignore = "slow"]
fn durable_shard_keeps_its_guarantee_on_two_shards_and_back() {
    let mut fleet = Fleet::formed(1, 2, &format!("{DURABLE} {SINGLE}"));
    fleet.add(3);
    fleet.start(3..6);
    fleet.wait_for_shape(1, 2);
    fleet.running().for_each(|node| node.client().check(PATIENT));
    fleet.client().check("SELECT 5 => +OK\nSET page old => +OK");
    assert_refused(&fleet, "--shards 2 --yes --allow-incompatible", "database 5 has keys");
    fleet.client().check("FLUSHALL => +OK");
    under_writes(fleet.client(), || {
        resized(&fleet, "--shards 2 --allow-incompatible");
        assert_all_have(&fleet, "min-replicas-to-ack", "1");
        resized(&fleet, "--shards 1");
    });
    fleet.client().check("SELECT 5 => +OK\nSET page new => +OK");
}
