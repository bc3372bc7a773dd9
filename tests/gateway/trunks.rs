//! Trunks: many links on one socket.

use support::gateway::{self, SECRET, client};
use support::{Client, eventually};

use super::relay::Relay;
use super::{number, on_all, send, wait_for};

const ONE_WORKER: &[&str] = &["--worker-threads", "1", "--gateway-timeout", "3600000"];

#[test]
fn sockets_do_not_grow_with_clients() {
    let nodes = gateway::primaries(ONE_WORKER).nodes;
    let mut clients: Vec<_> = (0..20).map(|_| client(&nodes[1])).collect();
    clients.iter_mut().for_each(|client| client.check("MGET a b c => null"));
    let mut own = nodes[0].client();
    let accepted = |own: &mut Client| {
        let text = own.run("INFO stats").text();
        text.lines().find(|it| it.starts_with("total_connections_received")).map(str::to_owned)
    };
    let before = accepted(&mut own);
    (0..20).for_each(|_| client(&nodes[1]).check("MGET a b c => null"));
    assert_eq!(accepted(&mut own), before);
    wait_for(&nodes[0], "gateway_sessions_in", 20);
    assert_eq!(number(&nodes[1], "gateway_links_out"), 2);
    assert_eq!(number(&nodes[0], "gateway_links_in"), 1);
    // The own port counts the trunk. The gateway counts the clients of all nodes instead.
    let counts = |client: &mut Client, count: usize| {
        client.run("INFO clients").text().contains(&format!("connected_clients:{count}\r"))
    };
    eventually("the counts settle", || counts(&mut own, 2) && counts(&mut clients[0], 21));
    assert_eq!(own.run("CLIENT LIST").text().lines().count(), 21);
}

#[test]
fn stalled_links_delay_no_other_on_their_trunk() {
    let nodes = gateway::primaries(ONE_WORKER).nodes;
    let [mut blocked, mut held, mut other] = [(); 3].map(|()| client(&nodes[1]));
    let value = "v".repeat(100_000);
    assert!(other.call(&["SET", "a", &value]).is_ok());
    nodes[0].client().check("CLIENT PAUSE 3600000 WRITE => +OK");
    send(&mut blocked, "BLPOP {a}list 0");
    send(&mut held, &format!("INCR b\n{}", "GET a\n".repeat(100)));
    eventually("a link has no credit", || {
        number(&nodes[2], "client_recent_max_output_buffer") > 5_000_000
    });
    assert!((0..20).all(|_| other.run("GET a").text() == value));
    other.check("RPUSH {a}list job => 1");
    blocked.check("=> job");
    // The INCR still waits for the end of the pause.
    nodes[0].leave_held(&[support::Held::Links]);
}

#[test]
fn values_cross_a_trunk_at_the_sizes_of_its_frames_and_window() {
    let nodes = gateway::primaries(&[]).nodes;
    let mut client = client(&nodes[0]);
    for size in [64 << 10, 128 << 10, 256 << 10, 1 << 20] {
        for len in (size - 40..size + 2).step_by(3) {
            let value = "v".repeat(len);
            assert!(client.call(&["SET", "a", &value]).is_ok());
            assert!(client.run("GET a").text() == value, "{len}");
        }
    }
}

#[test]
fn changed_secret_keeps_open_links_and_admits_no_new_one() {
    let nodes = gateway::primaries(ONE_WORKER).nodes;
    let (mut old, mut new) = (client(&nodes[0]), client(&nodes[0]));
    old.check("INCR a => 1");
    on_all(&nodes[2..], &format!("CONFIG SET cluster-secret not-{SECRET}"));
    send(&mut new, "INCR a");
    wait_for(&nodes[0], "gateway_waiting_clients", 1);
    old.check("INCR a => 2");
    on_all(&nodes[2..], &format!("CONFIG SET cluster-secret {SECRET}"));
    new.check("=> 3");
    // The retired trunk closes with its last link.
    wait_for(&nodes[2], "gateway_links_in", 2);
    drop(old);
    wait_for(&nodes[2], "gateway_links_in", 1);
}

#[test]
fn full_node_takes_trunks_but_no_further_client() {
    let nodes = gateway::primaries(ONE_WORKER).nodes;
    let mut own = nodes[2].client();
    own.check("CONFIG SET maxclients 1 => +OK");
    let mut forwarded = client(&nodes[0]);
    forwarded.check("SET a 1 => +OK");
    for request in ["", "PING", "AUTH default x"] {
        let mut extra = nodes[2].client();
        send(&mut extra, request);
        extra.check("=> max number of clients reached");
        assert!(extra.is_closed_after_draining());
    }
    eventually("they are counted", || own.run("INFO").text().contains("rejected_connections:3\r"));
    forwarded.check("GET a => 1");
}

/// Opens connections until the node refuses one.
fn fill(connect: impl Fn() -> Client) -> Vec<Client> {
    let admitted = |_| {
        let mut client = connect();
        (client.try_call(&["PING"]).ok()?.text() == "PONG").then_some(client)
    };
    (0..200).map_while(admitted).collect()
}

#[test]
fn own_port_admits_32_more_connections_while_gateway_clients_fill_the_node() {
    let node = gateway::node(&["--cluster-enabled", "yes", "--maxclients", "40"]);
    let mut own = node.client();
    eventually("no other client is left", || own.run("CLIENT LIST").text().lines().count() == 1);
    let leaked = fill(|| client(&node));
    assert_eq!(leaked.len(), 39);
    assert_eq!(fill(|| node.client()).len(), 32);
    drop(leaked);
    eventually("no other client is left", || own.run("CLIENT LIST").text().lines().count() == 1);
    assert_eq!(fill(|| node.client()).len(), 39, "the room is only for a full gateway");
}

#[test]
fn full_primary_admits_its_replicas_by_the_secret() {
    let nodes = gateway::shards(1, ONE_WORKER).nodes;
    let mut own = nodes[0].client();
    on_all(&nodes, "CONFIG SET primaryauth password");
    own.check("CONFIG SET maxclients 1 requirepass password => +OK");
    own.check("CLIENT KILL TYPE replica => 2");
    own.check("SET k v => +OK\nWAIT 2 0 => 2");
}

#[test]
fn malformed_frame_closes_its_trunk_and_nothing_else() {
    let _plain = support::tls::disable();
    let nodes = gateway::primaries(ONE_WORKER).nodes;
    let relay = Relay::insert(&nodes, 2);
    let mut other_gateway = client(&nodes[1]);
    let mut idle = client(&nodes[0]);
    other_gateway.check("SSUBSCRIBE a => 1");
    for (flag, reader) in relay.damage.iter().zip([&nodes[2], &nodes[0]]) {
        let mut busy = client(&nodes[0]);
        idle.check("MGET a c => null");
        busy.check("GET a => null");
        flag.store(true, std::sync::atomic::Ordering::SeqCst);
        send(&mut busy, "DEL a");
        assert_eq!(busy.read_to_close().expect("it closes"), b"");
        assert!(reader.log().contains("unknown kind of frame"), "{}", reader.log());
        idle.check("SPUBLISH a still => 1");
        other_gateway.check("=> still");
    }
}
