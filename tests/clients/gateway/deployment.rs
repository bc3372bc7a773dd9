//! A cluster behind HAProxy, and the changes that its applications go through.

use std::path::{Path, PathBuf};

use support::shards::{self, field, wait_until_guaranteed};
use support::{Client, TestServer, eventually, free_port, gateway, set_node_timeout, tls};

use super::application::Application;
use super::haproxy::Haproxy;
use crate::clients::script;

/// A cluster, its load balancer and the applications. Failovers and the kill happen in the last
/// shard. No application uses the last node's gateway until the planned changes have ended.
pub struct Deployment {
    pub applications: Vec<Application>,
    pub proxy: Haproxy,
    pub nodes: Vec<TestServer>,
    tools: PathBuf,
    _plain_text: tls::Override,
}

impl Deployment {
    pub fn start(tools: PathBuf, shard_count: usize, more: &[&str]) -> Deployment {
        let plain_text = tls::disable();
        let node = |_| {
            let own = format!(
                "--appendonly yes --shutdown-on-sigterm failover --shutdown-timeout 60 \
                 --worker-threads 1 --http-port {}",
                free_port()
            );
            let own: Vec<&str> = own.split(' ').collect();
            gateway::node(&shards::directives(&[&own, more].concat()))
        };
        let nodes = shards::create((0..3 * shard_count).map(node).collect()).nodes;
        let proxy = Haproxy::start(&nodes);
        proxy.set_state(nodes.len() - 1, "drain");
        Deployment { applications: Vec::new(), proxy, nodes, tools, _plain_text: plain_text }
    }

    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.proxy.port)
    }

    /// The arguments that run a command line against the load balancer.
    pub fn command(&self, line: &str) -> Vec<String> {
        command(&self.tools, self.proxy.port, line)
    }

    fn wait_for_progress(&mut self) {
        self.applications.iter_mut().for_each(Application::read_output);
        self.applications.iter_mut().for_each(Application::wait_for_progress);
    }

    /// Ends a phase in which `disruptions` events may have closed the applications' connections.
    pub fn end_phase(&mut self, name: &'static str, disruptions: usize) {
        self.wait_for_progress();
        self.applications.iter_mut().for_each(|it| it.end_phase(name, disruptions));
        if disruptions == 0 {
            // Check the gateways' counters, because a library may reconnect without any error.
            for node in &self.nodes {
                assert_eq!(number(node, "gateway_closed_lost_link"), 0, "{name}");
            }
        }
    }

    /// Promotes the node without clients, and restarts it, which causes a second failover.
    pub fn change_another_node(&mut self) {
        let last = self.nodes.len() - 1;
        manage(&format!("failover --yes {}", self.nodes[last].address()));
        wait_until_guaranteed(&self.nodes);
        self.end_phase("planned failover", 0);
        self.restart(last);
        assert!(self.nodes[last].log().contains("failover on shutdown complete"));
        self.end_phase("planned restart", 0);
        self.proxy.set_state(last, "ready");
    }

    pub fn restart_every_node(&mut self) {
        for at in 0..self.nodes.len() {
            self.restart(at);
            self.wait_for_progress();
        }
        self.end_phase("restart of every node", self.nodes.len());
    }

    fn restart(&mut self, at: usize) {
        self.nodes[at].stop();
        self.nodes[at].restart();
        wait_until_guaranteed(&self.nodes);
    }

    fn primary(&self) -> Option<usize> {
        let mut members = (0..self.nodes.len()).rev().step_by(self.nodes.len() / 3);
        members.find(|at| field(&self.nodes[*at], "role") == "master")
    }

    pub fn kill_primary(&mut self) {
        let primary = self.primary().expect("a primary");
        self.nodes[primary].kill();
        set_node_timeout(2000, &self.nodes);
        eventually("a replica takes over", || self.primary().is_some());
        set_node_timeout(30_000, &self.nodes);
        self.end_phase("killed primary", 1);
    }

    /// Prints and checks the counts of all applications.
    pub fn report(mut self) {
        // A job that is still queued would count as lost.
        self.wait_for_progress();
        let mut gateway = Client::connect(self.proxy.port);
        let results: Vec<_> =
            self.applications.iter_mut().map(|it| it.report(&mut gateway)).collect();
        assert!(!results.contains(&false), "see the lines with FAILED");
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        self.applications.clear();
        // Use SIGKILL: after SIGTERM, each primary would wait for a failover.
        self.nodes.iter_mut().for_each(TestServer::kill);
    }
}

/// The arguments that run a command line in the applications' directory and environment.
pub fn command(tools: &Path, port: u16, line: &str) -> Vec<String> {
    let tools = tools.display();
    let path = std::env::var("PATH").unwrap_or_default();
    let prefix = [
        "env".to_owned(),
        format!("--chdir={}", script("gateway").display()),
        format!("PATH={tools}/venv/bin:{path}"),
        format!("NODE_PATH={tools}/node_modules"),
        format!("REDIS_URL=redis://127.0.0.1:{port}"),
        "PYTHONDONTWRITEBYTECODE=1".to_owned(),
    ];
    prefix.into_iter().chain(line.split(' ').map(String::from)).collect()
}

#[track_caller]
pub fn manage(line: &str) {
    let (is_done, output) = shards::tool(line);
    assert!(is_done, "{output}");
}

/// A number from the INFO of the node's own port.
pub fn number(node: &TestServer, name: &str) -> u64 {
    let text = node.client().run("INFO gateway memory").text();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.and_then(|it| it.parse().ok()).unwrap_or_else(|| panic!("INFO has no {name}"))
}
