//! The planned stop of a gateway whose clients wait in blocking requests.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use support::gateway::{self, client};
use support::{Client, StopOnDrop, TestServer, eventually};

use super::{send, wait_for};

/// For each kind of queue: the commands that add a job, take one, and count those not taken.
const QUEUES: [[&str; 3]; 4] = [
    ["LPUSH {a}list job", "BRPOP {a}list 0", "LLEN {a}list"],
    ["LPUSH {a}source job", "BLMOVE {a}source {a}taken RIGHT LEFT 0", "LLEN {a}source"],
    [
        "EVAL redis.call('ZADD',KEYS[1],0,redis.call('INCR',KEYS[2])) 2 {a}set {a}n",
        "BZPOPMIN {a}set 0",
        "ZCARD {a}set",
    ],
    [
        "XADD {a}stream * job 1",
        "XREADGROUP GROUP workers one COUNT 1 BLOCK 0 NOACK STREAMS {a}stream >",
        "XINFO GROUPS {a}stream",
    ],
];

fn is_closed_silently(client: &mut Client) -> bool {
    client.read_to_close().is_ok_and(|rest| rest.is_empty())
}

fn is_exiting(node: &TestServer) -> bool {
    Client::try_connect(gateway::port(node)).is_err()
}

#[test]
fn every_job_reaches_a_worker_or_stays_in_its_queue() {
    let mut nodes = gateway::primaries(&[]).nodes;
    let mut producer = nodes[2].client();
    producer.check("XGROUP CREATE {a}stream workers $ MKSTREAM => +OK");
    let taken = &QUEUES.map(|_| AtomicUsize::new(0));
    let stop = &AtomicBool::new(false);
    let added = std::thread::scope(|scope| {
        let guard = StopOnDrop(stop);
        for (kind, mut worker) in (0..16).map(|at| (at % QUEUES.len(), client(&nodes[0]))) {
            let request: Vec<_> = QUEUES[kind][1].split(' ').collect();
            scope.spawn(move || {
                while let Ok(reply) = worker.try_call(&request) {
                    assert!(!reply.is_error() && !reply.is_null(), "{reply}");
                    taken[kind].fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let adding = scope.spawn(|| {
            let mut rounds = 0;
            while !stop.load(Ordering::Relaxed) {
                QUEUES.iter().for_each(|queue| assert!(!producer.run(queue[0]).is_error()));
                rounds += 1;
            }
            rounds
        });
        eventually("jobs flow", || taken.iter().all(|it| it.load(Ordering::Relaxed) > 20));
        nodes[0].stop();
        drop(guard);
        adding.join().expect("the producer ends")
    });
    for (queue, taken) in QUEUES.iter().zip(taken) {
        let reply = producer.run(queue[2]);
        let left =
            if queue[2].starts_with('X') { reply.items()[0].field("lag") } else { Some(reply) };
        let left = left.expect("a count").int() as usize;
        assert_eq!(taken.load(Ordering::Relaxed) + left, added, "{}", queue[1]);
    }
}

#[test]
fn exit_waits_for_a_slow_primary_and_runs_no_later_request() {
    let mut nodes = gateway::primaries(&[]).nodes;
    let [mut served, mut waiting, mut home] = [(); 3].map(|()| client(&nodes[0]));
    send(&mut waiting, "BRPOP {a}empty 0\nSET c 1");
    send(&mut home, "BRPOP {b}empty 0\nSET c 2");
    wait_for(&nodes[2], "blocked_clients", 1);
    served.check("LPUSH {a}jobs job => 1");
    nodes[2].pause();
    send(&mut served, "BRPOP {a}jobs 0\nSET c 3");
    eventually("the requests are on their way", || {
        nodes[0].client().run("CLIENT LIST").text().matches("cmd=brpop").count() == 3
    });
    nodes[0].signal("TERM");
    assert!(is_closed_silently(&mut home));
    assert!(is_exiting(&nodes[0]));
    nodes[2].resume();
    served.check(r#"=> ["{a}jobs", "job"]"#);
    assert!(is_closed_silently(&mut served) && is_closed_silently(&mut waiting));
    eventually("the node exits", || nodes[0].has_exited());
    nodes[1].client().check("GET c => null");
}

#[test]
#[ignore = "slow"]
fn exit_gives_up_a_primary_that_hangs() {
    let mut nodes = gateway::primaries(&[]).nodes;
    let mut blocked = client(&nodes[0]);
    send(&mut blocked, "BRPOP a 0");
    wait_for(&nodes[2], "blocked_clients", 1);
    nodes[2].pause();
    nodes[0].stop();
    assert!(is_closed_silently(&mut blocked));
    nodes[2].resume();
    wait_for(&nodes[2], "blocked_clients", 0);
}

#[test]
fn pop_behind_a_write_that_the_stopping_node_has_paused_gets_its_reply() {
    let nodes = gateway::primaries(&[]).nodes;
    let mut worker = client(&nodes[0]);
    worker.check("LPUSH a job => 1");
    nodes[0].client().check("CLIENT PAUSE 3600000 WRITE => +OK");
    send(&mut worker, "SET b 1\nRPOP a");
    eventually("the job is taken", || nodes[2].client().run("LLEN a").int() == 0);
    nodes[0].signal("TERM");
    worker.check("=> -NOACK This request has had no effect\n=> job");
}
