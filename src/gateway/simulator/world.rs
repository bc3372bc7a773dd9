//! One run: a period of changes and failures, after which all clients must finish.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::sync::Arc;

use super::checker::Checker;
use super::client::Client;
use super::cluster::{Cluster, Health, NODES, TAGS};
use super::driver::{Connection, Gateway, Turn};
use super::session::Identity;
use super::wire::SharedWire;
use crate::base::{Millis, Rng};
use crate::cluster::ClusterView;
use crate::config::Settings;
use crate::state::Server;

const GATEWAYS: usize = 2;
const CONNECTIONS: usize = 5;
const STEPS_WITH_FAULTS: usize = 250;
const OUTAGE_TIMEOUT: Millis = Millis(300);
/// The time in which the clients must finish. It allows for one wait for a dead shard, but not for
/// one in each pipeline.
const FINISH_WITHIN: Millis = Millis(3 * OUTAGE_TIMEOUT.0);

/// A deliberate mistake of the nodes or the driver, which a checker must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    NoFence,
    LostRequestsAreRetried,
    AllLinksAreRead,
    ScriptsAreIgnored,
    ClosingIsIgnored,
    OutagesAreForgotten,
    OnlyHomeTracks,
    WatchIsIgnored,
    WaitIsIgnored,
    LinksKeepTheirUser,
}

/// What all runs share, because it is slow to create.
pub struct Fixture {
    /// The gateways' nodes. The router uses only their counters and script caches.
    servers: [Arc<Server>; GATEWAYS],
    template: ClusterView,
}

impl Fixture {
    pub fn new(server: impl Fn() -> Arc<Server>) -> Fixture {
        let servers = [(); GATEWAYS].map(|()| server());
        Fixture { servers, template: ClusterView::of_new_node() }
    }
}

/// The counts that show what runs have covered.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    pub answered: usize,
    pub errors: usize,
    pub retries: u64,
    pub closed: usize,
    pub throttled: usize,
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Tally) {
        self.answered += other.answered;
        self.errors += other.errors;
        self.retries += other.retries;
        self.closed += other.closed;
        self.throttled += other.throttled;
    }
}

/// Everything outside the gateways.
pub struct Environment {
    pub cluster: Cluster,
    pub wires: Vec<SharedWire>,
    pub checker: Checker,
    /// The changes in home sessions that their routers have yet to see, by client.
    pub identities: BTreeMap<usize, Identity>,
    pub settings: Settings,
    pub flaw: Option<Flaw>,
    /// The largest portion that a router gets. With `None`, most turns have no memory limit.
    pub portion_max: Option<usize>,
    /// The period of changes and failures has not ended.
    pub is_disturbed: bool,
    pub rng: Rng,
    pub now: Millis,
}

pub struct World<'a> {
    template: &'a ClusterView,
    env: Environment,
    gateways: Vec<Gateway>,
    connections: Vec<Connection>,
    has_failures: bool,
    clients: usize,
    tally: Tally,
}

impl<'a> World<'a> {
    pub fn new(fixture: &'a Fixture, seed: u64, has_failures: bool, flaw: Option<Flaw>) -> Self {
        let mut rng = Rng::from_seed(seed);
        let nodes = [(); GATEWAYS].map(|()| rng.index(NODES));
        let has_old_nodes = rng.chance(0.2);
        let mut checker = Checker::default();
        checker.allowed_errors.extend(["LOADING", "NOACK"].iter().filter(|_| has_failures));
        checker.allowed_errors.extend(has_old_nodes.then_some("NOSCRIPT"));
        let settings = Settings {
            gateway_outage_timeout: OUTAGE_TIMEOUT,
            gateway_split_transactions: true,
            ..Settings::default()
        };
        let cluster = Cluster::new(&nodes, has_old_nodes, &mut rng);
        let wires = Vec::new();
        let now = Millis(1_000_000);
        let portion_max = [None, None, Some(8), Some(4096)][rng.index(4)];
        let env = Environment {
            cluster,
            wires,
            checker,
            settings,
            flaw,
            portion_max,
            is_disturbed: true,
            identities: BTreeMap::new(),
            rng,
            now,
        };
        let gateway = |(node, server): (usize, &Arc<Server>)| {
            server.scripts.flush();
            server.stats.gateway.retries.store(0, std::sync::atomic::Ordering::Relaxed);
            Gateway::new(node, Arc::clone(server), &fixture.template, &env)
        };
        World {
            template: &fixture.template,
            gateways: nodes.into_iter().zip(&fixture.servers).map(gateway).collect(),
            env,
            connections: Vec::new(),
            has_failures,
            clients: 0,
            tally: Tally::default(),
        }
    }

    pub fn run(mut self) -> Tally {
        for _ in 0..STEPS_WITH_FAULTS {
            self.connect();
            let migrating = self.env.cluster.migrating_tag();
            self.disturb();
            // The source of a migration deletes the keys that it has sent.
            if let Some(tag) = self.env.cluster.migrating_tag().filter(|_| migrating.is_none()) {
                self.invalidate(self.env.cluster.owner(tag), tag);
            }
            if self.env.rng.chance(0.2) {
                let tag = self.env.rng.index(TAGS.len());
                self.write(tag);
            }
            self.env.now = self.env.now + Millis(self.env.rng.below(12));
            self.step(0.7);
        }
        self.env.is_disturbed = false;
        let leaves_one_dead = self.has_failures && self.env.rng.chance(0.5);
        self.env.cluster.settle(leaves_one_dead, &mut self.env.rng);
        let workers =
            self.connections.iter_mut().filter(|it| !(it.client.is_subscriber || it.has_left));
        workers.for_each(|connection| connection.client.pipelines += 6);
        self.finish();
        self.connections.iter_mut().for_each(|connection| connection.is_stalled = false);
        self.finish();
        self.check_subscriptions();
        self.check_caches();
        (0..TAGS.len()).for_each(|tag| self.write(tag));
        self.check_caches();
        while let Some(connection) = self.connections.pop() {
            self.count(&connection);
        }
        let retries = self.gateways.iter().map(Gateway::retries).sum();
        Tally { errors: self.env.checker.errors, retries, ..self.tally }
    }

    fn connect(&mut self) {
        if self.connections.len() < CONNECTIONS {
            self.clients += 1;
            let client = Client::new(self.clients, self.env.rng.chance(0.2));
            let index = self.env.rng.index(GATEWAYS);
            self.connections.push(Connection::new(client, index, &self.gateways[index]));
        }
    }

    fn disturb(&mut self) {
        let Environment { cluster, wires, rng, .. } = &mut self.env;
        let index = rng.index(self.connections.len());
        let connection = &mut self.connections[index];
        let wire = wires.get(rng.index(wires.len().max(1))).filter(|it| !it.borrow().is_home);
        match (rng.below(200), wire) {
            (0..20, _) => cluster.change(rng),
            (20..22, _) => connection.is_stalled ^= true,
            (22, _) => {
                connection.has_left = true;
                connection.client.pipelines = 0;
            }
            _ if !self.has_failures => {}
            (23..40, _) => cluster.fail(rng),
            (40..42, Some(wire)) => wire.borrow_mut().cut(),
            (42, Some(wire)) => wire.borrow_mut().is_outdated = true,
            _ => {}
        }
    }

    /// Changes a tag's key, as a client of its node's own port would.
    fn write(&mut self, tag: usize) {
        let node = self.env.cluster.holder(tag);
        if self.env.cluster.nodes[node].health != Health::Dead {
            let caches = self.connections.iter_mut().filter_map(|it| it.client.cache.as_mut());
            caches.for_each(|cache| cache.read_elsewhere(tag, &self.env.checker));
            self.env.checker.versions[tag] += 1;
            self.invalidate(node, tag);
        }
    }

    /// Reports a change to the sessions of a node and of its replica.
    fn invalidate(&self, node: usize, tag: usize) {
        for wire in self.env.wires.iter().filter(|wire| wire.borrow().node / 2 == node / 2) {
            wire.borrow_mut().invalidate(tag);
        }
    }

    /// Checks that no client that is still connected has a stale key.
    fn check_caches(&mut self) {
        self.env.now = self.env.now + OUTAGE_TIMEOUT;
        self.finish();
        let Environment { cluster, checker, .. } = &self.env;
        for cache in self.connections.iter().filter_map(|it| it.client.cache.as_ref()) {
            // A gap in a broadcast may last while its primary is dead.
            let is_dead = |tag: usize| cluster.nodes[cluster.holder(tag)].health == Health::Dead;
            let tags = (0..TAGS.len()).filter(|&tag| !(cache.is_broadcast && is_dead(tag)));
            tags.for_each(|tag| cache.check(tag, checker));
        }
    }

    /// Gives each actor a turn with this probability. Returns whether any has made progress.
    fn step(&mut self, probability: f64) -> bool {
        let env = &mut self.env;
        let mut has_progressed = false;
        for gateway in &mut self.gateways {
            let gets_view = env.rng.chance(probability.powi(7));
            gateway.tick(gets_view.then_some(self.template), env);
        }
        env.wires.retain(|wire| !wire.borrow().is_unused());
        for wire in env.wires.clone() {
            has_progressed |= env.rng.chance(probability) && wire.borrow_mut().step(env);
        }
        for index in (0..self.connections.len()).rev() {
            let connection = &mut self.connections[index];
            if connection.is_stalled || !self.env.rng.chance(probability) {
                continue;
            }
            let turn = connection.turn(&mut self.gateways[connection.gateway], &mut self.env);
            has_progressed |= turn != Turn::Idle;
            if turn == Turn::Closed {
                let connection = self.connections.remove(index);
                let may_close = self.has_failures
                    || connection.has_left
                    || connection.client.is_subscriber
                    || connection.client.cache.is_some();
                assert!(may_close, "a planned change has closed a connection");
                self.tally.closed += 1;
                self.count(&connection);
            }
        }
        has_progressed
    }

    fn count(&mut self, connection: &Connection) {
        self.tally.answered += connection.client.answered;
        self.tally.throttled += usize::from(connection.was_throttled);
    }

    /// Runs until all clients that are not stalled have their replies. Time passes only while
    /// nothing can happen.
    fn finish(&mut self) {
        let deadline = self.env.now + FINISH_WITHIN;
        for _ in 0..100_000 {
            if self.step(1.0) || self.step(1.0) {
                continue;
            }
            if self.connections.iter().all(|it| it.is_stalled || it.is_done()) {
                return;
            }
            self.env.now = self.env.now + Millis(10);
            assert!(self.env.now < deadline, "the clients have not finished by {deadline:?}");
        }
        panic!("the connections never come to rest");
    }

    /// Checks that each subscriber that is still connected gets a message.
    fn check_subscriptions(&mut self) {
        let first = self.env.cluster.first();
        for wire in self.env.wires.iter().filter(|wire| wire.borrow().node == first) {
            wire.borrow_mut().publish();
        }
        self.finish();
        for client in self.connections.iter().map(|it| &it.client).filter(|it| it.is_subscribed) {
            let messages = client.messages;
            assert!(messages == 1, "a subscription has ended silently: {messages} messages");
        }
    }
}
