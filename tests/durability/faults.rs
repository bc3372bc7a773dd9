//! Fault injection on a shard whose nodes run on simulated hosts. Each round has one or two node
//! faults (pause, crash, shutdown, lost files), a partition of any shape (also one-way), or both.
//! No acknowledged write may be lost, and the shard must recover.
//!
//! `REDPOLL_FAULT_SECONDS` sets the duration (30); at least one round runs. `REDPOLL_ROUNDS_SEED`
//! is the first round's seed (1), and each later round uses the next. A failure names its seed. The
//! seed fixes the faults, but not their exact timing.

use std::fs;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use support::network::{Machine, rerun_in_namespaces};
use support::{Client, Kind, StopOnDrop, TestServer, eventually, until};

use super::cluster::{Cluster, NODE_TIMEOUT, ask, info, member_directives, voter_directives};
use super::variable;

const MEMBERS: usize = 3;
const HOSTS: usize = 5;
const WRITERS: usize = 3;
/// A writer sends this many commands and then pauses, which keeps the CPU mostly idle.
const BURST: usize = 8;
const PAUSE: Duration = Duration::from_millis(10);
/// Rounds after which the keys are removed.
const KEPT_ROUNDS: u64 = 8;
/// A shard that can recover does so within this time of the last fault, even on a busy machine.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The time to wait for a shard that may be unable to recover.
const UNCERTAIN_RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The kind of fault that one node suffers.
#[derive(Clone, Copy, Debug, PartialEq)]
enum FaultKind {
    Pause,
    Kill,
    Stop,
}

#[derive(Clone, Debug)]
struct Fault {
    kind: FaultKind,
    /// The node restarts without its AOF and snapshot.
    loses_files: bool,
    after: Duration,
    span: Duration,
}

/// The faults of one round, chosen in advance. Index 0 is the primary at the start of the round.
#[derive(Debug)]
struct Plan {
    faults: [Option<Fault>; MEMBERS],
    /// Pairs of hosts of which the first does not reach the second.
    cuts: Vec<(usize, usize)>,
    cut_after: Duration,
    cut_for: Duration,
}

/// A random duration of up to `timeouts` node timeouts.
fn some_time(rng: &mut Rng, timeouts: u64) -> Duration {
    Duration::from_millis(rng.u64(0..=timeouts * NODE_TIMEOUT))
}

impl Fault {
    fn draw(rng: &mut Rng) -> Fault {
        Fault {
            kind: [FaultKind::Pause, FaultKind::Kill, FaultKind::Stop][rng.usize(..3)],
            loses_files: rng.u8(..4) == 0,
            after: some_time(rng, 1),
            span: some_time(rng, 5),
        }
    }

    /// Whether the fault leaves the node recovering, so that it must catch up before it votes
    /// again.
    fn costs_data(&self, is_saved: bool) -> bool {
        match self.kind {
            FaultKind::Pause => false,
            FaultKind::Kill => true,
            FaultKind::Stop => self.loses_files || !is_saved,
        }
    }
}

impl Plan {
    fn draw(rng: &mut Rng) -> Plan {
        let cuts = if rng.u8(..10) < 6 { cuts(rng) } else { Vec::new() };
        let least = usize::from(cuts.is_empty());
        let mut faults = [const { None }; MEMBERS];
        for _ in 0..rng.usize(least..3) {
            faults[rng.usize(..MEMBERS)] = Some(Fault::draw(rng));
        }
        Plan { faults, cuts, cut_after: some_time(rng, 1), cut_for: some_time(rng, 5) }
    }

    /// The maximum number of members that are recovering at the same time.
    fn losses(&self, is_saved: bool) -> usize {
        self.faults.iter().flatten().filter(|fault| fault.costs_data(is_saved)).count()
    }
}

/// The shape of a partition.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Shape {
    /// The cluster is in two parts.
    Parts,
    /// Random links are down.
    Holes,
    /// Random links between members are down, but all members reach the voting primaries.
    HolesInShard,
}

/// Chooses the host pairs to disconnect, in one direction or both.
fn cuts(rng: &mut Rng) -> Vec<(usize, usize)> {
    let shape = [Shape::Parts, Shape::Holes, Shape::HolesInShard][rng.usize(..3)];
    let is_one_way = rng.u8(..3) == 0;
    let group: Vec<bool> = (0..HOSTS).map(|_| rng.bool()).collect();
    let mut cuts = Vec::new();
    for one in 0..HOSTS {
        for other in 0..one {
            let is_cut = match shape {
                Shape::Parts => group[one] != group[other],
                Shape::Holes => rng.u8(..3) == 0,
                Shape::HolesInShard => one < MEMBERS && rng.u8(..3) < 2,
            };
            let both = [(one, other), (other, one)];
            if is_cut && is_one_way {
                let is_split = shape == Shape::Parts;
                cuts.push(both[if is_split { group[other].into() } else { rng.usize(..2) }]);
            } else if is_cut {
                cuts.extend(both);
            }
        }
    }
    cuts
}

/// Writes unique keys to whichever node accepts them, and returns the acknowledged ones.
fn write(nodes: &[SocketAddr], name: &str, stop: &AtomicBool) -> Vec<String> {
    let (mut acknowledged, mut at, mut client) = (Vec::new(), 0, None);
    for burst in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let keys = (0..BURST).map(|key| format!("{{b}}:{name}:{burst}:{key}")).collect();
        if client.is_none() {
            client = Client::try_connect_to(nodes[at]).ok();
            client.iter_mut().for_each(|client| {
                client.set_read_limit(Duration::from_millis(NODE_TIMEOUT));
            });
        }
        let is_done = client.as_mut().is_some_and(|client| set(client, keys, &mut acknowledged));
        if !is_done {
            (client, at) = (None, (at + 1) % nodes.len());
        }
        until(PAUSE, || false);
    }
    acknowledged
}

/// Sets the keys in one pipeline. Returns whether all were acknowledged.
fn set(client: &mut Client, keys: Vec<String>, acknowledged: &mut Vec<String>) -> bool {
    let commands = keys.iter().flat_map(|key| support::encode(&["SET", key, "1"]));
    if client.send(&commands.collect::<Vec<u8>>()).is_err() {
        return false;
    }
    let is_set = |client: &mut Client| client.read().is_ok_and(|reply| reply.is_ok());
    keys.into_iter().all(|key| {
        is_set(client) && {
            acknowledged.push(key);
            true
        }
    })
}

fn inject(node: &mut TestServer, fault: &Fault) {
    until(fault.after, || false);
    match fault.kind {
        FaultKind::Pause => node.pause(),
        FaultKind::Kill => node.kill(),
        FaultKind::Stop => node.stop(),
    }
    if fault.kind == FaultKind::Pause {
        until(fault.span, || false);
        return node.resume();
    }
    if fault.loses_files {
        drop(fs::remove_dir_all(node.directory().join("appendonlydir")));
        drop(fs::remove_file(node.directory().join("dump.rdb")));
    }
    until(fault.span, || false);
    node.restart();
}

/// Executes a plan while clients write, and returns the acknowledged keys.
fn execute(cluster: &mut Cluster, hosts: &[Machine], plan: &Plan, name: &str) -> Vec<String> {
    let nodes: Vec<SocketAddr> = cluster.shard.iter().map(TestServer::address).collect();
    let stop = AtomicBool::new(false);
    let first = cluster.primary().unwrap_or(0);
    let fault_of = |node: usize| plan.faults[(node + MEMBERS - first) % MEMBERS].as_ref();
    let host_of = |at: usize| if at < MEMBERS { (at + first) % MEMBERS } else { at };
    thread::scope(|scope| {
        let start = |writer| {
            let (nodes, stop, name) = (&nodes, &stop, format!("{name}:{writer}"));
            scope.spawn(move || write(nodes, &name, stop))
        };
        let writers: Vec<_> = (0..WRITERS).map(start).collect();
        let ending = StopOnDrop(&stop);
        let met: Vec<_> = cluster
            .shard
            .iter_mut()
            .enumerate()
            .filter_map(|(at, node)| Some((node, fault_of(at)?)))
            .map(|(node, fault)| scope.spawn(move || inject(node, fault)))
            .collect();
        if !plan.cuts.is_empty() {
            until(plan.cut_after, || false);
            let cut = |is_cut| {
                for (from, to) in &plan.cuts {
                    hosts[host_of(*from)].set_blocked_to(&hosts[host_of(*to)], is_cut);
                }
            };
            cut(true);
            until(plan.cut_for, || false);
            cut(false);
        }
        met.into_iter().for_each(|node| node.join().expect("it is back"));
        // Keep writing for a while after the last fault.
        until(some_time(&mut Rng::with_seed(plan.cuts.len() as u64), 2), || false);
        drop(ending);
        writers.into_iter().flat_map(|writer| writer.join().expect("a writer")).collect()
    })
}

/// Forces a failover to the most up-to-date node. Writes that only other nodes had are lost.
fn force_failover(cluster: &Cluster) {
    let rank = |node: &&TestServer| {
        let offset = info(node, "master_repl_offset").parse::<u64>().unwrap_or(0);
        (info(node, "shard_whole") == "1", offset)
    };
    let furthest = cluster.shard.iter().max_by_key(rank).expect("three nodes");
    eventually("the forced failover is accepted", || {
        cluster.is_guaranteed() || furthest.client().run("CLUSTER FAILOVER GIVE-UP-DATA").is_ok()
    });
}

/// Turns the AOF on or off on the shard's nodes.
fn save(cluster: &mut Cluster, is_saved: bool) {
    let appendonly = if is_saved { "yes" } else { "no" };
    let directives = member_directives(&["--appendonly", appendonly]);
    let directives: Vec<&str> = directives.iter().map(String::as_str).collect();
    for node in &mut cluster.shard {
        node.set_directives(&directives);
        assert!(node.client().run(&format!("CONFIG SET appendonly {appendonly}")).is_ok());
        eventually("the AOF is complete", || {
            let reported = node.client().run("INFO persistence").text();
            let lines = ["aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0"];
            lines.iter().all(|line| reported.contains(line))
        });
    }
}

fn start(hosts: &[Machine]) -> Cluster {
    let start = |host: &Machine, directives: Vec<String>| {
        let directives: Vec<&str> = directives.iter().map(String::as_str).collect();
        TestServer::start_on(host, Kind::Redpoll, &directives)
    };
    let (shard, voters) = hosts.split_at(MEMBERS);
    let shard = shard.iter().map(|host| start(host, member_directives(&[]))).collect();
    Cluster::join(shard, voters.iter().map(|host| start(host, voter_directives())).collect())
}

#[test]
fn no_acknowledged_write_is_lost_under_random_faults() {
    if rerun_in_namespaces("faults::no_acknowledged_write_is_lost_under_random_faults") {
        return;
    }
    let lasts = Duration::from_secs(variable("REDPOLL_FAULT_SECONDS", 30));
    let (begun, first) = (Instant::now(), variable("REDPOLL_ROUNDS_SEED", 1));
    let hosts: Vec<Machine> = (1..=HOSTS as u8).map(Machine::new).collect();
    let mut cluster = start(&hosts);
    cluster.wait_until_guaranteed();
    let (mut kept, mut total, mut given_up) = (Vec::new(), 0, 0);
    for seed in first.. {
        let plan = Plan::draw(&mut Rng::with_seed(seed));
        let is_saved = seed % 2 == 0;
        println!("seed {seed}, {total} acknowledged so far, AOF: {is_saved}, {plan:?}");
        save(&mut cluster, is_saved);
        let acknowledged = execute(&mut cluster, &hosts, &plan, &seed.to_string());
        total += acknowledged.len();
        kept.extend(acknowledged);
        let (healed, may_wait) = (Instant::now(), plan.losses(is_saved) > 1);
        if until(if may_wait { UNCERTAIN_RECOVERY_TIMEOUT } else { RECOVERY_TIMEOUT }, || {
            cluster.is_guaranteed()
        }) {
            println!("recovered after {:?}", healed.elapsed());
            cluster.expect_keys(&format!("seed {seed}"), &kept);
        } else {
            // Too few intact members remain. The shard waits for an operator instead of losing
            // data.
            assert!(may_wait, "seed {seed}: the shard does not serve");
            force_failover(&cluster);
            cluster.wait_until_guaranteed();
            (given_up, kept) = (given_up + 1, Vec::new());
        }
        if seed % KEPT_ROUNDS == 0 {
            assert!(ask(&cluster, &["FLUSHALL"]).is_ok());
            kept.clear();
        }
        if begun.elapsed() >= lasts {
            let rounds = seed - first + 1;
            println!("{rounds} rounds, {total} acknowledged writes, {given_up} forced failovers");
            break;
        }
    }
    assert!(total > 0, "no write was acknowledged");
}
