//! Unit tests of one state machine among scripted peers, which send only what a test specifies.

mod addresses;
mod election;
mod failover;
mod failures;
mod floors;
mod hostile;
mod lease;
mod lease_grant;
mod leaving;
mod membership;
mod node_majority;
mod ownership;
mod primary_identity;
mod releases;
mod restarted_primary;
mod saving;
mod transports;

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::base::{ConfigEpoch, Epoch, Millis, NodeId, ReplId, Rng, Slot, SlotSet};
use crate::cluster::admin::{Admin, AdminContext, AdminError};
use crate::cluster::frame::{
    Body, Extension, Frame, GossipEntry, Header, Heartbeat, HeartbeatKind, MessageFlags, NodeFlags,
};
use crate::cluster::io::{Action, History, Input, Stream};
use crate::cluster::link::{LinkId, Opened};
use crate::cluster::machine::Machine;
use crate::cluster::nodes_conf;
use crate::cluster::settings::Settings;
use crate::cluster::succession::{Floor, Position};
use crate::cluster::topology::Node;
use crate::config::deployment::Deployment;
use crate::resp::Value;

const START: Millis = Millis(1_800_000_000_000);
const TIMEOUT: Millis = Millis(1000);

/// The node ID that consists of this hex digit forty times.
fn id(message: char) -> NodeId {
    message.to_string().repeat(40).parse().expect("a hex digit")
}

fn replid(digit: char) -> ReplId {
    digit.to_string().repeat(40).parse().expect("a hex digit")
}

fn slots(range: std::ops::Range<u16>) -> SlotSet {
    range.filter_map(Slot::new).collect()
}

/// The test fixture. The machine under test is node a. By default it is connected to the primaries
/// b, c and d, and to b's replica e.
struct Fixture {
    machine: Machine,
    now: Millis,
    /// The actions emitted since the test last cleared this list.
    actions: Vec<Action>,
    /// Each peer's outbound and inbound link, from the machine's point of view.
    links: BTreeMap<NodeId, (LinkId, LinkId)>,
    next_link: u64,
    disk: Disk,
}

/// How the simulated disk handles saves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disk {
    Works,
    Fails,
    Stalls,
}

const NODES: &str = "\
    {a} 10.0.0.1:6379@16379 myself,master - 0 0 1 connected 0-99\n\
    {b} 10.0.0.2:6379@16379 master - 0 0 2 connected 100-199\n\
    {c} 10.0.0.3:6379@16379 master - 0 0 3 connected 200-299\n\
    {d} 10.0.0.4:6379@16379 master - 0 0 4 connected 300-399\n\
    {e} 10.0.0.5:6379@16379 slave {b} 0 0 2 connected\n\
    vars currentEpoch 5 lastVoteEpoch 0\n";

impl Fixture {
    fn new() -> Fixture {
        Fixture::with(NODES, Settings::default())
    }

    fn with(text: &str, settings: Settings) -> Fixture {
        let text = ["a", "b", "c", "d", "e", "f"].iter().fold(text.to_owned(), |text, message| {
            text.replace(&format!("{{{message}}}"), &message.repeat(40))
        });
        let saved = nodes_conf::parse(&text, START, false).expect("a valid file");
        let settings = Settings { node_timeout: TIMEOUT, require_full_coverage: false, ..settings };
        let machine = Machine::new(settings, saved, Rng::from_seed(1), START);
        let mut fixture = Fixture {
            machine,
            now: START,
            actions: Vec::new(),
            links: BTreeMap::new(),
            next_link: 1000,
            disk: Disk::Works,
        };
        fixture.step(Input::Tick);
        for peer in fixture.machine.table().ids() {
            if peer != id('a') {
                fixture.connect(peer);
            }
        }
        fixture.actions.clear();
        fixture.now = fixture.now + Millis(20); // past `SAVE_PAUSE`: the next save starts at once
        fixture
    }

    fn step(&mut self, input: Input) {
        let before = self.actions.len();
        self.machine.step(self.now, input, &mut self.actions);
        self.answer_from(before);
        // The full check visits every slot, and a change of slots always changes the view.
        if self.actions[before..].iter().any(|it| matches!(it, Action::ViewChanged(_))) {
            self.machine.table().check();
        }
    }

    fn admin(&mut self, command: &Admin) -> Result<Value, AdminError> {
        let before = self.actions.len();
        let cx = AdminContext { keys: &failover::NoKeys, tls: false };
        let answer = self.machine.admin(self.now, command, cx, &mut self.actions);
        self.answer_from(before);
        answer
    }

    /// Answers the `Persist` and `StopReplicating` actions from index `first` on, as a driver
    /// would.
    fn answer_from(&mut self, first: usize) {
        let mut at = first;
        while let Some(action) = self.actions.get(at) {
            at += 1;
            let is_done = self.disk == Disk::Works;
            let answer = match action {
                Action::Persist { number, .. } if self.disk != Disk::Stalls => {
                    Input::Saved { number: *number, is_done }
                }
                Action::StopReplicating => Input::Promoted,
                _ => continue,
            };
            self.machine.step(self.now, answer, &mut self.actions);
        }
    }

    /// Opens both links between the machine and a peer.
    fn connect(&mut self, peer: NodeId) {
        let ip = self.ip_of(peer);
        let outbound = self.connected(peer, &ip);
        let inbound = self.accept(&ip);
        self.links.insert(peer, (outbound, inbound));
    }

    /// Whether b's replica gets this node's vote in an epoch.
    fn votes_for_replica(&mut self, epoch: u64) -> bool {
        let header = Header { current_epoch: Epoch(epoch), ..self.header_of('e') };
        self.receive(header, Body::AuthRequest);
        self.sent_to('e').iter().any(|frame| frame.body == Body::AuthAck)
    }

    /// The machine's attempt to reach `node` at that address succeeds.
    fn connected(&mut self, node: NodeId, ip: &str) -> LinkId {
        let link = self.new_link();
        let peer_ip = ip.to_owned();
        let local_ip = "10.0.0.1".to_owned();
        let opened =
            Opened { link, ip: ip.to_owned(), bus_port: 16379, peer_ip, local_ip, is_tls: false };
        self.step(Input::Connected { node, opened });
        link
    }

    fn new_link(&mut self) -> LinkId {
        self.next_link += 1;
        LinkId(self.next_link)
    }

    /// A peer connects from this IP.
    fn accept(&mut self, ip: &str) -> LinkId {
        let link = self.new_link();
        let peer_ip = ip.to_owned();
        let local_ip = "10.0.0.1".to_owned();
        self.step(Input::Accepted { link, peer_ip, local_ip, is_tls: false });
        link
    }

    fn ip_of(&self, peer: NodeId) -> String {
        self.node(peer).map(|node| node.gossip.address.ip.clone()).unwrap_or_default()
    }

    fn node(&self, peer: NodeId) -> Option<&Node> {
        self.machine.table().get(peer)
    }

    fn has(&self, peer: char, flag: NodeFlags) -> bool {
        self.node(id(peer)).is_some_and(|node| node.has(flag))
    }

    fn owner(&self, slot: u16) -> Option<NodeId> {
        self.machine.table().owner_id(Slot::new(slot).expect("a slot"))
    }

    /// The header that the peer would send if the machine's table were up to date.
    fn header_of(&self, peer: char) -> Header {
        let peer = id(peer);
        let table = self.machine.table();
        let known = self.node(peer);
        let shown = known.map(|node| table.primary_of(node));
        let role = if known.is_some_and(Node::is_replica) {
            NodeFlags::REPLICA
        } else {
            NodeFlags::PRIMARY
        };
        Header {
            port: 6379,
            placement_version: 0,
            other_port: 0,
            bus_port: 16379,
            current_epoch: self.machine.current_epoch(),
            config_epoch: shown.map_or(ConfigEpoch(0), |node| node.config_epoch),
            offset: 0,
            sender: peer,
            slots: shown.map_or_else(SlotSet::empty, |node| node.slots.clone()),
            primary: known.and_then(|node| node.primary),
            ip: String::new(),
            flags: role | NodeFlags::MYSELF,
            cluster_ok: true,
            message_flags: MessageFlags::empty(),
        }
    }

    /// Delivers a frame on its sender's inbound link.
    fn receive(&mut self, header: Header, body: Body) {
        let link = self.links[&header.sender].1;
        self.receive_on(link, header, body);
    }

    fn receive_on(&mut self, link: LinkId, header: Header, body: Body) {
        let frame = Frame { header, body }.encode();
        self.step(Input::Received { link, frame });
    }

    /// Delivers a PING whose header matches the machine's table.
    fn ping_from(&mut self, peer: char, gossip: Vec<GossipEntry>) {
        let header = self.header_of(peer);
        self.receive(header, heartbeat(HeartbeatKind::Ping, gossip));
    }

    /// A PONG on the link that the machine opened.
    fn pong_from(&mut self, peer: char) {
        let header = self.header_of(peer);
        let link = self.links[&id(peer)].0;
        self.receive_on(link, header, heartbeat(HeartbeatKind::Pong, vec![]));
    }

    /// Delivers a PING with extensions from a redpoll node at that offset.
    fn ping_with(&mut self, peer: char, offset: u64, extensions: Vec<Extension>) {
        let message_flags = MessageFlags::HAS_DATA | MessageFlags::EXT_DATA;
        let heartbeat = Heartbeat { kind: HeartbeatKind::Ping, gossip: Vec::new(), extensions };
        let header = Header { offset, message_flags, ..self.header_of(peer) };
        self.receive(header, Body::Heartbeat(heartbeat));
    }

    /// Reports that the dataset has the replication ID 1, and these further properties.
    fn report_history(&mut self, fork: Option<Position>, last_write: u64) {
        let history = Some(History { replid: replid('1'), fork, last_write });
        self.step(Input::Stream(Stream { history, linked_to: None }));
    }

    /// Advances time by `span`, in cron periods. The peers in `answering` send a PONG in each.
    fn advance_clock(&mut self, span: Millis, answering: &str) {
        let end = self.now + span;
        while self.now < end {
            self.now = self.now + Millis(100);
            self.step(Input::Tick);
            for peer in answering.chars() {
                if self.links.contains_key(&id(peer)) && self.node(id(peer)).is_some() {
                    self.pong_from(peer);
                }
            }
        }
    }

    /// The frames in `actions` that were sent to a peer, in order.
    fn sent_to(&mut self, peer: char) -> Vec<Frame> {
        let (outbound, inbound) = self.links[&id(peer)];
        self.sent_on(&[outbound, inbound])
    }

    fn sent_on(&mut self, links: &[LinkId]) -> Vec<Frame> {
        let sent = self.actions.iter().filter_map(|action| match action {
            Action::Send { link, frame } if links.contains(link) => {
                Some(Frame::decode(frame).expect("what a machine sends can be read"))
            }
            _ => None,
        });
        sent.collect()
    }

    /// Whether the first recorded action is a save with fsync.
    fn saved_durably_first(&self) -> bool {
        matches!(self.actions.first(), Some(Action::Persist { sync: true, .. }))
    }
}

fn heartbeat(kind: HeartbeatKind, gossip: Vec<GossipEntry>) -> Body {
    Body::Heartbeat(Heartbeat { kind, gossip, extensions: vec![] })
}

/// A gossip entry about a node.
fn gossip(about: char, flags: NodeFlags) -> GossipEntry {
    GossipEntry {
        node: id(about),
        ping_sent_s: 0,
        pong_received_s: 0,
        ip: format!("10.0.0.{}", u32::from(about) % 32),
        port: 6379,
        bus_port: 16379,
        flags,
        other_port: 0,
    }
}

#[test]
fn noise_changes_nothing() {
    let mut fixture = Fixture::new();
    let before = fixture.machine.saved_text();
    let inbound = fixture.links[&id('b')].1;
    for frame in [&b""[..], b"RCmb", &[0; 3000]] {
        fixture.step(Input::Received { link: inbound, frame: Bytes::copy_from_slice(frame) });
    }
    fixture.step(Input::Received { link: LinkId(7), frame: Bytes::new() });
    fixture.step(Input::Closed { link: LinkId(7) });
    fixture.step(Input::ConnectFailed { node: id('f') });
    assert_eq!(fixture.machine.saved_text(), before);
    assert!(fixture.actions.is_empty(), "{:?}", fixture.actions);
}

#[test]
fn settings_are_announced_as_soon_as_they_change() {
    let mut fixture = Fixture::new();
    let settings = Settings {
        announce_ip: "192.0.2.1".to_owned(),
        announce_port: 7000,
        announce_bus_port: 7001,
        announce_hostname: "a.example".to_owned(),
        replica_no_failover: true,
        ..Settings::default()
    };
    fixture.step(Input::Settings(Box::new(settings)));
    assert!(fixture.actions.iter().any(|action| matches!(action, Action::ViewChanged(_))));
    let ping = fixture.sent_to('b').remove(0);
    assert_eq!((ping.header.port, ping.header.bus_port), (7000, 7001));
    assert_eq!(ping.header.ip, "192.0.2.1");
    assert!(ping.header.flags.contains(NodeFlags::NOFAILOVER));
    let Body::Heartbeat(heartbeat) = ping.body else { panic!("a heartbeat") };
    assert_eq!(heartbeat.kind, HeartbeatKind::Ping, "peers accept addresses only from a PING");
    assert_eq!(heartbeat.extensions, [Extension::Hostname("a.example".to_owned())]);
}

#[test]
fn a_full_send_buffer_ends_a_link() {
    let mut fixture = Fixture::new();
    let settings =
        Settings { link_sendbuf_limit: 100, node_timeout: TIMEOUT, ..Settings::default() };
    fixture.step(Input::Settings(Box::new(settings)));
    let link = fixture.links[&id('b')].0;
    let buffers =
        |send_allocated| crate::cluster::link::LinkBuffers { send_allocated, send_used: 1 };
    fixture.step(Input::Buffers { link, buffers: buffers(100) });
    fixture.advance_clock(Millis(100), "");
    assert!(fixture.node(id('b')).is_some_and(|node| node.gossip.outbound == Some(link)));
    fixture.step(Input::Buffers { link, buffers: buffers(101) });
    fixture.actions.clear();
    fixture.advance_clock(Millis(100), "");
    assert!(
        fixture.actions.iter().any(|done| matches!(done, Action::CloseLink(it) if *it == link))
    );
    assert_eq!(fixture.machine.bus.stats().links_over_limit, 1);
}

#[test]
fn timers_keep_working_after_a_backward_clock_jump() {
    let mut fixture = Fixture::new();
    fixture.now = Millis(START.0 - 3_600_000);
    fixture.step(Input::Tick);
    assert!(fixture.machine.next_deadline() <= fixture.now + Millis(100));
    fixture.advance_clock(Millis(3000), "cd");
    assert!(fixture.has('b', NodeFlags::FAILING), "still suspected after the timeout");
}
