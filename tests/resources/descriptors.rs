//! The descriptors that are reserved for probes, peers and saves.

use support::Kind::Redpoll;
use support::{Client, TestCluster, TestServer, eventually, free_port};

use crate::monitoring::http;

/// Connects clients until one is refused.
fn fill_with_clients(server: &TestServer) -> Vec<Client> {
    let connect = || {
        let mut client = server.try_client().ok()?;
        client.try_call(&["PING"]).is_ok_and(|reply| !reply.is_error()).then_some(client)
    };
    std::iter::from_fn(connect).collect()
}

#[test]
fn peers_probes_and_saves_get_descriptors_on_a_full_node() {
    const PEERS: usize = 12;
    let peers = TestCluster::unjoined(&[Redpoll; PEERS]);
    let few = ["sh", "-c", "ulimit -n 200; exec \"$@\"", "sh"];
    let port = free_port();
    let directives =
        ["--cluster-enabled", "yes", "--worker-threads", "2", "--http-port", &port.to_string()];
    let server = TestServer::start_under(&few, &directives);
    let mut operator = server.client();
    if operator.run("CONFIG GET maxclients").items()[1].text() == "10000" {
        return support::skip("this user may open any number of files");
    }
    let _clients = fill_with_clients(&server);
    for port in peers.ports() {
        assert!(operator.run(&format!("CLUSTER MEET 127.0.0.1 {port}")).is_ok());
    }
    eventually("all peers are linked", || operator.run("CLUSTER LINKS").items().len() >= 2 * PEERS);
    let _more = fill_with_clients(&server);
    let _idle: Vec<_> = (0..40).map(|_| http::connect(port)).collect();
    eventually("the probe is answered", || {
        let reply = http::try_exchange(port, b"GET /healthz HTTP/1.0\r\n\r\n");
        reply.is_some_and(|reply| reply.status == 200)
    });
    eventually("a save succeeds", || operator.run("SAVE").is_ok());
}
