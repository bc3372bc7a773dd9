//! Clusters in which every node has a gateway port.

use crate::{Client, TestCluster, TestServer, eventually, free_port, shards, tls};

pub const SECRET: &str = "the-cluster-secret-of-the-gateway-tests";

/// Starts a node with a gateway. The gateway uses TLS if the node does.
#[must_use]
#[track_caller]
pub fn node(directives: &[&str]) -> TestServer {
    let own = own_directives();
    TestServer::start(&[&own.each_ref().map(String::as_str)[..], directives].concat())
}

/// The directives that give a node a gateway on a free port.
#[must_use]
pub fn own_directives() -> [String; 4] {
    let (name, port) = match tls::is_enabled() {
        true => ("--gateway-tls-port", tls::free_port()),
        false => ("--gateway-port", free_port()),
    };
    [name, &port.to_string(), "--cluster-secret", SECRET].map(String::from)
}

/// Like [`shards::start`]: `count` shards of three nodes, with the guarantee.
#[must_use]
#[track_caller]
pub fn shards(count: usize, more: &[&str]) -> TestCluster {
    let nodes = (0..3 * count).map(|_| node(&shards::directives(more)));
    with_known_releases(shards::create(nodes.collect()))
}

/// Three primaries without replicas. They have the keys `b`, `c` and `a`, in this order.
#[must_use]
#[track_caller]
pub fn primaries(more: &[&str]) -> TestCluster {
    let more = [&["--min-replicas-to-ack", "0"], more].concat();
    let nodes = (0..3).map(|_| node(&shards::directives(&more)));
    with_known_releases(TestCluster::joined(nodes.collect()))
}

#[track_caller]
fn with_known_releases(cluster: TestCluster) -> TestCluster {
    wait_for_releases(&cluster.nodes);
    cluster
}

/// Waits until each node knows that all nodes run its own release, and so uses no fallback.
#[track_caller]
pub fn wait_for_releases(nodes: &[TestServer]) {
    let knows = |node: &TestServer| {
        let info = node.client().run("INFO server cluster").text();
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name));
        let own = field("redpoll_version:").zip(field("redpoll_oldest_release:"));
        own.is_some_and(|(version, oldest)| version.starts_with(oldest))
    };
    eventually("the nodes know each other's releases", || nodes.iter().all(knows));
}

/// # Panics
/// If the node was started without a gateway.
#[must_use]
pub fn port(node: &TestServer) -> u16 {
    let port = node.directive("--gateway-port").or(node.directive("--gateway-tls-port"));
    port.and_then(|it| it.parse().ok()).expect("a gateway port")
}

/// Connects to the node's gateway.
#[must_use]
#[track_caller]
pub fn client(node: &TestServer) -> Client {
    Client::connect(port(node))
}
