//! Scale test: the bus traffic and the failover time of a large cluster. It injects only one mass
//! failure, so that a thousand nodes fit into one process.
//!
//! To measure: `REDPOLL_SIM_NODES=1000,2000 scripts/sim 1 scale::`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use bytes::Bytes;
use protocols::base::{Millis, NodeId, Rng, Slot, SlotSet};
use protocols::cluster::frame::NodeFlags;
use protocols::cluster::link::{LinkId, Opened};
use protocols::cluster::{Action, Input, Machine, Settings, nodes_conf};

const START: Millis = Millis(1_800_000_000_000);
/// The latencies of a frame and of a save.
const DELAY: Millis = Millis(1);
const SAVE_DELAY: Millis = Millis(10);
/// The time after which a connection attempt to a dead host fails.
const UNREACHABLE_AFTER: Millis = Millis(3000);
/// The interval between the starts of two nodes.
const START_EVERY: Millis = Millis(5);
/// The warm-up time. Every node hears from or about every other within half the node timeout.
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

/// One end of a connection: its node, and the link ID of the other end.
#[derive(Clone, Copy)]
struct End {
    node: usize,
    peer: LinkId,
    is_open: bool,
}

/// The measurements for one cluster size.
#[derive(Debug)]
struct Measurements {
    messages_per_node_s: f64,
    kilobytes_per_node_s: f64,
    /// The time until every node has marked all killed primaries as FAIL.
    detected: Millis,
    /// The time until every node knows the new owners of their slots.
    served: Millis,
}

struct LargeCluster {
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

impl LargeCluster {
    /// A cluster with one replica per primary, in which every `nodes.conf` lists all nodes.
    fn new(count: usize) -> LargeCluster {
        let mut rng = Rng::from_seed(count as u64);
        let names = (0..count).map(|_| NodeId::random(&mut rng).to_string()).collect();
        let mut cluster = LargeCluster {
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
            cluster.schedule(Millis(START_EVERY.0 * node as u64), Event::Start { node });
        });
        cluster
    }

    fn primaries(&self) -> usize {
        self.names.len() / 2
    }

    fn ip(node: usize) -> String {
        format!("10.0.{}.{}", node / 250, node % 250 + 1)
    }

    fn file(&self, of: usize) -> String {
        let primaries = self.primaries();
        let mut text = String::new();
        let mut nodes: Vec<(&String, usize)> = self.names.iter().zip(0..).collect();
        nodes.sort_unstable();
        for (name, node) in nodes {
            let myself = if node == of { "myself," } else { "" };
            let (role, primary) = match node.checked_sub(primaries) {
                None => ("master", "-"),
                Some(rank) => ("slave", self.names[rank % primaries].as_str()),
            };
            let ip = LargeCluster::ip(node);
            let epoch = node % primaries + 1;
            let address = format!("{ip}:6379@16379,,shard-id={}", self.names[node % primaries]);
            write!(text, "{name} {address} {myself}{role} {primary} 0 1 {epoch} connected")
                .expect("writing to a String cannot fail");
            if node < primaries {
                let first = Slot::COUNT * node / primaries;
                let last = Slot::COUNT * (node + 1) / primaries - 1;
                write!(text, " {first}-{last}").expect("writing to a String cannot fail");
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
                let here = self.ends.len();
                let there = self.ends.len() + 1;
                let here = LinkId(here as u64);
                let there = LinkId(there as u64);
                self.ends.push(End { node: from, peer: there, is_open: true });
                self.ends.push(End { node: to, peer: here, is_open: true });
                let near = LargeCluster::ip(from);
                let far = ip.clone();
                let peer_ip = near.clone();
                let local_ip = far.clone();
                self.step(to, Input::Accepted { link: there, peer_ip, local_ip, is_tls: false });
                let opened = Opened {
                    link: here,
                    ip,
                    bus_port,
                    peer_ip: far,
                    local_ip: near,
                    is_tls: false,
                };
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
        let settings = Settings { bus_port: 16379, ..Settings::default() };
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
                Action::StopReplicating => {
                    self.schedule(DELAY, Event::Reply { node, input: Input::Promoted });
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

    /// Kills a quarter of the primaries at once.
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

    /// Runs until `holds` is true for every node, checked every 100 ms. Returns the time since the
    /// failure.
    fn until(&mut self, what: &str, holds: impl Fn(&Machine) -> bool) -> Millis {
        let since = self.failed_at.expect("after the failure");
        while !self.machines.iter().flatten().all(&holds) {
            assert!(self.now.since(since) < Millis::from_secs(60), "never: {what}");
            self.run(Millis(100));
        }
        self.now.since(since)
    }
}

fn measure(count: usize) -> Measurements {
    let mut cluster = LargeCluster::new(count);
    cluster.run(Millis(START_EVERY.0 * count as u64) + SETTLES);
    cluster.messages = 0;
    cluster.bytes = 0;
    cluster.run(Millis::from_secs(COUNTED_S));
    let per_node_s = |sum: u64| sum as f64 / (COUNTED_S as f64 * count as f64);
    let messages_per_node_s = per_node_s(cluster.messages);
    let kilobytes_per_node_s = per_node_s(cluster.bytes) / 1000.0;
    assert!(cluster.machines.iter().flatten().all(Machine::is_ok), "all was well");
    let gone = cluster.fail();
    let has_failed = |machine: &Machine, id: &NodeId| {
        machine.table().get(*id).is_some_and(|node| node.has(NodeFlags::FAIL))
    };
    let detected = cluster.until("all failures are detected", |machine| {
        gone.iter().all(|id| has_failed(machine, id))
    });
    let serves = |machine: &Machine, id: &NodeId| {
        machine.table().get(*id).is_some_and(|node| node.slot_count > 0)
    };
    let served = cluster.until("all slots are served", |machine| {
        machine.is_ok() && !gone.iter().any(|id| serves(machine, id))
    });
    Measurements { messages_per_node_s, kilobytes_per_node_s, detected, served }
}

#[test]
fn a_quarter_of_many_primaries_is_replaced_soon() {
    let asked = std::env::var("REDPOLL_SIM_NODES").unwrap_or("32".to_owned());
    for count in asked.split(',') {
        let results = measure(count.parse().expect("numbers of nodes"));
        println!("{count} nodes: {results:?}");
        let timeout = Settings::default().node_timeout;
        let traffic = (results.messages_per_node_s, results.kilobytes_per_node_s);
        assert!(traffic.0 > 0.1 && traffic.0 < 300.0 && traffic.1 < 5000.0, "{results:?}");
        assert!(results.detected < timeout + Millis(2000), "{results:?}");
        assert!(results.served < timeout + Millis(10_000), "{results:?}");
    }
}
