//! Tests of cluster membership: MEET, gossip, FORGET and links.

use std::assert_matches;

use super::*;

#[test]
fn an_unknown_node_gets_a_pong_but_joins_only_by_meet() {
    let mut fixture = Fixture::new();
    let header = fixture.header_of('f');
    let link = fixture.accept("10.0.0.6");
    fixture.receive_on(
        link,
        header.clone(),
        heartbeat(HeartbeatKind::Ping, vec![gossip('f', HEALTHY)]),
    );
    assert_eq!(fixture.sent_on(&[link]).len(), 1, "a pong");
    assert_eq!(fixture.machine.table().node_count(), 5);

    let meet = heartbeat(HeartbeatKind::Meet, vec![gossip('9', HEALTHY)]);
    fixture.receive_on(link, header.clone(), meet.clone());
    fixture.receive_on(link, header.clone(), meet);
    assert_eq!(fixture.machine.table().node_count(), 6, "one handshake; its gossip is ignored");
    let guest = fixture.machine.table().iter().find(|node| node.is_handshake()).expect("met").id;
    assert_ne!(guest, id('f'), "the ID is still temporary");
    assert!(!fixture.machine.saved_text().contains("10.0.0.6"));

    fixture.now = fixture.now + Millis(100);
    fixture.step(Input::Tick);
    let out = fixture.connected(guest, "10.0.0.6");
    fixture.receive_on(out, header, heartbeat(HeartbeatKind::Pong, vec![]));
    assert!(fixture.node(guest).is_none());
    let joined = fixture.node(id('f')).expect("in");
    assert_eq!((joined.gossip.address.ip.as_str(), joined.is_handshake()), ("10.0.0.6", false));
}

const HEALTHY: NodeFlags = NodeFlags::PRIMARY;

#[test]
fn an_unanswered_handshake_times_out() {
    let mut fixture = Fixture::new();
    let link = fixture.accept("10.0.0.6");
    let header = fixture.header_of('f');
    fixture.receive_on(link, header, heartbeat(HeartbeatKind::Meet, vec![]));
    fixture.advance_clock(Millis(1000), "bcde");
    assert_eq!(fixture.machine.table().node_count(), 6);
    fixture.advance_clock(Millis(200), "bcde");
    assert_eq!(fixture.machine.table().node_count(), 5);
}

#[test]
fn meet_is_repeated_until_the_peer_connects_back() {
    let mut fixture = Fixture::new();
    let meet = Admin::Meet { ip: "10.0.0.6".to_owned(), port: 6379, bus_port: 16379 };
    fixture.admin(&meet).expect("a valid address");
    fixture.advance_clock(Millis(100), "bcde");
    let guest = fixture.machine.table().iter().find(|node| node.is_handshake()).expect("met").id;
    let out = fixture.connected(guest, "10.0.0.6");
    let header = fixture.header_of('f');
    // The peer answers on the outbound link, but opens no link of its own.
    let meets_in = |fixture: &mut Fixture, tenths: u64| {
        fixture.actions.clear();
        for _ in 0..tenths {
            fixture.receive_on(out, header.clone(), heartbeat(HeartbeatKind::Pong, vec![]));
            fixture.advance_clock(Millis(100), "bcde");
        }
        let is_meet = |frame: &&Frame| match &frame.body {
            Body::Heartbeat(heartbeat) => heartbeat.kind == HeartbeatKind::Meet,
            _ => false,
        };
        fixture.sent_on(&[out]).iter().filter(is_meet).count()
    };
    assert_eq!(meets_in(&mut fixture, 10), 0, "not before the handshake timeout");
    assert_eq!(meets_in(&mut fixture, 20), 2);
    let inbound = fixture.accept("10.0.0.6");
    let ping = heartbeat(HeartbeatKind::Ping, vec![]);
    fixture.receive_on(inbound, fixture.header_of('f'), ping.clone());
    assert_eq!(meets_in(&mut fixture, 30), 0, "the peer has connected back");
    fixture.machine.bus.forget_link(&mut fixture.machine.cx, inbound);
    assert_eq!(meets_in(&mut fixture, 5), 1, "the peer's handshake has timed out");
    let inbound = fixture.accept("10.0.0.6");
    (0..2).for_each(|_| fixture.receive_on(inbound, fixture.header_of('f'), ping.clone()));
    fixture.machine.bus.forget_link(&mut fixture.machine.cx, inbound);
    assert_eq!(meets_in(&mut fixture, 30), 0, "the peer has completed its handshake");
}

#[test]
fn gossip_adds_nodes_unless_they_are_blacklisted_or_have_no_address() {
    let mut fixture = Fixture::new();
    let nowhere = GossipEntry { ip: String::new(), ..gossip('f', HEALTHY) };
    fixture.ping_from('b', vec![nowhere, gossip('f', HEALTHY | NodeFlags::NOADDR)]);
    assert!(fixture.node(id('f')).is_none());
    let flags = HEALTHY | NodeFlags::FAIL | NodeFlags::MYSELF | NodeFlags::HANDSHAKE;
    fixture.ping_from('b', vec![gossip('f', flags)]);
    assert_eq!(fixture.node(id('f')).map(|node| node.flags()), Some(HEALTHY), "only its role");

    fixture.machine.bus.ban(id('f'), fixture.now + Millis(500));
    fixture.machine.bus.remove_node(&mut fixture.machine.cx, id('f'));
    fixture.ping_from('b', vec![gossip('f', HEALTHY)]);
    assert!(fixture.node(id('f')).is_none());
    fixture.advance_clock(Millis(600), "bcde");
    fixture.ping_from('b', vec![gossip('f', HEALTHY)]);
    assert!(fixture.node(id('f')).is_some(), "the blacklist ends");
}

#[test]
fn forget_is_propagated_by_a_ping_extension() {
    let mut fixture = Fixture::new();
    let forget = |nodes: &[char]| {
        let forgotten =
            nodes.iter().map(|node| Extension::Forgotten { node: id(*node), ttl_s: 60 });
        Body::Heartbeat(Heartbeat {
            kind: HeartbeatKind::Ping,
            gossip: vec![],
            extensions: forgotten.collect(),
        })
    };
    let mut header = fixture.header_of('b');
    header.message_flags = MessageFlags::EXT_DATA;
    fixture.receive(header, forget(&['a', 'd', 'f']));
    assert!(fixture.node(id('d')).is_none());
    assert!(fixture.node(id('a')).is_some());
    fixture.ping_from('c', vec![gossip('d', HEALTHY)]);
    assert!(fixture.node(id('d')).is_none(), "and it stays out");
    assert_eq!(fixture.owner(300), None, "with its slots");
}

#[test]
fn peers_that_read_extensions_get_all_of_them() {
    let mut fixture = Fixture::new();
    fixture.actions.clear();
    fixture.ping_from('b', vec![]);
    let extensions = |fixture: &mut Fixture| match fixture.sent_to('b').pop().expect("a pong").body
    {
        Body::Heartbeat(heartbeat) => heartbeat.extensions,
        other => panic!("{other:?}"),
    };
    assert_eq!(extensions(&mut fixture), []);
    let mut header = fixture.header_of('b');
    header.message_flags = MessageFlags::EXT_DATA;
    fixture.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
    fixture.ping_from('b', vec![]);
    assert_matches!(extensions(&mut fixture)[..], [Extension::ShardId(_)]);
}

#[test]
fn names_are_stored_and_dropped_as_they_are_announced() {
    let mut fixture = Fixture::new();
    let mut header = fixture.header_of('b');
    header.message_flags = MessageFlags::EXT_DATA;
    let named = Body::Heartbeat(Heartbeat {
        kind: HeartbeatKind::Ping,
        gossip: vec![],
        extensions: vec![Extension::Hostname("b.example".to_owned())],
    });
    fixture.receive(header, named);
    assert_eq!(fixture.node(id('b')).map(|node| node.gossip.hostname.as_str()), Some("b.example"));
    assert!(!fixture.has('b', NodeFlags::EXTENSIONS), "7.0 reads no more than that");
    fixture.ping_from('b', vec![]);
    assert_eq!(fixture.node(id('b')).map(|node| node.gossip.hostname.as_str()), Some(""));
}

#[test]
fn another_node_at_a_known_address_costs_the_first_one_its_address() {
    let mut fixture = Fixture::new();
    let link = fixture.links[&id('b')].0;
    let header = Header { config_epoch: ConfigEpoch(9), ..fixture.header_of('f') };
    fixture.receive_on(link, header, heartbeat(HeartbeatKind::Pong, vec![]));
    assert!(fixture.has('b', NodeFlags::NOADDR));
    assert_eq!(fixture.ip_of(id('b')), "");
    assert_eq!(fixture.node(id('b')).map(|node| node.config_epoch), Some(ConfigEpoch(2)));
    assert!(
        fixture.actions.iter().any(|done| matches!(done, Action::CloseLink(it) if *it == link))
    );

    fixture.ping_from('b', vec![]); // on its own link, from its real address
    assert!(!fixture.has('b', NodeFlags::NOADDR));
    assert_eq!(fixture.ip_of(id('b')), "10.0.0.2");
}

#[test]
fn a_second_link_of_a_peer_replaces_the_first() {
    let mut fixture = Fixture::new();
    fixture.ping_from('b', vec![]);
    let first = fixture.links[&id('b')].1;
    let second = fixture.accept("10.0.0.2");
    let header = fixture.header_of('b');
    fixture.receive_on(second, header, heartbeat(HeartbeatKind::Ping, vec![]));
    assert_eq!(fixture.node(id('b')).and_then(|node| node.gossip.inbound), Some(second));
    assert!(
        fixture.actions.iter().any(|done| matches!(done, Action::CloseLink(it) if *it == first))
    );
}

#[test]
fn gossip_does_not_grow_the_table_beyond_its_limit() {
    let mut fixture = Fixture::new();
    let max = crate::cluster::gossip::NODES_MAX;
    let mut rng = Rng::from_seed(9);
    let crowd =
        (0..max).map(|_| GossipEntry { node: NodeId::random(&mut rng), ..gossip('f', HEALTHY) });
    let crowd: Vec<GossipEntry> = crowd.collect();
    let header = fixture.header_of('b');
    let frame = Frame { header, body: heartbeat(HeartbeatKind::Ping, crowd) }.encode();
    let link = fixture.links[&id('b')].1;
    fixture.machine.step(fixture.now, Input::Received { link, frame }, &mut Vec::new());
    assert_eq!(fixture.machine.table().node_count(), max);
}

#[test]
fn published_messages_are_forwarded_to_and_from_known_nodes() {
    use crate::cluster::frame::Message;
    let message =
        || Message { channel: Bytes::from_static(b"c"), payload: Bytes::from_static(b"m") };
    let mut fixture = Fixture::new();
    fixture.step(Input::Publish { message: message(), shard: false });
    fixture.step(Input::Publish { message: message(), shard: true });
    assert_eq!(fixture.sent_to('b').len(), 1, "another shard gets no SPUBLISH");
    let header = fixture.header_of('b');
    fixture.receive(header, Body::PublishShard(message()));
    let last = fixture.actions.pop();
    assert_matches!(last, Some(Action::Deliver { shard: true, .. }));
    let stranger = Header { sender: id('f'), ..fixture.header_of('b') };
    let link = fixture.accept("10.0.0.6");
    fixture.actions.clear();
    fixture.receive_on(link, stranger, Body::Publish(message()));
    assert!(fixture.actions.is_empty());
}
