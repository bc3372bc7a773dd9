//! Links of both kinds on one node: the order of ports in frames, and the replacement of a link.

use std::assert_matches;

use super::*;

impl Fixture {
    /// The machine's attempt to reach a peer succeeds with TLS.
    fn connected_with_tls(&mut self, peer: char) -> LinkId {
        let link = self.new_link();
        let ip = self.ip_of(id(peer));
        let peer_ip = ip.clone();
        let local_ip = "10.0.0.1".to_owned();
        let opened = Opened { link, ip, bus_port: 16379, peer_ip, local_ip, is_tls: true };
        self.step(Input::Connected { node: id(peer), opened });
        link
    }

    fn accept_with_tls(&mut self, peer: char) -> LinkId {
        let link = self.new_link();
        let peer_ip = self.ip_of(id(peer));
        let local_ip = "10.0.0.1".into();
        self.step(Input::Accepted { link, peer_ip, local_ip, is_tls: true });
        link
    }

    fn ports_of(&self, peer: char) -> (u16, u16) {
        let address = &self.node(id(peer)).expect("known").gossip.address;
        (address.port, address.tls_port)
    }
}

#[test]
fn order_of_ports_follows_the_link_and_not_the_setting() {
    for tls_bus in [false, true] {
        let mut fixture = Fixture::new();
        let settings = Settings { tls_port: 8000, tls_bus, ..fixture.machine.cx.settings.clone() };
        fixture.step(Input::Settings(Box::new(settings)));
        let header = Header { port: 6379, other_port: 8002, ..fixture.header_of('b') };
        fixture.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
        assert_eq!(fixture.ports_of('b'), (6379, 8002));
        let pong = fixture.sent_to('b').pop().expect("a PONG");
        assert_eq!((pong.header.port, pong.header.other_port), (6379, 8000));

        let link = fixture.accept_with_tls('c');
        let header = Header { port: 8003, other_port: 6379, ..fixture.header_of('c') };
        let entry = GossipEntry { port: 8009, other_port: 7009, ..gossip('9', NodeFlags::PRIMARY) };
        fixture.receive_on(link, header, heartbeat(HeartbeatKind::Ping, vec![entry]));
        assert_eq!((fixture.ports_of('c'), fixture.ports_of('9')), ((6379, 8003), (7009, 8009)));
        let pong = fixture.sent_on(&[link]).pop().expect("a PONG");
        assert_eq!((pong.header.port, pong.header.other_port), (8000, 6379));
        let Body::Heartbeat(Heartbeat { gossip, .. }) = pong.body else { panic!("no heartbeat") };
        assert!(!gossip.is_empty() && gossip.iter().all(|it| it.other_port == 6379), "{gossip:?}");
    }
}

#[test]
fn outdated_link_is_used_until_its_replacement_is_open() {
    let mut fixture = Fixture::new();
    let (old, inbound) = fixture.links[&id('b')];
    for link in [inbound, old, old] {
        fixture.step(Input::Outdated { link });
    }
    assert_matches!(fixture.actions[..], [Action::Reconnect { node, .. }] if node == id('b'));
    fixture.step(Input::ConnectFailed { node: id('b') });
    assert_eq!(fixture.node(id('b')).and_then(|node| node.gossip.outbound), Some(old));

    fixture.step(Input::Outdated { link: old });
    fixture.actions.clear();
    let link = fixture.connected_with_tls('b');
    let Action::ReplaceLink { old: closed, new } = fixture.actions[0] else {
        panic!("{:?}", fixture.actions)
    };
    assert_eq!((closed, new), (old, link));
    assert_eq!(fixture.sent_on(&[link]).len(), 1);
    let node = fixture.node(id('b')).expect("known");
    assert_eq!((node.gossip.outbound, node.gossip.unanswered.len()), (Some(link), 1));
}
