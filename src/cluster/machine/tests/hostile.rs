//! Fuzz test with arbitrary frames from known and unknown peers. The machine may accept their
//! claims, but its table must keep its invariants, and its frames and `nodes.conf` must parse.

use proptest::prelude::*;

use super::*;
use crate::base::Rng;
use crate::base::epoch::{EPOCH_PLAUSIBLE, ceiling};
use crate::cluster::admin::SetSlot;
use crate::cluster::frame::Message;

/// The number of frames and other events in one run.
const EVENTS: usize = 60;

/// The machine under test, with a seeded generator of random events.
struct Fuzzer {
    fixture: Fixture,
    rng: Rng,
    links: Vec<LinkId>,
}

impl Fuzzer {
    fn new(seed: u64) -> Fuzzer {
        let mut rng = Rng::from_seed(seed);
        let role = ["master -", "slave {b}"][rng.index(2)];
        let text = NODES.replace("myself,master -", &format!("myself,{role}"));
        let text = if role == "master -" { text } else { text.replace(" 0-99", "") };
        let settings = Settings { allow_replica_migration: rng.chance(0.5), ..Settings::default() };
        let fixture = Fixture::with(&text, settings);
        let links = fixture.links.values().flat_map(|&(one, other)| [one, other]).collect();
        Fuzzer { fixture, rng, links }
    }

    /// The ID of a node in the table, possibly one in handshake, or an unknown ID.
    fn any_id(&mut self) -> NodeId {
        let known = self.fixture.machine.table().ids();
        match self.rng.below(6) {
            0 => id(['0', '1', '2', 'f'][self.rng.index(4)]),
            _ => known[self.rng.index(known.len())],
        }
    }

    fn epoch(&mut self) -> u64 {
        let known = self.fixture.machine.current_epoch().0;
        match self.rng.below(14) {
            0 => self.rng.next_u64(),
            1 => EPOCH_PLAUSIBLE,
            2 => ceiling(0, self.fixture.now),
            3 => u64::MAX,
            4..8 => known,
            _ => self.rng.below(known.min(20) + 3),
        }
    }

    fn slots(&mut self) -> SlotSet {
        let start = self.rng.below(420) as u16;
        let len = [0, 1, 7, 100, 100, 400, 16_384][self.rng.index(7)];
        slots(start..start.saturating_add(len))
    }

    fn port(&mut self) -> u16 {
        [0, 6379, 16_379, 65_535][self.rng.index(4)]
    }

    fn ip(&mut self) -> String {
        ["", "10.0.0.1", "10.0.0.2", "10.0.0.77", "::1"][self.rng.index(5)].to_owned()
    }

    fn flags(&mut self) -> NodeFlags {
        NodeFlags::from_bits_truncate(self.rng.next_u64() as u16)
    }

    /// A valid header with a few fields changed, or sometimes with most fields random.
    fn header(&mut self) -> Header {
        let message = char::from(b'b' + self.rng.below(4) as u8);
        let mut header = self.fixture.header_of(message);
        let changes = if self.rng.chance(0.2) { 20 } else { self.rng.below(4) };
        for _ in 0..changes {
            match self.rng.below(10) {
                0 => header.sender = self.any_id(),
                1 => header.primary = None,
                2 => header.primary = Some(self.any_id()),
                3 => header.config_epoch = ConfigEpoch(self.epoch()),
                4 => header.current_epoch = Epoch(self.epoch()),
                5 => header.slots = self.slots(),
                6 => header.flags = self.flags(),
                7 => {
                    let flags = MessageFlags::from_bits_truncate(self.rng.next_u64() as u16);
                    header.message_flags = flags;
                }
                8 => (header.ip, header.port) = (self.ip(), self.port()),
                _ => (header.bus_port, header.offset) = (self.port(), self.rng.next_u64()),
            }
        }
        header
    }

    fn extension(&mut self) -> Extension {
        let name = ["", "node.example", "two words", "a,b", "x\ny"][self.rng.index(5)].to_owned();
        match self.rng.below(4) {
            0 => Extension::Hostname(name),
            1 => Extension::Nodename(name),
            2 => Extension::Forgotten { node: self.any_id(), ttl_s: self.rng.next_u64() },
            _ => Extension::ShardId(crate::base::ReplId::random(&mut self.rng)),
        }
    }

    fn gossip(&mut self) -> GossipEntry {
        let now = self.fixture.now.as_secs() as u32;
        let time = [0, now, now + 100, u32::MAX][self.rng.index(4)];
        GossipEntry {
            node: self.any_id(),
            ping_sent_s: time,
            pong_received_s: time,
            ip: self.ip(),
            port: self.port(),
            bus_port: self.port(),
            flags: self.flags(),
            other_port: self.port(),
        }
    }

    fn body(&mut self) -> Body {
        let kinds = [HeartbeatKind::Ping, HeartbeatKind::Pong, HeartbeatKind::Meet];
        match self.rng.below(12) {
            0 => Body::Fail(self.any_id()),
            1 => Body::AuthRequest,
            2 => Body::AuthAck,
            3 => Body::MfStart,
            4 => Body::Update {
                config_epoch: ConfigEpoch(self.epoch()),
                node: self.any_id(),
                slots: self.slots(),
            },
            5 => Body::Publish(Message { channel: Bytes::new(), payload: Bytes::new() }),
            _ => Body::Heartbeat(Heartbeat {
                kind: kinds[self.rng.index(3)],
                gossip: (0..self.rng.below(4)).map(|_| self.gossip()).collect(),
                extensions: (0..self.rng.below(3)).map(|_| self.extension()).collect(),
            }),
        }
    }

    fn frame(&mut self) -> Bytes {
        let mut bytes = Frame { header: self.header(), body: self.body() }.encode().to_vec();
        if self.rng.chance(0.1) {
            let at = self.rng.index(bytes.len());
            bytes[at] = self.rng.next_u64() as u8;
        }
        Bytes::from(bytes)
    }

    fn event(&mut self) -> Input {
        let link = self.links[self.rng.index(self.links.len())];
        match self.rng.below(16) {
            0 => Input::Closed { link },
            1 => {
                let link = self.fixture.new_link();
                self.links.push(link);
                Input::Accepted { link, peer_ip: self.ip(), local_ip: self.ip(), is_tls: false }
            }
            2 => Input::WritesPaused { offset: self.rng.next_u64() },
            3 | 4 => {
                self.fixture.now = self.fixture.now + Millis(self.rng.below(3 * TIMEOUT.0));
                Input::Tick
            }
            5 => {
                let data_age = Millis(self.rng.below(100_000));
                Input::Replication { offset: self.rng.below(1000), data_age }
            }
            _ => Input::Received { link, frame: self.frame() },
        }
    }

    /// Performs the machine's actions. Saves and connection attempts fail at random.
    fn perform(&mut self) {
        for action in std::mem::take(&mut self.fixture.actions) {
            match action {
                Action::Persist { number, .. } => {
                    let is_done = self.rng.chance(0.9);
                    self.take(Input::Saved { number, is_done });
                }
                Action::StopReplicating => self.take(Input::Promoted),
                Action::Connect { node, ip, bus_port } if self.rng.chance(0.7) => {
                    let link = self.fixture.new_link();
                    let local_ip = "10.0.0.1".to_owned();
                    self.links.push(link);
                    let opened =
                        Opened { link, peer_ip: ip.clone(), ip, bus_port, local_ip, is_tls: false };
                    self.take(Input::Connected { node, opened });
                }
                Action::Connect { node, .. } => self.take(Input::ConnectFailed { node }),
                Action::Send { frame, .. } => {
                    Frame::decode(&frame).expect("what a machine sends can be read");
                }
                Action::ReplicateFrom { node, .. } => {
                    assert_ne!(
                        node,
                        self.fixture.machine.my_id(),
                        "the node would replicate itself"
                    );
                }
                _ => {}
            }
        }
    }

    /// Runs a random admin command that may name any node, including one in handshake.
    fn operate(&mut self) {
        let node = self.any_id().to_string();
        let slot = Slot::new(150).expect("a slot");
        let command = match self.rng.below(5) {
            0 => Admin::SetSlot(slot, SetSlot::Node(node)),
            1 => Admin::SetSlot(slot, SetSlot::Importing(node)),
            2 => Admin::Replicate(node),
            3 => Admin::BumpEpoch,
            _ => Admin::Meet { ip: "10.0.0.77".to_owned(), port: 6379, bus_port: 16379 },
        };
        let cx = AdminContext { keys: &failover::NoKeys, tls: false };
        let Fixture { machine, now, actions, .. } = &mut self.fixture;
        drop(machine.admin(*now, &command, cx, actions));
    }

    fn take(&mut self, input: Input) {
        self.fixture.machine.step(self.fixture.now, input, &mut self.fixture.actions);
    }
}

proptest! {
    #[test]
    fn arbitrary_frames_keep_the_table_consistent(seed: u64) {
        let mut fuzzer = Fuzzer::new(seed);
        for _ in 0..EVENTS {
            let event = fuzzer.event();
            fuzzer.take(event);
            if fuzzer.rng.chance(0.1) {
                fuzzer.operate();
            }
            fuzzer.perform();
            let mut nodes = fuzzer.fixture.machine.table().iter();
            prop_assert!(nodes.all(|node| !node.is_handshake() || node.slot_count == 0));
        }
        let machine = &fuzzer.fixture.machine;
        machine.table().check();
        let saved = nodes_conf::parse(&machine.saved_text(), fuzzer.fixture.now, false);
        saved.expect("what a machine saves can be read").expect("a node").table.check();
    }
}

#[test]
fn a_peer_cannot_grow_the_list_of_forgotten_nodes_beyond_a_frame() {
    let mut fixture = Fixture::new();
    let mut rng = Rng::from_seed(1);
    for _ in 0..crate::cluster::gossip::NODES_MAX {
        fixture.machine.bus.ban(NodeId::random(&mut rng), Millis::MAX);
    }
    let extensions = vec![Extension::Forgotten { node: id('d'), ttl_s: 60 }];
    let ping = Heartbeat { kind: HeartbeatKind::Ping, gossip: vec![], extensions };
    let header = Header { message_flags: MessageFlags::EXT_DATA, ..fixture.header_of('c') };
    fixture.receive(header, Body::Heartbeat(ping));
    assert!(fixture.node(id('d')).is_none() && !fixture.machine.bus.is_banned(id('d')));
}

#[test]
fn only_a_node_of_the_shard_may_ask_for_a_shard_vote() {
    use crate::shard::{LogPosition, MessageKind, ShardMessage, Term};
    let text = NODES.replace("slave {b}", "slave {a}");
    for (sender, is_passed_on) in [('e', true), ('c', false)] {
        let term = Term::new(9, id(sender));
        let rank = LogPosition { term: Some(term), offset: 0 };
        for kind in [
            MessageKind::RequestVote { term, position: rank, is_forced: true },
            MessageKind::TransferLeadership,
        ] {
            let mut fixture = Fixture::with(&text, Settings::default());
            let message = ShardMessage { group: None, kind };
            fixture.receive(fixture.header_of(sender), Body::ShardMessage(message));
            let is_message = |action: &Action| {
                matches!(action, Action::Member(crate::shard::Input::Received { .. }))
            };
            assert_eq!(fixture.actions.iter().any(is_message), is_passed_on, "{sender}");
        }
    }
}
