//! Tests of cluster membership: MEET, gossip, FORGET and links.

use super::*;

#[test]
fn an_unknown_node_gets_a_pong_but_joins_only_by_meet() {
    let mut stage = Stage::new();
    let header = stage.header_of('f');
    let link = stage.accept("10.0.0.6");
    stage.hear_on(link, header.clone(), heartbeat(HeartbeatKind::Ping, vec![gossip('f', HEALTHY)]));
    assert_eq!(stage.sent_on(&[link]).len(), 1, "a pong");
    assert_eq!(stage.machine.table().node_count(), 5);

    let meet = heartbeat(HeartbeatKind::Meet, vec![gossip('9', HEALTHY)]);
    stage.hear_on(link, header.clone(), meet.clone());
    stage.hear_on(link, header.clone(), meet);
    assert_eq!(stage.machine.table().node_count(), 6, "one handshake; its gossip is ignored");
    let guest = stage.machine.table().iter().find(|node| node.is_handshake()).expect("met").id;
    assert_ne!(guest, id('f'), "the ID is still temporary");
    assert!(!stage.machine.saved_text().contains("10.0.0.6"));

    stage.now = stage.now + Millis(100);
    stage.step(Input::Tick);
    let out = stage.connected(guest, "10.0.0.6");
    stage.hear_on(out, header, heartbeat(HeartbeatKind::Pong, vec![]));
    assert!(stage.node(guest).is_none());
    let joined = stage.node(id('f')).expect("in");
    assert_eq!((joined.address.ip.as_str(), joined.is_handshake()), ("10.0.0.6", false));
}

const HEALTHY: NodeFlags = NodeFlags::PRIMARY;

#[test]
fn an_unanswered_handshake_times_out() {
    let mut stage = Stage::new();
    let link = stage.accept("10.0.0.6");
    let header = stage.header_of('f');
    stage.hear_on(link, header, heartbeat(HeartbeatKind::Meet, vec![]));
    stage.pass(Millis(1000), "bcde");
    assert_eq!(stage.machine.table().node_count(), 6);
    stage.pass(Millis(200), "bcde");
    assert_eq!(stage.machine.table().node_count(), 5);
}

#[test]
fn meet_is_repeated_until_the_peer_connects_back() {
    let mut stage = Stage::new();
    let meet = Admin::Meet { ip: "10.0.0.6".to_owned(), port: 6379, bus_port: 16379 };
    stage.admin(&meet).expect("a valid address");
    stage.pass(Millis(100), "bcde");
    let guest = stage.machine.table().iter().find(|node| node.is_handshake()).expect("met").id;
    let out = stage.connected(guest, "10.0.0.6");
    let header = stage.header_of('f');
    // The peer answers on the outbound link, but opens no link of its own.
    let meets_in = |stage: &mut Stage, tenths: u64| {
        stage.actions.clear();
        for _ in 0..tenths {
            stage.hear_on(out, header.clone(), heartbeat(HeartbeatKind::Pong, vec![]));
            stage.pass(Millis(100), "bcde");
        }
        let is_meet = |frame: &&Frame| match &frame.body {
            Body::Heartbeat(heartbeat) => heartbeat.kind == HeartbeatKind::Meet,
            _ => false,
        };
        stage.sent_on(&[out]).iter().filter(is_meet).count()
    };
    assert_eq!(meets_in(&mut stage, 10), 0, "not before the handshake timeout");
    assert_eq!(meets_in(&mut stage, 20), 2);
    let inbound = stage.accept("10.0.0.6");
    let ping = heartbeat(HeartbeatKind::Ping, vec![]);
    stage.hear_on(inbound, stage.header_of('f'), ping);
    assert_eq!(meets_in(&mut stage, 30), 0, "the peer has connected back");
}

#[test]
fn gossip_adds_nodes_unless_they_are_blacklisted_or_have_no_address() {
    let mut stage = Stage::new();
    let nowhere = GossipEntry { ip: String::new(), ..gossip('f', HEALTHY) };
    stage.ping_from('b', vec![nowhere, gossip('f', HEALTHY | NodeFlags::NOADDR)]);
    assert!(stage.node(id('f')).is_none());
    let flags = HEALTHY | NodeFlags::FAIL | NodeFlags::MYSELF | NodeFlags::HANDSHAKE;
    stage.ping_from('b', vec![gossip('f', flags)]);
    assert_eq!(stage.node(id('f')).map(|node| node.flags), Some(HEALTHY), "only its role");

    stage.machine.blacklist.insert(id('f'), stage.now + Millis(500));
    stage.machine.remove_node(id('f'));
    stage.ping_from('b', vec![gossip('f', HEALTHY)]);
    assert!(stage.node(id('f')).is_none());
    stage.pass(Millis(600), "bcde");
    stage.ping_from('b', vec![gossip('f', HEALTHY)]);
    assert!(stage.node(id('f')).is_some(), "the blacklist ends");
}

#[test]
fn forget_is_propagated_by_a_ping_extension() {
    let mut stage = Stage::new();
    let forget = |nodes: &[char]| {
        let forgotten =
            nodes.iter().map(|node| Extension::Forgotten { node: id(*node), ttl_s: 60 });
        Body::Heartbeat(Heartbeat {
            kind: HeartbeatKind::Ping,
            gossip: vec![],
            extensions: forgotten.collect(),
        })
    };
    let mut header = stage.header_of('b');
    header.message_flags = MessageFlags::EXT_DATA;
    stage.hear(header, forget(&['a', 'd', 'f']));
    assert!(stage.node(id('d')).is_none());
    assert!(stage.node(id('a')).is_some());
    stage.ping_from('c', vec![gossip('d', HEALTHY)]);
    assert!(stage.node(id('d')).is_none(), "and it stays out");
    assert_eq!(stage.owner(300), None, "with its slots");
}

#[test]
fn peers_that_read_extensions_get_all_of_them() {
    let mut stage = Stage::new();
    stage.actions.clear();
    stage.ping_from('b', vec![]);
    let extensions = |stage: &mut Stage| match stage.sent_to('b').pop().expect("a pong").body {
        Body::Heartbeat(heartbeat) => heartbeat.extensions,
        other => panic!("{other:?}"),
    };
    assert_eq!(extensions(&mut stage), []);
    let mut header = stage.header_of('b');
    header.message_flags = MessageFlags::EXT_DATA;
    stage.hear(header, heartbeat(HeartbeatKind::Ping, vec![]));
    stage.ping_from('b', vec![]);
    assert!(matches!(extensions(&mut stage)[..], [Extension::ShardId(_)]));
}

#[test]
fn names_are_stored_and_dropped_as_they_are_announced() {
    let mut stage = Stage::new();
    let mut header = stage.header_of('b');
    header.message_flags = MessageFlags::EXT_DATA;
    let named = Body::Heartbeat(Heartbeat {
        kind: HeartbeatKind::Ping,
        gossip: vec![],
        extensions: vec![Extension::Hostname("b.example".to_owned())],
    });
    stage.hear(header, named);
    assert_eq!(stage.node(id('b')).map(|node| node.hostname.as_str()), Some("b.example"));
    assert!(!stage.has('b', NodeFlags::EXTENSIONS), "7.0 reads no more than that");
    stage.ping_from('b', vec![]);
    assert_eq!(stage.node(id('b')).map(|node| node.hostname.as_str()), Some(""));
}

#[test]
fn another_node_at_a_known_address_costs_the_first_one_its_address() {
    let mut stage = Stage::new();
    let link = stage.links[&id('b')].0;
    let header = Header { config_epoch: ConfigEpoch(9), ..stage.header_of('f') };
    stage.hear_on(link, header, heartbeat(HeartbeatKind::Pong, vec![]));
    assert!(stage.has('b', NodeFlags::NOADDR));
    assert_eq!(stage.ip_of(id('b')), "");
    assert_eq!(stage.node(id('b')).map(|node| node.config_epoch), Some(ConfigEpoch(2)));
    assert!(stage.actions.iter().any(|done| matches!(done, Action::CloseLink(it) if *it == link)));

    stage.ping_from('b', vec![]); // on its own link, from its real address
    assert!(!stage.has('b', NodeFlags::NOADDR));
    assert_eq!(stage.ip_of(id('b')), "10.0.0.2");
}

#[test]
fn a_second_link_of_a_peer_replaces_the_first() {
    let mut stage = Stage::new();
    stage.ping_from('b', vec![]);
    let first = stage.links[&id('b')].1;
    let second = stage.accept("10.0.0.2");
    let header = stage.header_of('b');
    stage.hear_on(second, header, heartbeat(HeartbeatKind::Ping, vec![]));
    assert_eq!(stage.node(id('b')).and_then(|node| node.inbound), Some(second));
    assert!(stage.actions.iter().any(|done| matches!(done, Action::CloseLink(it) if *it == first)));
}

#[test]
fn gossip_does_not_grow_the_table_beyond_its_limit() {
    let mut stage = Stage::new();
    let max = crate::cluster::handshake::NODES_MAX;
    let mut rng = Rng::from_seed(9);
    let crowd =
        (0..max).map(|_| GossipEntry { node: NodeId::random(&mut rng), ..gossip('f', HEALTHY) });
    let crowd: Vec<GossipEntry> = crowd.collect();
    let header = stage.header_of('b');
    let frame = Frame { header, body: heartbeat(HeartbeatKind::Ping, crowd) }.encode();
    let link = stage.links[&id('b')].1;
    stage.machine.step(stage.now, Input::Received { link, frame }, &mut Vec::new());
    assert_eq!(stage.machine.table().node_count(), max);
}

#[test]
fn published_messages_are_forwarded_to_and_from_known_nodes() {
    use crate::cluster::frame::Message;
    let message =
        || Message { channel: Bytes::from_static(b"c"), payload: Bytes::from_static(b"m") };
    let mut stage = Stage::new();
    stage.step(Input::Publish { message: message(), shard: false });
    stage.step(Input::Publish { message: message(), shard: true });
    assert_eq!(stage.sent_to('b').len(), 1, "another shard gets no SPUBLISH");
    let header = stage.header_of('b');
    stage.hear(header, Body::PublishShard(message()));
    let last = stage.actions.pop();
    assert!(matches!(last, Some(Action::Deliver { shard: true, .. })), "{last:?}");
    let stranger = Header { sender: id('f'), ..stage.header_of('b') };
    let link = stage.accept("10.0.0.6");
    stage.actions.clear();
    stage.hear_on(link, stranger, Body::Publish(message()));
    assert!(stage.actions.is_empty());
}
