//! The counterpart of `src/server/autopilot/` and of PEER IF: each node's rounds, and its commands.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use protocols::base::{Millis, NodeId, Slot};
use protocols::cluster::Admin;
use protocols::cluster::admin::Failover;
use protocols::cluster::autopilot::{Order, Pilot, Poll, Shape, State, Step, Timeouts, Verdict};

use super::Fleet;
use super::checkers::Polled;
use crate::cluster::world::NODE_TIMEOUT;
use crate::shared::aim::variant;
use crate::shared::{Deployment, up_to};

const SOON: Millis = Millis(200);
const BUSY: Millis = Millis(1000);
const IDLE: Millis = Millis(10_000);
const STATUS_LIMIT: Millis = Millis(2000);
const FAILING_LIMIT: Millis = Millis(500);
const STEP_LIMIT: Millis = Millis(10_000);
const OUTDATED: &str = "outdated token";

#[derive(Clone, Default)]
pub(super) struct Driver {
    pub pilot: Pilot,
    incarnation: u64,
    pub started: Millis,
    verdict: Option<(Shape, Verdict)>,
    addresses: BTreeMap<NodeId, String>,
    /// For the checkers: the nodes that have answered the latest poll.
    polled: Vec<Polled>,
    /// The view's version and the shape at the start of the round.
    basis: (u64, Shape),
    phase: Phase,
    /// The pause after this round.
    pause: Millis,
    pub rounds: u64,
    /// The latest decision on whether the node steps aside.
    pub steps_aside: bool,
}

#[derive(Clone, Default)]
enum Phase {
    #[default]
    Starting,
    Asking(Asking),
    Sending(VecDeque<Order>),
    /// The node waits for the reply to a command, and then sends the remaining commands.
    Awaiting {
        number: u64,
        until: Millis,
        is_step: bool,
        rest: VecDeque<Order>,
    },
    Sleeping {
        looks_at: Millis,
        until: Millis,
    },
}

/// A poll in progress. Each node answers at a time of its own.
#[derive(Clone)]
struct Asking {
    poll: Poll,
    /// The addresses that have yet to answer, each after the time of its answer and its deadline.
    open: Vec<(Millis, Millis, String)>,
    is_full: bool,
}

/// A command on its way. It may outlive its sender, and reach a node other than the intended one.
#[derive(Clone)]
pub(super) struct Command {
    number: u64,
    from: usize,
    ip: String,
    order: Order,
    polled: Vec<Polled>,
    sent_at: Millis,
    due: Millis,
    /// The node that has accepted the command, and replies once its shard lets it leave.
    waits_on: Option<usize>,
}

impl Driver {
    pub fn verdict(&self, shape: Shape) -> Option<&Verdict> {
        self.verdict.as_ref().filter(|it| it.0 == shape).map(|it| &it.1)
    }

    pub fn is_asleep(&self) -> bool {
        matches!(self.phase, Phase::Sleeping { .. })
    }

    /// Ends the pause between two rounds.
    pub fn wake(&mut self) {
        if self.is_asleep() {
            self.phase = Phase::Starting;
        }
    }

    fn sleep(&self, now: Millis, until: Millis) -> Phase {
        Phase::Sleeping { looks_at: now + if self.pause == IDLE { BUSY } else { SOON }, until }
    }

    fn on_reply(&mut self, to: u64, reply: Result<(), String>) {
        let Phase::Awaiting { number, is_step, rest, .. } = &mut self.phase else { return };
        if *number == to {
            match reply.err().filter(|_| *is_step) {
                Some(error) if error == OUTDATED => self.pilot.on_outdated(),
                Some(error) => self.pilot.on_error(error),
                None => {}
            }
            self.phase = Phase::Sending(std::mem::take(rest));
        }
    }
}

impl Fleet {
    /// Advances a node's round.
    pub(super) fn drive(&mut self, node: usize) {
        let now = self.world.now;
        let sim = &self.world.nodes[node];
        let instance = &mut self.instances[node];
        let driver = &mut instance.driver;
        if driver.incarnation != sim.incarnation {
            *driver = Driver { incarnation: sim.incarnation, started: now, ..Driver::default() };
        }
        let Some(view) = sim.view.as_ref().filter(|_| self.world.is_awake(node)) else { return };
        let basis = (view.version, instance.shape);
        if let Phase::Awaiting { number, until, .. } = driver.phase
            && now >= until
        {
            driver.on_reply(number, Err("timed out".to_owned()));
        }
        self.instances[node].driver.phase = match std::mem::take(&mut driver.phase) {
            Phase::Starting => {
                driver.basis = basis;
                let first = Slot::new(0).and_then(|it| view.owner(it)).filter(|it| *it != view.me);
                let few = first.iter().flat_map(|first| [view.me, *first]);
                let few = few.filter_map(|it| driver.addresses.get(&view.node(it).id).cloned());
                let few = few.collect();
                Phase::Asking(self.ask(node, few, false))
            }
            Phase::Asking(asking) => self.collect_answers(node, asking),
            Phase::Sending(mut orders) => match orders.pop_front() {
                Some(order) => self.send(node, order, orders),
                None => driver.sleep(now, now + driver.pause),
            },
            Phase::Sleeping { looks_at, until } if now >= looks_at => {
                let is_over = basis != driver.basis || now >= until;
                if is_over { Phase::Starting } else { driver.sleep(now, until) }
            }
            waiting => waiting,
        };
    }

    fn latency(&mut self, is_late: f64, longest: Millis) -> Millis {
        let world = &mut self.world;
        if world.rng.chance(is_late) { up_to(&mut world.rng, longest) } else { world.delay() }
    }

    fn ask(&mut self, node: usize, all: BTreeSet<String>, is_full: bool) -> Asking {
        self.instances[node].driver.addresses.clear();
        self.instances[node].driver.polled.clear();
        let now = self.world.now;
        let is_late = self.hazards.late_status;
        let sim = &self.world.nodes[node];
        let view = sim.view.clone().filter(|_| sim.settings.deployment.gives_up_shards());
        let open = all.into_iter().map(|ip| {
            let mut known = view.iter().flat_map(|view| &view.nodes);
            let is_failing = known.any(|it| it.is_suspected && it.ip == ip);
            let limit = if is_failing { FAILING_LIMIT } else { STATUS_LIMIT };
            (now + self.latency(is_late, Millis(2400)), now + limit, ip)
        });
        Asking { poll: Poll::default(), open: open.collect(), is_full }
    }

    fn ask_all(&mut self, node: usize) -> Asking {
        let mut all = self.look_up_seeds(self.instances[node].shape);
        let failure = all.is_empty().then(|| "the seeds have no address".to_owned());
        let view = self.world.nodes[node].view.as_ref().expect("it runs");
        let known = view.nodes.iter().filter(|it| view.size > 0 && !it.ip.is_empty());
        all.extend(known.map(|it| it.ip.clone()));
        let mut asking = self.ask(node, all, true);
        asking.poll.silent.extend(failure);
        asking
    }

    fn listener(&self, ip: &str) -> Option<usize> {
        self.world.nodes.iter().position(|node| node.machine.is_some() && node.ip == ip)
    }

    fn answers(&self, from: usize, to: usize) -> bool {
        let world = &self.world;
        let has_started = self.instances[to].driver.incarnation == world.nodes[to].incarnation;
        has_started && world.is_awake(to) && world.can_pass(from, to) && world.can_pass(to, from)
    }

    fn collect_answers(&mut self, node: usize, mut asking: Asking) -> Phase {
        let now = self.world.now;
        asking.open.retain(|(due, until, ip)| {
            match self.listener(ip).filter(|_| now < *until) {
                Some(to) if now < *due || !self.answers(node, to) => return true,
                Some(to) => {
                    let truth = self.observe(to);
                    let driver = &mut self.instances[node].driver;
                    let id = self.world.id(to);
                    driver.addresses.insert(id, ip.clone());
                    driver.polled.push(truth);
                    asking.poll.add(ip, self.status(to));
                }
                None => asking.poll.silent.push(ip.clone()),
            }
            false
        });
        if !asking.open.is_empty() {
            Phase::Asking(asking)
        } else if asking.is_full || asking.poll.suffices_for(self.world.id(node)) {
            self.decide(node, &asking.poll)
        } else {
            Phase::Asking(self.ask_all(node))
        }
    }

    fn decide(&mut self, node: usize, poll: &Poll) -> Phase {
        let now = self.world.now;
        let me = self.world.id(node);
        let since_stall = self.since_avoided_stall(node);
        let driver = &mut self.instances[node].driver;
        let node_timeout = self.world.settings.node_timeout;
        let timeouts = Timeouts { replace_after: self.setup.replace_after, node_timeout };
        let decision = driver.pilot.decide(now.since(driver.started), me, poll, timeouts);
        let state = decision.verdict.state;
        driver.rounds += 1;
        driver.steps_aside = decision.steps_aside;
        driver.pause = match state {
            _ if decision.order.is_some() || driver.pilot.is_founding() => SOON,
            _ if since_stall.is_some_and(|it| it <= BUSY) => SOON,
            _ if since_stall.is_some() => BUSY,
            State::Ok if decision.repairs.is_empty() => IDLE,
            _ => BUSY,
        };
        if driver.verdict(driver.basis.1) != Some(&decision.verdict) {
            let ms = now.since(crate::cluster::world::START).0;
            tracing::debug!(ms, node, "verdict {state:?}: {}", decision.verdict.reason());
        }
        driver.verdict = Some((driver.basis.1, decision.verdict));
        if let Some(status) = poll.get(me)
            && status.has_lease
            && status.coordinator().is_some_and(|it| it.id == me)
        {
            self.coordinator = Some((node, now));
            self.check_verdict(status, state);
        }
        Phase::Sending(decision.order.into_iter().chain(decision.repairs).collect())
    }

    fn send(&mut self, from: usize, order: Order, rest: VecDeque<Order>) -> Phase {
        let is_step = !matches!(order.step, Step::Meet { .. });
        let is_late = self.hazards.late_command / if is_step { 1.0 } else { 8.0 };
        let mut delay = self.latency(is_late, Millis(7000));
        if is_step && self.hazards.deposes_senders && self.world.rng.chance(0.5) {
            delay = up_to(&mut self.world.rng, Millis(4000));
            if let Some(successor) = self.world.replicas_of(from).pop() {
                self.world.order(successor, &Admin::Failover(Failover::Ask));
            }
        } else if is_step && self.world.rng.chance(self.hazards.frozen_sender) {
            delay = NODE_TIMEOUT + up_to(&mut self.world.rng, Millis(5000));
            self.world.pause(from, delay);
        }
        self.sent += 1;
        let kind = variant(&order.step);
        self.world.record(from, format_args!("ordered {kind}"));
        if let Some(to) = self.world.find(order.to).filter(|to| *to != from) {
            self.world.record(to, format_args!("awaits {kind}"));
        }
        let ip = self.instances[from].driver.addresses[&order.to].clone();
        let now = self.world.now;
        let number = self.sent;
        let due = now + delay;
        let polled = self.instances[from].driver.polled.clone();
        self.commands.push(Command {
            number,
            from,
            ip,
            order,
            polled,
            sent_at: now,
            due,
            waits_on: None,
        });
        Phase::Awaiting { number, until: now + STEP_LIMIT, is_step, rest }
    }

    pub(super) fn deliver_commands(&mut self) {
        for mut command in std::mem::take(&mut self.commands) {
            match self.deliver(&mut command) {
                Some(reply) => self.instances[command.from].driver.on_reply(command.number, reply),
                None => self.commands.push(command),
            }
        }
    }

    /// Returns the reply to a command, once there is one.
    fn deliver(&mut self, command: &mut Command) -> Option<Result<(), String>> {
        if let Some(node) = command.waits_on {
            let Some(machine) = &mut self.world.nodes[node].machine else {
                return Some(Err("connection closed".to_owned()));
            };
            let result = (!machine.is_departing()).then(|| machine.take_departure())?;
            return Some(result.unwrap_or(Ok(())).map_err(|error| error.to_string()));
        }
        (self.world.now >= command.due).then_some(())?;
        let Some(to) = self.listener(&command.ip) else {
            return Some(Err("connection refused".to_owned()));
        };
        let from = command.from;
        let step = &command.order.step;
        self.answers(from, to).then_some(())?;
        let reply = self.serve(command, to);
        match &reply {
            Ok(()) => {
                self.world.record(to, format_args!("took {}", variant(step)));
                self.world.reach(from, &format!("autopilot: {}", variant(step)));
            }
            Err(error) => {
                self.world.note(format!("pilot {from}: node {to} refuses {step:?}: {error}"));
                self.count(if error == OUTDATED { OUTDATED } else { "refused step" });
            }
        }
        let has_rival = self.coordinator.is_some_and(|it| it.0 != from && it.1 > command.sent_at);
        if has_rival && !matches!(step, Step::Meet { .. }) {
            self.count(if reply.is_ok() {
                "two coordinators, step taken"
            } else {
                "two coordinators"
            });
        }
        let may_wait = reply.is_ok() && matches!(step, Step::Replicate(_) | Step::Leave);
        let waits = may_wait && self.world.nodes[to].machine.iter().any(|it| it.is_departing());
        command.waits_on = waits.then_some(to);
        (!waits).then_some(reply)
    }

    /// PEER IF and PEER FUNCTIONS.
    fn serve(&mut self, command: &Command, to: usize) -> Result<(), String> {
        let &Command { from, ref order, ref polled, .. } = command;
        let status = self.status(to);
        match &order.step {
            step if status.local.is_loading && !matches!(step, Step::Meet { .. }) => {
                Err("LOADING".to_owned())
            }
            Step::CopyFunctions if status.me.is_replica => Err("READONLY".to_owned()),
            Step::CopyFunctions
                if self.world.slot_count(to) <= 1 || status.local.functions == 0 =>
            {
                let [from, to] = [from, to].map(|node| self.world.stored(node).data.lineage());
                self.functions.insert(to, self.functions.get(&from).copied().unwrap_or(0));
                Ok(())
            }
            step if step.command().is_ok_and(|it| status.accepts(order.token, &it)) => {
                self.world.note(format!("pilot {from}: node {to} takes {step:?}"));
                self.take_planned_step(to, step, polled)
            }
            _ => Err(OUTDATED.to_owned()),
        }
    }

    /// Runs a step on a node, under the checkers.
    pub fn take_step(&mut self, node: usize, step: &Step) -> Result<(), String> {
        let polled = Vec::from_iter(self.world.running().into_iter().map(|it| self.observe(it)));
        self.take_planned_step(node, step, &polled)
    }

    fn take_planned_step(
        &mut self,
        node: usize,
        step: &Step,
        polled: &[Polled],
    ) -> Result<(), String> {
        self.check_step(node, step, polled);
        if let Step::DiscardData { term, .. } = step {
            self.check_discard(node, *term);
        }
        let reply = self.world.submit(node, &step.command().expect("a valid step"));
        self.check_departure(node);
        match step {
            _ if reply.is_err() => {}
            Step::Found => self.world.placements.forget(),
            Step::GiveUp { slots } => self.record_give_up(node, slots),
            Step::RestartEmpty { voters, .. } => self.record_restart(node, voters),
            _ => {}
        }
        reply.map(drop).map_err(|error| error.to_string())
    }
}
