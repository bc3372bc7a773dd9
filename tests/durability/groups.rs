//! Nodes that join, leave and replace each other in shards of real nodes.

use support::formation::{meet, replicate};
use support::{TestServer, Value, eventually};

use super::cluster::{Cluster, info, member_directives, voter_directives};

pub fn start(directives: Vec<String>) -> TestServer {
    TestServer::start(&directives.iter().map(String::as_str).collect::<Vec<_>>())
}

pub fn eventually_ok(node: &TestServer, command: &str) {
    eventually(command, || node.client().run(command).is_ok());
}

pub fn wait_for(node: &TestServer, field: &str, value: &str) {
    eventually(&format!("{field} is {value}"), || info(node, field) == value);
}

/// A shard of two with the key `b`. Its first node is the primary.
fn shard_of_two() -> Cluster {
    let shard = (0..2).map(|_| start(member_directives(&["--min-replicas-ack-timeout", "500"])));
    let cluster =
        Cluster::join(shard.collect(), (0..2).map(|_| start(voter_directives())).collect());
    cluster.shard.iter().for_each(|node| wait_for(node, "shard_problem", "none"));
    assert_eq!(info(&cluster.shard[0], "shard_protocol"), "2");
    eventually_ok(&cluster.shard[0], "SET b 1");
    cluster
}

/// A new node of the cluster, with `min-replicas-to-ack` set.
fn add_node(cluster: &Cluster, primary: Option<&TestServer>) -> TestServer {
    let node = start(member_directives(&[]));
    meet(&node, &cluster.voters[0]);
    if let Some(primary) = primary {
        replicate(&node, primary);
    }
    node
}

#[test]
fn shard_of_two_writes_again_after_its_lost_member_is_forgotten() {
    let mut cluster = shard_of_two();
    let lost = cluster.shard[1].id();
    cluster.shard[1].kill();
    let primary = &cluster.shard[0];
    let new = add_node(&cluster, Some(primary));
    wait_for(primary, "shard_problem", "no-write-quorum");
    assert!(info(primary, "shard_lacks").contains(&lost));
    assert!(primary.client().run("SET b 2").is_error_of("NOACK"));
    let remedy = format!("cluster_shard_remedy:{}", info(primary, "shard_remedy"));
    assert!(remedy.contains("CLUSTER FORGET"), "{remedy}");
    eventually(&remedy, || primary.client().run("CLUSTER INFO").text().contains(&remedy));
    eventually("the log names the remedy", || primary.log().contains("CLUSTER FORGET"));

    eventually_ok(primary, &format!("CLUSTER FORGET {lost}"));
    eventually_ok(primary, "SET b 3");
    wait_for(&new, "shard_generation", "1");
    // Writes commit during the membership change, while INFO still shows the old list.
    eventually("the primary lists the new member", || {
        info(primary, "shard_members").contains(&new.id())
    });
    wait_for(&new, "shard_members", &info(primary, "shard_members"));
}

#[test]
#[ignore = "slow"]
fn member_leaves_only_when_its_primary_confirms_and_is_then_replaced() {
    let cluster = shard_of_two();
    let [primary, replica] = &cluster.shard[..] else { unreachable!() };
    let leave = format!("CLUSTER REPLICATE {}", cluster.voters[0].id());
    eventually_ok(replica, "CONFIG SET cluster-replica-no-failover yes");
    primary.pause();
    assert!(replica.client().run(&leave).to_string().contains("CLUSTER RESET"));
    assert_eq!(info(replica, "shard_whole"), "1");
    primary.resume();

    eventually_ok(replica, &leave);
    assert_eq!(info(replica, "shard_group"), "");
    let _new = add_node(&cluster, Some(primary));
    eventually_ok(primary, "SET b 2");
}

#[test]
#[ignore = "slow"]
fn member_becomes_an_empty_primary_only_when_its_primary_confirms() {
    let cluster = shard_of_two();
    let [primary, replica] = &cluster.shard[..] else { unreachable!() };
    let leave = "CLUSTER REPLICATE NO ONE";
    let group = info(replica, "shard_group");
    eventually_ok(replica, "CONFIG SET cluster-replica-no-failover yes");
    primary.pause();
    assert!(replica.client().run(leave).to_string().contains("CLUSTER RESET"));
    assert_eq!(replica.client().run("DBSIZE").int(), 1);
    primary.resume();

    eventually_ok(replica, leave);
    wait_for(replica, "role", "master");
    eventually("it is empty", || replica.client().run("DBSIZE") == Value::Int(0));
    assert_ne!(info(replica, "shard_group"), group);
    // The primary may have replaced this member by now, and adds only a promotable replica.
    eventually_ok(replica, "CONFIG SET cluster-replica-no-failover no");
    eventually_ok(replica, &format!("CLUSTER REPLICATE {}", primary.id()));
    eventually_ok(primary, "SET b 2");
}

#[test]
#[ignore = "slow"]
fn shard_without_slots_fails_over_and_dissolves() {
    let cluster = shard_of_two();
    let mut first = add_node(&cluster, None);
    let second = add_node(&cluster, Some(&first));
    [&first, &second].into_iter().for_each(|node| wait_for(node, "shard_problem", "none"));
    let group = info(&first, "shard_group");
    assert_ne!(group, info(&cluster.shard[0], "shard_group"));
    first.kill();
    wait_for(&second, "role", "master");
    first.restart();
    wait_for(&first, "master_port", &second.port().to_string());
    wait_for(&first, "shard_problem", "none");
    assert_eq!(info(&first, "shard_group"), group);

    eventually_ok(&second, &format!("CLUSTER REPLICATE {}", cluster.shard[0].id()));
    let group = info(&cluster.shard[0], "shard_group");
    [&first, &second].into_iter().for_each(|node| wait_for(node, "shard_group", &group));
}

#[test]
fn only_an_operator_takes_a_member_to_a_primary_without_its_group() {
    let directives = ["--min-replicas-to-ack", "1", "--repl-diskless-sync-delay", "0"];
    let [primary, replica, empty] = [(); 3].map(|()| TestServer::start(&directives));
    let follow = |node: &TestServer| format!("REPLICAOF 127.0.0.1 {}", node.port());
    eventually_ok(&replica, &follow(&primary));
    // The test plays the only sentinel.
    let poll = |client: &mut support::Client, members: &str| {
        let poll = format!("visit {} 1 1 - {members} 2", "a".repeat(40));
        client.call(&["REPLCONF", "shard-errand", &poll]).items()[0].text()
    };
    let mut sentinel = replica.client();
    let member = poll(&mut sentinel, "")[..40].to_owned();
    eventually("the group is active", || {
        poll(&mut primary.client(), &member);
        info(&replica, "shard_protocol") == "2"
    });
    eventually_ok(&primary, "SET b 1");

    assert!(sentinel.run(&follow(&empty)).is_ok());
    eventually("the replica refuses", || replica.log().contains("has lost its shard state"));
    assert_eq!(replica.client().run("DBSIZE").int(), 1);
    eventually_ok(&replica, "REPLICAOF NO ONE");
    eventually_ok(&replica, &follow(&empty));
    wait_for(&replica, "master_link_status", "up");
}

#[test]
fn primary_does_not_campaign_against_its_successor_in_a_manual_failover() {
    let timeouts =
        ["--cluster-node-timeout", "30000", "--cluster-manual-failover-timeout", "60000"];
    let cluster = Cluster::start(&timeouts);
    cluster.wait_until_guaranteed();
    let (old, new) = (&cluster.shard[0], &cluster.shard[1]);
    let is_ok = |node: &TestServer| node.client().run("CLUSTER INFO").text().contains("state:ok");
    eventually("the cluster is up", || cluster.nodes().all(is_ok));
    // The successor gets its shard votes, and then waits for failover votes.
    cluster.voters.iter().for_each(TestServer::pause);
    eventually_ok(new, "CLUSTER FAILOVER");
    let successor = new.id();
    let has_voted = || info(old, "shard_term").ends_with(&successor);
    eventually("the primary has voted", has_voted);
    // A vote alone keeps a member from campaigning for up to 1.5 s.
    assert!(!support::until(std::time::Duration::from_millis(2500), || !has_voted()));
    cluster.voters.iter().for_each(TestServer::resume);
    wait_for(new, "role", "master");
}

#[test]
#[ignore = "slow"]
fn primary_that_was_elected_again_hands_over_to_another_replica_at_once() {
    // A voter remembers its vote for two node timeouts, which outlast this test.
    let slow = ["--cluster-node-timeout", "600000", "--cluster-manual-failover-timeout", "60000"];
    let voter = || start([voter_directives(), slow.map(String::from).into()].concat());
    let shard = (0..3).map(|_| start(member_directives(&slow))).collect();
    let cluster = Cluster::join(shard, vec![voter(), voter()]);
    let is_primary = |at: usize| {
        let name = cluster.shard[at].id();
        let knows = |node: &TestServer| {
            let nodes = node.client().run("CLUSTER NODES").text();
            nodes.lines().any(|line| line.starts_with(&name) && line.ends_with(" 0-16381"))
                && nodes.matches(&format!("slave {name}")).count() == 2
        };
        cluster.is_guaranteed() && cluster.nodes().all(knows)
    };
    eventually("the shard is up", || is_primary(0));
    for successor in [1, 0, 2] {
        eventually_ok(&cluster.shard[successor], "CLUSTER FAILOVER");
        eventually("the replica has taken over", || is_primary(successor));
    }
}

#[test]
fn replica_that_is_reset_drops_its_keys_and_is_unassigned() {
    let cluster = shard_of_two();
    let replica = &cluster.shard[1];
    assert_eq!(replica.client().run("DBSIZE").int(), 1);
    eventually_ok(replica, "CLUSTER RESET");
    eventually("the keys are gone", || replica.client().run("DBSIZE") == Value::Int(0));
    wait_for(replica, "shard_problem", "unassigned");
}
