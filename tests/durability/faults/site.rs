//! The cluster under test, with one node on each simulated host, and its operator.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use support::formation::replicate;
use support::gateway::SECRET;
use support::network::Machine;
use support::{DEFAULT_TIMEOUT, Kind, TestServer, binary, eventually, run_to_end, until};

use super::plan::Persistence;
use crate::durability::cluster::{NODE_TIMEOUT, has_fsync_mark, info};

/// The slots of each shard at the start. Two shards have three nodes, and one has two.
const SLOTS: [&str; 3] = ["0 5460", "5461 10922", "10923 16383"];
const NODES: usize = 8;
/// The gateway port on every host.
const GATEWAY_PORT: u16 = 6380;
/// `gateway-timeout` in milliseconds, chosen so that only some failovers exceed it.
const GATEWAY_TIMEOUT: u64 = 3 * NODE_TIMEOUT / 2;
/// The admin tool is interrupted after this many seconds.
const TOOL_SECONDS: &str = "60";

/// A server and the index of its host.
pub struct Node {
    pub server: TestServer,
    pub host: usize,
}

pub struct Site {
    pub nodes: Vec<Node>,
    /// One host for each node, and a spare one for the next new node.
    pub hosts: Vec<Machine>,
    persistence: Persistence,
}

/// Runs `redpoll cluster` with these arguments. Returns its output, as an error if it fails.
pub fn tool(line: &str) -> Result<String, String> {
    let binary = binary();
    let args = [TOOL_SECONDS, &binary, "cluster"].into_iter().chain(line.split(' '));
    let begun = Instant::now();
    let (is_done, output) = run_to_end("timeout", &args.collect::<Vec<_>>());
    let command = line.split(' ').next();
    let last =
        output.lines().find(|it| it.starts_with("[ERR") || it.starts_with("redpoll cluster:"));
    if !is_done {
        println!("  {command:?} failed after {:.0?}: {last:?}", begun.elapsed());
    }
    if is_done { Ok(output) } else { Err(format!("{line}:\n{output}")) }
}

fn settings(persistence: Persistence) -> [&'static str; 4] {
    let appendonly = if persistence == Persistence::None { "no" } else { "yes" };
    let appendfsync = if persistence == Persistence::Always { "always" } else { "everysec" };
    ["--appendonly", appendonly, "--appendfsync", appendfsync]
}

fn with_directives<R>(persistence: Persistence, work: impl FnOnce(&[&str]) -> R) -> R {
    let text = format!(
        "--cluster-enabled yes --cluster-node-timeout {NODE_TIMEOUT} --repl-diskless-sync-delay 0 \
         --worker-threads 1 --min-replicas-to-ack 1 --min-replicas-ack-timeout 500 \
         --linearizable-reads yes --cluster-require-full-coverage no --enable-debug-command yes \
         --shutdown-timeout 1 --auto-aof-rewrite-min-size 16kb --cluster-secret {SECRET} \
         --gateway-port {GATEWAY_PORT} --gateway-timeout {GATEWAY_TIMEOUT}"
    );
    work(&text.split(' ').chain(settings(persistence)).collect::<Vec<_>>())
}

/// The fields of a node's INFO and CLUSTER INFO. Empty if the node does not answer.
fn fields(server: &TestServer) -> BTreeMap<String, String> {
    let ask = || -> std::io::Result<String> {
        let mut client = server.try_client()?;
        let info = client.try_call(&["INFO", "replication", "persistence"])?.text();
        Ok(info + &client.try_call(&["CLUSTER", "INFO"])?.text())
    };
    let pair = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
    ask().unwrap_or_default().lines().filter_map(|line| line.split_once(':').map(pair)).collect()
}

impl Site {
    pub fn start() -> Site {
        let hosts = (1..=NODES as u8 + 1).map(Machine::new).collect();
        let mut site = Site { nodes: Vec::new(), hosts, persistence: Persistence::None };
        for _ in 0..NODES {
            let node = site.new_node();
            site.nodes.push(node);
        }
        let run = |server: &TestServer, command: &str| {
            eventually(command, || server.client().run(command).is_ok());
        };
        let (servers, first): (Vec<_>, _) = (site.servers().collect(), site.addresses()[0]);
        for (server, (epoch, slots)) in servers.iter().zip((1..).zip(SLOTS)) {
            run(server, &format!("CLUSTER SET-CONFIG-EPOCH {epoch}"));
            run(server, &format!("CLUSTER ADDSLOTSRANGE {slots}"));
        }
        // A handshake can time out on a busy machine.
        eventually("the first node knows all others", || {
            for server in &servers[1..] {
                run(server, &format!("CLUSTER MEET {} {}", first.ip(), first.port()));
            }
            until(Duration::from_secs(3), || {
                let nodes = servers[0].client().run("CLUSTER NODES").text();
                nodes.lines().count() == NODES && !nodes.contains("handshake")
            })
        });
        let (primaries, replicas) = servers.split_at(SLOTS.len());
        for (replica, primary) in replicas.iter().zip(primaries.iter().cycle()) {
            replicate(replica, primary);
        }
        site.expect_health("the start", DEFAULT_TIMEOUT);
        site
    }

    /// Starts an empty node on a host that has none.
    pub fn new_node(&self) -> Node {
        let is_free = |host: &usize| self.nodes.iter().all(|node| node.host != *host);
        let host = (0..self.hosts.len()).find(is_free).expect("a spare host");
        let start = |directives: &[&str]| {
            TestServer::start_on(&self.hosts[host], Kind::Redpoll, directives)
        };
        Node { server: with_directives(self.persistence, start), host }
    }

    pub fn servers(&self) -> impl Iterator<Item = &TestServer> {
        self.nodes.iter().map(|node| &node.server)
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.servers().map(TestServer::address).collect()
    }

    pub fn gateways(&self) -> Vec<SocketAddr> {
        self.servers().map(|server| SocketAddr::new(server.address().ip(), GATEWAY_PORT)).collect()
    }

    /// The nodes of each shard, the primary first.
    pub fn shards(&self) -> Vec<Vec<usize>> {
        let primary_hosts: Vec<String> = self.servers().map(|it| info(it, "master_host")).collect();
        let nodes = || 0..self.nodes.len();
        let shard = |primary: usize| {
            let host = self.hosts[self.nodes[primary].host].ip();
            let replicas = nodes().filter(|node| primary_hosts[*node] == host);
            std::iter::once(primary).chain(replicas).collect()
        };
        nodes().filter(|node| primary_hosts[*node].is_empty()).map(shard).collect()
    }

    /// Changes how all nodes keep their data, and waits until that is in force.
    pub fn set_persistence(&mut self, persistence: Persistence) {
        self.persistence = persistence;
        let change = format!("CONFIG SET {}", settings(persistence).join(" ").replace("--", ""));
        for Node { server, .. } in &mut self.nodes {
            with_directives(persistence, |directives| server.set_directives(directives));
            assert!(server.client().run(&change).is_ok());
        }
        for server in self.servers() {
            eventually("the files follow the settings", || {
                let fields = fields(server);
                fields["aof_rewrite_in_progress"] == "0"
                    && fields["aof_rewrite_scheduled"] == "0"
                    && has_fsync_mark(server) == (persistence == Persistence::Always)
            });
            if persistence == Persistence::None {
                remove_files(server);
            }
        }
    }

    /// Why the cluster is not fully healthy: every node must be an intact member of a shard that
    /// has the guarantee.
    pub fn problem(&self) -> Option<String> {
        let mut members = 0;
        for server in self.servers() {
            let fields = fields(server);
            let get = |name: &str| fields.get(name).map_or("", String::as_str);
            let is_primary = get("role") == "master";
            let listed = get("shard_members").split(',').count();
            let replicas = (listed - 1).to_string();
            let known = self.nodes.len().to_string();
            let expected = [
                ("shard_whole", "1"),
                ("shard_promise", "kept"),
                ("shard_problem", "none"),
                ("cluster_state", "ok"),
                ("cluster_slots_ok", "16384"),
                ("cluster_known_nodes", &known),
                if is_primary {
                    ("connected_slaves", &replicas)
                } else {
                    ("master_link_status", "up")
                },
            ];
            if let Some((name, _)) = expected.iter().find(|(name, value)| get(name) != *value) {
                return Some(format!("{} has {name}:{}", server.address(), get(name)));
            }
            members += if is_primary { listed } else { 0 };
        }
        (members != self.nodes.len()).then(|| format!("{members} nodes are members"))
    }

    pub fn is_healthy_within(&self, limit: Duration) -> bool {
        until(limit, || {
            let is_healthy = self.problem().is_none();
            until(Duration::from_millis(100), || is_healthy)
        })
    }

    pub fn expect_health(&self, name: &str, limit: Duration) {
        if !self.is_healthy_within(limit) {
            self.fail(&format!("{name}: no recovery: {:?}", self.problem()));
        }
    }

    /// Waits until every replica has the same data as its primary.
    pub fn expect_equal_replicas(&self, name: &str) {
        let digest =
            |node: &usize| self.nodes[*node].server.client().run("DEBUG DIGEST").to_string();
        let is_equal =
            |shard: &Vec<usize>| shard.iter().map(digest).collect::<BTreeSet<_>>().len() == 1;
        if !until(support::DEFAULT_TIMEOUT, || self.shards().iter().all(is_equal)) {
            self.fail(&format!("{name}: a replica differs from its primary"));
        }
    }

    /// Forces a failover in each shard that cannot recover by itself, to its most up-to-date node.
    /// Writes that only other nodes had are lost.
    pub fn give_up_data(&self) {
        for shard in self.shards() {
            let servers = || shard.iter().map(|node| &self.nodes[*node].server);
            let rank = |server: &&TestServer| {
                let offset = info(server, "master_repl_offset").parse::<u64>().unwrap_or(0);
                (info(server, "shard_whole") == "1", offset)
            };
            if servers().any(|server| info(server, "shard_promise") == "waiting") {
                let furthest = servers().max_by_key(rank).expect("a shard has a node");
                furthest.client().run("CLUSTER FAILOVER GIVE-UP-DATA");
            }
        }
    }

    /// Fails the test, with every node's view. `REDPOLL_FAULT_LOGS` names a directory that gets the
    /// whole server logs.
    pub fn fail(&self, what: &str) -> ! {
        let mut report = String::new();
        for server in self.servers() {
            let is_shown = |name: &str| name.starts_with("shard_") || name.starts_with("master_l");
            let shown: Vec<_> = fields(server).into_iter().filter(|it| is_shown(&it.0)).collect();
            let nodes = server.try_client().and_then(|mut it| it.try_call(&["CLUSTER", "NODES"]));
            let nodes = nodes.map(|reply| reply.text()).unwrap_or_default();
            let own = nodes.lines().find(|line| line.contains("myself")).unwrap_or_default();
            report += &format!("{own}\n  {shown:?}\n");
            if let Ok(directory) = std::env::var("REDPOLL_FAULT_LOGS") {
                let text = server.log() + &nodes;
                drop(fs::write(format!("{directory}/{}.log", server.address().ip()), text));
            }
        }
        panic!("{what}\n{report}");
    }
}

pub fn remove_files(server: &TestServer) {
    drop(fs::remove_dir_all(server.directory().join("appendonlydir")));
    drop(fs::remove_file(server.directory().join("dump.rdb")));
}
