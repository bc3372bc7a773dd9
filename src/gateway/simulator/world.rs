//! One run: a period of changes and failures, after which all clients must finish.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::AddAssign;
use std::sync::Arc;

use super::checker::Checker;
use super::client::{Client, LARGE};
use super::cluster::{Cluster, Health, NODES, TAGS};
use super::driver::{Connection, Gateway, Stop, Turn};
use super::placement::HoldTally;
use super::session::Identity;
use super::steps::StepTally;
use super::wire::SharedWire;
use crate::base::{Millis, Rng};
use crate::cluster::ClusterView;
use crate::config::Settings;
use crate::config::table::MaxmemoryPolicy;
use crate::gateway::CANCEL_WAIT;
use crate::state::Server;

const GATEWAYS: usize = 2;
const CONNECTIONS: usize = 5;
const STEPS_WITH_FAULTS: usize = 250;
const OUTAGE_TIMEOUT: Millis = Millis(400);
/// The time in which the clients must finish. It allows for the wait for an optional part, and for
/// one wait for a lost shard with its three ticks, but not for one in each pipeline.
const FINISH_WITHIN: Millis = Millis(500 + OUTAGE_TIMEOUT.0 + 300);

/// A deliberate mistake of the nodes or the driver, which a checker must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    NoHalt,
    LostRequestsAreRetried,
    AllLinksAreRead,
    ScriptsAreIgnored,
    ClosingIsIgnored,
    OutagesAreForgotten,
    OnlyHomeTracks,
    WatchIsIgnored,
    WaitIsIgnored,
    LinksKeepTheirUser,
    RevocationIsIgnored,
    BusIsIgnored,
    SilenceIsIgnored,
    OutagesAreNotContained,
    NoackIsResent,
    RestorationsAreConfirmed,
    MessagesAreSkipped,
    GapsAreForgotten,
    TimersAreIgnored,
    StepsAreAnsweredEarly,
    StepRepliesAreRelayed,
    LastStepsAreSkipped,
    PartialFailuresAreHidden,
    SourcesAreKept,
    RestoresAreIgnored,
    RoutersAreLeaked,
    ProbesAlwaysPass,
    SizesAreIgnored,
    ProtectedKeysAreTaken,
    PagesSeemFull,
    RepeatsAreIgnored,
    RemovalsComeFirst,
    ProbesDelete,
    AtomicScriptsAreSplit,
    ReplyModesAreForgotten,
    StopsDoNotWait,
    StopsEndRounds,
    CancelsReplyNil,
    MovedSlotsAreSkipped,
    ScopesAreIgnored,
    TargetsAreSkipped,
    HangUpsAreIgnored,
    RefusedScriptsRun,
}

/// The conditions of a run.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    pub has_failures: bool,
    pub contains_outages: bool,
    /// Clients also send requests that run in steps.
    pub has_steps: bool,
    /// Clients also suppress replies and send requests for all slots, and gateways stop.
    pub is_extended: bool,
    /// The database is gathered and spread, and clients send requests that need it whole.
    pub has_moves: bool,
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
    pub silences: usize,
    pub revocations: usize,
    pub suppressed: usize,
    /// The stops that have found their connection blocked.
    pub blocked_stops: usize,
    pub divisions: usize,
    pub steps: StepTally,
    pub holds: HoldTally,
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Tally) {
        self.answered += other.answered;
        self.errors += other.errors;
        self.retries += other.retries;
        self.closed += other.closed;
        self.throttled += other.throttled;
        self.silences += other.silences;
        self.revocations += other.revocations;
        self.suppressed += other.suppressed;
        self.blocked_stops += other.blocked_stops;
        self.divisions += other.divisions;
        self.steps += other.steps;
        self.holds += other.holds;
    }
}

/// Everything outside the gateways.
pub struct Environment {
    pub cluster: Cluster,
    pub wires: Vec<SharedWire>,
    pub trunks_opened: i64,
    pub revoked: BTreeSet<i64>,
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
    /// The closed connections that [`Flaw::RoutersAreLeaked`] keeps.
    leaked: Vec<Connection>,
    /// The clients that have stayed until their gateways stopped.
    stopped: Vec<usize>,
    scenario: Scenario,
    clients: usize,
    tally: Tally,
}

impl<'a> World<'a> {
    pub fn new(fixture: &'a Fixture, seed: u64, scenario: Scenario, flaw: Option<Flaw>) -> Self {
        let Scenario { has_failures, contains_outages, has_steps, .. } = scenario;
        let mut rng = Rng::from_seed(seed);
        let nodes = [(); GATEWAYS].map(|()| rng.index(NODES));
        // The seeds that the tests name depend on this draw.
        rng.next_u64();
        let mut checker = Checker::default();
        checker.allowed_errors.extend(["LOADING", "NOACK"].iter().filter(|_| has_failures));
        checker.contains_outages = contains_outages && has_failures;
        checker.resends_without_effect = flaw == Some(Flaw::NoackIsResent);
        let is_volatile = seed % 3 == 2;
        checker.steps.is_volatile = is_volatile;
        checker.flushes.may_evict = !is_volatile;
        let has_outage_timeout = contains_outages && flaw != Some(Flaw::OutagesAreNotContained);
        // Without an outage timeout, only `gateway-timeout` ends the wait for a lost shard.
        let is_short = has_failures && !has_outage_timeout;
        let settings = Settings {
            gateway_timeout: if is_short { OUTAGE_TIMEOUT } else { Millis(30_000) },
            gateway_outage_timeout: Some(if has_outage_timeout {
                OUTAGE_TIMEOUT
            } else {
                Millis::ZERO
            }),
            gateway_split_transactions: true,
            gateway_stepwise: has_steps,
            maxmemory_policy: match is_volatile {
                true => MaxmemoryPolicy::VolatileLru,
                false => MaxmemoryPolicy::AllkeysLru,
            },
            ..Settings::default()
        };
        let mut cluster = Cluster::new(&nodes, &mut rng);
        if scenario.has_moves {
            cluster.database.allow_gathering();
        }
        let wires = Vec::new();
        let now = Millis(1_000_000);
        let portion_max = [None, None, Some(8), Some(4096)][rng.index(4)];
        let env = Environment {
            cluster,
            wires,
            trunks_opened: 0,
            revoked: BTreeSet::new(),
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
            leaked: Vec::new(),
            stopped: Vec::new(),
            scenario,
            clients: 0,
            tally: Tally::default(),
        }
    }

    pub fn run(mut self) -> Tally {
        // At the slower pace, a failure can last until a node is silent.
        let pace = [12, 60][self.env.rng.index(2)];
        for _ in 0..STEPS_WITH_FAULTS {
            self.connect();
            let migrating = self.env.cluster.migrating_tag();
            self.counting_moves(Self::disturb);
            // The source of a migration deletes the keys that it has sent.
            if let Some(tag) = self.env.cluster.migrating_tag().filter(|_| migrating.is_none()) {
                self.invalidate(self.env.cluster.owner(tag), tag);
            }
            if self.env.rng.chance(0.2) {
                let tag = self.env.rng.index(TAGS.len());
                self.write(tag);
                self.publish(0);
            }
            self.env.now = self.env.now + Millis(self.env.rng.below(pace));
            self.step(0.7);
        }
        self.env.is_disturbed = false;
        let hangs = self.scenario.contains_outages && self.env.rng.chance(0.5);
        let lasting = (self.scenario.has_failures && self.env.rng.chance(0.6))
            .then_some(if hangs { Health::Hung } else { Health::Dead });
        self.counting_moves(|world| world.env.cluster.settle(lasting, &mut world.env.rng));
        let workers =
            self.connections.iter_mut().filter(|it| !(it.client.is_dedicated || it.has_left));
        workers.for_each(|connection| connection.client.pipelines += 6);
        self.finish();
        self.connections.iter_mut().for_each(|connection| connection.is_stalled = false);
        self.finish();
        self.check_subscriptions();
        self.check_caches();
        (0..TAGS.len()).for_each(|tag| self.write(tag));
        self.check_caches();
        while let Some(connection) = self.connections.pop() {
            self.close(connection);
        }
        if !self.scenario.has_failures {
            self.stopped.iter().for_each(|&client| self.env.checker.check_stop(client));
        }
        self.tally.suppressed = self.env.checker.suppressed.len();
        self.tally.divisions = self.env.checker.sweeps.divisions;
        self.tally.holds = self.env.checker.holds.tally;
        let retries = self.gateways.iter().map(Gateway::retries).sum();
        let revocations = self.env.revoked.len();
        let raced_entries = self.env.checker.flushes.races;
        let steps = StepTally { raced_entries, ..self.env.checker.steps.tally };
        Tally { errors: self.env.checker.errors, retries, revocations, steps, ..self.tally }
    }

    fn counting_moves(&mut self, change: impl FnOnce(&mut Self)) {
        let holders: Vec<_> = (0..TAGS.len()).map(|tag| self.env.cluster.holder(tag)).collect();
        change(self);
        for (tag, holder) in holders.into_iter().enumerate() {
            self.env.checker.moves[tag] += u64::from(self.env.cluster.holder(tag) != holder);
        }
    }

    fn connect(&mut self) {
        if self.connections.len() < CONNECTIONS {
            self.clients += 1;
            let client = Client::new(self.clients, self.scenario, &mut self.env.rng);
            let index = self.env.rng.index(GATEWAYS);
            self.connections.push(Connection::new(client, index, &self.gateways[index]));
        }
    }

    fn disturb(&mut self) {
        let Environment { cluster, wires, rng, checker, .. } = &mut self.env;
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
            (180.., _) if self.scenario.has_moves => {
                let database = &cluster.database;
                if database.is_moving() || database.is_wanted || rng.chance(0.3) {
                    cluster.move_database(rng.chance(0.1));
                }
            }
            (170..180, _) if checker.holds.waiting.contains(&connection.client.id) => {
                connection.has_left = true;
                connection.client.pipelines = 0;
            }
            (100.., _) if self.scenario.is_extended && connection.stop.is_none() => {
                if rng.chance(if connection.is_blocked() { 0.5 } else { 0.05 }) {
                    connection.stop = Some([Stop::Exit, Stop::StepAside][rng.index(2)]);
                    self.tally.blocked_stops += usize::from(connection.is_blocked());
                }
            }
            _ if !self.scenario.has_failures => {}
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
        let unblocked = self.connections.iter().filter(|it| !it.is_blocked());
        for cache in unblocked.filter_map(|it| it.client.cache.as_ref()) {
            // A gap in a broadcast may last while its primary is dead.
            let is_dead = |tag: usize| cluster.nodes[cluster.holder(tag)].health == Health::Dead;
            let is_hung = |tag: usize| cluster.nodes[cluster.holder(tag)].health == Health::Hung;
            let is_out = |tag| is_hung(tag) || (cache.is_broadcast && is_dead(tag));
            let tags = (0..TAGS.len()).filter(|&tag| !is_out(tag));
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
                let client = connection.client.id;
                assert!(self.may_close(&connection), "{client} has closed without a reason");
                self.tally.closed += 1;
                self.stopped
                    .extend(connection.stop.filter(|_| !connection.has_left).map(|_| client));
                self.close(connection);
            }
        }
        has_progressed
    }

    fn may_close(&self, connection: &Connection) -> bool {
        let Scenario { has_failures, contains_outages, .. } = self.scenario;
        let is_dedicated = connection.client.subscriber.is_some() && !connection.is_shared();
        // A late write must not outlast its link, unless its trunk can be revoked.
        let may_lose_write = connection.client.logins > 0;
        let is_exposed = !contains_outages || may_lose_write;
        let has_excuse = connection.has_excuse || connection.stop.is_some();
        connection.has_left || is_dedicated || has_excuse || (has_failures && is_exposed)
    }

    /// Counts what a connection has seen, and checks that its script ends with it.
    fn close(&mut self, connection: Connection) {
        self.tally.answered += connection.client.answered;
        self.tally.throttled += usize::from(connection.was_throttled);
        self.tally.silences += usize::from(connection.was_silent);
        let index = connection.gateway;
        let before = self.gateways[index].scripts.count();
        self.leaked.extend((self.env.flaw == Some(Flaw::RoutersAreLeaked)).then_some(connection));
        let scripts = self.gateways[index].scripts.count();
        self.env.checker.steps.tally.killed_scripts += before - scripts;
        let owners = self.connections.iter().filter(|it| it.gateway == index && it.has_steps());
        assert!(scripts <= owners.count(), "a script of gateway {index} outlives its connection");
    }

    /// Runs until all clients that are not stalled have their replies. Time passes only while
    /// nothing can happen.
    fn finish(&mut self) {
        let deadline = self.env.now + FINISH_WITHIN;
        for _ in 0..100_000 {
            while self.env.cluster.database.is_wanted && !self.env.cluster.database.is_undivided() {
                self.counting_moves(|world| world.env.cluster.move_database(false));
            }
            if self.step(1.0) || self.step(1.0) {
                continue;
            }
            let is_hung = self.env.cluster.nodes.iter().any(|node| node.health == Health::Hung);
            let may_wait = |it: &Connection| it.is_stalled || (is_hung && it.is_blocked());
            if self.connections.iter().all(|it| may_wait(it) || it.is_done()) {
                return;
            }
            self.env.now = self.env.now + Millis(10);
            assert!(self.env.now < deadline, "the clients have not finished by {deadline:?}");
        }
        panic!("the connections never come to rest");
    }

    /// Publishes the next message to each channel, with this many bytes of padding.
    fn publish(&mut self, padding: usize) {
        self.env.checker.published +=
            1 + u64::from(self.env.flaw == Some(Flaw::MessagesAreSkipped));
        let message = [&self.env.checker.published.to_be_bytes()[..], &vec![0; padding]].concat();
        self.env.wires.iter().for_each(|wire| wire.borrow_mut().publish(&message, &self.env));
    }

    /// Checks that each subscriber that is still connected gets a message, once the routers have
    /// had the time to notice a silent node and to report a gap.
    fn check_subscriptions(&mut self) {
        for _ in 0..2 * FINISH_WITHIN.0 / 100 {
            self.env.now = self.env.now + Millis(100);
            self.finish();
        }
        // A subscriber that is blocked on a hung node closes only after this wait.
        if self.connections.iter().any(Connection::is_cancelling) {
            self.env.now = self.env.now + CANCEL_WAIT;
            self.finish();
        }
        self.publish(LARGE);
        self.finish();
        let Environment { cluster, checker, .. } = &self.env;
        let is_served = |tag| cluster.nodes[cluster.owner(tag)].answers_on_bus();
        let subscribers = self.connections.iter().filter_map(|it| it.client.subscriber.as_ref());
        subscribers.for_each(|subscriber| subscriber.check(checker, is_served));
    }
}
