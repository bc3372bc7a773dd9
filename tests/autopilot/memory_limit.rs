//! A rolling update that lowers the memory limit of a full cache.

use support::shards::{field, info_number, tool};
use support::{eventually, gateway};

use super::fleet::{Fleet, reports};

const OLD_LIMIT: u64 = 256 << 20;
const NEW_LIMIT: u64 = 96 << 20;

fn set_limit(fleet: &Fleet, at: usize, bytes: u64) {
    let file = fleet.nodes[at].directory().join("memory.max");
    std::fs::write(file, bytes.to_string()).expect("written");
}

fn restart_with_new_limit(fleet: &mut Fleet, at: usize) {
    fleet.nodes[at].stop();
    set_limit(fleet, at, NEW_LIMIT);
    fleet.start([at]);
}

/// From the block on, these are the steps of the manual's procedure for Kubernetes.
#[test]
#[ignore = "slow"]
fn update_is_blocked_until_the_shared_maxmemory_is_lowered() {
    let cache = "--cgroup-dir . --maxmemory 40% --maxmemory-policy allkeys-lru \
        --repl-diskless-load flushdb --shutdown-on-sigterm failover --autopilot-give-up-lost yes";
    let mut fleet = Fleet::new(3, 1, cache);
    (0..6).for_each(|at| set_limit(&fleet, at, OLD_LIMIT));
    fleet.start(0..6);
    fleet.wait_for_shape(3, 1);
    let owns_tag = |shard: &Vec<usize>| fleet.nodes[shard[0]].client().run("SET a v").is_ok();
    let shard = fleet.shards().into_iter().find(owns_tag).expect("an owner");
    let [primary, replica] = shard[..] else { panic!("{shard:?}") };
    let mut client = fleet.nodes[primary].client();
    for key in 0..450 {
        assert!(!client.run(&format!("SETRANGE {{a}}{key} 250000 v")).is_error());
    }
    let syncs = info_number(&fleet.nodes[primary], "sync_full");

    restart_with_new_limit(&mut fleet, replica);
    fleet.wait_for("blocked", "its memory limit is 96 MiB, and its primary");
    let (is_healthy, report) = tool(&format!("check {}", fleet.nodes[primary].address()));
    assert!(!is_healthy && report.contains("its memory limit is 96.00 MiB"), "{report}");
    assert_eq!(info_number(&fleet.nodes[primary], "sync_full"), syncs + 1);

    let maxmemory = NEW_LIMIT * 40 / 100;
    gateway::client(&fleet.nodes[primary])
        .check(&format!("CONFIG SET maxmemory {maxmemory} => +OK"));
    eventually("the replica is in sync", || {
        field(&fleet.nodes[replica], "master_link_status") == "up"
    });
    restart_with_new_limit(&mut fleet, primary);
    eventually("the former primary has the remaining keys", || {
        let keys = fleet.nodes[primary].client().run("DBSIZE");
        !keys.is_error() && keys.int() > 100
    });
    gateway::client(&fleet.nodes[replica]).check("CONFIG UNSET maxmemory => (integer) 1");
    assert_eq!(info_number(&fleet.nodes[replica], "maxmemory"), maxmemory);
    eventually("the block has ended", || !reports(&fleet.nodes[replica], "blocked", ""));
    fleet.set("shutdown-on-sigterm", "now");
}
