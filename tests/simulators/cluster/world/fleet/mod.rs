//! A fleet: nodes that run the autopilot, their seeds, and the supervisor of their processes.

mod causes;
mod checkers;
mod driver;
mod given_up;
mod hosts;
mod leases;
mod mishap;
mod progress;
mod restarts;
mod rollbacks;
mod stalls;

use std::collections::{BTreeMap, BTreeSet};

use protocols::base::{Millis, SlotSet};
use protocols::cluster::admin::SetSlot;
use protocols::cluster::autopilot::{Local, Shape, Status, Verdict};
use protocols::config::deployment;

use self::checkers::Departure;
use self::driver::{Command, Driver};
use self::given_up::GivenUp;
pub use self::hosts::HostLoss;
pub use self::mishap::Mishap;
pub use self::progress::Help;
use self::restarts::Restart;
pub use self::rollbacks::Rollbacks;
pub use self::stalls::StallCycle;
use super::{Event, World};
use crate::shared::files::Persistence;
use crate::shared::{Deployment, POLL, pick};

/// The configuration that all nodes share.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// `min-replicas-to-ack`.
    pub acks: u32,
    pub persistence: Persistence,
    pub has_hostnames: bool,
    pub zones: usize,
    pub replace_after: Millis,
}

impl Setup {
    /// A cache has no data files, and has `autopilot-give-up-lost`.
    pub fn is_cache(&self) -> bool {
        self.persistence == Persistence::None
    }

    pub fn deployment(&self) -> deployment::Deployment {
        deployment::Deployment::of_cluster(self.acks, self.is_cache())
    }

    /// A cache with the guarantee has `cluster-single-shard`.
    pub fn is_single_shard_cache(&self) -> bool {
        self.is_cache() && self.acks > 0
    }
}

/// The probabilities of the faults that only the autopilot meets.
#[derive(Clone, Copy, Debug, Default)]
pub struct Hazards {
    /// A lookup of the seeds fails, or is partial or stale.
    pub wrong_seeds: f64,
    pub late_status: f64,
    pub late_command: f64,
    /// A node is paused between a decision and its command.
    pub frozen_sender: f64,
    /// Half of the steps are delayed while their sender's shard fails over.
    pub deposes_senders: bool,
}

/// The part of a node that only the autopilot's runs have.
#[derive(Clone)]
struct Instance {
    /// The number in its host name.
    name: usize,
    /// The machine on which it runs.
    host: usize,
    shape: Shape,
    driver: Driver,
    departure: Option<Departure>,
    is_disk_full: bool,
    /// The end of each of its stalls.
    stalls: Vec<Millis>,
}

#[derive(Clone)]
pub struct Fleet {
    pub world: World,
    pub setup: Setup,
    pub hazards: Hazards,
    /// The number of machines. New nodes go to them in turn, as they go to the zones.
    pub host_count: usize,
    /// Whether to check that no slot has two leases. Forced failovers, clock jumps, migrations and
    /// restarted voters can break that.
    pub checks_leases: bool,
    /// The checker of the writes that a failover may undo, in the runs that have it.
    pub rollbacks: Option<Rollbacks>,
    /// The shape of the next node that starts.
    pub shape: Shape,
    /// The fewest nodes per shard that any node has wanted since the cluster last had its shape.
    smallest_shard: usize,
    /// When the present cluster was founded.
    founded_at: Millis,
    given_up: Vec<GivenUp>,
    restarts: Vec<Restart>,
    /// What the operator has had to do in the latest [`Fleet::settle`].
    pub help: Vec<Help>,
    /// The live members that a deposed primary has forgotten, and when.
    wrongly_forgotten: Vec<(usize, Millis)>,
    instances: Vec<Instance>,
    commands: Vec<Command>,
    sent: u64,
    /// The node that last made a decision as coordinator, and when.
    coordinator: Option<(usize, Millis)>,
    /// Earlier answers to a lookup of the seeds.
    old_seeds: Vec<BTreeSet<String>>,
    /// The digest of the functions in each lineage of logs.
    functions: BTreeMap<Option<u64>, u64>,
    addresses_used: usize,
}

impl Fleet {
    pub fn new(seed: u64, setup: Setup, shape: Shape) -> Fleet {
        // The logs are simulated even without the guarantee.
        let empty = super::Shape { primaries: 0, replicas_each: 0 };
        let mut world = World::keeping_data(seed, empty, 1);
        world.settings.deployment = setup.deployment();
        world.settings.has_autopilot = true;
        world.settings.single_shard = setup.is_single_shard_cache();
        world.settings.replica_validity_factor = if setup.is_cache() { 10 } else { 0 };
        world.settings.repl_ping_replica_period = Millis(1000);
        world.settings.require_full_coverage = false;
        world.settings.blacklist_ttl = Millis::from_secs(5);
        world.plane.has_operator = false;
        world.plane.clients.rate = 0.1;
        Fleet {
            world,
            setup,
            hazards: Hazards::default(),
            host_count: 3,
            checks_leases: false,
            rollbacks: None,
            shape,
            smallest_shard: shape.shard_size(),
            founded_at: Millis::ZERO,
            given_up: Vec::new(),
            restarts: Vec::new(),
            help: Vec::new(),
            wrongly_forgotten: Vec::new(),
            instances: Vec::new(),
            commands: Vec::new(),
            sent: 0,
            coordinator: None,
            old_seeds: Vec::new(),
            functions: BTreeMap::new(),
            addresses_used: 0,
        }
    }

    /// Gives the nodes that start from now on the node timeout of `profile cache`, and checks their
    /// leases.
    pub fn use_cache_timeout(&mut self) {
        self.world.settings.node_timeout = Millis(2000);
        self.checks_leases = true;
    }

    pub fn run(&mut self, span: Millis) {
        let end = self.world.now + span;
        while self.world.now < end {
            self.world.run(POLL);
            self.poll();
        }
    }

    /// Advances the autopilots and their commands, and runs the periodic checks.
    pub fn poll(&mut self) {
        for node in 0..self.instances.len() {
            self.check_departure(node);
            self.drive(node);
        }
        self.deliver_commands();
        self.check_given_up_keys();
        self.check_restarts();
        self.check_rollbacks();
        self.check_wrongly_forgotten();
        if self.checks_leases {
            self.check_leases();
        }
    }

    /// The node that last made a decision as coordinator.
    pub fn last_coordinator(&self) -> Option<usize> {
        self.coordinator.map(|(node, _)| node)
    }

    pub fn count(&mut self, event: &str) {
        self.world.aim.coverage.count(&format!("autopilot: {event}"));
    }

    /// The nodes that run or will restart, in the order of their names.
    pub fn present(&self) -> Vec<usize> {
        let mut nodes = self.world.present();
        let address = |node: usize| self.world.nodes[node].ip.parse::<std::net::IpAddr>().ok();
        match self.setup.has_hostnames {
            true => nodes.sort_by_key(|node| self.instances[*node].name),
            false => nodes.sort_by_key(|node| address(*node)),
        }
        nodes
    }

    /// The present nodes that the shape needs: the first by name. Without numbered hostnames, no
    /// zone has more of them than it must.
    pub fn kept(&self) -> Vec<usize> {
        let (nodes, wanted) = (self.present(), self.shape.nodes());
        let zone = |node: &usize| self.instances[*node].name % self.setup.zones;
        let rank = |at: usize| nodes[..at].iter().filter(|it| zone(it) == zone(&nodes[at])).count();
        let within = |limit: usize| {
            let places = (0..nodes.len()).filter(|at| rank(*at) < limit);
            Vec::from_iter(places.map(|at| nodes[at]).take(wanted))
        };
        let least = if self.setup.has_hostnames { wanted } else { 1 };
        (least..=wanted).map(within).find(|it| it.len() == wanted).unwrap_or_else(|| nodes.clone())
    }

    fn new_address(&mut self) -> String {
        self.addresses_used += 1;
        format!("10.1.0.{}", self.addresses_used)
    }

    /// Starts an empty node under a new name.
    pub fn add(&mut self) -> usize {
        let ip = self.new_address();
        self.start(self.instances.len(), ip)
    }

    fn start(&mut self, name: usize, ip: String) -> usize {
        let world = &mut self.world;
        let Setup { has_hostnames, zones, .. } = self.setup;
        if has_hostnames {
            world.settings.announce_hostname = format!("node-{name}");
        }
        if zones > 1 {
            world.settings.announcement.zone = format!("zone-{}", name % zones);
        }
        let node = world.add_node();
        world.note(format!("fleet: node {node} is node-{name} at {ip}"));
        world.nodes[node].ip = ip;
        world.store(node).configure(self.setup.persistence);
        let driver = Driver::default();
        self.instances.push(Instance {
            name,
            host: name % self.host_count,
            shape: self.shape,
            driver,
            departure: None,
            is_disk_full: false,
            stalls: Vec::new(),
        });
        node
    }

    /// Stops a node for good.
    pub fn remove(&mut self, node: usize) {
        self.world.note(format!("fleet: node {node} is gone"));
        self.world.crash(node);
        self.world.nodes[node].is_retired = true;
    }

    /// Replaces a node by an empty one with its host name.
    pub fn wipe(&mut self, node: usize, keeps_address: bool) {
        self.remove(node);
        let ip = if keeps_address { self.world.nodes[node].ip.clone() } else { self.new_address() };
        self.start(self.instances[node].name, ip);
    }

    /// Restarts nodes cleanly, with new addresses or with each other's.
    pub fn readdress(&mut self, nodes: &[usize], swaps: bool) {
        let mut ips: Vec<_> = nodes.iter().map(|it| self.world.nodes[*it].ip.clone()).collect();
        ips.rotate_left(1);
        self.world.absent.extend(nodes);
        for &node in nodes {
            if self.world.is_up(node) {
                self.world.shut_down_for(node, POLL);
            }
        }
        while nodes.iter().any(|node| self.world.is_up(*node)) {
            self.run(POLL);
        }
        self.world.absent.clear();
        for (&node, ip) in nodes.iter().zip(ips) {
            let ip = if swaps { ip } else { self.new_address() };
            self.world.note(format!("fleet: node {node} moves to {ip}"));
            self.world.nodes[node].ip = ip;
            let downtime = Millis(self.world.rng.below(1500));
            self.world.schedule(downtime, Event::Restart { node });
        }
    }

    /// Gives the fleet's shape to one more node, and returns that node.
    pub fn roll(&mut self) -> Option<usize> {
        let mut old = self.present();
        old.retain(|node| self.instances[*node].shape != self.shape);
        let node = (!old.is_empty()).then(|| pick(&mut self.world.rng, &old))?;
        self.instances[node].shape = self.shape;
        self.smallest_shard = self.smallest_shard.min(self.shape.shard_size());
        Some(node)
    }

    /// Loads a function on the shards with slots, as a gateway does.
    pub fn load_function(&mut self) {
        for node in self.owners() {
            self.functions.insert(self.world.stored(node).data.lineage(), 1);
        }
    }

    /// Acts as `redpoll cluster fix --delete-stray-keys`, if the autopilot names that remedy and
    /// the keys have one of the causes that the manual gives.
    fn delete_stray_keys(&mut self) {
        for node in self.world.running() {
            let table = self.world.machine(node).table();
            let me = table.me();
            let importing = table.open().importing.keys().copied().collect();
            let stray: SlotSet = self.world.key_slots(node).union(&importing).without(&me.slots);
            let stray = stray.intersection(&self.world.plane.old_keys);
            let name = self.status(node).me.name();
            let is_advised = self.world.running().into_iter().any(|it| {
                let reason = self.reason(it);
                reason.contains("--delete-stray-keys") && (it == node || reason.starts_with(&name))
            });
            if me.is_primary() && !stray.is_empty() && is_advised {
                let has_keys = !self.world.key_slots(node).intersection(&stray).is_empty();
                let help = Help::StrayKeysDeleted { node };
                // Closing the slots may take several calls, because it may wait for a commit.
                if has_keys || !self.help.contains(&help) {
                    self.record_help(help);
                }
                self.count("stray keys deleted");
                stray.iter().for_each(|slot| self.world.set_slot(node, slot, SetSlot::Stable));
                self.world.delete_keys(node, &stray);
            }
        }
    }

    pub fn set_disk_full(&mut self, node: usize, is_full: bool) {
        self.world.note(format!("fleet: the disk of node {node} is full: {is_full}"));
        self.instances[node].is_disk_full = is_full;
        self.instances[node].driver.wake();
    }

    /// The running nodes that consider slots their own.
    pub fn owners(&self) -> Vec<usize> {
        self.world.running().into_iter().filter(|it| self.world.slot_count(*it) > 0).collect()
    }

    fn knows_slots(&self, node: usize) -> bool {
        self.world.nodes[node].view.as_ref().is_some_and(|view| view.size > 0)
    }

    /// One lookup of the seeds. It is always accurate when a partial answer could let the empty
    /// nodes form a second cluster.
    fn look_up_seeds(&mut self, shape: Shape) -> BTreeSet<String> {
        let nodes = self.world.present();
        let all: BTreeSet<_> = nodes.iter().map(|it| self.world.nodes[*it].ip.clone()).collect();
        if self.old_seeds.last() != Some(&all) {
            self.old_seeds.push(all.clone());
        }
        let empty = nodes.iter().filter(|node| !self.knows_slots(**node)).count();
        let could_mislead = empty >= shape.nodes() && nodes.len() > shape.nodes();
        if could_mislead || !self.world.rng.chance(self.hazards.wrong_seeds) {
            return all;
        }
        self.count("wrong seeds");
        let rng = &mut self.world.rng;
        match rng.index(3) {
            0 => BTreeSet::new(),
            1 => all.into_iter().filter(|_| rng.chance(0.7)).collect(),
            _ => self.old_seeds[rng.index(self.old_seeds.len())].clone(),
        }
    }

    /// A running node's reply to PEER STATUS.
    pub fn status(&self, node: usize) -> Status {
        let Instance { shape, driver, is_disk_full, .. } = &self.instances[node];
        let store = self.world.stored(node);
        let is_linked = store.upstream.is_none() || store.link.iter().any(|link| link.is_up());
        let verdict = driver.verdict(*shape).cloned();
        let local = Local {
            shape: Some(*shape),
            is_founding: driver.pilot.is_founding(),
            gives_up_lost: self.world.settings.deployment.gives_up_shards(),
            has_node_majority: self.world.nodes[node].settings.deployment.needs_node_majority(),
            is_stalling: self.is_stalling(node),
            restarts_empty: self.setup.is_single_shard_cache(),
            replicas_to_ack: self.setup.acks,
            uptime: self.world.now.since(driver.started).0,
            write_problem: is_disk_full.then(|| "cannot write its append-only file".to_owned()),
            verdict: verdict.unwrap_or_else(|| Verdict::working("polling the nodes")),
            is_loading: store.is_loading(),
            has_keys: !store.data.keys.is_empty(),
            upstream: store.upstream.map(|it| self.world.stored(it).me),
            link_problem: (!is_linked).then(|| "it is not in sync with its primary".to_owned()),
            functions: self.functions.get(&store.data.lineage()).copied().unwrap_or(0),
            ..Local::default()
        };
        let status = Status::of(self.world.machine(node), local, self.world.local_now(node));
        let placement_version = status.placement_version.filter(|_| !self.world.nodes[node].is_old);
        Status { placement_version, ..status }
    }
}
