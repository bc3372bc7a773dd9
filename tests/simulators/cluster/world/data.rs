//! The data plane of a simulated cluster: the wiring of its stores, and the routing of its clients.
//!
//! It is used only in runs where writes wait for replicas (`World::keeps_data`). Other runs model
//! only offsets and the age of the data.

use std::collections::BTreeMap;

use protocols::base::{Millis, NodeId, Rng, Slot, SlotSet};
use protocols::cluster::migration::{Command, Fields, ImportEvent, Stage, all_of};
use protocols::cluster::redirect::{Refusal, decide};
use protocols::cluster::{Admin, ClientRouting, Input, KeyPresence, RoutingFlags};
use protocols::shard::Term;
use protocols::shard::slots::SlotLogId;

use super::databases::database_of;
use super::key_migration::Exchange;
use super::{Event, World};
use crate::cluster::checkers::serve_from_one_shard;
use crate::shared::clients::{Clients, Request};
use crate::shared::history::Key;
use crate::shared::log::Entry;
use crate::shared::store::{RoleOrder, Store};
use crate::shared::{Deployment, POLL, Timing, replication, up_to};

/// The number of slots that have keys, and the number of keys.
pub const SLOTS: u16 = 6;
pub const KEYS: Key = 2 * SLOTS;

/// The slot of a key. The slots are spread over the whole range.
pub fn slot_of(key: Key) -> Slot {
    Slot::new(key % SLOTS * (Slot::COUNT as u16 / SLOTS + 1)).expect("in range")
}

/// The keys that [`World::create_shards`] gives to one of the shards with slots.
pub fn keys_of_shard(shard: usize, with_slots: usize) -> Vec<Key> {
    (0..KEYS).filter(|key| usize::from(key % SLOTS) % with_slots == shard).collect()
}

/// The state of the data plane that belongs to no node.
#[derive(Clone)]
pub struct DataPlane {
    pub clients: Clients,
    pub timing: Timing,
    /// No node or link fails in this run, so the history is checked even without the guarantee.
    pub is_lossless: bool,
    /// Whether an operator finishes or closes open slots.
    pub(super) has_operator: bool,
    /// Whether the clients' history is checked while the guarantee is active. It is cleared for the
    /// rest of the run once an operator's action can also lose later writes.
    pub(super) is_checked: bool,
    /// The highest term that a node has led, for each lineage of logs.
    latest_terms: BTreeMap<Option<u64>, Term>,
    /// The nodes of the shards in which the operator has given up the guarantee.
    pub(super) unprotected: Vec<usize>,
    /// The slots of other shards whose keys a node has loaded from its file, or had when it was
    /// promoted before its first sync in a new shard.
    pub(super) old_keys: SlotSet,
    redirected: Vec<Redirected>,
    pub(super) exchanges: Vec<Exchange>,
    /// The slots that the operator has begun to move key by key.
    pub(super) opened: SlotSet,
    /// The opened slots taken by a target that has no slot log, and so no guarantee, each with the
    /// ID of the source's slot log. An ownership conflict there is tolerated until the slot is
    /// moved back.
    pub(super) taken_without_log: BTreeMap<Slot, SlotLogId>,
}

/// A request that got an ASK redirect.
#[derive(Clone)]
struct Redirected {
    request: Request,
    /// The source, its session, and the offset whose commit confirms the redirect.
    unconfirmed: Option<(usize, u64, u64)>,
    target: usize,
    /// When the request reaches the target, or is abandoned if the redirect is unconfirmed.
    due: Millis,
}

impl DataPlane {
    pub fn new() -> DataPlane {
        DataPlane {
            clients: Clients::new(KEYS),
            timing: Timing::QUICK,
            is_lossless: false,
            has_operator: true,
            is_checked: true,
            latest_terms: BTreeMap::new(),
            unprotected: Vec::new(),
            old_keys: SlotSet::empty(),
            redirected: Vec::new(),
            exchanges: Vec::new(),
            opened: SlotSet::empty(),
            taken_without_log: BTreeMap::new(),
        }
    }
}

impl Deployment for World {
    const IS_CLUSTER: bool = true;

    fn now(&self) -> Millis {
        self.now
    }

    fn clock(&self, node: usize) -> Millis {
        self.local_now(node)
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn timing(&self) -> Timing {
        self.plane.timing
    }

    fn delay(&mut self) -> Millis {
        up_to(&mut self.rng, self.faults.delay_max)
    }

    fn store(&mut self, node: usize) -> &mut Store {
        self.nodes[node].store.as_mut().expect("opened at the first start")
    }

    fn is_up(&self, node: usize) -> bool {
        self.nodes[node].machine.is_some()
    }

    fn is_awake(&self, node: usize) -> bool {
        self.is_up(node) && self.nodes[node].paused_until < self.now
    }

    fn can_pass(&self, from: usize, to: usize) -> bool {
        self.network.can_pass(from, to)
    }

    fn accepts_replica(&mut self, primary: usize, replica: usize) -> bool {
        let view = self.nodes[primary].view.as_ref();
        self.nodes[replica].following == Some(self.id(primary))
            && view.is_some_and(|view| !view.must_not_serve_data())
    }

    fn tick_member(&mut self, node: usize) {
        let Some(machine) = &self.nodes[node].machine else { return };
        let store = self.stored(node);
        let Some(tick) = machine.member_tick(store.wanted, store.member.is_persisted()) else {
            return;
        };
        self.nodes[node].for_member.push_back(tick);
        self.step_member(node);
    }

    fn on_applied(&mut self, node: usize, entry: &Entry) {
        let Entry::Command(args) = entry else { return };
        let args: Vec<&[u8]> = args.iter().map(String::as_bytes).collect();
        let Fields { job, source, ranges, state } = Fields::read(&args[3..]).expect("well formed");
        let event = match (source, state.as_deref()) {
            (Some(source), _) => ImportEvent::Establish { job, source, slots: all_of(&ranges) },
            (_, Some(b"granted")) => ImportEvent::Granted { job },
            (_, Some(b"success")) => ImportEvent::Finish { job, stage: Stage::Success },
            _ => ImportEvent::Finish { job, stage: Stage::Failed },
        };
        self.submit(node, &Admin::Migration(Command::Replicated(event))).expect("never refused");
    }

    fn reach(&mut self, node: usize, step: &str) {
        if self.keeps_data == 0 {
            return;
        }
        self.note(format!("node {node}: {step}"));
        self.record(node, step);
        if let Some((fault, delay)) = self.aim.reach(step) {
            self.schedule(delay, Event::Strike { node, fault });
        }
    }
}

/// The calls to the shard member, through the same wiring as in the server.
impl World {
    pub fn stored(&self, node: usize) -> &Store {
        self.nodes[node].store.as_ref().expect("opened at the first start")
    }

    /// The slots in which a node has keys.
    pub(super) fn key_slots(&self, node: usize) -> SlotSet {
        self.routed_keys(node).into_iter().collect()
    }

    /// The node that has, or last had, this ID.
    pub fn find(&self, id: NodeId) -> Option<usize> {
        (0..self.nodes.len()).find(|node| self.stored(*node).me == id)
    }

    pub(super) fn open_store(&mut self, node: usize) {
        let rng = self.rng.fork();
        let machine = self.machine(node);
        let me = machine.my_id();
        let hard_state = machine.shard_hard_state().clone();
        let primary = machine.table().me().primary;
        self.nodes[node].for_member.clear();
        let Some(store) = &mut self.nodes[node].store else {
            let wanted = self.nodes[node].settings.deployment.acks as usize;
            self.nodes[node].store = Some(Store::open(me, hard_state, wanted, rng));
            return;
        };
        store.restart(me, hard_state, rng);
        // The regression seeds in `seeds.txt` depend on these two draws.
        self.rng.next_u64();
        self.rng.next_u64();
        self.store(node).upstream = primary.and_then(|id| self.find(id));
    }

    pub(super) fn step_member(&mut self, node: usize) {
        while self.is_up(node) {
            let Some(input) = self.nodes[node].for_member.pop_front() else { return };
            let now = self.local_now(node);
            let mut actions = Vec::new();
            let _span = self.span(node);
            let sim = &mut self.nodes[node];
            let (Some(machine), Some(store)) = (&mut sim.machine, &mut sim.store) else { return };
            let changes = machine.drive_member(now, store, input, &mut actions);
            if changes.disconnect {
                self.order_role(node, RoleOrder::Reconnect);
            }
            if changes.promote {
                self.order_role(node, RoleOrder::Promote { is_awaited: false });
            }
            self.perform(node, actions);
        }
    }

    pub(super) fn order_role(&mut self, node: usize, order: RoleOrder) {
        let due = self.now + up_to(&mut self.rng, self.plane.timing.role_change);
        self.store(node).order(due, order);
    }

    fn change_roles(&mut self, node: usize) {
        while let Some((order, term)) = replication::change_role(self, node) {
            if let Some(term) = term {
                self.tally.terms += 1;
                let latest = self.plane.latest_terms.entry(self.stored(node).data.lineage());
                let latest = latest.or_insert(term);
                *latest = term.max(*latest);
            }
            if order == (RoleOrder::Promote { is_awaited: true }) {
                self.tick_member(node);
                self.step(node, Input::Promoted);
            }
        }
    }

    /// Deletes the keys of these slots. A primary propagates the deletions.
    pub(super) fn delete_keys(&mut self, node: usize, slots: &SlotSet) {
        let special =
            self.nodes[node].view.as_ref().map(|it| it.placement.special).unwrap_or_default();
        let is_deleted =
            |key: &Key| slots.contains(slot_of(*key)) && !special.contains(database_of(*key));
        let store = self.store(node);
        for key in (0..2 * KEYS).filter(is_deleted) {
            if store.data.keys.remove(&key).is_some() {
                store.propagate(Entry::Write(key, None));
            }
        }
    }
}

/// Clients.
impl World {
    /// Runs periodically: the nodes replicate, a client sends a request, and replies go out.
    pub(super) fn work(&mut self) {
        self.schedule(POLL, Event::Work);
        for node in 0..self.nodes.len() {
            if self.is_awake(node) {
                let _span = self.span(node);
                self.change_roles(node);
                if !self.is_up(node) {
                    continue; // it has crashed in the role change
                }
                replication::poll(self, node);
                if self.store(node).member.commit_slots() {
                    self.tick_member(node);
                }
            }
        }
        if let Some(request) = self.plane.clients.next_request(&mut self.rng) {
            self.send_request(request);
        }
        self.follow_redirects();
        self.exchange_keys();
        self.work_on_databases();
        // A slow operator leaves time for faults and for clients between two steps.
        let is_slow = self.faults.downtime_max > Millis::ZERO && self.plane.clients.rate > 0.5;
        if self.plane.has_operator && self.rng.chance(if is_slow { 0.15 } else { 0.5 }) {
            self.advance_open_slot();
        }
        let mut clients = std::mem::replace(&mut self.plane.clients, Clients::new(0));
        let verdict = clients.reply(self);
        self.plane.clients = clients;
        verdict.unwrap_or_else(|violation| self.fail(&violation));
        for node in 0..self.nodes.len() {
            if self.is_awake(node) {
                replication::report_appended(self, node);
            }
        }
    }

    fn follow_redirects(&mut self) {
        for mut redirected in std::mem::take(&mut self.plane.redirected) {
            let Redirected { request, unconfirmed, target, due } = redirected;
            if let Some((source, session, offset)) = unconfirmed {
                let store = self.stored(source);
                if self.is_awake(source) && store.session == session && store.is_durable(offset) {
                    redirected.unconfirmed = None;
                }
            }
            if self.now < due {
                self.plane.redirected.push(redirected);
            } else if unconfirmed.is_none() && self.route(target, request.key, true) == Some(Ok(()))
            {
                self.aim.coverage.count("request after ASK");
                self.run_request(target, request);
            }
        }
    }

    /// A node's routing decision for a write to a key. `None` if the client would have to wait.
    pub(super) fn route(&self, node: usize, key: Key, asking: bool) -> Option<Result<(), Refusal>> {
        let sim = &self.nodes[node];
        let store = self.stored(node);
        let slot = self.routing_slot(node, key);
        let is_held = sim.view.as_ref()?.placement.held == Some(database_of(key));
        let is_paused = is_held
            || sim.paused_slots.all.contains(slot)
            || sim.paused_slots.writes.contains(slot)
            || sim.writes_paused
            || self.is_in_transit(node, key)
            || store.is_shutting_down;
        if store.upstream.is_some() || is_paused || !self.takes_writes(node) {
            return None;
        }
        let present = usize::from(store.data.keys.contains_key(&key));
        let keys = || KeyPresence { distinct: 1, present, missing: 1 - present };
        let client = ClientRouting { asking, ..ClientRouting::default() };
        Some(decide(sim.view.as_ref()?, [slot], RoutingFlags::WRITE, client, keys))
    }

    /// Whether a node leads the highest term that any node of its shard has led.
    pub(super) fn is_latest_leader(&self, node: usize) -> bool {
        let store = self.stored(node);
        let latest = self.plane.latest_terms.get(&store.data.lineage());
        latest.is_some() && store.member.leader_term().as_ref() == latest
    }

    /// Sends a request to one of the nodes that would serve it. A deposed primary may be one.
    fn send_request(&mut self, request: Request) {
        let mut servers = Vec::new();
        let mut leaders = Vec::new();
        for node in 0..self.nodes.len() {
            match self.route(node, request.key, false) {
                Some(Ok(())) if self.is_latest_leader(node) => {
                    leaders.push(node);
                    servers.push((node, None));
                }
                Some(Ok(())) => servers.push((node, None)),
                Some(Err(Refusal::Ask { endpoint, .. })) => servers.push((node, Some(endpoint))),
                _ => {}
            }
        }
        if self.tally.losses_accepted == 0 {
            serve_from_one_shard(request.key, &leaders).unwrap_or_else(|it| self.fail(&it));
        }
        if servers.is_empty() {
            return;
        }
        match servers.swap_remove(self.rng.index(servers.len())) {
            (node, None) => self.run_request(node, request),
            (node, Some(ip)) => {
                let target = self.nodes.iter().position(|node| node.ip == ip).expect("a node's");
                let due = self.now + up_to(&mut self.rng, Millis(300));
                let store = self.store(node);
                let unconfirmed = Some((node, store.session, store.data.push(Entry::Ping)));
                self.plane.redirected.push(Redirected { request, unconfirmed, target, due });
            }
        }
    }

    fn run_request(&mut self, node: usize, request: Request) {
        let is_guaranteed = self.plane.is_checked
            && self.is_latest_leader(node)
            && self.stored(node).is_guaranteed()
            && (0..self.nodes.len()).all(|node| self.stored(node).wanted > 0)
            || self.plane.is_lossless;
        let store = self.nodes[node].store.as_mut().expect("it runs");
        self.plane.clients.run(self.now, (node, store), request, is_guaranteed);
    }
}

impl Store {
    /// Appends an entry, if this server is a primary.
    pub fn propagate(&mut self, entry: Entry) {
        if self.upstream.is_none() {
            self.data.push(entry);
        }
    }
}
