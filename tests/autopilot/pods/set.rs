//! A StatefulSet of simulated pods: each has a name, a volume, a memory limit and two addresses.

use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use support::network::Machine;
use support::{Client, Kind, TestServer, eventually, gateway, nodes_seen_by, run_to_end};
use tempfile::TempDir;

use crate::autopilot::fleet::reports;

pub const NODE_TIMEOUT: Duration = Duration::from_secs(3);
pub const MEMORY_LIMIT: u64 = 256 << 20;
const GATEWAY_PORT: u16 = 6380;
const HTTP_PORT: u16 = 9121;

pub struct Pod {
    pub server: TestServer,
    /// The current host is the first.
    machines: [Machine; 2],
}

impl Pod {
    pub fn machine(&self) -> &Machine {
        &self.machines[0]
    }

    pub fn is_ready(&self) -> bool {
        let ask = || {
            let mut socket = TcpStream::connect((self.machine().ip(), HTTP_PORT))?;
            socket.write_all(b"GET /readyz HTTP/1.0\r\n\r\n")?;
            std::io::read_to_string(socket)
        };
        ask().is_ok_and(|response| response.contains(" 200 "))
    }

    pub fn check_memory(&self) {
        let peak = self.server.peak_resident_bytes();
        assert!(peak <= MEMORY_LIMIT, "{} has used {peak} bytes", self.server.address());
    }

    pub fn kill(&mut self) {
        self.check_memory();
        self.server.kill();
    }
}

pub struct PodSet {
    pub pods: Vec<Pod>,
    directives: String,
    /// Has the files `hosts` and `memory.max`.
    files: TempDir,
}

impl PodSet {
    /// Starts the pods. The test must run in its own namespaces.
    pub fn start(count: u8, preset: &str) -> PodSet {
        let files = tempfile::tempdir().expect("a directory");
        fs::write(files.path().join("memory.max"), MEMORY_LIMIT.to_string()).expect("written");
        let seeds: Vec<_> = (0..count).map(|at| format!("pod-{at}")).collect();
        let directives = format!(
            "--cluster-enabled yes --cluster-secret {} --cluster-node-timeout {} \
             --cluster-require-full-coverage no --repl-diskless-sync-delay 0 --worker-threads 2 \
             --shutdown-on-sigterm failover --gateway-port {GATEWAY_PORT} --http-port {HTTP_PORT} \
             --autopilot-seeds {} --cgroup-dir {} {preset}",
            gateway::SECRET,
            NODE_TIMEOUT.as_millis(),
            seeds.join(","),
            files.path().display()
        );
        let mut set = PodSet { pods: Vec::new(), directives, files };
        for at in 0..count {
            let machines = [2 * at + 1, 2 * at + 2].map(Machine::new);
            set.pods.push(Pod { server: set.new_server(at.into()), machines });
        }
        set.publish_addresses();
        let hosts = set.files.path().join("hosts").display().to_string();
        assert!(run_to_end("mount", &["--bind", &hosts, "/etc/hosts"]).0);
        (0..set.pods.len()).for_each(|at| set.run(at));
        set.wait_until_healed();
        set
    }

    fn new_server(&self, at: usize) -> TestServer {
        let own = format!("--cluster-announce-hostname pod-{at} --availability-zone z{}", at % 3);
        let directives = self.directives.split_whitespace().chain(own.split(' '));
        let mut server = TestServer::stopped(Kind::Redpoll, &directives.collect::<Vec<_>>());
        server.set_port(6379);
        server
    }

    fn publish_addresses(&self) {
        let line = |(at, pod): (usize, &Pod)| format!("{} pod-{at}\n", pod.machine().ip());
        let lines: String = self.pods.iter().enumerate().map(line).collect();
        fs::write(self.files.path().join("hosts"), lines).expect("written");
    }

    /// The addresses of all gateways that can exist.
    pub fn gateways(&self) -> Vec<SocketAddr> {
        let machines = self.pods.iter().flat_map(|pod| &pod.machines);
        machines.map(|it| SocketAddr::new(it.ip().parse().expect("an IP"), GATEWAY_PORT)).collect()
    }

    pub fn client(&self, at: usize) -> Client {
        gateway_of(&self.pods[at].server)
    }

    pub fn run(&mut self, at: usize) {
        let Pod { server, machines } = &mut self.pods[at];
        server.set_machine(&machines[0]);
        server.restart();
    }

    pub fn run_at_new_address(&mut self, at: usize) {
        self.pods[at].machines.swap(0, 1);
        self.publish_addresses();
        self.run(at);
    }

    /// Gives a pod an empty volume. Returns its former server.
    pub fn replace_volume(&mut self, at: usize) -> TestServer {
        let new = self.new_server(at);
        std::mem::replace(&mut self.pods[at].server, new)
    }

    /// The indexes of the pods in the shard of this one.
    pub fn shard_of(&self, at: usize) -> Vec<usize> {
        let shard = |at: usize| self.pods[at].server.client().run("CLUSTER MYSHARDID").text();
        (0..self.pods.len()).filter(|other| shard(*other) == shard(at)).collect()
    }

    pub fn wait_until_healed(&self) {
        eventually("all pods are ready, and their autopilots are ok", || {
            self.pods.iter().all(|pod| {
                pod.is_ready()
                    && reports(&pod.server, "ok", "")
                    && nodes_seen_by(&pod.server).len() == self.pods.len()
            })
        });
    }
}

pub fn gateway_of(server: &TestServer) -> Client {
    let address = SocketAddr::new(server.address().ip(), GATEWAY_PORT);
    Client::try_connect_to(address).expect("a gateway")
}
