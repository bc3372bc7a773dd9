//! Tests of address discovery: announced, observed and gossiped addresses.

use std::assert_matches;

use super::*;

impl Fixture {
    /// Takes the recorded actions, and returns the connection attempts that are address probes.
    fn probes(&mut self) -> Vec<(NodeId, String)> {
        let known = self.machine.table().ids();
        let actions = std::mem::take(&mut self.actions).into_iter();
        let wanted = actions.filter_map(|action| match action {
            Action::Connect { node, ip, .. } if !known.contains(&node) => Some((node, ip)),
            _ => None,
        });
        wanted.collect()
    }

    /// `peer` sends a PONG on the link of an address probe.
    fn answers(&mut self, link: LinkId, peer: char) {
        let header = self.header_of(peer);
        self.receive_on(link, header, heartbeat(HeartbeatKind::Pong, vec![]));
    }

    fn my_ip(&self) -> String {
        self.ip_of(id('a'))
    }

    /// `peer` connects to this node at `local_ip` and sends a heartbeat.
    fn reached_at(&mut self, peer: char, local_ip: &str, kind: HeartbeatKind) {
        let link = self.new_link();
        let peer_ip = "10.0.0.2".to_owned();
        self.step(Input::Accepted { link, peer_ip, local_ip: local_ip.to_owned(), is_tls: false });
        let header = self.header_of(peer);
        self.receive_on(link, header, heartbeat(kind, vec![]));
    }
}

#[test]
fn an_address_changes_only_when_the_node_answers_at_the_new_one() {
    let mut fixture = Fixture::new();
    let known = fixture.links[&id('b')].0;
    let inbound = fixture.accept("10.0.9.2");
    fixture.actions.clear();
    let header = fixture.header_of('b');
    fixture.receive_on(inbound, header.clone(), heartbeat(HeartbeatKind::Ping, vec![]));
    fixture.receive_on(inbound, header, heartbeat(HeartbeatKind::Ping, vec![]));
    assert_eq!(fixture.ip_of(id('b')), "10.0.0.2", "a source IP alone changes nothing");
    let probes = fixture.probes();
    assert_eq!(probes.len(), 1, "one probe per node");
    assert_eq!(probes[0].1, "10.0.9.2");

    let link = fixture.connected(probes[0].0, "10.0.9.2");
    assert_eq!(fixture.sent_on(&[link]).len(), 1, "a ping");
    fixture.actions.clear();
    fixture.answers(link, 'b');
    let moved = fixture.node(id('b')).expect("known");
    assert_eq!((moved.gossip.address.ip.as_str(), moved.gossip.outbound), ("10.0.9.2", Some(link)));
    assert_matches!(fixture.actions[0], Action::Persist { .. });
    assert!(
        fixture.actions.iter().any(|done| matches!(done, Action::CloseLink(it) if *it == known))
    );

    // A connection attempt to the old address completes late.
    fixture.actions.clear();
    let late = fixture.connected(id('b'), "10.0.0.2");
    assert_matches!(fixture.actions[..], [Action::CloseLink(it)] if it == late);
    assert_eq!(fixture.node(id('b')).and_then(|node| node.gossip.outbound), Some(link));
}

#[test]
fn wrong_gossip_changes_no_address() {
    let mut fixture = Fixture::new();
    fixture.advance_clock(Millis(2500), "cde");
    assert!(fixture.has('b', NodeFlags::PFAIL));
    let entry = |ip: &str| GossipEntry { ip: ip.to_owned(), ..gossip('b', NodeFlags::PRIMARY) };
    fixture.actions.clear();
    fixture.ping_from('c', vec![entry("10.0.0.4")]);
    fixture.ping_from('c', vec![entry("10.0.0.1")]);
    assert_eq!(fixture.probes(), [], "d and this node have those addresses");
    for found in ['f', 'd'] {
        fixture.ping_from('c', vec![entry("10.0.0.77")]);
        let probes = fixture.probes();
        assert_eq!(probes.len(), 1);
        let link = fixture.connected(probes[0].0, "10.0.0.77");
        fixture.answers(link, found);
        assert_eq!(fixture.ip_of(id('b')), "10.0.0.2");
        assert!(fixture.node(id('f')).is_none(), "a probe adds no node");
        let closed = |done: &Action| matches!(done, Action::CloseLink(it) if *it == link);
        assert!(fixture.actions.iter().any(closed));
    }
    fixture.ping_from('c', vec![entry("10.0.0.77")]);
    let attempt = fixture.probes()[0].0;
    fixture.step(Input::ConnectFailed { node: attempt });
    fixture.ping_from('c', vec![entry("10.0.0.77")]);
    let link = fixture.connected(fixture.machine.bus.probe_attempts()[0], "x");
    fixture.advance_clock(Millis(1200), "cde");
    assert!(fixture.machine.bus.probe_attempts().is_empty(), "the probe timed out");
    assert!(!fixture.machine.bus.has_link(link));
}

#[test]
fn announced_addresses_and_ports_are_taken_at_once() {
    let mut fixture = Fixture::new();
    let link = fixture.links[&id('b')].0;
    let header = Header { port: 7000, ..fixture.header_of('b') };
    fixture.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
    let node = fixture.node(id('b')).expect("known");
    assert_eq!(
        (node.gossip.address.port, node.gossip.outbound),
        (7000, Some(link)),
        "the bus link stays"
    );
    let header = Header { ip: "b.example".to_owned(), ..fixture.header_of('b') };
    fixture.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
    let node = fixture.node(id('b')).expect("known");
    assert_eq!((node.gossip.address.ip.as_str(), node.gossip.outbound), ("b.example", None));
    assert!(fixture.machine.saved_text().contains(" b.example:"));
}

#[test]
fn a_node_learns_its_ip_from_inbound_links() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.my_ip(), "10.0.0.1");
    ['b', 'c', 'd', 'e'].into_iter().for_each(|peer| fixture.ping_from(peer, vec![]));
    fixture.reached_at('b', "10.7.7.7", HeartbeatKind::Ping);
    assert_eq!(fixture.my_ip(), "10.0.0.1", "the others still reach it there");
    for peer in ['c', 'd', 'e'] {
        fixture.reached_at(peer, "10.7.7.7", HeartbeatKind::Ping);
    }
    fixture.reached_at('b', "10.7.7.7", HeartbeatKind::Ping);
    assert_eq!(fixture.my_ip(), "10.7.7.7");
    fixture.reached_at('b', "10.8.8.8", HeartbeatKind::Meet);
    assert_eq!(fixture.my_ip(), "10.8.8.8", "a MEET sets the IP");
    for peer in ['b', 'c', 'd', 'e'] {
        fixture.reached_at(peer, "10.8.8.8", HeartbeatKind::Ping);
    }
    fixture.reached_at('b', "127.0.0.1", HeartbeatKind::Meet);
    assert_eq!(fixture.my_ip(), "10.8.8.8", "others cannot reach it there");
    fixture.reached_at('f', "10.9.9.9", HeartbeatKind::Ping);
    assert_eq!(fixture.my_ip(), "10.8.8.8", "unknown nodes are ignored");
}

#[test]
fn an_unreachable_node_is_probed_by_hostname() {
    let mut fixture = Fixture::new();
    let mut header = fixture.header_of('b');
    header.message_flags = MessageFlags::EXT_DATA;
    let named = Heartbeat {
        kind: HeartbeatKind::Ping,
        gossip: vec![],
        extensions: vec![Extension::Hostname("b.example".to_owned())],
    };
    fixture.receive(header, Body::Heartbeat(named));
    fixture.step(Input::Closed { link: fixture.links[&id('b')].0 });
    fixture.actions.clear();
    fixture.advance_clock(Millis(900), "cde");
    assert_eq!(fixture.probes(), []);
    fixture.advance_clock(Millis(2000), "cde");
    let probes = fixture.probes();
    assert_eq!(probes[0].1, "b.example");
    let link = fixture.new_link();
    let ip = "b.example".to_owned();
    let peer_ip = "10.0.5.5".to_owned();
    let local_ip = String::new();
    let opened = Opened { link, ip, bus_port: 16379, peer_ip, local_ip, is_tls: false };
    let attempt = fixture.machine.bus.probe_attempts()[0];
    fixture.step(Input::Connected { node: attempt, opened });
    fixture.answers(link, 'b');
    assert_eq!(fixture.ip_of(id('b')), "10.0.5.5");
    assert!(!fixture.has('b', NodeFlags::FAILING), "it has answered");
}

#[test]
fn own_ip_is_not_learned_from_an_outbound_link() {
    let mut fixture = Fixture::new();
    fixture.reached_at('b', "10.0.9.1", HeartbeatKind::Meet);
    let outbound = fixture.links[&id('c')].0;
    let header = fixture.header_of('c');
    fixture.receive_on(outbound, header, heartbeat(HeartbeatKind::Meet, vec![]));
    assert_eq!(fixture.my_ip(), "10.0.9.1");
}
