//! Whole databases in migrations, backups, imports and restarts.

use std::path::{Path, PathBuf};

use support::shards::tool;
use support::{Kind, TestServer, gateway};

use super::{CACHE, client_in, fill, is_whole, place, wait_until_only_at_home};
use crate::autopilot::fleet::Fleet;

/// A cache with 300 keys in the spread database 0, and 100 in the whole database 1.
fn filled(more: &str) -> Fleet {
    let fleet = Fleet::formed(3, 0, &format!("{CACHE} {more}"));
    fill(&mut fleet.client(), 300);
    fill(&mut client_in(&fleet, 1), 100);
    place(&fleet, 1, "whole");
    fleet
}

#[track_caller]
fn assert_filled(fleet: &Fleet) {
    assert!(is_whole(fleet, 1) && !is_whole(fleet, 0));
    fleet.client().check("DBSIZE => 300");
    client_in(fleet, 1).check("DBSIZE => 100\nMSETNX k1 x k2 x => 0\nGET k99 => 99");
    wait_until_only_at_home(fleet, 1);
    let (_, report) = tool(&format!("check {}", fleet.nodes[0].address()));
    assert!(!report.contains("[ERR]"), "{report}");
}

#[track_caller]
fn run(line: &str) {
    let (is_done, text) = tool(line);
    assert!(is_done && !text.contains("stray"), "{line}: {text}");
}

#[test]
fn slot_0_moves_only_with_its_whole_databases() {
    let mut fleet = filled("");
    fleet.set("autopilot-paused", "yes");
    let shards = fleet.shards();
    let (home, other) = (&fleet.nodes[shards[0][0]], &fleet.nodes[shards[1][0]]);
    let id = other.client().run("CLUSTER MYID").text();
    home.client().check(&format!(
        "CLUSTER SETSLOT 0 MIGRATING {id} => redpoll cluster reshard
         CLUSTER DELSLOTS 0 => redpoll cluster reshard"
    ));
    let (from, to) = (home.address(), other.address());
    run(&format!("reshard {to} --yes --from {from} --to {to} --slots 2000"));
    assert_eq!(fleet.shards()[0], shards[0]);
    assert_filled(&fleet);
    run(&format!("reshard {to} --yes --to {to} --range 0"));
    assert_eq!(fleet.shards_seen_by(other)[0], shards[1]);
    assert_filled(&fleet);
}

#[test]
fn restore_and_import_keep_a_database_whole() {
    let source = filled("");
    let (from, backup) = (source.nodes[0].address(), source.nodes[0].directory().join("backup"));
    run(&format!("backup {from} {}", backup.display()));
    let target = Fleet::formed(3, 0, CACHE);
    let to = target.nodes[0].address();
    run(&format!("restore {to} {}", backup.display()));
    assert_filled(&target);

    target.client().check("FLUSHALL => +OK");
    place(&target, 1, "spread");
    run(&format!("import {to} --from {from} --all-databases --yes"));
    assert_filled(&target);
    // The tools are no cluster clients, so database 0 can still be gathered.
    for fleet in [&source, &target] {
        assert!(!format!("{:?}", fleet.client().run("SUNIONSTORE a b")).contains("CROSSSLOT"));
    }
}

#[test]
fn placement_survives_a_restart_and_keeps_0_7_0_from_starting_until_it_is_spread() {
    let mut fleet = filled("--appendonly yes --appendfsync always");
    fleet.nodes.iter_mut().for_each(TestServer::kill);
    fleet.start(0..3);
    fleet.wait_for_shape(3, 0);
    assert_filled(&fleet);

    // Release 0.7.0 ignores unknown variables, but refuses a name without a value.
    let is_refused = |node: &TestServer| {
        let text = std::fs::read_to_string(node.directory().join("nodes.conf")).expect("its file");
        text.lines().any(|line| line.starts_with("vars ") && line.split_whitespace().count() == 2)
    };
    assert!(fleet.nodes.iter().all(is_refused));
    place(&fleet, 1, "spread");
    support::eventually("all files allow a rollback", || !fleet.nodes.iter().any(is_refused));
    gateway::client(&fleet.nodes[2]).check("SELECT 1 => +OK\nDBSIZE => 100");
}

fn recorded(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/persistence/recorded/placement").join(name)
}

#[test]
fn recorded_files_of_a_cluster_with_a_whole_database_are_read() {
    let fleet = Fleet::formed(3, 0, CACHE);
    run(&format!("restore {} {}", fleet.nodes[0].address(), recorded("backup").display()));
    assert_filled(&fleet);

    // The recorded peers have no address, so this node contacts none.
    let mut home = TestServer::stopped(
        Kind::Redpoll,
        &["--cluster-enabled", "yes", "--cluster-databases", "16"],
    );
    for name in ["nodes.conf", "dump.rdb"] {
        std::fs::copy(recorded(name), home.directory().join(name)).expect("a copy");
    }
    home.restart();
    home.client()
        .check("INFO placement => placement_db1:placement=whole,moving=0,declared=operator");
    home.client().check("INFO keyspace => db1:keys=100,");
    assert!(!home.client().run("CLUSTER NODES").text().contains("-<-"), "no key is stray");
}
