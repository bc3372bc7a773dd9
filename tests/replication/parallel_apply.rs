//! Parallel apply: a replica that is behind catches up on several threads.

use support::Kind::{Redis, Redpoll};
use support::{Kind, TestServer, encode, eventually};

use crate::nodes::{
    expect_equal, expect_ok, info, number, replicate_from, start, wait_until_in_sync,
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
    let (mut client, padding) = (primary.client(), "x".repeat(400));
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

fn has_apply_thread(node: &TestServer) -> bool {
    let tasks = std::fs::read_dir(format!("/proc/{}/task", node.pid())).into_iter().flatten();
    let mut names = tasks.flatten().flat_map(|it| std::fs::read_to_string(it.path().join("comm")));
    names.any(|name| name.starts_with("apply-"))
}

#[test]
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
        eventually("the replica has caught up in parallel", || {
            replica.pause();
            write(&primary, 60);
            replica.resume();
            wait_until_in_sync(&primary, &[&replica]);
            number(&replica, "replica_parallel_commands") > 10_000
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
    for line in ["HELLO 3", "CLIENT TRACKING ON", "GET s9"] {
        tracker.run(line);
    }
    write(&primary, 1);
    assert!(tracker.read().expect("an invalidation").to_string().contains("s9"));
    wait_until_in_sync(&primary, &[&replica]);
    assert!(number(&replica, "replica_parallel_commands") > 0);

    expect_ok(&replica, "CONFIG SET notify-keyspace-events Eh");
    let mut subscriber = replica.client();
    subscriber.run("SUBSCRIBE __keyevent@0__:hset");
    write(&primary, 1);
    for n in 0..250 {
        assert_eq!(subscriber.read().expect("an event").items()[2].text(), format!("h{}", n % 50));
    }
}
