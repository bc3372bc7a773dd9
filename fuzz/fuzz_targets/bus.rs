//! Frames of the cluster bus, which a node receives from a known peer.

#![no_main]

use bytes::Bytes;
use redpoll::base::{ConfigEpoch, Millis, Rng};
use redpoll::fuzzing::{Body, Frame, LinkId, Opened, frame_len};
use redpoll::protocols::{Action, Input, Machine, Settings, parse_nodes_conf};
use redpoll_fuzz::seeds;

const START: Millis = Millis(1_800_000_000_000);
const OUTBOUND: LinkId = LinkId(1);
const INBOUND: LinkId = LinkId(2);
const NODES: [(&str, &str); 4] = [
    ("a", "master - 0 0 1 connected 0-99"),
    ("b", "master - 0 0 2 connected 100-199"),
    ("c", "slave aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa 0 0 1 connected"),
    ("d", "slave bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb 0 0 2 connected"),
];

struct Node {
    machine: Machine,
    now: Millis,
    sent: Vec<Bytes>,
}

impl Node {
    /// The node `me` of [`NODES`], with both links to the node `peer`.
    fn new(me: usize, peer: usize) -> Node {
        let mut text = String::new();
        for (at, (digit, rest)) in NODES.iter().enumerate() {
            let myself = if at == me { "myself," } else { "" };
            text += &format!("{} 10.0.0.{at}:6379@16379 {myself}{rest}\n", digit.repeat(40));
        }
        text += "vars currentEpoch 5 lastVoteEpoch 0\n";
        let saved = parse_nodes_conf(&text, START, false).expect("a valid file");
        let announce_hostname = "a.example".to_owned();
        let settings =
            Settings { node_timeout: Millis(500), announce_hostname, ..Settings::default() };
        let machine = Machine::new(settings, saved, Rng::from_seed(1), START);
        let mut node = Node { machine, now: START, sent: Vec::new() };
        let peer_ip = format!("10.0.0.{peer}");
        let local_ip = format!("10.0.0.{me}");
        let opened = Opened {
            link: OUTBOUND,
            ip: peer_ip.clone(),
            bus_port: 16379,
            peer_ip: peer_ip.clone(),
            local_ip: local_ip.clone(),
            is_tls: false,
        };
        node.step(Input::Loaded { slots: node.machine.table().me().slots.clone() });
        node.step(Input::Tick);
        node.step(Input::Connected {
            node: NODES[peer].0.repeat(40).parse().expect("an ID"),
            opened,
        });
        node.step(Input::Accepted { link: INBOUND, peer_ip, local_ip, is_tls: false });
        node
    }

    fn step(&mut self, input: Input) {
        let mut actions = Vec::new();
        self.machine.step(self.now, input, &mut actions);
        for action in actions {
            match action {
                Action::Persist { number, .. } => self.step(Input::Saved { number, is_done: true }),
                Action::StopReplicating => self.step(Input::Promoted),
                Action::Send { frame, .. } => self.sent.push(frame),
                _ => {}
            }
        }
    }
}

/// The first byte of an input selects the receiver and the link.
fn run(choice: u8, mut stream: &[u8]) {
    let mut node = None;
    while let Ok(Some(len)) = frame_len(stream, 1 << 20) {
        let Some(bytes) = stream.split_off(..len).map(Bytes::copy_from_slice) else { break };
        let Ok(decoded) = Frame::decode(&bytes) else { break };
        let encoded = decoded.encode();
        assert_eq!(Frame::decode(&encoded).expect("an own frame").encode(), encoded);
        let node = node.get_or_insert_with(|| Node::new([0, 2, 3][usize::from(choice % 3)], 1));
        let link = if choice < 128 { INBOUND } else { OUTBOUND };
        node.step(Input::Received { link, frame: bytes });
        node.now = node.now + Millis(300);
        node.step(Input::Tick);
    }
    let Some(node) = node else { return };
    node.machine.table().check();
    assert!(node.sent.iter().all(|frame| Frame::decode(frame).is_ok()));
    parse_nodes_conf(&node.machine.saved_text(), node.now, false).expect("an own file");
}

fn plant() {
    let mut inputs = Vec::new();
    for sender in 1..NODES.len() {
        let ping = Node::new(sender, 0).sent.remove(0);
        let header = Frame::decode(&ping).expect("an own frame").header;
        let node = header.sender;
        let update =
            Body::Update { config_epoch: ConfigEpoch(7), node, slots: header.slots.clone() };
        let mut bodies =
            vec![Body::Fail(node), Body::AuthRequest, Body::AuthAck, Body::MfStart, update];
        for text in seeds::shard_texts() {
            bodies.extend(text.parse().ok().map(Body::ShardMessage));
            bodies.extend(text.parse().ok().map(Body::Transfer));
        }
        for body in bodies {
            let frame = Frame { header: header.clone(), body }.encode();
            inputs.push([&[sender as u8][..], &ping, &frame].concat());
        }
    }
    seeds::plant("bus", inputs);
}

libfuzzer_sys::fuzz_target!(init: plant(), |input: &[u8]| {
    if let Some((choice, stream)) = input.split_first() {
        run(*choice, stream);
    }
});
