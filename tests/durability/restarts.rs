//! Restarts of shard members: which files leave a member intact, and what they say of its log.

use std::fs::{self, File};
use std::path::PathBuf;

use support::{Kind, TestServer, eventually, run_to_end};

use super::changed_files::rewrite;
use super::cluster::{Cluster, ask, has_fsync_mark, info};

const ALWAYS: [&str; 6] =
    ["--appendonly", "yes", "--appendfsync", "always", "--enable-debug-command", "yes"];

/// A shard in which every member has counted to 20.
fn counted(directives: &[&str]) -> Cluster {
    let cluster = Cluster::start(directives);
    cluster.wait_until_guaranteed();
    if directives.contains(&"always") {
        eventually("all have the fsync mark", || cluster.shard.iter().all(has_fsync_mark));
    }
    count(&cluster, 20);
    cluster
}

/// Increments the counter until it is `goal`, and waits until every member has that.
fn count(cluster: &Cluster, goal: i64) {
    while ask(cluster, &["INCR", "{b}count"]).int() < goal {}
    for node in &cluster.shard {
        let mut client = node.client();
        assert!(client.run("READONLY").is_ok());
        eventually("the member has the count", || {
            client.run("GET {b}count").to_string().contains(&goal.to_string())
        });
    }
}

fn last_incremental(node: &TestServer) -> PathBuf {
    let directory = node.directory().join("appendonlydir");
    let manifest = fs::read_to_string(directory.join("appendonly.aof.manifest"));
    let manifest = manifest.expect("a manifest");
    directory.join(manifest.lines().last().and_then(|it| it.split(' ').nth(1)).expect("a file"))
}

/// Restarts a node that cannot reach any other member, and returns whether it is intact.
pub fn restarts_intact(node: &mut TestServer) -> bool {
    node.kill();
    node.restart();
    eventually("the member reports its state", || !info(node, "shard_whole").is_empty());
    info(node, "shard_whole") == "1"
}

#[test]
#[ignore = "slow"]
fn shard_with_appendfsync_always_resumes_after_all_members_are_killed() {
    let mut cluster = counted(&ALWAYS);
    // The position must also survive a rewrite, with either kind of base.
    for (node, preamble) in cluster.shard.iter().zip(["yes", "no"]) {
        let mut client = node.client();
        assert!(client.run(&format!("CONFIG SET aof-use-rdb-preamble {preamble}")).is_ok());
        let before = last_incremental(node);
        eventually("the rewrite starts", || !client.run("BGREWRITEAOF").is_error());
        eventually("the AOF has a new file", || last_incremental(node) != before);
    }
    for goal in [30, 40] {
        count(&cluster, goal);
        cluster.shard.iter().for_each(TestServer::pause);
        cluster.shard.iter_mut().for_each(TestServer::kill);
        cluster.shard.iter_mut().for_each(TestServer::restart);
        cluster.wait_until_guaranteed();
        assert_eq!(ask(&cluster, &["GET", "{b}count"]).text(), goal.to_string());
    }
}

#[test]
fn killed_replica_continues_from_its_aof_with_a_partial_resync() {
    let mut cluster = counted(&["--appendonly", "yes"]);
    let primary = cluster.primary().expect("a primary");
    let replica = &mut cluster.shard[(primary + 1) % 3];
    eventually("the AOF has the writes", || {
        let text = fs::read_to_string(last_incremental(replica)).unwrap_or_default();
        text.matches("INCR").count() == 20 && text.contains("#AT:")
    });
    replica.kill();
    let logged = replica.log().len();
    replica.restart();
    cluster.wait_until_guaranteed();
    count(&cluster, 25);
    let log = cluster.shard[(primary + 1) % 3].log().split_off(logged);
    assert!(log.contains("Successful partial resync") && !log.contains("Full resync"), "{log}");
}

#[test]
#[ignore = "slow"]
fn replica_that_is_elected_after_a_power_cut_offers_a_partial_resync() {
    let mut cluster = counted(&ALWAYS);
    let primary = cluster.primary().expect("a primary");
    cluster.shard.remove(primary).kill();
    cluster.shard.iter().for_each(TestServer::pause);
    cluster.shard.iter_mut().for_each(TestServer::kill);
    cluster.shard.iter_mut().for_each(TestServer::restart);
    count(&cluster, 21);
    let log = cluster.shard[cluster.primary().expect("a primary")].log();
    assert!(!log.contains("this node has no backlog"), "{log}");
}

#[test]
#[ignore = "slow"]
fn shortened_or_foreign_aof_leaves_a_member_recovering_for_good() {
    let mut cluster = counted(&ALWAYS);
    // A member that loses a write before its fsync has not acknowledged it, and so stays intact.
    let mut writer = cluster.shard[cluster.primary().expect("a primary")].client();
    assert_eq!(writer.run("INCR {b}count").int(), 21);
    let fsynced = writer.run("WAITAOF 1 2 0");
    assert_eq!(fsynced.items().iter().map(|count| count.int()).collect::<Vec<_>>(), [1, 2]);
    cluster.shard.iter().for_each(TestServer::pause);
    cluster.shard.iter_mut().for_each(TestServer::kill);
    let [untouched, shortened, foreign] = &mut cluster.shard[..] else { panic!("three nodes") };
    let path = last_incremental(shortened);
    let last_write = fs::read_to_string(&path).expect("text").rfind("*2\r\n$4\r\nINCR");
    let file = File::options().write(true).open(&path).expect("a file");
    file.set_len(last_write.expect("a write") as u64).expect("it is shortened");
    fs::copy(last_incremental(untouched), last_incremental(foreign)).expect("a copy");
    for (node, is_intact) in [(untouched, true), (shortened, false), (foreign, false)] {
        assert_eq!([restarts_intact(node), restarts_intact(node)], [is_intact; 2]);
        node.kill();
    }
}

#[test]
fn replica_that_has_lost_its_base_gets_a_full_sync() {
    let mut cluster = counted(&ALWAYS);
    let at = (cluster.primary().expect("a primary") + 1) % 3;
    let replica = &mut cluster.shard[at];
    rewrite(replica);
    replica.kill();
    for file in fs::read_dir(replica.directory().join("appendonlydir")).expect("an AOF").flatten() {
        if file.file_name().to_string_lossy().contains(".base.") {
            fs::write(file.path(), "").expect("it is emptied");
        }
    }
    let logged = replica.log().len();
    replica.restart();
    cluster.wait_until_guaranteed();
    eventually("a full sync", || cluster.shard[at].log()[logged..].contains("Full resync"));
    count(&cluster, 21);
}

#[test]
#[ignore = "slow"]
fn weaker_appendfsync_clears_the_mark_and_always_sets_it_again() {
    let mut cluster = counted(&ALWAYS);
    let changes = ["appendfsync everysec", "no-appendfsync-on-rewrite yes", "appendonly no"];
    for (node, change) in cluster.shard.iter().zip(changes) {
        assert!(node.client().run(&format!("CONFIG SET {change}")).is_ok());
        eventually("the mark is cleared", || !has_fsync_mark(node));
    }
    count(&cluster, 30);
    let restored = &cluster.shard[2];
    assert!(restored.client().run("CONFIG SET appendonly yes").is_ok());
    eventually("the mark is set again", || has_fsync_mark(restored));
    cluster.shard.iter().for_each(TestServer::pause);
    cluster.shard.iter_mut().for_each(TestServer::kill);
    for (node, is_intact) in cluster.shard.iter_mut().zip([false, false, true]) {
        assert_eq!(restarts_intact(node), is_intact);
        node.kill();
    }
}

#[test]
#[ignore = "slow"]
fn member_stays_intact_through_clean_restarts_without_a_primary() {
    let mut cluster = counted(&["--appendonly", "yes", "--appendfsync", "no"]);
    cluster.shard.iter_mut().for_each(TestServer::stop);
    for node in &mut cluster.shard {
        for _ in 0..2 {
            node.restart();
            eventually("the member is intact", || info(node, "shard_whole") == "1");
            node.stop();
        }
    }
    cluster.shard.iter_mut().for_each(TestServer::restart);
    cluster.wait_until_guaranteed();
    assert_eq!(ask(&cluster, &["GET", "{b}count"]).text(), "20");
}

#[test]
fn other_servers_load_the_files_of_a_member() {
    let mut cluster = counted(&ALWAYS);
    let member = &mut cluster.shard[0];
    assert!(member.client().run("CONFIG SET aof-use-rdb-preamble no").is_ok());
    rewrite(member);
    assert!(member.client().run("SAVE").is_ok());
    member.kill();
    let snapshot = fs::read(member.directory().join("dump.rdb")).expect("a snapshot");
    assert!(snapshot.windows(11).any(|name| name == b"redpoll-log"));
    let kinds = [Kind::Redis, Kind::Redis88, Kind::Valkey91];
    for kind in kinds.into_iter().filter(|kind| kind.is_installed()) {
        for appendonly in ["yes", "no"] {
            let mut other = TestServer::stopped(kind, &["--appendonly", appendonly]);
            let path = |directory: &std::path::Path, name| directory.join(name).into_os_string();
            for name in ["appendonlydir", "dump.rdb"] {
                let paths = [member.directory(), other.directory()].map(|it| path(it, name));
                let [from, to] = paths.each_ref().map(|path| path.to_str().expect("a plain path"));
                assert!(run_to_end("cp", &["-r", from, to]).0);
            }
            other.restart();
            assert_eq!(other.client().run("GET {b}count").text(), "20", "{kind:?} {appendonly}");
        }
    }
}
