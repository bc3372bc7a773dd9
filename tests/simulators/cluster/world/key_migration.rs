//! Simulated key-by-key migrations: the operator's SETSLOT and MIGRATE commands, and the fenced
//! exchanges between source and target that `cluster::key_transfers` describes.

use protocols::base::{Millis, Slot};
use protocols::cluster::Admin;
use protocols::cluster::admin::SetSlot;
use protocols::cluster::key_transfers::{KeyTransfers, Unresolved};

use super::World;
use super::data::{KEYS, SLOTS, slot_of};
use crate::shared::history::{Key, Value};
use crate::shared::log::Entry;
use crate::shared::{Deployment, pick, up_to};

/// The timeout of MIGRATE.
const TIMEOUT: Millis = Millis(600);

/// A connection from a source to a target, on which it restores or revokes keys.
#[derive(Clone, Debug)]
pub struct Exchange {
    connection: u64,
    /// Each end is a node and its session.
    source: (usize, u64),
    target: (usize, u64),
    slot: Slot,
    /// The keys to revoke. `None` for a MIGRATE.
    revokes: Option<Unresolved>,
    /// The keys with their values, or with `None` to revoke them.
    payload: Vec<(Key, Option<Value>)>,
    stage: Stage,
    /// The earliest time at which the stage ends.
    due: Millis,
    /// When the source stops waiting. `None` once it has: the payload may still arrive.
    deadline: Option<Millis>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    FenceSent,
    /// The target confirms the fence, by a commit of this offset.
    Fenced(u64),
    /// The source confirms its term.
    Confirming(u64),
    PayloadSent,
    /// The target commits the payload.
    Applied(u64),
}

fn name(key: Key) -> Vec<u8> {
    key.to_be_bytes().to_vec()
}

fn keys_in(slot: Slot) -> impl Iterator<Item = Key> {
    (0..KEYS).filter(move |key| slot_of(*key) == slot)
}

/// The servers' side.
impl World {
    /// A node's state of key transfers, which a restart or a role change resets.
    fn key_transfers(&mut self, node: usize) -> &mut KeyTransfers {
        let session = self.stored(node).session;
        let state = &mut self.nodes[node].key_transfers;
        if state.0 != session {
            *state = (session, KeyTransfers::default());
        }
        &mut state.1
    }

    /// The target of a slot that is MIGRATING on a primary.
    fn migrating_to(&self, node: usize, slot: Slot) -> Option<usize> {
        let view = self.nodes[node].view.as_ref().filter(|view| view.my_primary.is_none())?;
        self.find(view.node(view.migrating_to(slot)?).id)
    }

    fn unresolved(&self, node: usize, slot: Slot) -> Option<Unresolved> {
        self.migrating_to(node, slot)?;
        let (session, transfers) = &self.nodes[node].key_transfers;
        let is_current = *session == self.stored(node).session;
        if is_current { transfers.unresolved(slot) } else { Some(Unresolved::Slot) }
    }

    fn exchange_at(&self, node: usize, slot: Slot) -> Option<&Exchange> {
        let is_here = |it: &&Exchange| it.source.0 == node && it.slot == slot;
        self.plane.exchanges.iter().filter(is_here).find(|it| it.deadline.is_some())
    }

    /// Whether a node refuses or delays commands on a key, because the key may be in transit.
    pub(super) fn is_in_transit(&self, node: usize, key: Key) -> bool {
        self.unresolved(node, slot_of(key)).is_some_and(|it| it.covers(0, &name(key)))
            || self.exchange_at(node, slot_of(key)).is_some_and(|it| it.revokes.is_none())
    }

    /// Starts the resolution of a MIGRATING slot if that is needed, and otherwise a MIGRATE.
    fn open_exchange(&mut self, source: usize, target: usize, slot: Slot) {
        let may_run = self.is_awake(source) && self.stored(source).upstream.is_none();
        let is_down = !self.takes_writes(source) || self.nodes[source].writes_paused;
        if !may_run || is_down || self.exchange_at(source, slot).is_some() {
            return;
        }
        let revokes = self.unresolved(source, slot);
        let keys = &self.stored(source).data.keys;
        let present = keys_in(slot).filter_map(|key| Some((key, Some(*keys.get(&key)?))));
        let payload: Vec<_> = present.take(1).filter(|_| revokes.is_none()).collect();
        let exchange = Exchange {
            connection: self.rng.next_u64(),
            source: (source, self.stored(source).session),
            target: (target, self.stored(target).session),
            slot,
            revokes,
            payload,
            stage: Stage::FenceSent,
            due: self.now + self.delay(),
            deadline: Some(self.now + TIMEOUT),
        };
        self.plane.exchanges.push(exchange);
    }

    /// Advances every exchange.
    pub(super) fn exchange_keys(&mut self) {
        for mut exchange in std::mem::take(&mut self.plane.exchanges) {
            let lives = |(node, session)| self.is_up(node) && self.stored(node).session == session;
            let (has_source, has_target) = (lives(exchange.source), lives(exchange.target));
            if !has_source || exchange.deadline.is_some_and(|deadline| self.now > deadline) {
                self.abandon(&mut exchange, has_source);
            }
            let is_waited_for = exchange.deadline.is_some();
            if !is_waited_for && (exchange.stage != Stage::PayloadSent || !has_target) {
                continue;
            }
            if self.now < exchange.due || !has_target || self.advance_exchange(&mut exchange) {
                self.plane.exchanges.push(exchange);
            }
        }
    }

    /// The source stops waiting for its target.
    fn abandon(&mut self, exchange: &mut Exchange, has_source: bool) {
        let is_sent = matches!(exchange.stage, Stage::PayloadSent | Stage::Applied(_));
        if exchange.deadline.take().is_some() && has_source && is_sent && exchange.revokes.is_none()
        {
            let keys = exchange.payload.iter().map(|(key, _)| name(*key)).collect();
            self.key_transfers(exchange.source.0).leave_unresolved(exchange.slot, 0, keys);
            self.reach(exchange.source.0, "MIGRATE: timed out");
        }
    }

    /// Ends an exchange's stage, if it can end. Returns whether the exchange continues.
    fn advance_exchange(&mut self, exchange: &mut Exchange) -> bool {
        let source = exchange.source.0;
        let target = exchange.target.0;
        let slot = exchange.slot;
        let arrives = self.is_awake(target) && self.can_pass(source, target);
        let returns =
            self.is_awake(target) && self.is_awake(source) && self.can_pass(target, source);
        let (node, step) = match exchange.stage {
            Stage::FenceSent if arrives && self.imports(target, slot) => {
                self.key_transfers(target).fence(slot, exchange.connection);
                exchange.stage = Stage::Fenced(self.store(target).data.push(Entry::Ping));
                (target, "fenced")
            }
            Stage::Fenced(offset) if returns && self.stored(target).is_durable(offset) => {
                exchange.stage = Stage::Confirming(self.store(source).data.push(Entry::Ping));
                (source, "confirming")
            }
            Stage::Confirming(at)
                if self.is_awake(source) && self.stored(source).is_durable(at) =>
            {
                self.send_payload(exchange);
                (source, "payload sent")
            }
            Stage::PayloadSent if arrives => {
                let holds_fence = self.key_transfers(target).holds_fence(slot, exchange.connection);
                if !holds_fence || !self.imports(target, slot) {
                    return false;
                }
                let data = &mut self.store(target).data;
                exchange
                    .payload
                    .iter()
                    .for_each(|(key, it)| _ = data.push(Entry::Write(*key, *it)));
                exchange.stage = Stage::Applied(data.push(Entry::Ping));
                (target, "payload applied")
            }
            Stage::Applied(offset) if returns && self.stored(target).is_durable(offset) => {
                self.finish_exchange(exchange);
                return false;
            }
            _ => return true,
        };
        let command = if exchange.revokes.is_some() { "revocation" } else { "MIGRATE" };
        self.reach(node, &format!("{command}: {step}"));
        true
    }

    /// Whether a node accepts RESTORE-ASKING for a slot that it imports.
    fn imports(&self, node: usize, slot: Slot) -> bool {
        let is_importing = self.nodes[node].view.as_ref().and_then(|it| it.importing_from(slot));
        let mut routes = keys_in(slot).map(|key| self.route(node, key, true));
        is_importing.is_some() && routes.next() == Some(Some(Ok(())))
    }

    /// Sends the keys. One payload in four is delayed until after the source's timeout.
    fn send_payload(&mut self, exchange: &mut Exchange) {
        if let Some(unresolved) = &exchange.revokes {
            let present = &self.stored(exchange.source.0).data.keys;
            let is_revoked = |key: &Key| match unresolved {
                Unresolved::Slot => present.contains_key(key),
                keys => keys.covers(0, &name(*key)),
            };
            exchange.payload =
                keys_in(exchange.slot).filter(is_revoked).map(|it| (it, None)).collect();
        }
        let is_late = self.faults.downtime_max > Millis::ZERO && self.rng.chance(0.25);
        let delay = if is_late { up_to(&mut self.rng, Millis(2000)) } else { self.delay() };
        exchange.stage = Stage::PayloadSent;
        exchange.due = self.now + delay;
    }

    fn finish_exchange(&mut self, exchange: &Exchange) {
        let source = exchange.source.0;
        if let Some(revoked) = &exchange.revokes {
            self.key_transfers(source).resolve(exchange.slot, revoked);
            return self.reach(source, "revocation: done");
        }
        for (key, _) in &exchange.payload {
            self.store(source).propagate(Entry::Write(*key, None));
        }
        self.reach(source, "MIGRATE: done");
    }
}

/// The operator's side.
impl World {
    /// Starts to move a slot of `source` key by key. The operator does that once for each slot,
    /// because two targets must not import one slot.
    pub(super) fn open_slot(&mut self, source: usize, target: usize) -> bool {
        let mine: Vec<Slot> =
            self.machine(source).table().me().slots.without(&self.plane.opened).iter().collect();
        if mine.is_empty() || source == target {
            return false;
        }
        let slot = pick(&mut self.rng, &mine);
        let from = self.id(source).to_string();
        self.plane.opened.insert(slot);
        self.forget_if_unprotected();
        self.order(target, &Admin::SetSlot(slot, SetSlot::Importing(from)))
    }

    /// Whether a node has an open slot. The simulator does not replicate SETSLOT, so a replica
    /// counts only if its log records slots.
    pub(super) fn has_open_slots(&self) -> bool {
        let counts = |node: &usize| {
            self.machine(*node).table().me().is_primary()
                || self.machine(*node).slot_state().is_some()
        };
        let nodes = self.running().into_iter().filter(counts);
        let views = nodes.filter_map(|node| self.nodes[node].view.as_ref());
        views.flat_map(|view| view.open_slots()).next().is_some()
    }

    /// Applies the remedy from `cluster check` if a source has failed over without its record of a
    /// move outside the guarantee, or if no node of a MIGRATING slot's target shard is left.
    pub(super) fn settle_moves_without_log(&mut self) {
        for node in self.primaries() {
            let machine = self.machine(node);
            let log = machine.slot_state().map(|state| state.id);
            let is_excused = |slot: &Slot| self.plane.taken_without_log.get(slot) == log.as_ref();
            let slot = machine.slot_conflicts().iter().find(is_excused);
            let conflict = slot.and_then(|it| Some((it, machine.table().owner_id(it)?)));
            if let Some((slot, owner)) = conflict {
                self.order(node, &Admin::SetSlot(slot, SetSlot::Node(owner.to_string())));
            } else if let Some(slot) = self.abandoned_slot(node) {
                self.order(node, &Admin::SetSlot(slot, SetSlot::Stable));
            }
        }
    }

    /// A slot of this source that has no target, and that no node imports.
    fn abandoned_slot(&self, source: usize) -> Option<Slot> {
        let imports = |node, slot| self.machine(node).table().open().importing.contains_key(&slot);
        let is_abandoned = |slot: &Slot| !self.running().into_iter().any(|it| imports(it, *slot));
        self.machine(source).slots_without_target().iter().find(is_abandoned)
    }

    /// Takes the next step for an open slot, as a random primary sees it.
    pub(super) fn advance_open_slot(&mut self) {
        let node = self.rng.index(self.nodes.len());
        let Some(view) = self.nodes[node].view.clone().filter(|_| self.is_awake(node)) else {
            return;
        };
        for slot in (0..SLOTS).map(slot_of).filter(|_| view.my_primary.is_none()) {
            let source = view.importing_from(slot).map(|named| view.owner(slot).unwrap_or(named));
            match (self.migrating_to(node, slot), source.and_then(|it| self.find(view.node(it).id)))
            {
                // A restart without the guarantee opened the slot, or the two shards have merged.
                (Some(other), _) | (_, Some(other))
                    if other == node || !self.plane.opened.contains(slot) =>
                {
                    self.order(node, &Admin::SetSlot(slot, SetSlot::Stable));
                }
                (Some(target), _) => self.advance_move(node, target, slot),
                (None, Some(source)) => self.advance_move(source, node, slot),
                (None, None) => {}
            }
        }
    }

    fn advance_move(&mut self, source: usize, target: usize, slot: Slot) {
        if !self.is_awake(source) || !self.is_awake(target) {
            return;
        }
        let (from, to) = (self.id(source).to_string(), self.id(target).to_string());
        let view = self.nodes[target].view.as_ref().expect("it runs");
        let has_keys = keys_in(slot).any(|key| self.stored(source).data.keys.contains_key(&key));
        let (node, action) = if view.is_mine(slot) {
            (source, SetSlot::Node(to))
        } else if view.importing_from(slot).is_none() {
            (target, SetSlot::Importing(from))
        } else if self.migrating_to(source, slot) != Some(target) {
            if self.nodes[source].view.as_ref().is_some_and(|it| it.is_certainly_stable(slot)) {
                self.key_transfers(source).begin(slot);
            }
            (source, SetSlot::Migrating(to))
        } else if has_keys || self.unresolved(source, slot).is_some() {
            return self.open_exchange(source, target, slot);
        } else {
            let log = self.machine(source).slot_state().filter(|_| !view.has_slot_log);
            let taken = log.map(|log| (slot, log.id));
            self.plane.taken_without_log.extend(taken);
            (target, SetSlot::Node(to))
        };
        let step = format!("SETSLOT {}", crate::shared::aim::variant(&action));
        if self.order(node, &Admin::SetSlot(slot, action)) {
            self.reach(node, &step);
        }
    }
}
