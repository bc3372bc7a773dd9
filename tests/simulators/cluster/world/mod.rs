//! The simulated world: the nodes with their clocks and disks, the network, and the event queue.

mod actions;
mod convergence;
mod data;
mod databases;
mod event;
mod fault_injection;
pub mod fleet;
mod hash;
mod key_migration;
mod maintenance;
mod migration;
mod operator;
mod progress;
mod saving;
mod strikes;
mod traffic;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use protocols::base::{Millis, NodeId, Rng, Slot, SlotSet};
use protocols::cluster::frame::Contents;
use protocols::cluster::key_transfers::KeyTransfers;
use protocols::cluster::migration::PausedSlots;
use protocols::cluster::nodes_conf;
use protocols::cluster::{ClusterView, Input, Machine, Settings, Stream};
use protocols::config::deployment;
use protocols::shard;

use self::data::DataPlane;
pub use self::data::{KEYS, keys_of_shard, slot_of};
pub use self::databases::MOVED;
use self::databases::Placements;
use self::event::Event;
pub use self::maintenance::Task;
use self::migration::Migrations;
use crate::cluster::checkers::Checkers;
use crate::cluster::disk::Disk;
use crate::cluster::faults::Faults;
use crate::cluster::network::{End, Network};
use crate::shared::Deployment;
use crate::shared::action_hash::ActionHash;
use crate::shared::aim::Aim;
use crate::shared::store::Store;

/// The size of a simulated cluster.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub primaries: usize,
    pub replicas_each: usize,
}

/// The start of simulated time. Like Unix time, it is far from zero.
const START: Millis = Millis(1_800_000_000_000);
pub const NODE_TIMEOUT: Millis = Millis(1000);
/// Steps between two checks of a machine's own invariants.
const CHECK_EVERY: u64 = 3000;
/// The number of recent events shown in a failure report.
const TRACE_LEN: usize = 150;

#[derive(Clone)]
pub struct SimNode {
    pub machine: Option<Machine>,
    pub disk: Disk,
    pub settings: Settings,
    pub view: Option<Arc<ClusterView>>,
    pub ip: String,
    incarnation: u64,
    /// The offset of its clock from simulated time, in milliseconds.
    clock_ahead: i64,
    paused_until: Millis,
    /// Its saves fail until this time.
    pub disk_fails_until: Millis,
    /// Its saves stall until this time.
    pub disk_stalls_until: Millis,
    /// The number of its latest finished save.
    saved: u64,
    /// The primary that it replicates.
    pub following: Option<NodeId>,
    /// Its replication offset.
    pub offset: u64,
    /// The offset up to which it has acknowledged writes as a primary. `inherited` is its offset at
    /// its latest promotion.
    pub answered: u64,
    pub inherited: Option<u64>,
    /// Whether its data survives a restart.
    pub keeps_data: bool,
    /// How long it takes to load its data.
    pub loads_for: Millis,
    primary_seen: Millis,
    /// When its log last matched its shard's.
    matched_at: Option<Millis>,
    /// What its machine knows of its dataset.
    contents: Contents,
    stream: Stream,
    is_loaded: bool,
    store: Option<Store>,
    for_member: VecDeque<shard::Input>,
    /// Its state of key-by-key migrations, and the session of its store to which that belongs.
    key_transfers: (u64, KeyTransfers),
    /// Its writes are paused for a manual failover.
    writes_paused: bool,
    /// The operator has taken it away, so it does not restart.
    is_retired: bool,
    /// It runs release 0.7.0, which knows no placements, and is to do so after its next start.
    is_old: bool,
    wants_old: bool,
    /// Its keys by slot, written by clients or imported. Used only with atomic slot migrations.
    pub keys: BTreeMap<Slot, BTreeSet<u64>>,
    pub paused_slots: PausedSlots,
    last_heartbeat: Option<Bytes>,
}

/// Counts of the events in a run. Tests check them, because a run without faults proves nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    pub crashes: u64,
    pub partitions: u64,
    pub slots_moved: u64,
    pub takeovers: u64,
    pub failures: u64,
    pub saves_failed: u64,
    /// Saves with fsync.
    pub syncs: u64,
    /// Shard terms started.
    pub terms: u64,
    pub machines_lost: u64,
    /// How often an operator has given up data, or turned the guarantee off.
    pub losses_accepted: u64,
    /// Atomic slot migrations started. `keys_written` counts the keys written meanwhile.
    pub migrations: u64,
    pub keys_written: u64,
}

#[derive(Clone)]
pub struct World {
    pub rng: Rng,
    pub now: Millis,
    pub nodes: Vec<SimNode>,
    pub network: Network,
    pub faults: Faults,
    pub checkers: Checkers,
    pub operator_moves_slots: bool,
    /// Whether to check that no two primaries serve a slot at the same time.
    pub serve_exclusively: bool,
    pub tally: Tally,
    /// `min-replicas-to-ack`. If it is 0, the replication log is not simulated.
    pub keeps_data: usize,
    pub migrations: Migrations,
    pub placements: Placements,
    pub plane: DataPlane,
    pub aim: Aim,
    /// If the run records its protocol steps: those not yet collected, each with its node.
    pub journal: Option<Vec<(usize, String)>>,
    hash: ActionHash,
    /// What the test has drawn for this run, for the failure report.
    pub plan: String,
    /// The settings of the next node that is added.
    pub settings: Settings,
    /// The nodes whose faults last: they do not restart, and no partition heals meanwhile.
    absent: BTreeSet<usize>,
    shape: Shape,
    events: BTreeMap<(Millis, u64), Event>,
    event_count: u64,
    steps: u64,
    trace: VecDeque<String>,
}

impl World {
    pub fn new(seed: u64, shape: Shape) -> World {
        World::keeping_data(seed, shape, 0)
    }

    /// A world with replication logs, in which a write needs `replicas` acknowledgements.
    pub fn keeping_data(seed: u64, shape: Shape, replicas: usize) -> World {
        let count = shape.primaries * (1 + shape.replicas_each);
        let settings = Settings {
            node_timeout: NODE_TIMEOUT,
            replica_validity_factor: 0,
            bus_port: 16379,
            deployment: deployment::Deployment::of_cluster(replicas as u32, false),
            allow_replica_migration: replicas == 0,
            job_timeout: Millis(5000),
            job_pause_max: Millis(2000),
            ..Settings::default()
        };
        let mut world = World {
            rng: Rng::from_seed(seed),
            now: START,
            nodes: Vec::new(),
            network: Network::default(),
            faults: Faults::none(),
            checkers: Checkers::default(),
            operator_moves_slots: false,
            serve_exclusively: false,
            tally: Tally::default(),
            keeps_data: replicas,
            migrations: Migrations::default(),
            placements: Placements::default(),
            plane: DataPlane::new(),
            aim: Aim::new(seed),
            journal: None,
            hash: ActionHash::new(seed),
            plan: String::new(),
            settings,
            absent: BTreeSet::new(),
            shape,
            events: BTreeMap::new(),
            event_count: 0,
            steps: 0,
            trace: VecDeque::new(),
        };
        for _ in 0..count {
            world.add_node();
        }
        world.schedule(Millis(100), Event::InjectFaults);
        world.schedule(Millis(1000), Event::Operator);
        if replicas > 0 {
            world.schedule(Millis(100), Event::Work);
        }
        world
    }

    /// Starts one more node, which knows no other nodes.
    pub fn add_node(&mut self) -> usize {
        let index = self.nodes.len();
        let settings = self.settings.clone();
        self.nodes.push(SimNode {
            machine: None,
            disk: Disk::default(),
            settings,
            view: None,
            ip: format!("10.0.0.{}", index + 1),
            incarnation: 0,
            clock_ahead: 0,
            paused_until: Millis::ZERO,
            disk_fails_until: Millis::ZERO,
            disk_stalls_until: Millis::ZERO,
            saved: 0,
            following: None,
            offset: 0,
            answered: 0,
            inherited: None,
            keeps_data: true,
            loads_for: Millis::ZERO,
            primary_seen: START,
            matched_at: None,
            contents: Contents::Unreported,
            stream: Stream::default(),
            is_loaded: false,
            store: None,
            for_member: VecDeque::new(),
            key_transfers: Default::default(),
            writes_paused: false,
            is_retired: false,
            is_old: false,
            wants_old: false,
            keys: BTreeMap::new(),
            paused_slots: PausedSlots::default(),
            last_heartbeat: None,
        });
        self.start(index);
        index
    }

    pub fn machine(&self, node: usize) -> &Machine {
        self.nodes[node].machine.as_ref().expect("the node runs")
    }

    pub fn id(&self, node: usize) -> NodeId {
        self.machine(node).my_id()
    }

    pub fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].machine.is_some()).collect()
    }

    fn schedule(&mut self, after: Millis, event: Event) {
        self.event_count += 1;
        // Ticks sort last, because a real node handles received frames before its timers.
        let last = if matches!(event, Event::Tick { .. }) { 1 << 63 } else { 0 };
        self.events.insert((self.now + after, self.event_count | last), event);
    }

    /// Marks the log lines of a node with the time and the node's number.
    fn span(&self, node: usize) -> tracing::span::EnteredSpan {
        tracing::info_span!("at", ms = self.now.since(START).0, node).entered()
    }

    fn note(&mut self, text: String) {
        tracing::info!(ms = self.now.since(START).0, "{text}");
        if self.trace.len() == TRACE_LEN {
            self.trace.pop_front();
        }
        self.trace.push_back(format!("{} {text}", self.now.since(START)));
    }

    /// Ends the run with the recent events and every node's view.
    fn fail(&self, what: &str) -> ! {
        let mut report = format!("{what}\n{}\n", self.plan);
        self.trace.iter().for_each(|line| report += &format!("{line}\n"));
        for node in self.running() {
            let machine = self.machine(node);
            let epoch = machine.current_epoch();
            let ok = machine.is_ok();
            report += &format!("node {node}, epoch {epoch}, ok {ok}:\n{}", machine.saved_text());
            if self.keeps_data > 0 {
                report += &format!("{node} {}\n", self.stored(node));
            }
        }
        panic!("{report}");
    }

    pub fn run(&mut self, span: Millis) {
        let end = self.now + span;
        while self.run_event(end) {}
    }

    /// Runs the next event. If none is due by `end`, advances the clock to `end` and returns false.
    pub fn run_event(&mut self, end: Millis) -> bool {
        let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) else {
            self.now = self.now.max(end);
            return false;
        };
        let ((at, _), event) = next.remove_entry();
        self.now = self.now.max(at);
        self.happen(event);
        true
    }

    /// Records a protocol step, if the run has a journal.
    fn record(&mut self, node: usize, step: impl std::fmt::Display) {
        if let Some(journal) = &mut self.journal {
            journal.push((node, step.to_string()));
        }
    }

    /// Runs until `done`, which is checked every 100 ms. Fails if that takes longer than `limit`.
    pub fn run_until(&mut self, what: &str, limit: Millis, done: impl Fn(&World) -> bool) {
        let end = self.now + limit;
        while !done(self) {
            if self.now >= end {
                self.fail(&format!("not within {limit} ms: {what}"));
            }
            self.run(Millis(100));
        }
    }

    fn tick(&mut self, node: usize) {
        let paused = self.pause_left(node);
        let incarnation = self.nodes[node].incarnation;
        if paused > Millis::ZERO {
            return self.schedule(paused, Event::Tick { node, incarnation });
        }
        self.report_replication(node);
        self.step(node, Input::Tick);
        self.tick_member(node);
        self.schedule_tick(node);
    }

    /// How long an event for this node must wait for its pause to end. It adds a millisecond, so
    /// that an event at the very end of the pause also waits and cannot overtake earlier ones.
    fn pause_left(&self, node: usize) -> Millis {
        (self.nodes[node].paused_until + Millis(1)).since(self.now)
    }

    /// Whether this incarnation of the node is still running.
    fn is_alive(&self, node: usize, incarnation: u64) -> bool {
        self.nodes[node].incarnation == incarnation && self.nodes[node].machine.is_some()
    }

    fn reaches(&self, end: End) -> bool {
        let node = &self.nodes[end.node];
        node.incarnation == end.incarnation && node.machine.is_some()
    }

    fn local_now(&self, node: usize) -> Millis {
        Millis(self.now.0.saturating_add_signed(self.nodes[node].clock_ahead))
    }

    fn schedule_tick(&mut self, node: usize) {
        let Some(machine) = &self.nodes[node].machine else { return };
        let after = machine.next_deadline().since(self.local_now(node)).0.clamp(1, 100);
        let incarnation = self.nodes[node].incarnation;
        self.schedule(Millis(after), Event::Tick { node, incarnation });
    }

    fn start(&mut self, node: usize) {
        if self.is_up(node) || self.nodes[node].is_retired || self.absent.contains(&node) {
            return;
        }
        let now = self.local_now(node);
        let power_failed = self.faults.power_fails && self.nodes[node].incarnation > 0;
        self.nodes[node].disk.after_crash(power_failed, &mut self.rng);
        self.choose_release(node);
        let file = self.nodes[node].disk.text();
        let saved = nodes_conf::parse(file, now, false)
            .unwrap_or_else(|error| self.fail(&format!("node {node} cannot read: {error:?}")));
        let rng = self.rng.fork();
        let machine = Machine::new(self.nodes[node].settings.clone(), saved, rng, now);
        self.note(format!("node {node} starts as {}", machine.my_id()));
        let sim = &mut self.nodes[node];
        sim.incarnation += 1;
        sim.machine = Some(machine);
        sim.following = None;
        sim.contents = Contents::Unreported;
        sim.stream = Stream::default();
        sim.is_loaded = false;
        sim.paused_slots = PausedSlots::default();
        sim.saved = 0;
        sim.paused_until = Millis::ZERO;
        sim.writes_paused = false;
        self.open_store(node);
        self.step(node, Input::Tick);
        match self.nodes[node].loads_for {
            Millis::ZERO => self.load(node),
            span => {
                let incarnation = self.nodes[node].incarnation;
                self.schedule(span, Event::Loaded { node, incarnation });
            }
        }
        self.schedule_tick(node);
    }

    /// Loads a restarted node's data, unless the restart lost it.
    fn load(&mut self, node: usize) {
        let lost = self.faults.loses_data && self.rng.chance(0.5);
        let routed = self.routed_keys(node);
        let sim = &mut self.nodes[node];
        let Some(machine) = &sim.machine else { return };
        let mut slots = machine.table().me().slots.clone();
        if self.keeps_data > 0 {
            slots = routed.into_iter().collect();
            let own = &machine.table().primary_of(machine.table().me()).slots;
            self.plane.old_keys = self.plane.old_keys.union(&slots.without(own));
        } else if lost || !sim.keeps_data {
            sim.offset = 0;
            slots = SlotSet::empty();
        }
        self.nodes[node].is_loaded = true;
        if self.keeps_data > 0 {
            self.report_replication(node);
        }
        self.step(node, Input::Loaded { slots });
    }

    /// Kills a node's process. Its peers see their connections close.
    pub fn crash(&mut self, node: usize) {
        self.note(format!("node {node} crashes"));
        self.tally.crashes += 1;
        self.nodes[node].machine = None;
        self.store(node).crash();
        for link in self.network.links_of(node) {
            self.close(link);
        }
    }

    pub fn crash_for(&mut self, node: usize, span: Millis) {
        self.crash(node);
        self.schedule(span, Event::Restart { node });
    }

    /// Restarts a node at once, with changed settings.
    pub fn restart_with(&mut self, node: usize, change: impl Fn(&mut Settings)) {
        change(&mut self.nodes[node].settings);
        self.crash(node);
        self.start(node);
    }

    /// Changes the settings of a running node.
    pub fn reconfigure(&mut self, node: usize, change: impl Fn(&mut Settings)) {
        change(&mut self.nodes[node].settings);
        self.step(node, Input::Settings(Box::new(self.nodes[node].settings.clone())));
    }

    pub fn pause(&mut self, node: usize, span: Millis) {
        self.note(format!("node {node} is paused for {span} ms"));
        self.nodes[node].paused_until = self.now + span;
    }

    /// Ends the pauses of these nodes early. The events that have waited for their end happen now.
    fn resume(&mut self, nodes: &BTreeSet<usize>) {
        for &node in nodes {
            let due = std::mem::take(&mut self.nodes[node].paused_until) + Millis(1);
            let waiting = self.events.range((due, 0)..=(due, u64::MAX));
            for order in Vec::from_iter(waiting.map(|((_, order), _)| *order)) {
                let event = self.events.remove(&(due, order)).expect("listed above");
                self.events.insert((self.now, order), event);
            }
        }
    }

    fn step(&mut self, node: usize, input: Input) {
        if matches!(input, Input::Tick | Input::Loaded { .. } | Input::Received { .. })
            && self.is_up(node)
        {
            self.report_contents(node);
        }
        let now = self.local_now(node);
        let span = self.span(node);
        let Some(machine) = &mut self.nodes[node].machine else { return };
        let mut actions = Vec::new();
        machine.step(now, input, &mut actions);
        drop(span);
        self.steps += 1;
        if self.steps.is_multiple_of(CHECK_EVERY) {
            machine.table().check();
        }
        self.perform(node, actions);
        self.step_member(node);
    }
}
