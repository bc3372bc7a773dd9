//! Moves of a database with a queue, while nodes are killed or paused. `REDPOLL_MOVES` sets the
//! number of moves.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use redpoll::base::Rng;
use support::shards::tool;
use support::{Client, StopOnDrop, Value, eventually, gateway, until};

use super::{CACHE, is_whole, placement, wait_until_only_at_home};
use crate::autopilot::fleet::{DURABLE, Fleet};

const QUEUES: usize = 8;

/// The jobs whose push was acknowledged, and the markers whose deletion was.
#[derive(Default)]
struct Acknowledged {
    jobs: BTreeSet<usize>,
    deleted: BTreeSet<usize>,
}

/// Pushes jobs. With each, it stores a marker, and deletes a much older one.
fn produce(port: u16, stop: &AtomicBool) -> Acknowledged {
    let (mut done, mut stored) = (Acknowledged::default(), BTreeSet::new());
    let mut client = None;
    let mut call = |line: String| {
        client = client.take().or_else(|| Client::try_connect(port).ok());
        let reply = client.as_mut()?.try_call(&line.split(' ').collect::<Vec<_>>());
        client.take_if(|_| reply.is_err());
        reply.ok().filter(|it| !it.is_error())
    };
    for job in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        done.jobs.extend(call(format!("RPUSH queue:{} {job}", job % QUEUES)).map(|_| job));
        stored.extend(call(format!("SET marker:{job} 1")).map(|_| job));
        if stored.len() > 200
            && let Some(old) = stored.pop_first()
        {
            done.deleted.extend(call(format!("DEL marker:{old}")).map(|_| old));
        }
        // The pace keeps the database small.
        until(Duration::from_millis(2), || false);
    }
    done
}

/// Moves database 0 to and fro. A fault strikes one of the nodes behind the first during each move.
fn move_under_faults(
    fleet: &mut Fleet,
    shape: (usize, usize),
    may_kill_primaries: bool,
) -> Acknowledged {
    let moves = std::env::var("REDPOLL_MOVES").map_or(6, |it| it.parse().expect("a number"));
    let (stop, mut rng) = (&AtomicBool::new(false), Rng::from_seed(moves));
    let (entry, port) = (fleet.nodes[0].address(), gateway::port(&fleet.nodes[0]));
    std::thread::scope(|scope| {
        let guard = StopOnDrop(stop);
        let producer = scope.spawn(move || produce(port, stop));
        let mut aborted = 0;
        for goal in ["whole", "spread"].into_iter().cycle().take(moves as usize) {
            let line = format!("place {entry} 0 {goal}");
            let placing = scope.spawn(move || tool(&line));
            // The delay picks the moment of the fault.
            until(Duration::from_millis(rng.below(150)), || false);
            let victim = 1 + rng.index(fleet.nodes.len() - 1);
            let is_primary = fleet.shards().iter().any(|shard| shard[0] == victim);
            if rng.chance(0.5) && (may_kill_primaries || !is_primary) {
                fleet.nodes[victim].kill();
                fleet.start([victim]);
            } else {
                fleet.nodes[victim].pause();
                until(Duration::from_millis(rng.below(600)), || false);
                fleet.nodes[victim].resume();
            }
            aborted += usize::from(!placing.join().expect("the tool has run").0);
            fleet.wait_for_shape(shape.0, shape.1);
            eventually("the move has ended", || !placement(fleet, 0).contains("moving=1"));
            if is_whole(fleet, 0) != (goal == "whole") {
                super::place(fleet, 0, goal);
            }
        }
        drop(guard);
        let done = producer.join().expect("the producer has run");
        println!("{moves} moves, {aborted} aborted, {} jobs", done.jobs.len());
        done
    })
}

fn check(fleet: &Fleet, done: &Acknowledged) {
    for goal in ["spread", "whole"] {
        super::place(fleet, 0, goal);
        let mut client = fleet.client();
        let queue = |at| client.run(&format!("LRANGE queue:{at} 0 -1")).items().to_vec();
        let number = |job: Value| job.text().parse().expect("a number");
        let jobs: Vec<usize> = (0..QUEUES).flat_map(queue).map(number).collect();
        let unique = BTreeSet::from_iter(jobs.iter().copied());
        assert_eq!(unique.len(), jobs.len(), "a job is there twice");
        assert_eq!(done.jobs.difference(&unique).next(), None, "a job is lost");
        let keys = client.run("KEYS *").items().iter().map(Value::text).collect::<Vec<_>>();
        assert_eq!(BTreeSet::from_iter(&keys).len(), keys.len(), "a key has two owners");
        let mut markers = keys.iter().filter_map(|key| key.strip_prefix("marker:")?.parse().ok());
        assert_eq!(markers.find(|it| done.deleted.contains(it)), None, "a deleted key is back");
    }
    assert!(!done.jobs.is_empty());
    wait_until_only_at_home(fleet, 0);
}

#[test]
#[ignore = "slow"]
fn durable_cluster_loses_no_job_in_moves_under_faults() {
    let mut fleet = Fleet::formed(2, 2, DURABLE);
    let done = move_under_faults(&mut fleet, (2, 2), true);
    check(&fleet, &done);
}

/// A cache may lose its latest writes with a primary, so only its replicas are killed.
#[test]
#[ignore = "slow"]
fn cache_loses_no_job_in_moves_under_faults_of_replicas() {
    let mut fleet = Fleet::formed(3, 1, CACHE);
    let done = move_under_faults(&mut fleet, (3, 1), false);
    check(&fleet, &done);
}
