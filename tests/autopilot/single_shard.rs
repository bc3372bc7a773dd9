//! The cache on one shard: `profile cache` with `cluster-single-shard yes`.

use support::shards::info_number;
use support::{TestServer, eventually, gateway};

use super::fleet::{Fleet, reports, under_writes};

const RECIPE: &str = "--profile cache --cluster-single-shard yes --maxmemory 100mb \
    --cluster-node-timeout 1500 --min-replicas-ack-timeout 0 --gateway-outage-timeout 0 \
    --shutdown-timeout 0";

/// A formed cache with keys in two databases and a function library, and its nodes, primary first.
fn filled(more: &str) -> (Fleet, [usize; 3]) {
    let fleet = Fleet::formed(1, 2, &format!("{RECIPE} {more}"));
    fleet.load_function();
    fleet.client().check(
        "SET page old => +OK
         SELECT 1 => +OK
         SET page old => +OK",
    );
    eventually("all nodes have the keys", || fleet.running().all(has_keys));
    let nodes = fleet.shards()[0][..].try_into().expect("three nodes");
    (fleet, nodes)
}

fn has_keys(node: &TestServer) -> bool {
    node.client().run("INFO keyspace").text().contains("db1:")
}

/// A node that has been without a quorum for long closes its gateway's connections.
fn takes_write(node: &TestServer, key: &str) -> bool {
    gateway::client(node).try_call(&["SET", key, "new"]).is_ok_and(|reply| reply.is_ok())
}

fn given_up(fleet: &Fleet) -> u64 {
    fleet.running().map(|node| info_number(node, "autopilot_shards_given_up")).sum()
}

/// Waits until every running node's gateway takes writes, and checks that no old key is left.
#[track_caller]
fn assert_restarts_empty(fleet: &Fleet) {
    eventually("the shard is given up", || given_up(fleet) > 0);
    for node in fleet.running() {
        eventually("a write succeeds", || takes_write(node, "other"));
        gateway::client(node).check("GET page => null");
        assert!(!has_keys(node));
    }
    assert_eq!(given_up(fleet), 1);
}

fn kill_and_start(fleet: &mut Fleet, nodes: &[usize]) {
    nodes.iter().for_each(|at| fleet.nodes[*at].kill());
    fleet.start(nodes.iter().copied());
}

#[test]
#[ignore = "slow"]
fn cache_serves_again_after_all_nodes_restart_and_ignores_a_leftover_snapshot() {
    let (mut fleet, nodes) = filled("");
    fleet.running().for_each(|node| node.client().check("SAVE => +OK"));
    kill_and_start(&mut fleet, &nodes);
    assert_restarts_empty(&fleet);
    fleet.wait_for_shape(1, 2);
    assert!(fleet.running().all(|node| node.log().contains("ignoring a leftover snapshot")));
    assert!(
        fleet.running().any(|node| node.log().contains("restarted the shard without its keys"))
    );
}

#[test]
fn survivor_drops_its_keys_and_keeps_the_functions_and_the_jobs() {
    let (mut fleet, [primary, replica, survivor]) = filled("");
    fleet.client().check("RPUSH jobs 1 => 1\nHSET rq:job:1 f v => 1\nWAIT 2 0 => 2");
    kill_and_start(&mut fleet, &[primary, replica]);
    assert_restarts_empty(&fleet);
    fleet.client().check("FCALL f 0 => 8");
    // The guarantee holds again: the next failure loses nothing.
    fleet.wait_for_shape(1, 2);
    fleet.nodes[survivor].kill();
    eventually("a replica has taken over", || fleet.client().run("SET page new").is_ok());
    fleet.client().check("EXISTS other jobs rq:job:1 => 3\nFCALL f 0 => 8");
}

#[test]
#[ignore = "slow"]
fn old_primary_that_returns_after_the_restart_drops_its_keys() {
    let (mut fleet, [primary, one, other]) = filled("");
    fleet.nodes[primary].pause();
    kill_and_start(&mut fleet, &[one, other]);
    let node = &fleet.nodes[one];
    eventually("it explains the wait", || reports(node, "waiting", "restarts empty unless"));
    eventually("the shard is given up", || {
        [one, other]
            .iter()
            .any(|at| info_number(&fleet.nodes[*at], "autopilot_shards_given_up") > 0)
    });
    eventually("a write succeeds", || takes_write(node, "page"));
    fleet.nodes[primary].resume();
    fleet.wait_for_shape(1, 2);
    assert!(!fleet.running().any(has_keys));
    gateway::client(&fleet.nodes[primary]).check("GET page => new");
}

#[test]
#[ignore = "slow"]
fn shard_waits_for_an_operator_until_every_member_may_give_up() {
    let (mut fleet, nodes) = filled("--autopilot-give-up-lost no");
    kill_and_start(&mut fleet, &nodes);
    fleet.wait_for("blocked", "GIVE-UP-DATA");
    for node in &fleet.nodes[..2] {
        node.client().check("CONFIG SET autopilot-give-up-lost yes => +OK");
    }
    assert!(!support::until(std::time::Duration::from_secs(3), || given_up(&fleet) > 0));
    fleet.set("autopilot-give-up-lost", "yes");
    assert_restarts_empty(&fleet);
}

#[test]
#[ignore = "slow"]
fn rolling_restart_keeps_the_keys_and_stopping_all_nodes_ends() {
    let (mut fleet, nodes) = filled("--shutdown-timeout 3");
    for at in nodes {
        under_writes_elsewhere(&mut fleet, at);
    }
    assert_eq!(given_up(&fleet), 0);
    assert!(fleet.running().all(has_keys));
    fleet.nodes.iter().for_each(|node| node.signal("TERM"));
    eventually("all have exited", || fleet.nodes.iter_mut().all(TestServer::has_exited));
    fleet.nodes.iter_mut().for_each(TestServer::stop);
    fleet.start(nodes);
    assert_restarts_empty(&fleet);
}

/// Restarts a node with SIGTERM, while a client writes through another node's gateway.
fn under_writes_elsewhere(fleet: &mut Fleet, at: usize) {
    let mut client = gateway::client(&fleet.nodes[(at + 1) % 3]);
    client.check("FLUSHDB => +OK");
    under_writes(client, || {
        fleet.nodes[at].stop();
        fleet.start([at]);
        fleet.wait_for_shape(1, 2);
    });
}

#[test]
#[ignore = "slow"]
fn full_cache_evicts_in_all_databases_and_refuses_no_write() {
    let (fleet, [primary, ..]) = filled("--maxmemory 24mb");
    let mut client = fleet.client();
    let value = "v".repeat(64 << 10);
    for at in 0..1000 {
        client.check(&format!("SELECT {} => +OK", at / 500));
        assert!(client.call(&["SET", &format!("key{at}"), &value]).is_ok());
    }
    assert!(info_number(&fleet.nodes[primary], "evicted_keys") > 500);
}

#[test]
#[ignore = "slow"]
fn cache_grows_into_three_shards_and_keeps_its_keys() {
    let (mut fleet, _) = filled("");
    assert!(!fleet.nodes[0].client().run("CONFIG SET cluster-single-shard no").is_ok());
    fleet.client().check("SELECT 1 => +OK\nFLUSHDB => +OK");
    eventually("database 1 is empty", || !fleet.running().any(has_keys));
    let growth = "CONFIG SET cluster-single-shard no autopilot-shards 3 autopilot-replicas 1 \
        min-replicas-to-ack 0 => +OK";
    fleet.running().for_each(|node| node.client().check(growth));
    fleet.directives += " --cluster-single-shard no --autopilot-shards 3 --autopilot-replicas 1";
    fleet.add(3);
    fleet.start(3..6);
    fleet.wait_for_shape(3, 1);
    fleet.client().check("GET page => old");
}

#[test]
#[ignore = "slow"]
fn stopping_node_waits_for_a_sync_that_outlasts_the_shutdown_timeout() {
    for stops_primary in [true, false] {
        let (mut fleet, [primary, replica, restarted]) = filled("");
        let stopping = if stops_primary { primary } else { replica };
        let pairs: String = (0..100).map(|it| format!(" key:{it} v")).collect();
        fleet.client().check(&format!("MSET{pairs} => +OK"));
        fleet.nodes[primary].client().check("CONFIG SET rdb-key-save-delay 40000 => +OK");
        kill_and_start(&mut fleet, &[restarted]);
        let mut admin = fleet.nodes[stopping].client();
        admin.check("CONFIG SET shutdown-timeout 2 => +OK");
        let info = || fleet.nodes[restarted].client().run("INFO replication").text();
        eventually("the sync runs", || info().contains("master_sync_in_progress:1"));
        admin.send(b"SHUTDOWN FAILOVER\r\n").expect("sent");
        eventually("the node exits", || fleet.nodes[stopping].has_exited());
        assert!(has_keys(&fleet.nodes[restarted]), "the sync was not awaited");
    }
}

#[test]
#[ignore = "slow"]
fn replica_that_has_missed_a_revocation_gives_that_user_no_new_value() {
    let (fleet, [primary, _, replica]) = filled("");
    let (primary, replica) = (&fleet.nodes[primary], &fleet.nodes[replica]);
    let mut admin = gateway::client(primary);
    admin.check("ACL SETUSER app on >password ~* +@all => +OK");
    let mut app = gateway::client(replica);
    app.check("AUTH app password => +OK");
    replica.pause();
    // Otherwise the change would wait in the replica's socket.
    let nodes = || primary.client().run("CLUSTER NODES").text();
    eventually("the replica is marked FAIL", || nodes().contains("slave,fail "));
    admin.check("ACL SETUSER app resetkeys => +OK\nSET page new => +OK");
    replica.resume();
    let mut other = gateway::client(replica);
    eventually("the replica reads locally", || {
        let before = info_number(replica, "gateway_local_reads");
        for _ in 0..50 {
            other.run("GET page");
            assert_ne!(app.run("GET page").text(), "new");
        }
        info_number(replica, "gateway_local_reads") >= before + 50
    });
}

#[test]
#[ignore = "slow"]
fn primary_without_its_replicas_invalidates_its_clients_caches_and_lets_them_go() {
    let (fleet, [primary, one, other]) = filled("--gateway-timeout 3600000");
    let primary = &fleet.nodes[primary];
    let mut reader = gateway::client(primary);
    reader.check("HELLO 3 => proto\nCLIENT TRACKING ON => +OK\nGET page => old");
    [one, other].into_iter().for_each(|at| fleet.nodes[at].pause());
    reader.check(r#"=> ["invalidate", (null)]"#);
    eventually("the client is let go", || info_number(primary, "gateway_closed_isolated") > 0);
}
