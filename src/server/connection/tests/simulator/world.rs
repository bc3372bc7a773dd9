//! One run: clients and faults, and the checkers of buffers, wake-ups and closures.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::runtime::{Builder, LocalOptions};

use super::client::{Client, Ending};
use super::node::{FAR, Fixture, NEAR, Node, SIZES};
use super::observer::{OBSERVED, Observed, Record};
use super::{Flaw, time};
use crate::base::{Millis, Rng};
use crate::config::Settings;
use crate::resp::Value;
use crate::server::connection::READ_AHEAD_MAX;
use crate::server::connection::flow::Reason;
use crate::server::ticks::{self, EACH_SECOND, TICK};
use crate::state::ClientShared;
use crate::state::conditions::Condition;
use crate::state::memory::account::{ACCOUNT, Capacity};

const CLIENTS_MAX: usize = 5;
const KB: usize = 1024;
const CAPACITIES: [usize; 3] = [512 * KB, 2048 * KB, 16_384 * KB];
/// The hard limit of `client-output-buffer-limit`, in the runs that have one.
const OUTPUT_LIMIT: u64 = 150_000;
/// What a buffer may hold beyond its bound: one read, or the windows of a link.
const SLACK: usize = 512 * KB;
/// All waits end within this many ticks after the faults, even if several deadlines must pass.
const TICKS_MAX: usize = 3000;
/// No task is ready once the runtime has polled its sockets this often without an event.
const QUIET_POLLS: usize = 3;
const POLLS_MAX: usize = 100_000;

/// What runs have covered.
#[derive(Debug, Default)]
pub struct Tally {
    pub reasons: BTreeSet<Reason>,
    pub refusals: usize,
}

struct World<'a> {
    fixture: &'a mut Fixture,
    rng: Rng,
    nodes: [Node; 2],
    clients: Vec<Client>,
    /// The account's largest capacity, under a container's limit.
    capacity: Option<usize>,
    has_output_limit: bool,
    is_exiting: bool,
    /// The closures that the account had logged before this run.
    earlier_closures: u64,
    buffer: Vec<u8>,
}

/// Runs one seed.
///
/// # Panics
/// If a checker fails. The fixture is then unusable.
pub fn run(fixture: &mut Fixture, seed: u64, flaw: Option<Flaw>, tally: &mut Tally) {
    OBSERVED.set(Observed { flaw, ..Observed::default() });
    time::advance(Duration::ZERO);
    // Heartbeats are aligned to the ticks' numbers.
    while !ticks::advance().is_multiple_of(EACH_SECOND) {}
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
    runtime.expect("a runtime").block_on(World::run(fixture, Rng::from_seed(seed), tally));
    ACCOUNT.report();
    let held = (ACCOUNT.charged(), ACCOUNT.filled(), ACCOUNT.waiting());
    assert!(held == (0, 0, 0), "too many buffered bytes: the account keeps {held:?}");
}

impl World<'_> {
    async fn run(fixture: &mut Fixture, rng: Rng, tally: &mut Tally) {
        let mut world = World::new(fixture, rng);
        for _ in 0..=world.rng.index(8) {
            world.step().await;
        }
        world.clients.iter_mut().for_each(Client::recover);
        world
            .wait_until("a client gets no reply, or its connection stays open", |it| {
                it.clients.iter().all(|client| client.is_done(it.is_exiting))
            })
            .await;
        world.clients.iter_mut().for_each(Client::hang_up);
        // Each node keeps the fixture's own session.
        let are_closed =
            |it: &World<'_>| it.nodes.iter().all(|it| it.server.clients.all().len() == 1);
        world.wait_until("a connection outlives its client", are_closed).await;
        let records = OBSERVED.take().connections;
        world.check_killed(records.values());
        let has_lost_link =
            records.values().any(|it| it.is_link && it.closure == Some(Reason::Killed));
        for client in std::mem::take(&mut world.clients) {
            let record = records[&client.shared.id];
            world.check_buffers(&client, record);
            tally.reasons.insert(world.check_closure(&client, record, has_lost_link));
            tally.refusals += client.refusals;
        }
    }

    fn new(fixture: &mut Fixture, mut rng: Rng) -> World<'_> {
        let [near, far] = fixture.nodes.each_ref().map(|it| &it.server);
        // The nodes share the account, which knows a client by its ID.
        let far_min = near.clients.next_id() + CLIENTS_MAX as u64;
        while far.clients.next_id() < far_min {}
        near.conditions.set(Condition::EXITING, false);
        let has_output_limit = rng.chance(0.15);
        let mut settings = Settings::clone(&near.settings());
        settings.client_output_buffer_limit.normal.hard =
            u64::from(has_output_limit) * OUTPUT_LIMIT;
        settings.gateway_outage_timeout =
            Some(if rng.chance(0.5) { settings.gateway_timeout } else { Millis::ZERO });
        near.apply_settings(Arc::new(settings));
        let nodes = [near, far].map(Node::start);
        nodes[NEAR].attach_trunk(&nodes[FAR]);
        let clients = (0..=rng.index(CLIENTS_MAX))
            .map(|_| Client::connect(&nodes[NEAR], fixture, &mut rng))
            .collect();
        let mut world = World {
            fixture,
            rng,
            nodes,
            clients,
            capacity: None,
            has_output_limit,
            is_exiting: false,
            earlier_closures: 0,
            buffer: vec![0; 256 * KB],
        };
        world.earlier_closures = world.logged_closures();
        ACCOUNT.turn_off();
        if world.rng.chance(0.5) {
            world.change_capacity();
        }
        world
    }

    fn change_capacity(&mut self) {
        let total = CAPACITIES[self.rng.index(CAPACITIES.len())];
        ACCOUNT.correct(total, Capacity { total, assured: total / 8 }, 1);
        self.capacity = self.capacity.max(Some(total));
    }

    async fn step(&mut self) {
        let victim = self.rng.index(self.clients.len());
        match self.rng.below(40) {
            0 | 1 => self.clients[victim].hang_up(),
            2 => self.clients[victim].kill(),
            3..=5 if self.capacity.is_some() => self.change_capacity(),
            6 => {
                self.is_exiting = true;
                self.nodes[NEAR].server.conditions.set(Condition::EXITING, true);
                self.nodes[NEAR].context.ticks().offer(true);
            }
            _ => {}
        }
        for client in &mut self.clients {
            client.begin_step(self.fixture, &mut self.rng);
        }
        self.settle().await;
        self.check_wake_ups().await;
        // A long pause lets the account's deadlines pass.
        let is_long = self.capacity.is_some() && self.rng.chance(0.04);
        for _ in 0..if is_long { 35 } else { self.rng.index(2) } {
            self.tick().await;
        }
    }

    /// Lets clients and tasks run until all of them wait.
    async fn settle(&mut self) {
        let events = || OBSERVED.with_borrow(|observed| observed.events);
        let mut quiet_polls = 0;
        for _ in 0..POLLS_MAX {
            let before = events();
            let mut has_acted = false;
            if quiet_polls == 0 {
                self.clients.iter_mut().for_each(|it| has_acted |= it.act(&mut self.buffer));
            }
            tokio::task::yield_now().await;
            quiet_polls = if has_acted || events() != before { 0 } else { quiet_polls + 1 };
            if quiet_polls == QUIET_POLLS {
                return;
            }
        }
        panic!("a task keeps waking itself");
    }

    async fn tick(&mut self) {
        time::advance(TICK);
        ticks::advance();
        self.nodes.iter().for_each(|node| node.context.ticks().offer(false));
        self.settle().await;
    }

    async fn wait_until(&mut self, failure: &str, is_over: impl Fn(&World<'_>) -> bool) {
        self.settle().await;
        for _ in 0..TICKS_MAX {
            if is_over(self) {
                return;
            }
            self.check_wake_ups().await;
            self.tick().await;
        }
        panic!("lost wake-up: {failure}");
    }

    /// Checks that no sleeping connection has work. Under a limit, one may have some until its next
    /// review, because a portion that grows wakes no task.
    async fn check_wake_ups(&mut self) {
        if self.capacity.is_some() {
            return;
        }
        let before = self.nodes.each_ref().map(Node::work_done);
        self.nodes.iter().for_each(|node| node.server.clients.each(ClientShared::wake));
        self.settle().await;
        let after = self.nodes.each_ref().map(Node::work_done);
        assert!(
            before == after,
            "lost wake-up: a sleeping connection had work, {before:?} {after:?}"
        );
    }

    fn check_buffers(&self, client: &Client, record: Record) {
        let largest_request = SIZES[SIZES.len() - 1];
        let input_max = self.capacity.unwrap_or(READ_AHEAD_MAX + largest_request);
        let backlog_max = match self.capacity {
            Some(capacity) if client.is_listener => capacity / 2 + largest_request,
            // The node runs the pipeline of a client that sends without reading.
            Some(_) => client.largest_reply + 2 * client.requests.len(),
            None => usize::MAX - SLACK,
        };
        assert!(
            record.input_peak <= input_max + SLACK && record.backlog_peak <= backlog_max + SLACK,
            "too many buffered bytes: {record:?} with a capacity of {:?}",
            self.capacity
        );
    }

    fn logged_closures(&self) -> u64 {
        self.nodes.iter().map(|it| it.server.stats.budget.closed_clients.load(Relaxed)).sum()
    }

    /// Checks that the account has logged a rule for each connection that it has killed.
    fn check_killed<'r>(&self, records: impl Iterator<Item = &'r Record>) {
        let killed = records.filter(|record| record.closure == Some(Reason::Killed)).count();
        let by_operator = self.clients.iter().filter(|client| client.is_killed).count();
        let logged = (self.logged_closures() - self.earlier_closures) as usize;
        assert!(killed <= by_operator + logged, "no rule explains why {killed} were killed");
    }

    /// Checks that the rule of a closure applies, and that the client has got the replies which
    /// that rule leaves it.
    fn check_closure(&mut self, client: &Client, record: Record, has_lost_link: bool) -> Reason {
        let id = client.shared.id;
        let Some(reason) = record.closure else { panic!("no rule explains the closure of {id}") };
        let is_limited = self.capacity.is_some();
        let has_lost_link = has_lost_link && client.is_gateway;
        let applies = match reason {
            Reason::ClientLeft => client.has_hung_up || client.ending == Ending::HalfCloses,
            Reason::Protocol => client.ending == Ending::Quits || client.is_killed || has_lost_link,
            Reason::Killed => client.is_killed || is_limited,
            Reason::OutputLimit => self.has_output_limit,
            Reason::UnreadMessages => client.is_listener && is_limited,
            Reason::ShardLost => has_lost_link,
            Reason::Exiting => self.is_exiting && client.is_gateway,
            _ => false,
        };
        assert!(applies, "no rule explains {reason:?} for {id}");
        if client.has_hung_up || client.is_killed || has_lost_link {
            return reason;
        }
        let is_owed = (client.is_gateway || is_limited) && !client.blocks;
        if reason == Reason::Protocol || (reason == Reason::ClientLeft && is_owed) {
            let missing = client.missing_replies();
            assert!(missing == 0, "wrong reply count: {id} lacks {missing} after {reason:?}");
        }
        if reason == Reason::Exiting && !client.blocks {
            for (node, local) in self.fixture.nodes.iter_mut().enumerate() {
                let runs = local.run(&["INCRBY", &client.counter(node), "0"]);
                let acknowledged = Value::Int(client.acknowledged[node].cast_signed());
                assert!(
                    runs == acknowledged,
                    "wrong reply count: {runs:?} writes of {id} have run"
                );
            }
        }
        reason
    }
}
