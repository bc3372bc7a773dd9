//! The wake-ups of an idle node's threads. A new polling loop fails these tests.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use support::formation::{add_replica, wait_for_full_sync};
use support::shards::info_number;
use support::{Kind, TestCluster, TestServer, eventually, expect_ok, free_port, until};

/// The period of the autopilot's polls and of the replication PING. What a shorter window counts
/// would depend on their phases.
const WINDOW: Duration = Duration::from_secs(10);

/// How often the threads with each name have gone to sleep. The workers count as one.
pub fn sleeps(server: &TestServer) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    for task in fs::read_dir(format!("/proc/{}/task", server.pid())).expect("it runs").flatten() {
        // A thread may have ended meanwhile.
        let Ok(status) = fs::read_to_string(task.path().join("status")) else { continue };
        let value = |name| status.lines().find_map(|line| line.strip_prefix(name)).expect(name);
        let name = match value("Name:").trim() {
            _ if task.file_name().to_str() == Some(&server.pid().to_string()) => "control",
            name if name.starts_with("worker-") => "workers",
            name => name,
        };
        let count: u64 = value("voluntary_ctxt_switches:").trim().parse().expect("a number");
        *counts.entry(name.to_owned()).or_default() += count;
    }
    counts
}

/// Waits for a window in which no thread wakes more often than it may, given in wake-ups per
/// window. Other threads must not wake at all. The work that follows a start ends sooner or later,
/// but a polling loop never passes.
fn expect_idle(nodes: &[(&TestServer, &[(&str, u64)])]) {
    eventually("the threads sleep", || {
        let started_at = Instant::now();
        let before: Vec<_> = nodes.iter().map(|(node, _)| sleeps(node)).collect();
        until(WINDOW, || false);
        let after: Vec<_> = nodes.iter().map(|(node, _)| sleeps(node)).collect();
        let seconds = started_at.elapsed().as_secs_f64();
        let mut is_idle = true;
        for (index, (_, rates)) in nodes.iter().enumerate() {
            for (thread, count) in &after[index] {
                let count = count.saturating_sub(*before[index].get(thread).unwrap_or(&0));
                let rate = rates.iter().find(|(name, _)| name == thread).map_or(0, |it| it.1);
                if count > (rate as f64 * seconds / WINDOW.as_secs_f64()).ceil() as u64 {
                    eprintln!("node {index}: {thread} has woken {count} times in {seconds:.1} s");
                    is_idle = false;
                }
            }
        }
        is_idle
    });
}

/// jemalloc has a thread for each arena, which checks for unused pages about once per window.
fn allocator() -> (&'static str, u64) {
    let processors = std::thread::available_parallelism().map_or(1, |it| it.get() as u64);
    ("jemalloc_bg_thd", 4 * processors.max(2))
}

#[test]
fn idle_server_wakes_only_its_control_loop() {
    let server = TestServer::start(&["--worker-threads", "4"]);
    let mut client = server.client();
    client.check("SET key value EX 36000 => +OK\nEVAL return(1) 0 => (integer) 1");
    expect_idle(&[(&server, &[("control", 100), allocator()])]);
}

#[test]
fn idle_cache_wakes_rarely_as_a_primary_and_as_a_replica() {
    let start = || {
        let (gateway, http) = (free_port(), free_port());
        let directives = format!(
            "--cluster-enabled yes --cluster-node-timeout 30000 --cluster-secret {} \
             --worker-threads 4 --cgroup-dir cgroup --maxmemory 8mb \
             --maxmemory-policy allkeys-adaptive --repl-diskless-sync-delay 0 \
             --gateway-port {gateway} --http-port {http} --autopilot-shards 3 \
             --autopilot-replicas 1 --cluster-allow-replica-migration no",
            "s".repeat(32)
        );
        let directives: Vec<_> = directives.split_whitespace().collect();
        let mut node = TestServer::stopped(Kind::Redpoll, &directives);
        let cgroup = node.directory().join("cgroup");
        fs::create_dir_all(&cgroup).expect("a directory");
        fs::write(cgroup.join("memory.max"), (1 << 30).to_string()).expect("a file");
        node.restart();
        node
    };
    let cluster = TestCluster::joined(vec![start(), start(), start()]);
    let replicas = [start(), start(), start()];
    for (replica, primary) in replicas.iter().zip(&cluster.nodes) {
        add_replica(replica, primary);
        wait_for_full_sync(replica, primary);
    }
    let nodes = || cluster.nodes.iter().chain(&replicas);
    let seeds = Vec::from_iter(nodes().map(|node| node.address().to_string())).join(",");
    nodes().for_each(|node| expect_ok(node, &format!("CONFIG SET autopilot-seeds {seeds}")));
    // The tag `c` belongs to the second shard.
    let (primary, replica) = (&cluster.nodes[1], &replicas[1]);
    let mut client = primary.client();
    let value = "v".repeat(20_000);
    (0..600).for_each(|key| assert!(client.call(&["SET", &format!("{{c}}{key}"), &value]).is_ok()));
    assert!(info_number(primary, "evicted_keys") > 0);
    eventually("the autopilot has no work", || {
        replica.client().run("INFO autopilot").text().contains("autopilot_state:ok")
    });
    // The control loop also wakes for heartbeats. A worker reads the replica's acknowledgements.
    // Each poll of an autopilot wakes a worker, which later returns its cached memory.
    let common = [("control", 150), ("budget", 10), ("autopilot", 8), allocator()];
    expect_idle(&[
        (primary, &[&common[..], &[("workers", 40), ("replication", 2)]].concat()),
        (replica, &[&common[..], &[("workers", 16), ("replication", 12)]].concat()),
    ]);
}
