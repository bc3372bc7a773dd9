//! Parallel apply: a replica that is behind catches up on several threads.

use support::Kind::{Redis, Redpoll};
use support::formation::add_replica;
use support::{Kind, TestCluster, TestServer, encode, eventually, expect_ok};

use crate::replication::nodes::{
    expect_equal, info, number, replicate_from, start, wait_until_in_sync,
};

const TWO_THREADS: [&str; 2] = ["--replica-apply-threads", "2"];

fn pair(kind: Kind, directives: &[&str]) -> (TestServer, TestServer) {
    let (primary, replica) = (start(kind, &[]), start(Redpoll, directives));
    replicate_from(&replica, primary.port());
    wait_until_in_sync(&primary, &[&replica]);
    (primary, replica)
}

/// Writes about 130 kB of commands whose results depend on their order, `count` times.
fn write(primary: &TestServer, count: usize) {
    let mut client = primary.client();
    let padding = "x".repeat(400);
    for round in 0..count {
        let mut lines = vec![format!("SELECT {}", round % 2)];
        for n in 0..250 {
            lines.push(format!("SET s{n} {round}{padding}"));
            lines.push(format!("RPUSH l{n} {round}"));
            lines.push(format!("HSET h{} f{round} {n}", n % 50));
            if n % 50 == 7 {
                let moved = format!("LMOVE l{n} l{} LEFT RIGHT", n + 1);
                lines.extend(["MULTI".into(), moved, format!("APPEND s{n} y"), "EXEC".into()]);
            }
        }
        let request = |line: &String| encode(&line.split(' ').collect::<Vec<_>>());
        client.send(&lines.iter().flat_map(request).collect::<Vec<u8>>()).expect("sent");
        lines.iter().for_each(|_| _ = client.read().expect("a reply"));
    }
}

/// Runs `workload` until the replica applies more than `count` commands of one run in parallel.
///
/// The scheduler decides that: if it preempts a worker that holds its lane, the replica applies
/// what it has received on one thread. The workload's own assertions must hold in every run.
#[track_caller]
fn run_until_parallel(
    primary: &TestServer,
    replica: &TestServer,
    count: i64,
    mut workload: impl FnMut(),
) {
    eventually("the replica has applied the workload in parallel", || {
        let before = number(replica, "replica_parallel_commands");
        workload();
        wait_until_in_sync(primary, &[replica]);
        number(replica, "replica_parallel_commands") > before + count
    });
}

fn has_apply_thread(node: &TestServer) -> bool {
    let tasks = std::fs::read_dir(format!("/proc/{}/task", node.pid())).into_iter().flatten();
    let mut names = tasks.flatten().flat_map(|it| std::fs::read_to_string(it.path().join("comm")));
    names.any(|name| name.starts_with("apply-"))
}

#[test]
#[ignore = "slow"]
fn replica_uses_several_threads_only_while_it_is_behind() {
    for kind in [Redpoll, Redis] {
        let directives = [&TWO_THREADS[..], &["--appendonly", "yes"]].concat();
        let (primary, mut replica) = pair(kind, &directives);
        let below = start(Redis, &[]);
        replicate_from(&below, replica.port());
        for _ in 0..10 {
            write(&primary, 1);
            wait_until_in_sync(&primary, &[&replica, &below]);
        }
        assert_eq!(number(&replica, "replica_parallel_commands"), 0);
        run_until_parallel(&primary, &replica, 10_000, || {
            replica.pause();
            write(&primary, 60);
            replica.resume();
        });
        expect_equal(&primary, &[&replica, &below]);
        assert_eq!((number(&primary, "sync_full"), number(&replica, "sync_full")), (1, 1));
        assert_eq!(info(&replica, "slave_read_repl_offset"), info(&replica, "slave_repl_offset"));
        eventually("the apply threads have ended", || !has_apply_thread(&replica));

        replica.stop();
        replica.restart();
        assert_eq!(support::digest(&mut replica.client()), support::digest(&mut primary.client()));
    }
}

/// A snapshot that did not match its offset would repeat or lose an RPUSH on the sub-replica.
#[test]
#[ignore = "slow"]
fn full_syncs_and_a_promotion_during_parallel_apply_match_their_offsets() {
    let directives = [&TWO_THREADS[..], &["--replica-parallel-apply-lag", "0"]].concat();
    let (primary, replica) = pair(Redpoll, &directives);
    let below = [start(Redpoll, &[]), start(Redis, &[]), start(Redpoll, &[])];
    expect_ok(&replica, "CONFIG SET repl-backlog-size 64mb");
    std::thread::scope(|scope| {
        scope.spawn(|| write(&primary, 100));
        for (node, megabytes) in below.iter().zip([1, 3, 5]) {
            eventually("more is applied", || {
                number(&replica, "slave_repl_offset") > megabytes << 20
            });
            replicate_from(node, replica.port());
        }
        eventually("more is applied", || number(&replica, "slave_repl_offset") > 8 << 20);
        expect_ok(&replica, "REPLICAOF NO ONE");
    });
    expect_equal(&replica, &below.each_ref());
    assert!(number(&replica, "replica_parallel_commands") > 10_000);
}

#[test]
fn tracking_works_in_parallel_and_keyspace_events_keep_their_order() {
    let directives = [&TWO_THREADS[..], &["--replica-parallel-apply-lag", "0"]].concat();
    let (primary, replica) = pair(Redpoll, &directives);
    let mut tracker = replica.client();
    for line in ["HELLO 3", "CLIENT TRACKING ON"] {
        tracker.run(line);
    }
    run_until_parallel(&primary, &replica, 0, || {
        tracker.run("GET s9");
        write(&primary, 1);
        assert!(tracker.read().expect("an invalidation").to_string().contains("s9"));
    });

    expect_ok(&replica, "CONFIG SET notify-keyspace-events Eh");
    let mut subscriber = replica.client();
    subscriber.run("SUBSCRIBE __keyevent@0__:hset");
    write(&primary, 1);
    for n in 0..250 {
        assert_eq!(subscriber.read().expect("an event").items()[2].text(), format!("h{}", n % 50));
    }
}

/// Sends `lines` as one pipeline, and expects no error.
fn run_all(node: &TestServer, lines: &[String]) {
    let mut client = node.client();
    let request = |line: &String| encode(&line.split(' ').collect::<Vec<_>>());
    client.send(&lines.iter().flat_map(request).collect::<Vec<u8>>()).expect("sent");
    for line in lines {
        assert!(!client.read().expect("a reply").is_error(), "{line}");
    }
}

fn empty(primary: &TestServer, replica: &TestServer) {
    expect_ok(primary, "FLUSHALL");
    wait_until_in_sync(primary, &[replica]);
}

#[test]
fn pfcount_copy_and_sort_are_applied_in_parallel() {
    let directives = [&TWO_THREADS[..], &["--replica-parallel-apply-lag", "0"]].concat();
    let (primary, replica) = pair(Redpoll, &directives);
    let writes = |n: usize| {
        let (a, b) = (n % 20, (n + 7) % 20);
        [
            format!("PFADD p{a} {n}"),
            format!("PFCOUNT p{a}"),
            format!("RPUSH l{a} {n}"),
            format!("COPY l{a} l{b} REPLACE"),
            format!("SORT l{b} DESC LIMIT 0 5 STORE l{}", n % 19),
        ]
    };
    run_until_parallel(&primary, &replica, 1_500, || {
        empty(&primary, &replica);
        run_all(&primary, &(0..400).flat_map(writes).collect::<Vec<_>>());
        expect_equal(&primary, &[&replica]);
    });

    // These access keys or databases that the splitter does not see.
    let others = ["COPY l1 l2 DB 1", "SET w 1", "SORT l1 BY w* GET w* STORE out", "MOVE l3 1"];
    run_all(&primary, &others.map(String::from));
    expect_equal(&primary, &[&replica]);
}

#[test]
fn cluster_replica_applies_in_parallel_and_takes_over() {
    let cluster = TestCluster::start(1);
    let spare = TestCluster::unjoined(&[Redpoll]);
    let (primary, replica) = (&cluster.nodes[0], &spare.nodes[0]);
    expect_ok(replica, "CONFIG SET replica-apply-threads 2 replica-parallel-apply-lag 0");
    add_replica(replica, primary);
    wait_until_in_sync(primary, &[replica]);
    let writes = |n: usize| {
        let tag = n % 100;
        let moved = format!("LMOVE {{{tag}}}new {{{tag}}}all LEFT RIGHT");
        ["MULTI".to_owned(), format!("RPUSH {{{tag}}}new {n}"), moved, "EXEC".to_owned()]
    };
    run_until_parallel(primary, replica, 2_000, || {
        empty(primary, replica);
        run_all(primary, &(0..1_000).flat_map(writes).collect::<Vec<_>>());
    });

    expect_ok(replica, "CLUSTER FAILOVER TAKEOVER");
    let mut client = replica.client();
    eventually("the replica serves the slots", || !client.run("LLEN {0}all").is_error());
    assert_eq!(client.run("DBSIZE").int(), 100);
    for tag in 0..100 {
        let items = client.run(&format!("LRANGE {{{tag}}}all 0 -1")).items();
        let expected = (tag..1_000).step_by(100).map(|n: usize| n.to_string());
        assert!(items.iter().map(support::Value::text).eq(expected), "{tag}: {items:?}");
        let slot = client.run(&format!("CLUSTER KEYSLOT {tag}")).int();
        assert!(client.run(&format!("CLUSTER COUNTKEYSINSLOT {slot}")).int() > 0);
    }
}
