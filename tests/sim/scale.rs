//! What a large cluster costs, and how soon it mends itself: without faults but one, so that a
//! thousand nodes fit into a process.
//!
//! `REDPOLL_SIM_NODES=1000,2000 cargo test --release --test sim scale -- --nocapture` measures.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use bytes::Bytes;
use redpoll::base::{Millis, NodeId, Rng, Slot, SlotSet};
use redpoll::cluster::bus_link::{LinkId, Opened};
use redpoll::cluster::flags::NodeFlags;
use redpoll::cluster::{Action, Input, Machine, Settings, nodes_conf};

const START: Millis = Millis(1_800_000_000_000);
/// A frame takes so long, and a save.
const DELAY: Millis = Millis(1);
const SAVE_DELAY: Millis = Millis(10);
/// When an attempt to connect to a host that is down fails.
const UNREACHABLE_AFTER: Millis = Millis(3000);
/// Nodes start one after the other.
const START_EVERY: Millis = Millis(5);
/// Every node hears of every other within half the node timeout.
const SETTLES: Millis = Millis(10_000);
/// How long traffic is counted.
const COUNTED_S: u64 = 8;

enum Event {
    Start { node: usize },
    Tick { node: usize },
    Connect { from: usize, to: Option<usize>, target: NodeId, ip: String, bus_port: u16 },
    Reply { node: usize, input: Input },
    Arrive { to: LinkId, frame: Bytes },
}

/// One end of a connection: whose it is, and the other end.
#[derive(Clone, Copy)]
struct End {
    node: usize,
    peer: LinkId,
    is_open: bool,
}

/// What a cluster of a size does.
#[derive(Debug)]
struct Figures {
    messages_per_node_s: f64,
    kilobytes_per_node_s: f64,
    /// Until every node knows that all of them have failed.
    detected: Millis,
    /// Until every node knows who serves their slots.
    served: Millis,
}

struct Crowd {
    rng: Rng,
    now: Millis,
    names: Vec<String>,
    machines: Vec<Option<Machine>>,
    ends: Vec<End>,
    events: BTreeMap<(Millis, u64), Event>,
    event_count: u64,
    messages: u64,
    bytes: u64,
    failed_at: Option<Millis>,
}

impl Crowd {
    /// As many replicas as primaries, which all know each other from `nodes.conf`.
    fn new(count: usize) -> Crowd {
        let mut rng = Rng::from_seed(count as u64);
        let names = (0..count).map(|_| NodeId::random(&mut rng).to_string()).collect();
        let mut crowd = Crowd {
            rng,
            now: START,
            names,
            machines: (0..count).map(|_| None).collect(),
            ends: Vec::new(),
            events: BTreeMap::new(),
            event_count: 0,
            messages: 0,
            bytes: 0,
            failed_at: None,
        };
        (0..count).for_each(|node| {
            crowd.schedule(Millis(START_EVERY.0 * node as u64), Event::Start { node });
        });
        crowd
    }

    fn primaries(&self) -> usize {
        self.names.len() / 2
    }

    fn ip(node: usize) -> String {
        format!("10.0.{}.{}", node / 250, node % 250 + 1)
    }

    fn file(&self, of: usize) -> String {
        let (primaries, mut text) = (self.primaries(), String::new());
        let mut nodes: Vec<(&String, usize)> = self.names.iter().zip(0..).collect();
        nodes.sort_unstable();
        for (name, node) in nodes {
            let myself = if node == of { "myself," } else { "" };
            let (role, primary) = match node.checked_sub(primaries) {
                None => ("master", "-"),
                Some(rank) => ("slave", self.names[rank % primaries].as_str()),
            };
            let (ip, epoch) = (Crowd::ip(node), node % primaries + 1);
            let address = format!("{ip}:6379@16379,,shard-id={}", self.names[node % primaries]);
            write!(text, "{name} {address} {myself}{role} {primary} 0 1 {epoch} connected")
                .expect("a string takes all");
            if node < primaries {
                let first = Slot::COUNT * node / primaries;
                let last = Slot::COUNT * (node + 1) / primaries - 1;
                write!(text, " {first}-{last}").expect("a string takes all");
            }
            text.push('\n');
        }
        text + &format!("vars currentEpoch {primaries} lastVoteEpoch 0\n")
    }

    fn schedule(&mut self, after: Millis, event: Event) {
        self.event_count += 1;
        self.events.insert((self.now + after, self.event_count), event);
    }

    fn run(&mut self, span: Millis) {
        let end = self.now + span;
        while let Some(first) = self.events.first_entry().filter(|first| first.key().0 <= end) {
            self.now = first.key().0;
            let event = first.remove();
            self.happen(event);
        }
        self.now = end;
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Start { node } => self.start(node),
            Event::Tick { node } => {
                if self.machines[node].is_some() {
                    let data_age = self.failed_at.map_or(Millis::ZERO, |at| self.now.since(at));
                    self.step(node, Input::Replication { offset: 1, data_age });
                    self.step(node, Input::Tick);
                    self.schedule(Millis(100), Event::Tick { node });
                }
            }
            Event::Connect { from, to, target, ip, bus_port } => {
                let Some(to) = to.filter(|to| self.machines[*to].is_some()) else {
                    let input = Input::ConnectFailed { node: target };
                    self.schedule(UNREACHABLE_AFTER, Event::Reply { node: from, input });
                    return;
                };
                let (here, there) = (self.ends.len(), self.ends.len() + 1);
                let (here, there) = (LinkId(here as u64), LinkId(there as u64));
                self.ends.push(End { node: from, peer: there, is_open: true });
                self.ends.push(End { node: to, peer: here, is_open: true });
                let (near, far) = (Crowd::ip(from), ip.clone());
                let (peer_ip, local_ip) = (near.clone(), far.clone());
                self.step(to, Input::Accepted { link: there, peer_ip, local_ip });
                let opened = Opened { link: here, ip, bus_port, peer_ip: far, local_ip: near };
                self.step(from, Input::Connected { node: target, opened });
            }
            Event::Reply { node, input } => self.step(node, input),
            Event::Arrive { to, frame } => {
                let end = self.ends[to.0 as usize];
                if end.is_open {
                    self.step(end.node, Input::Received { link: to, frame });
                }
            }
        }
    }

    fn start(&mut self, node: usize) {
        let saved = nodes_conf::parse(&self.file(node), self.now, false).expect("well formed");
        let settings = Settings { can_replicate: true, bus_port: 16379, ..Settings::default() };
        self.machines[node] = Some(Machine::new(settings, saved, self.rng.fork(), self.now));
        let me = self.machines[node].as_ref().expect("just made").table().me();
        let slots: SlotSet = me.slots.clone();
        self.step(node, Input::Loaded { slots });
        let first = Millis(self.rng.below(100));
        self.schedule(first, Event::Tick { node });
    }

    fn step(&mut self, node: usize, input: Input) {
        let Some(machine) = &mut self.machines[node] else { return };
        let mut actions = Vec::new();
        machine.step(self.now, input, &mut actions);
        for action in actions {
            match action {
                Action::Send { link, frame } => {
                    self.messages += 1;
                    self.bytes += frame.len() as u64;
                    let to = self.ends[link.0 as usize].peer;
                    self.schedule(DELAY, Event::Arrive { to, frame });
                }
                Action::Persist { number, .. } => {
                    let input = Input::Saved { number, is_done: true };
                    self.schedule(SAVE_DELAY, Event::Reply { node, input });
                }
                Action::StopFollowing => {
                    self.schedule(DELAY, Event::Reply { node, input: Input::Leads });
                }
                Action::Connect { node: target, ip, bus_port } => {
                    let octets: Vec<usize> =
                        ip.split('.').map(|octet| octet.parse().expect("a number")).collect();
                    let to = Some(octets[2] * 250 + octets[3] - 1);
                    self.schedule(DELAY, Event::Connect { from: node, to, target, ip, bus_port });
                }
                Action::CloseLink(link) => self.close(link),
                _ => {}
            }
        }
    }

    fn close(&mut self, link: LinkId) {
        let End { peer, is_open, .. } = self.ends[link.0 as usize];
        if is_open {
            self.ends[link.0 as usize].is_open = false;
            let end = &mut self.ends[peer.0 as usize];
            end.is_open = false;
            let node = end.node;
            self.schedule(DELAY, Event::Reply { node, input: Input::Closed { link: peer } });
        }
    }

    /// A quarter of the primaries end at once.
    fn fail(&mut self) -> BTreeSet<NodeId> {
        self.failed_at = Some(self.now);
        let gone = 0..self.primaries().div_ceil(4);
        for node in gone.clone() {
            self.machines[node] = None;
        }
        for link in 0..self.ends.len() {
            if gone.contains(&self.ends[link].node) {
                self.close(LinkId(link as u64));
            }
        }
        gone.map(|node| self.names[node].parse().expect("a name")).collect()
    }

    /// How long it takes until that holds for every node, looked at ten times a second.
    fn until(&mut self, what: &str, holds: impl Fn(&Machine) -> bool) -> Millis {
        let since = self.failed_at.expect("after the failure");
        while !self.machines.iter().flatten().all(&holds) {
            assert!(self.now.since(since) < Millis::from_secs(60), "never: {what}");
            self.run(Millis(100));
        }
        self.now.since(since)
    }
}

fn measure(count: usize) -> Figures {
    let mut crowd = Crowd::new(count);
    crowd.run(Millis(START_EVERY.0 * count as u64) + SETTLES);
    (crowd.messages, crowd.bytes) = (0, 0);
    crowd.run(Millis::from_secs(COUNTED_S));
    let per_node_s = |sum: u64| sum as f64 / (COUNTED_S as f64 * count as f64);
    let (messages_per_node_s, kilobytes_per_node_s) =
        (per_node_s(crowd.messages), per_node_s(crowd.bytes) / 1000.0);
    assert!(crowd.machines.iter().flatten().all(Machine::is_ok), "all was well");
    let gone = crowd.fail();
    let has_failed = |machine: &Machine, id: &NodeId| {
        machine.table().get(*id).is_some_and(|node| node.has(NodeFlags::FAIL))
    };
    let detected =
        crowd.until("all is known", |machine| gone.iter().all(|id| has_failed(machine, id)));
    let serves = |machine: &Machine, id: &NodeId| {
        machine.table().get(*id).is_some_and(|node| node.slot_count > 0)
    };
    let served = crowd.until("all is served", |machine| {
        machine.is_ok() && !gone.iter().any(|id| serves(machine, id))
    });
    Figures { messages_per_node_s, kilobytes_per_node_s, detected, served }
}

#[test]
fn a_quarter_of_many_primaries_is_replaced_soon() {
    let asked = std::env::var("REDPOLL_SIM_NODES").unwrap_or("32".to_owned());
    for count in asked.split(',') {
        let figures = measure(count.parse().expect("numbers of nodes"));
        println!("{count} nodes: {figures:?}");
        let timeout = Settings::default().node_timeout;
        let traffic = (figures.messages_per_node_s, figures.kilobytes_per_node_s);
        assert!(traffic.0 > 0.1 && traffic.0 < 300.0 && traffic.1 < 5000.0, "{figures:?}");
        assert!(figures.detected < timeout + Millis(2000), "{figures:?}");
        assert!(figures.served < timeout + Millis(10_000), "{figures:?}");
    }
}
