//! A cache prefers a miss to an outage and to an old value.

use std::time::Duration;

use support::gateway::SECRET;
use support::{TestServer, eventually, nodes_seen_by, until};

use super::fleet::{Fleet, reports};

/// A replica's data is too old after 7 s.
const CACHE: &str = "--autopilot-give-up-lost yes --cluster-require-full-coverage no \
    --cluster-replica-validity-factor 1 --repl-ping-replica-period 1";

/// Writes a key of a primary, waits until its replica has it, and returns the key.
pub fn replicated_key(primary: &TestServer) -> usize {
    let mut client = primary.client();
    let key = (0..1000).find(|key| client.run(&format!("SET {key} old")).is_ok()).expect("a key");
    client.check("WAIT 1 0 => 1");
    key
}

pub fn serves(node: &TestServer, key: usize) -> bool {
    node.client().run(&format!("SET {{{key}}}probe 1")).is_ok()
}

#[test]
#[ignore = "slow"]
fn lagging_replica_is_not_in_sync_and_keeps_its_jobs_but_no_deleted_key() {
    // With this factor no replica is too old.
    let more = "--cluster-replica-validity-factor 0 --maxmemory-policy allkeys-adaptive";
    let mut fleet = Fleet::formed(3, 1, &format!("{CACHE} {more}"));
    let shard = fleet.shards().remove(1);
    let key = replicated_key(&fleet.nodes[shard[0]]);
    fleet.nodes[shard[0]].client().check(&format!("RPUSH {{{key}}}jobs 1 => 1\nWAIT 1 0 => 1"));
    fleet.nodes[shard[1]].client().check("CLIENT PAUSE 600000 WRITE => +OK");
    fleet.nodes[shard[0]].client().check(&format!("DEL {key} => 1"));
    eventually("the replica knows that it lags", || {
        fleet.nodes.iter().any(|node| reports(node, "working", "not in sync"))
    });
    fleet.nodes[shard[0]].kill();
    let replica = &fleet.nodes[shard[1]];
    eventually("the replica has only the jobs", || replica.client().run("DBSIZE").int() == 1);
    replica.client().check("CLIENT UNPAUSE => +OK");
    eventually("the replica serves", || serves(replica, key));
    replica.client().check(&format!("GET {key} => null\nLLEN {{{key}}}jobs => 1"));
}

#[test]
#[ignore = "slow"]
fn primary_that_shuts_down_has_the_keys_of_an_unlinked_replica_deleted() {
    // With this factor no replica is too old.
    let settings = format!("{CACHE} --cluster-replica-validity-factor 0");
    let mut fleet = Fleet::formed(3, 1, &settings);
    let shard = fleet.shards().remove(1);
    let key = replicated_key(&fleet.nodes[shard[0]]);
    let replica = &fleet.nodes[shard[1]];
    replica.client().check("CONFIG SET primaryuser nobody primaryauth wrong => +OK");
    replica.client().check("CLIENT KILL TYPE master => 1");
    let primary = &mut fleet.nodes[shard[0]];
    primary.client().check(&format!("DEL {key} => 1"));
    primary.client().check("CONFIG SET shutdown-timeout 0 => +OK");
    primary.stop();
    let replica = &fleet.nodes[shard[1]];
    eventually("the replica serves", || serves(replica, key));
    replica.client().check(&format!("GET {key} => null"));
}

#[test]
#[ignore = "slow"]
fn shutdown_without_a_wait_has_a_replica_emptied_only_if_it_is_behind() {
    for (is_behind, expected) in [(false, "new"), (true, "null")] {
        let mut fleet = Fleet::formed(3, 1, CACHE);
        let shard = fleet.shards().remove(1);
        let key = replicated_key(&fleet.nodes[shard[0]]);
        if is_behind {
            fleet.nodes[shard[1]].client().check("CLIENT PAUSE 60000 WRITE => +OK");
        }
        let primary = &mut fleet.nodes[shard[0]];
        primary.client().check("CONFIG SET shutdown-on-sigterm now => +OK");
        primary.client().check(&format!("SET {key} new => +OK"));
        primary.stop();
        let replica = &fleet.nodes[shard[1]];
        if is_behind {
            eventually("the replica is empty", || replica.client().run("DBSIZE").int() == 0);
            replica.client().check("CLIENT UNPAUSE => +OK");
        }
        eventually("the replica serves", || serves(replica, key));
        replica.client().check(&format!("GET {key} => {expected}"));
    }
}

#[test]
#[ignore = "slow"]
fn empty_replica_serves_while_its_primary_stays_away() {
    let mut fleet = Fleet::formed(3, 1, CACHE);
    let shard = fleet.shards().remove(0);
    let key = replicated_key(&fleet.nodes[shard[0]]);
    shard.iter().for_each(|at| fleet.nodes[*at].kill());
    fleet.start([shard[1]]);
    eventually("the replica serves", || serves(&fleet.nodes[shard[1]], key));
    fleet.start([shard[0]]);
    fleet.wait_for_shape(3, 1);
}

#[test]
#[ignore = "slow"]
fn restarted_primaries_do_not_wait_for_empty_replicas() {
    let mut fleet = Fleet::formed(3, 1, CACHE);
    let with_key = |shard: &Vec<usize>| (shard[0], replicated_key(&fleet.nodes[shard[0]]));
    let keys: Vec<_> = fleet.shards().iter().map(with_key).collect();
    fleet.nodes.iter_mut().for_each(TestServer::kill);
    // Any wait for a timeout outlasts the test.
    fleet.set("cluster-node-timeout", 3_600_000);
    fleet.start(0..6);
    eventually("all serve", || keys.iter().all(|(at, key)| serves(&fleet.nodes[*at], *key)));
}

#[test]
#[ignore = "slow"]
fn four_shards_keep_their_keys_without_two_of_their_primaries() {
    let mut fleet = Fleet::formed(4, 1, CACHE);
    let shards = fleet.shards();
    let keys = [0, 1].map(|at| replicated_key(&fleet.nodes[shards[at][0]]));
    [shards[0][0], shards[1][0], shards[2][1]].into_iter().for_each(|at| fleet.nodes[at].kill());
    for (shard, key) in shards.iter().zip(keys) {
        eventually("the replica serves", || serves(&fleet.nodes[shard[1]], key));
        fleet.nodes[shard[1]].client().check(&format!("GET {key} => old"));
    }
}

#[test]
#[ignore = "slow"]
fn replica_that_another_node_reaches_is_not_forgotten() {
    const OTHER_SECRET: &str = "a-secret-that-the-coordinator-does-not-know";
    let mut fleet = Fleet::formed(3, 1, "");
    let shards = fleet.shards();
    for at in shards.concat().split_off(1) {
        let command = format!("CONFIG SET cluster-secret-alternate {OTHER_SECRET} => +OK");
        fleet.nodes[at].client().check(&command);
    }
    // A node dials with its main secret, so only this one will reach the replica.
    let secrets = format!("cluster-secret {OTHER_SECRET} cluster-secret-alternate {SECRET}");
    fleet.nodes[shards[2][1]].client().check(&format!("CONFIG SET {secrets} => +OK"));
    fleet.nodes[shards[1][1]].kill();
    fleet.directives += &format!(" --cluster-secret {OTHER_SECRET}");
    fleet.start([shards[1][1]]);
    let coordinator = &fleet.nodes[shards[0][0]];
    let is_forgotten = || nodes_seen_by(&fleet.nodes[shards[1][0]]).len() < 6;
    eventually("it notices", || reports(coordinator, "waiting", "the network"));
    coordinator.client().check("CONFIG SET autopilot-replace-after 2 => +OK");
    assert!(!until(Duration::from_secs(4), is_forgotten));
}

#[test]
#[ignore = "slow"]
fn lagging_replica_keeps_its_jobs_when_its_primary_restarts_empty_at_once() {
    let more = "--cluster-replica-validity-factor 0 --maxmemory-policy allkeys-adaptive";
    let mut fleet = Fleet::formed(3, 1, &format!("{CACHE} {more}"));
    let shard = fleet.shards().remove(1);
    let key = replicated_key(&fleet.nodes[shard[0]]);
    fleet.nodes[shard[0]].client().check(&format!("RPUSH {{{key}}}jobs 1 => 1\nWAIT 1 0 => 1"));
    let mut replica = fleet.nodes[shard[1]].client();
    replica.check("CONFIG SET primaryuser nobody primaryauth wrong => +OK");
    replica.check("CLIENT KILL TYPE master => 1");
    fleet.nodes[shard[0]].client().check(&format!("DEL {key} => 1"));
    fleet.nodes[shard[0]].client().check("CONFIG SET shutdown-timeout 0 => +OK");
    fleet.nodes[shard[0]].stop();
    fleet.start([shard[0]]);
    eventually("the replica serves", || serves(&fleet.nodes[shard[1]], key));
    replica.check(&format!("GET {key} => null\nLLEN {{{key}}}jobs => 1"));
}
