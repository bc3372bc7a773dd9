//! Shards with redis-server replicas. These cannot be members, and INFO shows how they limit the
//! durability guarantee.

use std::time::Duration;

use support::{Kind, TestServer, eventually, program_exists, reference, until};

use super::cluster::{Cluster, info, member_directives, voter_directives};

fn start(kind: Kind, directives: &[String]) -> TestServer {
    let directives: Vec<&str> = directives.iter().map(String::as_str).collect();
    TestServer::start_kind(kind, &directives)
}

/// A shard of these kinds whose first node is the primary; `None` if `REDPOLL_ORACLE` is `none`.
fn shard(kinds: [Kind; 3]) -> Option<Cluster> {
    if !Kind::Redis.is_installed() {
        return None;
    }
    assert!(program_exists(&reference("server")), "redis-server is missing: run scripts/test");
    let node = |kind: &Kind| match kind {
        Kind::Redpoll => start(*kind, &member_directives(&[])),
        _ => {
            let ours = voter_directives().iter().position(|arg| arg == "--worker-threads");
            start(*kind, &voter_directives()[..ours.expect("the last one")])
        }
    };
    let voters = (0..2).map(|_| start(Kind::Redpoll, &voter_directives())).collect();
    Some(Cluster::join(kinds.iter().map(node).collect(), voters))
}

fn wait_for_guarantee_state(node: &TestServer, promise: &str) {
    eventually(promise, || info(node, "shard_promise") == promise);
}

/// Retries a write until it is acknowledged, which requires a synced replica.
fn write(node: &TestServer, key: &str) {
    eventually("a write is acknowledged", || node.client().run(&format!("SET {key} 1")).is_ok());
}

fn wait_until_in_sync(replica: &TestServer) {
    eventually("the replica is in sync", || info(replica, "master_link_status") == "up");
}

#[test]
fn promotable_redis_replica_suspends_the_guarantee() {
    let Some(mut cluster) = shard([Kind::Redpoll, Kind::Redpoll, Kind::Redis]) else { return };
    cluster.shard[1..].iter().for_each(wait_until_in_sync);
    wait_for_guarantee_state(&cluster.shard[0], "acknowledged");
    write(&cluster.shard[0], "b");
    let stays = cluster.shard[2].client().run("CONFIG SET cluster-replica-no-failover yes");
    assert!(stays.is_ok());
    wait_for_guarantee_state(&cluster.shard[0], "kept");
    write(&cluster.shard[0], "{b}2");
    cluster.shard[0].kill();
    wait_for_guarantee_state(&cluster.shard[1], "kept");
    eventually("the member is promoted", || info(&cluster.shard[1], "role") == "master");
    eventually("the new primary has both keys", || {
        let found = cluster.shard[1].client().run("EXISTS b {b}2");
        !found.is_error() && found.int() == 2
    });
}

#[test]
fn shard_with_only_redis_replicas_fails_over_like_redis() {
    let Some(mut cluster) = shard([Kind::Redpoll, Kind::Redis, Kind::Redis]) else { return };
    cluster.shard[1..].iter().for_each(wait_until_in_sync);
    wait_for_guarantee_state(&cluster.shard[0], "acknowledged");
    write(&cluster.shard[0], "b");
    cluster.shard[0].kill();
    let leads = |node: &TestServer| info(node, "role") == "master";
    eventually("a Redis replica is promoted", || cluster.shard[1..].iter().any(leads));
    cluster.shard[0].restart();
    eventually("the old primary becomes a replica", || info(&cluster.shard[0], "role") == "slave");
    wait_until_in_sync(&cluster.shard[0]);
    eventually("the old primary is promoted again", || {
        cluster.shard[0].client().run("CLUSTER FAILOVER");
        until(Duration::from_secs(6), || leads(&cluster.shard[0]))
    });
    wait_for_guarantee_state(&cluster.shard[0], "acknowledged");
    write(&cluster.shard[0], "{b}2");
}
