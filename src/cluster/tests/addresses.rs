//! Tests of address discovery: announced, observed and gossiped addresses.

use super::*;

impl Stage {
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
        self.hear_on(link, header, heartbeat(HeartbeatKind::Pong, vec![]));
    }

    fn my_ip(&self) -> String {
        self.ip_of(id('a'))
    }

    /// `peer` connects to this node at `local_ip` and sends a heartbeat.
    fn reached_at(&mut self, peer: char, local_ip: &str, kind: HeartbeatKind) {
        let (link, peer_ip) = (self.new_link(), "10.0.0.2".to_owned());
        self.step(Input::Accepted { link, peer_ip, local_ip: local_ip.to_owned() });
        let header = self.header_of(peer);
        self.hear_on(link, header, heartbeat(kind, vec![]));
    }
}

#[test]
fn an_address_changes_only_when_the_node_answers_at_the_new_one() {
    let mut stage = Stage::new();
    let (known, inbound) = (stage.links[&id('b')].0, stage.accept("10.0.9.2"));
    stage.actions.clear();
    let header = stage.header_of('b');
    stage.hear_on(inbound, header.clone(), heartbeat(HeartbeatKind::Ping, vec![]));
    stage.hear_on(inbound, header, heartbeat(HeartbeatKind::Ping, vec![]));
    assert_eq!(stage.ip_of(id('b')), "10.0.0.2", "a source IP alone changes nothing");
    let probes = stage.probes();
    assert_eq!(probes.len(), 1, "one probe per node");
    assert_eq!(probes[0].1, "10.0.9.2");

    let link = stage.connected(probes[0].0, "10.0.9.2");
    assert_eq!(stage.sent_on(&[link]).len(), 1, "a ping");
    stage.actions.clear();
    stage.answers(link, 'b');
    let moved = stage.node(id('b')).expect("known");
    assert_eq!((moved.address.ip.as_str(), moved.outbound), ("10.0.9.2", Some(link)));
    assert!(matches!(stage.actions[0], Action::Persist { .. }));
    assert!(stage.actions.iter().any(|done| matches!(done, Action::CloseLink(it) if *it == known)));

    // A connection attempt to the old address completes late.
    stage.actions.clear();
    let late = stage.connected(id('b'), "10.0.0.2");
    assert!(matches!(stage.actions[..], [Action::CloseLink(it)] if it == late));
    assert_eq!(stage.node(id('b')).and_then(|node| node.outbound), Some(link));
}

#[test]
fn wrong_gossip_changes_no_address() {
    let mut stage = Stage::new();
    stage.pass(Millis(2500), "cde");
    assert!(stage.has('b', NodeFlags::PFAIL));
    let told = |ip: &str| GossipEntry { ip: ip.to_owned(), ..gossip('b', NodeFlags::PRIMARY) };
    stage.actions.clear();
    stage.ping_from('c', vec![told("10.0.0.4")]);
    stage.ping_from('c', vec![told("10.0.0.1")]);
    assert_eq!(stage.probes(), [], "d and this node have those addresses");
    for found in ['f', 'd'] {
        stage.ping_from('c', vec![told("10.0.0.77")]);
        let probes = stage.probes();
        assert_eq!(probes.len(), 1);
        let link = stage.connected(probes[0].0, "10.0.0.77");
        stage.answers(link, found);
        assert_eq!(stage.ip_of(id('b')), "10.0.0.2");
        assert!(stage.node(id('f')).is_none(), "a probe adds no node");
        let closed = |done: &Action| matches!(done, Action::CloseLink(it) if *it == link);
        assert!(stage.actions.iter().any(closed));
    }
    stage.ping_from('c', vec![told("10.0.0.77")]);
    let attempt = stage.probes()[0].0;
    stage.step(Input::ConnectFailed { node: attempt });
    stage.ping_from('c', vec![told("10.0.0.77")]);
    let link = stage.connected(stage.machine.probes.keys().copied().next().expect("one"), "x");
    stage.pass(Millis(1200), "cde");
    assert!(stage.machine.probes.is_empty(), "the probe timed out");
    assert!(!stage.machine.links.contains_key(&link));
}

#[test]
fn announced_addresses_and_ports_are_taken_at_once() {
    let mut stage = Stage::new();
    let link = stage.links[&id('b')].0;
    let header = Header { port: 7000, ..stage.header_of('b') };
    stage.hear(header, heartbeat(HeartbeatKind::Ping, vec![]));
    let node = stage.node(id('b')).expect("known");
    assert_eq!((node.address.port, node.outbound), (7000, Some(link)), "the bus link stays");
    let header = Header { ip: "b.example".to_owned(), ..stage.header_of('b') };
    stage.hear(header, heartbeat(HeartbeatKind::Ping, vec![]));
    let node = stage.node(id('b')).expect("known");
    assert_eq!((node.address.ip.as_str(), node.outbound), ("b.example", None));
    assert!(stage.machine.saved_text().contains(" b.example:"));
}

#[test]
fn a_node_learns_its_ip_from_inbound_links() {
    let mut stage = Stage::new();
    assert_eq!(stage.my_ip(), "10.0.0.1");
    ['b', 'c', 'd', 'e'].into_iter().for_each(|peer| stage.ping_from(peer, vec![]));
    stage.reached_at('b', "10.7.7.7", HeartbeatKind::Ping);
    assert_eq!(stage.my_ip(), "10.0.0.1", "the others still reach it there");
    for peer in ['c', 'd', 'e'] {
        stage.reached_at(peer, "10.7.7.7", HeartbeatKind::Ping);
    }
    stage.reached_at('b', "10.7.7.7", HeartbeatKind::Ping);
    assert_eq!(stage.my_ip(), "10.7.7.7");
    stage.reached_at('b', "10.8.8.8", HeartbeatKind::Meet);
    assert_eq!(stage.my_ip(), "10.8.8.8", "a MEET sets the IP");
    for peer in ['b', 'c', 'd', 'e'] {
        stage.reached_at(peer, "10.8.8.8", HeartbeatKind::Ping);
    }
    stage.reached_at('b', "127.0.0.1", HeartbeatKind::Meet);
    assert_eq!(stage.my_ip(), "10.8.8.8", "others cannot reach it there");
    stage.reached_at('f', "10.9.9.9", HeartbeatKind::Ping);
    assert_eq!(stage.my_ip(), "10.8.8.8", "unknown nodes are ignored");
}

#[test]
fn an_unreachable_node_is_probed_by_hostname() {
    let mut stage = Stage::new();
    let mut header = stage.header_of('b');
    header.message_flags = MessageFlags::EXT_DATA;
    let named = Heartbeat {
        kind: HeartbeatKind::Ping,
        gossip: vec![],
        extensions: vec![Extension::Hostname("b.example".to_owned())],
    };
    stage.hear(header, Body::Heartbeat(named));
    stage.step(Input::Closed { link: stage.links[&id('b')].0 });
    stage.actions.clear();
    stage.pass(Millis(900), "cde");
    assert_eq!(stage.probes(), []);
    stage.pass(Millis(2000), "cde");
    let probes = stage.probes();
    assert_eq!(probes[0].1, "b.example");
    let (link, ip) = (stage.new_link(), "b.example".to_owned());
    let (peer_ip, local_ip) = ("10.0.5.5".to_owned(), String::new());
    let opened = Opened { link, ip, bus_port: 16379, peer_ip, local_ip };
    let attempt = stage.machine.probes.keys().copied().next().expect("one is under way");
    stage.step(Input::Connected { node: attempt, opened });
    stage.answers(link, 'b');
    assert_eq!(stage.ip_of(id('b')), "10.0.5.5");
    assert!(!stage.has('b', NodeFlags::FAILING), "it has answered");
}
