//! Simulated atomic slot migrations: their links, and the keys that clients write meanwhile.

use protocols::base::Places;
use std::collections::BTreeSet;
use std::collections::{BTreeMap, VecDeque};

use protocols::base::{JobId, Millis, Slot, SlotSet};
use protocols::cluster::migration::command::Block;
use protocols::cluster::migration::{
    Command, ExportCommand, ExportEvent, ImportEvent, Order, Route, SourceMessage, Stage,
    TargetMessage,
};
use protocols::cluster::{Admin, Input};

use super::{Event, World};
use crate::shared::aim::variant;
use crate::shared::history::Key;
use crate::shared::log::Entry;
use crate::shared::{Deployment, POLL};

/// The number of slots that clients write to.
const SLOTS: usize = 12;
const WRITE_EVERY: Millis = Millis(20);
/// The retransmission interval across a partition.
const RETRY: Millis = Millis(50);

/// A message on a migration's link.
#[derive(Clone, Debug)]
pub enum Packet {
    Establish(Box<Route>),
    /// The snapshot of the slots. The simulator copies the keys when it is delivered.
    Copy,
    ToTarget(SourceMessage),
    ToSource(ExportEvent),
    /// The remaining writes, followed by the notice that the source has paused.
    Rest,
    /// A message that the target has received, and handles once its log is durable to this offset.
    Deferred(u64, SourceMessage),
}

/// A migration's link. Each direction delivers messages in order.
#[derive(Clone, Debug)]
struct Link {
    job: JobId,
    /// Each end is a node and its incarnation.
    source: (usize, u64),
    target: (usize, u64),
    places: Places,
    is_move: bool,
    /// The keys that the source has sent. It sends a deletion only for these.
    sent: BTreeSet<Key>,
    packets: [VecDeque<Packet>; 2],
}

#[derive(Clone, Debug, Default)]
pub struct Migrations {
    /// Whether an operator starts atomic slot migrations and clients write to the slots.
    pub is_on: bool,
    links: BTreeMap<u64, Link>,
    count: u64,
}

impl World {
    /// Starts the writes and the migrations.
    pub fn move_whole_slots(&mut self) {
        self.migrations.is_on = true;
        self.schedule(WRITE_EVERY, Event::Write);
    }

    /// The slots that clients write to, all over the cluster.
    fn written_slots() -> impl Iterator<Item = Slot> {
        Slot::all().step_by(Slot::COUNT / SLOTS)
    }

    /// A client writes a new key to a random slot, on the node that serves it.
    pub(super) fn write(&mut self) {
        if self.migrations.is_on {
            self.schedule(WRITE_EVERY, Event::Write);
        }
        let slot = World::written_slots().nth(self.rng.index(SLOTS)).expect("one of them");
        let servers: Vec<usize> =
            self.running().into_iter().filter(|node| self.serves(*node, slot)).collect();
        if let Err(violation) = self.checkers.keys.serve(slot, &servers) {
            self.fail(&violation);
        }
        if let [server] = servers[..] {
            let key = self.checkers.keys.answer(slot);
            self.nodes[server].keys.entry(slot).or_default().insert(key);
            self.tally.keys_written += 1;
        }
    }

    /// Whether a node would accept a write to the slot now.
    fn serves(&self, node: usize, slot: Slot) -> bool {
        let sim = &self.nodes[node];
        let is_mine = sim.view.as_ref().is_some_and(|view| view.is_simply_mine(slot));
        let is_held = sim.paused_slots.all.contains(slot) || sim.paused_slots.writes.contains(slot);
        is_mine && !is_held && self.takes_writes(node)
    }

    /// An operator migrates some of the written slots, with their neighbours. It often starts
    /// several migrations at once, as a tool does when it drains a node.
    pub(super) fn operate_migrations(&mut self) {
        if self.migrations.is_on {
            (0..=self.rng.index(4)).for_each(|_| self.begin_migration());
        }
    }

    fn begin_migration(&mut self) {
        let all_nodes = self.running();
        let first = World::written_slots().nth(self.rng.index(SLOTS)).expect("one of them");
        let Some(source) = all_nodes
            .iter()
            .copied()
            .find(|node| self.machine(*node).table().owner_id(first) == Some(self.id(*node)))
        else {
            return;
        };
        let target = all_nodes[self.rng.index(all_nodes.len())];
        let slots: SlotSet = Slot::all().skip(first.index()).take(3).collect();
        let last = slots.iter().last().expect("three");
        let target = self.id(target).to_string();
        let block = Block { ranges: vec![(first, last)], slots, target, name: None };
        let begun = self.admin(source, &Admin::Migration(Command::Migrate(vec![block])));
        self.tally.migrations += u64::from(begun.is_ok());
    }

    /// Performs a node's migration action.
    pub(super) fn perform_migration(&mut self, node: usize, order: Order) {
        match &order {
            Order::Export(_, command) => self.reach(node, &format!("export: {}", variant(command))),
            Order::SendToSource { message: TargetMessage::Ack, .. } | Order::Propagate(_) => {}
            Order::SendToSource { message, .. } => {
                self.reach(node, &format!("import: {}", variant(message)))
            }
            other => self.reach(node, &format!("migration: {}", variant(other))),
        }
        match order {
            Order::Export(job, ExportCommand::Begin(route)) => {
                self.open_transfer(node, job, *route)
            }
            Order::Export(job, request) => {
                let found = self.migrations.links.iter().find(|(_, link)| link.job == job);
                let Some(client) = found.map(|(client, _)| *client) else { return };
                match request {
                    ExportCommand::Drain => self.carry(client, Packet::Rest),
                    ExportCommand::Transfer(id) => {
                        self.carry(client, Packet::ToTarget(SourceMessage::Transfer(id)));
                    }
                    ExportCommand::Grant(epoch) => {
                        self.carry(client, Packet::ToTarget(SourceMessage::Epoch(epoch)));
                        self.carry(client, Packet::ToTarget(SourceMessage::Granted));
                    }
                    ExportCommand::Stop => self.end_transfer(client),
                    ExportCommand::Begin(_) | ExportCommand::Pause(_) => {}
                }
            }
            Order::PauseSlots(paused) => self.nodes[node].paused_slots = paused,
            Order::SendToSource { client, message } => {
                let event = match message {
                    TargetMessage::Ack | TargetMessage::RequestFunctions => ExportEvent::Alive,
                    TargetMessage::SlotLog(id) => ExportEvent::TargetLog(id),
                    TargetMessage::RequestPause => ExportEvent::WantsPause,
                    TargetMessage::RequestFailover => ExportEvent::WantsSlots,
                };
                self.carry(client, Packet::ToSource(event));
            }
            Order::Refuse { client, reason } => {
                self.carry(client, Packet::ToSource(ExportEvent::Refused(reason)));
            }
            Order::Close { client } => {
                self.carry(client, Packet::ToSource(ExportEvent::Lost("closed".to_owned())));
            }
            Order::Propagate(args) if self.keeps_data > 0 && !self.nodes[node].writes_paused => {
                self.store(node).propagate(Entry::Command(args));
            }
            Order::Propagate(_) | Order::RequestExport(..) => {}
            Order::CountKeys(slot) => {
                let after = self.delay();
                let incarnation = self.nodes[node].incarnation;
                self.schedule(after, Event::CountKeys { node, incarnation, slot });
            }
        }
    }

    pub(super) fn count_keys(&mut self, node: usize, slot: Slot) {
        let is_empty = !self.routed_keys(node).contains(&slot);
        let counted = Admin::Migration(Command::KeysCounted { slot, is_empty });
        self.submit(node, &counted).expect("never refused");
    }

    /// Deletes the keys of lost slots, unless the node owns or is importing the slot again.
    pub(super) fn drop_keys(&mut self, node: usize, slots: &SlotSet) {
        let sim = &mut self.nodes[node];
        let Some(view) = &sim.view else { return };
        let is_lost = |slot: &Slot| !view.is_mine(*slot) && !view.arriving.contains(*slot);
        sim.keys.retain(|slot, _| !(slots.contains(*slot) && is_lost(slot)));
        if self.keeps_data > 0 {
            let is_kept = |slot: &Slot| {
                let is_replica = view.my_primary.is_some();
                is_replica || view.importing_from(*slot).is_some() || view.held.contains(*slot)
            };
            let lost = slots.iter().filter(|slot| is_lost(slot) && !is_kept(slot)).collect();
            self.delete_keys(node, &lost);
        }
    }

    fn open_transfer(&mut self, node: usize, job: JobId, route: Route) {
        let there = self.running().into_iter().find(|other| self.nodes[*other].ip == route.host);
        let Some(target) = there else {
            let event = ExportEvent::Lost("connection refused".to_owned());
            let incarnation = self.nodes[node].incarnation;
            return self.schedule(Millis(1), Event::Export { node, incarnation, job, event });
        };
        self.migrations.count += 1;
        let client = self.migrations.count;
        let link = Link {
            job,
            source: (node, self.nodes[node].incarnation),
            target: (target, self.nodes[target].incarnation),
            places: route.places.clone(),
            is_move: route.move_version.is_some(),
            sent: BTreeSet::new(),
            packets: Default::default(),
        };
        self.migrations.links.insert(client, link);
        self.carry(client, Packet::Establish(Box::new(route)));
    }

    /// Sends a message on a link.
    fn carry(&mut self, client: u64, packet: Packet) {
        let Some(link) = self.migrations.links.get_mut(&client) else { return };
        let to_source = matches!(packet, Packet::ToSource(_));
        link.packets[usize::from(to_source)].push_back(packet);
        let delay = Millis(1 + self.rng.below(self.faults.delay_max.0 + 1));
        self.schedule(delay, Event::Packet { client, to_source });
    }

    /// Delivers the next message in one direction, or retries later if the receiver is unreachable.
    pub(super) fn arrive(&mut self, client: u64, to_source: bool) {
        let Some(link) = self.migrations.links.get(&client) else { return };
        let (from, to) =
            if to_source { (link.target, link.source) } else { (link.source, link.target) };
        let lives = |(node, incarnation): (usize, u64)| {
            self.nodes[node].incarnation == incarnation && self.nodes[node].machine.is_some()
        };
        if !lives(from) || !lives(to) {
            return self.end_transfer(client);
        }
        let wait = self.pause_left(to.0);
        if wait > Millis::ZERO || !self.network.can_pass(from.0, to.0) {
            return self.schedule(wait.max(RETRY), Event::Packet { client, to_source });
        }
        let Some(link) = self.migrations.links.get_mut(&client) else { return };
        let Some(packet) = link.packets[usize::from(to_source)].pop_front() else { return };
        let job = link.job;
        let source = link.source.0;
        let target = link.target.0;
        match packet {
            Packet::Establish(route) => self.establish(client, job, source, target, *route),
            Packet::Copy => {
                self.copy_keys(client);
                self.receive_when_durable(target, client, SourceMessage::SnapshotEof);
            }
            Packet::Rest => {
                self.copy_keys(client);
                self.receive_when_durable(target, client, SourceMessage::Paused);
            }
            Packet::ToTarget(SourceMessage::Granted) if self.keeps_data > 0 => {
                let view = self.nodes[target].view.as_ref().expect("it runs");
                if view.importers.contains(&(client, job)) && !view.has_slot_log {
                    let notice = ImportEvent::Granted { job }.to_args("");
                    self.store(target).propagate(Entry::Command(notice));
                }
                self.receive_when_durable(target, client, SourceMessage::Granted);
            }
            Packet::Deferred(offset, message) => self.defer(target, client, offset, message),
            Packet::ToTarget(message) => self.receive_from_source(target, client, message),
            Packet::ToSource(event) => {
                let is_over = matches!(event, ExportEvent::Lost(_) | ExportEvent::Refused(_));
                let wants_pause = event == ExportEvent::WantsPause;
                self.step(source, Input::Migration { job, event });
                if wants_pause {
                    self.step(source, Input::Migration { job, event: ExportEvent::NearlyCaughtUp });
                }
                if is_over {
                    self.migrations.links.remove(&client);
                }
            }
        }
    }

    fn establish(&mut self, client: u64, job: JobId, source: usize, target: usize, route: Route) {
        let Route { places, ranges, me: id, move_version, .. } = route;
        let answer = if let Some(version) = move_version {
            self.establish_move(target, (client, id, version))
        } else {
            self.drop_keys(target, &places.slots);
            self.empty_home(target, &places);
            let establish =
                Command::Establish { client, job, source: id, slots: places.slots, ranges };
            self.admin(target, &Admin::Migration(establish)).map(drop).map_err(|it| it.to_string())
        };
        match answer {
            Err(error) => self.carry(client, Packet::ToSource(ExportEvent::Refused(error))),
            Ok(()) => {
                self.carry(client, Packet::ToTarget(SourceMessage::Ack));
                self.step(
                    source,
                    Input::Migration { job, event: ExportEvent::Reached(Stage::Replicating) },
                );
                self.carry(client, Packet::Copy);
            }
        }
    }

    /// Passes a message to the target once the writes before it are durable there.
    fn receive_when_durable(&mut self, target: usize, client: u64, message: SourceMessage) {
        self.defer(target, client, self.stored(target).end(), message);
    }

    fn defer(&mut self, target: usize, client: u64, offset: u64, message: SourceMessage) {
        if self.stored(target).is_durable(offset) {
            return self.receive_from_source(target, client, message);
        }
        let Some(link) = self.migrations.links.get_mut(&client) else { return };
        link.packets[0].push_front(Packet::Deferred(offset, message));
        self.schedule(POLL, Event::Packet { client, to_source: false });
    }

    fn receive_from_source(&mut self, target: usize, client: u64, message: SourceMessage) {
        let command = Admin::Migration(Command::FromSource { client, message });
        if self.admin(target, &command).is_err() {
            self.note("a target could not apply a migration message".to_owned());
        }
    }

    /// Copies the source's keys to the target.
    fn copy_keys(&mut self, client: u64) {
        let Some(link) = self.migrations.links.get(&client) else { return };
        let source = link.source.0;
        let target = link.target.0;
        let (places, is_move) = (link.places.clone(), link.is_move);
        for slot in World::written_slots().filter(|slot| places.contains(0, *slot)) {
            let keys = self.nodes[source].keys.get(&slot).cloned();
            let view = self.nodes[target].view.as_ref();
            if view.is_some_and(|view| view.arriving.contains(slot)) {
                self.nodes[target].keys.insert(slot, keys.unwrap_or_default());
            }
        }
        let Some(view) = self.nodes[target].view.clone() else { return };
        for key in self.keys_in(&places) {
            let is_imported = match is_move {
                true => view.placement.importers.contains(&client),
                false => view.arriving.contains(self.routing_slot(target, key)),
            };
            let value = self.stored(source).data.keys.get(&key).copied();
            let sent = &mut self.migrations.links.get_mut(&client).expect("found above").sent;
            sent.extend(value.map(|_| key));
            if is_imported && (sent.contains(&key) || !is_move) {
                self.replace_key(target, key, value);
            }
        }
    }

    /// Closes a link and notifies each end that is still running.
    fn end_transfer(&mut self, client: u64) {
        let Some(link) = self.migrations.links.remove(&client) else { return };
        let gone = || "the link is gone".to_owned();
        let (source, incarnation) = link.source;
        let job = link.job;
        self.schedule(
            Millis(1),
            Event::Export { node: source, incarnation, job, event: ExportEvent::Lost(gone()) },
        );
        let (target, incarnation) = link.target;
        if self.nodes[target].incarnation == incarnation && self.nodes[target].machine.is_some() {
            self.receive_from_source(target, client, SourceMessage::Broken(gone()));
        }
    }

    /// Delivers a link's local event, unless its node has restarted since.
    pub(super) fn deliver_export_event(
        &mut self,
        node: usize,
        incarnation: u64,
        job: JobId,
        event: ExportEvent,
    ) {
        if self.nodes[node].incarnation == incarnation {
            self.step(node, Input::Migration { job, event });
        }
    }

    /// Checks that each slot's owner has exactly the acknowledged keys, and that no other node has
    /// any.
    pub fn check_keys(&mut self) {
        for slot in World::written_slots() {
            let keys = |node: usize| {
                let owner = self.machine(node).table().owner_id(slot);
                let is_owner = owner == Some(self.id(node));
                (is_owner, self.nodes[node].keys.get(&slot).cloned().unwrap_or_default())
            };
            let found: Vec<_> = self.running().into_iter().map(keys).collect();
            if let Err(violation) = self.checkers.keys.settle(slot, &found) {
                self.fail(&violation);
            }
        }
    }

    /// Whether no migration is in progress.
    pub fn has_moved(&self) -> bool {
        let is_over =
            |node: &usize| self.machine(*node).jobs().iter().all(|job| job.stage.is_over());
        self.running().iter().all(is_over)
    }
}
