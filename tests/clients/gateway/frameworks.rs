//! Caches and job queues on three shards, as docs/coding/applications.md describes them.
//!
//! Each script asserts its results, and prints `passed`. The scripts of one test share a cluster,
//! and a cache's script leaves that cluster empty.

use crate::autopilot::fleet::Fleet;
use std::path::Path;

use support::shards::{field, wait_until_guaranteed};
use support::{TestServer, client_libraries, expect_ok, gateway, run_to_end, tls};

use super::application::{Application, Jobs, process};
use super::deployment::{command, manage};

/// `-W ignore` hides the warning about running as root.
const CELERY_WORKER: &str = "python -W ignore -m celery -q -A tagged_celery worker -P solo";

#[test]
#[ignore = "needs client libraries"]
fn caches_work_unchanged_on_three_shards_under_the_profile() {
    let Some(tools) = client_libraries() else { return };
    let _plain_text = tls::disable();
    let cluster = gateway::primaries(&["--profile", "cache"]);
    for node in &cluster.nodes {
        expect_ok(node, &format!("ACL SETUSER default {}", rules_for_frameworks()));
    }
    for line in ["python caches.py", "node keyv_cache.js", "php laravel_cache.php"] {
        run_script(&tools, &cluster.nodes[1], line);
    }
}

#[test]
#[ignore = "needs client libraries"]
fn job_queues_with_a_hash_tag_run_on_three_shards() {
    let Some(tools) = client_libraries() else { return };
    let _plain_text = tls::disable();
    let cluster = gateway::primaries(&[]);
    let node = &cluster.nodes[1];
    let _worker = process(&command(&tools, gateway::port(node), CELERY_WORKER));
    run_script(&tools, node, "node tagged_bullmq.js jobs");
    run_script(&tools, node, "python tagged_dramatiq.py");
    run_script(&tools, node, "python tagged_celery.py");
}

#[test]
#[ignore = "needs client libraries"]
fn job_queues_without_a_hash_tag_gather_their_database() {
    let Some(tools) = client_libraries() else { return };
    let _plain_text = tls::disable();
    for line in
        ["node tagged_bullmq.js jobs", "python tagged_dramatiq.py", "python tagged_celery.py"]
    {
        let fleet =
            Fleet::formed(3, 0, "--profile cache --maxmemory 100mb --cluster-node-timeout 15000");
        let node = &fleet.nodes[1];
        let untagged = |line| {
            let mut args = command(&tools, gateway::port(node), line);
            args.splice(0..0, ["env", "WITHOUT_TAGS=1"].map(String::from));
            args
        };
        let _worker = line.contains("celery").then(|| process(&untagged(CELERY_WORKER)));
        assert_passes(&untagged(line));
        assert_eq!(support::shards::info_number(node, "placement_whole_databases"), 1, "{line}");
    }
}

#[test]
#[ignore = "needs client libraries"]
fn new_worker_runs_every_job_of_a_backlog_that_has_filled_up_beside_a_cache() {
    let Some(tools) = client_libraries() else { return };
    let _plain_text = tls::disable();
    let cache = ["--cluster-single-shard", "yes", "--profile", "cache", "--maxmemory", "32mb"];
    for library in ["celery", "rq"] {
        let node = gateway::node(
            &[&cache[..], &["--cluster-enabled", "yes", "--repl-backlog-size", "1mb"]].concat(),
        );
        expect_ok(&node, "CLUSTER ADDSLOTSRANGE 0 16383");
        support::eventually("the node serves", || gateway::client(&node).run("SET a 1").is_ok());
        run_script(&tools, &node, &format!("python -W ignore backlog.py {library}"));
    }
}

/// ioredis sends a script's text once per connection, and later only its hash. Inside MULTI, it
/// cannot recover from NOSCRIPT.
#[test]
#[ignore = "needs client libraries"]
fn bullmq_flows_on_one_connection_lose_no_job_in_planned_failovers() {
    let Some(tools) = client_libraries() else { return };
    let _plain_text = tls::disable();
    let cluster = gateway::shards(3, &["--worker-threads", "1"]);
    let nodes = &cluster.nodes;
    let script = process(&command(&tools, gateway::port(&nodes[0]), "node tagged_bullmq.js flows"));
    let mut flows = Application::new("BullMQ flows", Jobs::Printed { pops: 0 }, vec![script]);
    flows.wait_for_progress();
    // The replicas of the last shard, which have never run the scripts.
    for replica in [&nodes[5], &nodes[8]] {
        manage(&format!("failover --yes {}", replica.address()));
        wait_until_guaranteed(nodes);
        assert_eq!(field(replica, "role"), "master");
        flows.read_output();
        flows.wait_for_progress();
        assert!(replica.client().run("DBSIZE").int() > 0, "the flows are in this shard");
    }
    flows.end_phase("planned failovers", 0);
    assert!(flows.report(&mut gateway::client(&nodes[0])), "see the line with FAILED");
}

/// The ACL rules that the manual recommends, without the password.
fn rules_for_frameworks() -> String {
    let page = include_str!("../../../docs/coding/applications.md");
    let rules = page.lines().find_map(|line| line.split_once("'>A-PASSWORD' "));
    rules.expect("the page has an ACL line").1.replace('\'', "")
}

#[track_caller]
fn run_script(tools: &Path, node: &TestServer, line: &str) {
    assert_passes(&command(tools, gateway::port(node), line));
}

#[track_caller]
fn assert_passes(args: &[String]) {
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let (is_done, output) = run_to_end(args[0], &args[1..]);
    assert!(is_done && output.lines().any(|it| it == "passed"), "{args:?}: {output}");
}
