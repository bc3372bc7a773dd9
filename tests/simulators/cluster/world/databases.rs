//! A second database, which is gathered and spread: the counterpart of
//! `src/server/bus/placement.rs` and of the connections of a move, and the checkers of the
//! placement.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocols::base::{Millis, NodeId, Places, Slot};
use protocols::cluster::database_moves::Command;
use protocols::cluster::placement::{Goal, Placement, Wish};
use protocols::cluster::{Admin, AdminError};

use super::World;
use super::data::{KEYS, slot_of};
use crate::shared::Deployment;
use crate::shared::clients::Clients;
use crate::shared::history::{Key, Value};

/// The database that moves. Its keys follow those of database 0.
pub const MOVED: u8 = 1;

pub fn database_of(key: Key) -> u8 {
    (key / KEYS) as u8
}

fn moved_keys() -> std::ops::Range<Key> {
    KEYS..2 * KEYS
}

type Lineage = Option<u64>;

/// What the checkers know, which no single node does.
#[derive(Clone, Default)]
pub struct Placements {
    is_on: bool,
    /// Each version that a node has adopted.
    chosen: BTreeMap<u64, Arc<Placement>>,
    /// For the open move: the logs of its primaries, and for each key those of its owners as a
    /// spread and as a whole database.
    logs: BTreeSet<u64>,
    owners: BTreeMap<Key, [Lineage; 2]>,
    /// The values that the open move has copied.
    copies: BTreeSet<(Lineage, Key, Value)>,
    /// The values that a move has left on a shard that does not own them, until they are deleted.
    leftovers: BTreeSet<(Lineage, Key, Value)>,
}

impl Placements {
    /// Forgets all versions, because all nodes are lost and another cluster is founded.
    pub fn forget(&mut self) {
        *self = Placements { is_on: self.is_on, ..Placements::default() };
    }

    pub fn latest(&self) -> Arc<Placement> {
        self.chosen.values().next_back().cloned().unwrap_or_default()
    }
}

impl World {
    /// Lets the clients use the second database too.
    pub fn use_second_database(&mut self) {
        self.placements.is_on = true;
        let rate = self.plane.clients.rate;
        self.plane.clients = Clients::new(2 * KEYS);
        self.plane.clients.rate = rate;
    }

    /// Sends a node the wish of an operator or of a request.
    pub fn wish(&mut self, node: usize, goal: Goal) {
        let wish = Wish { db: MOVED, goal, cause: Default::default() };
        drop(self.submit(node, &Admin::Database(Command::Place(wish)))); // one may be pending
    }

    /// A key's routing slot, as a node sees it.
    pub(super) fn routing_slot(&self, node: usize, key: Key) -> Slot {
        let view = self.nodes[node].view.as_ref();
        view.map_or(slot_of(key), |it| it.placement.routing_slot(database_of(key), slot_of(key)))
    }

    /// The routing slot of each of a node's keys, except those that a move has brought or left.
    pub(super) fn routed_keys(&self, node: usize) -> Vec<Slot> {
        let is_foreign = |key: &Key| {
            self.nodes[node].view.as_ref().is_some_and(|view| {
                let (db, slot) = (database_of(*key), self.routing_slot(node, *key));
                let has_moved = view.placement.moved.contains(db) || view.placement.is_moving(db);
                let is_elsewhere = view.owner(slot).is_some() && !view.is_of_my_shard(slot);
                has_moved && is_elsewhere && !view.arriving.contains(slot)
            })
        };
        let keys = self.stored(node).data.keys.keys().copied();
        keys.filter(|key| !is_foreign(key)).map(|key| self.routing_slot(node, key)).collect()
    }

    pub(super) fn keys_in(&self, places: &Places) -> Vec<Key> {
        (0..2 * KEYS).filter(|key| places.contains(database_of(*key), slot_of(*key))).collect()
    }

    /// Sets or deletes a key for a move, a migration or a cleanup.
    pub(super) fn replace_key(&mut self, node: usize, key: Key, value: Option<Value>) {
        let store = self.store(node);
        let lineage = store.data.lineage();
        if store.data.keys.get(&key).copied() != value {
            store.propagate(crate::shared::log::Entry::Write(key, value));
        }
        self.placements.leftovers.retain(|it| (it.0, it.1) != (lineage, key));
        if self.nodes[node].view.as_ref().is_some_and(|it| it.placement.is_moving(database_of(key)))
        {
            let Placements { copies, leftovers, chosen, .. } = &mut self.placements;
            // The target may not have heard of the abort yet.
            let is_open = chosen.values().next_back().is_some_and(|it| it.open.is_some());
            (if is_open { copies } else { leftovers }).extend(value.map(|it| (lineage, key, it)));
        }
    }

    /// Handles `SYNCSLOTS MOVE`.
    pub(super) fn establish_move(
        &mut self,
        target: usize,
        (client, source, version): (u64, NodeId, u64),
    ) -> Result<(), String> {
        let view = self.nodes[target].view.clone().expect("it runs");
        if !view.placement.is_target || view.placement.chosen.version != version {
            return Err("no such move".to_owned());
        }
        for key in moved_keys() {
            let owner = view.owner(self.routing_slot(target, key));
            if owner.is_some_and(|owner| owner != view.me && view.node(owner).id == source) {
                self.replace_key(target, key, None);
            }
        }
        let establish = Admin::Database(Command::Establish { client, source, version });
        self.submit(target, &establish).map(drop).map_err(|it: AdminError| it.to_string())
    }

    /// Deletes the leftovers that would become visible with the import of slot 0.
    pub(super) fn empty_home(&mut self, target: usize, places: &Places) {
        let view = self.nodes[target].view.as_ref().expect("it runs");
        if view.placement.chosen.open.is_none() && !view.is_mine(Slot::HOME) {
            let mut keys = self.keys_in(places);
            keys.retain(|key| places.whole.contains(database_of(*key)));
            keys.into_iter().for_each(|key| self.replace_key(target, key, None));
        }
    }

    /// Runs periodically: the primaries delete their leftovers, and the checkers look at all nodes.
    pub(super) fn work_on_databases(&mut self) {
        if !self.placements.is_on {
            return;
        }
        let latest = self.placements.latest();
        for node in (0..self.nodes.len()).filter(|_| latest.version > 0) {
            if self.is_awake(node) && self.stored(node).upstream.is_none() {
                self.check_service(node, &latest);
                // A slow deletion leaves time for faults, and for the next move.
                if self.rng.chance(0.02) {
                    self.delete_leftovers(node, &latest);
                }
            }
        }
    }

    /// Whether a node's writes can count. With the guarantee, those of a deposed leader cannot.
    fn is_effective(&self, node: usize) -> bool {
        self.stored(node).wanted == 0 || self.is_latest_leader(node)
    }

    fn owns_by(&self, node: usize, key: Key, placement: &Placement) -> bool {
        let slot = placement.whole().routing_slot(MOVED, slot_of(key));
        self.nodes[node].view.as_ref().is_some_and(|view| view.is_mine(slot))
    }

    fn is_leftover(&self, node: usize, key: Key) -> bool {
        let data = &self.stored(node).data;
        let is_left =
            |value: &Value| self.placements.leftovers.contains(&(data.lineage(), key, *value));
        data.keys.get(&key).is_some_and(is_left)
    }

    fn check_service(&self, node: usize, latest: &Placement) {
        let is_current = self.machine(node).placement().has_same_moves(latest);
        if (is_current && self.placements.leftovers.is_empty()) || !self.is_effective(node) {
            return;
        }
        for key in moved_keys() {
            let flaw = match self.owns_by(node, key, latest) {
                false if is_current => continue,
                false => "which the placement gives to another shard",
                true if self.is_leftover(node, key) => "which an earlier move has left there",
                true => continue,
            };
            if self.route(node, key, false) == Some(Ok(())) {
                self.fail(&format!("node {node} serves key {key}, {flaw}"));
            }
        }
    }

    fn delete_leftovers(&mut self, node: usize, latest: &Placement) {
        let sim = &self.nodes[node];
        let Some(view) = sim.view.clone().filter(|_| sim.is_loaded) else { return };
        if !self.machine(node).has_current_placement(self.local_now(node)) {
            return;
        }
        for key in moved_keys().filter(|key| view.is_leftover(MOVED, slot_of(*key))) {
            if !self.stored(node).data.keys.contains_key(&key) {
                continue;
            }
            if self.owns_by(node, key, latest)
                && !self.is_leftover(node, key)
                && self.is_effective(node)
            {
                self.fail(&format!("node {node} deletes key {key}, which the placement gives it"));
            }
            self.replace_key(node, key, None);
            self.reach(node, "placement: leftover deleted");
        }
    }

    /// Checks the placement of a node's new view, and follows the moves.
    pub(super) fn note_placement(&mut self, node: usize) {
        let view = self.nodes[node].view.clone().expect("it has a view");
        let placement = &view.placement.chosen;
        match self.placements.chosen.get(&placement.version) {
            Some(known) if known != placement => {
                self.fail(&format!("node {node} has chosen {placement:?}, another {known:?}"))
            }
            None if placement.version > 0 => {}
            _ => return,
        }
        let before = self.placements.latest();
        self.placements.chosen.insert(placement.version, Arc::clone(placement));
        if placement.version < before.version {
            return;
        }
        let copies = std::mem::take(&mut self.placements.copies);
        match placement.has_same_moves(&before) {
            true => self.placements.leftovers.extend(copies),
            false => self.note_leftovers(placement.is_whole(MOVED)),
        }
        let lineage = |id: &NodeId| self.stored(self.find(*id)?).data.lineage();
        let step = match &placement.open {
            Some(open) => {
                let owner = |key| lineage(&view.node(view.owner(slot_of(key))?).id);
                let owners = moved_keys().map(|key| (key, [owner(key), lineage(&open.home)]));
                let (owners, logs) =
                    (owners.collect(), open.primaries.iter().filter_map(lineage).collect());
                (self.placements.owners, self.placements.logs) = (owners, logs);
                "opened"
            }
            None if before.open.is_none() => "declared",
            None if placement.has_same_moves(&before) => "aborted",
            None if placement.is_whole(MOVED) => "gathered",
            None => "spread",
        };
        self.reach(node, &format!("placement: {step}"));
    }

    fn note_leftovers(&mut self, is_whole: bool) {
        for node in 0..self.nodes.len() {
            let data = &self.nodes[node].store.as_ref().expect("opened").data;
            let Placements { logs, owners, leftovers, .. } = &mut self.placements;
            let Some(lineage) = data.lineage().filter(|it| logs.contains(it)) else { continue };
            for (key, value) in data.keys.range(moved_keys()) {
                if owners[key][usize::from(is_whole)].is_some_and(|owner| owner != lineage) {
                    leftovers.insert((Some(lineage), *key, *value));
                }
            }
        }
    }

    /// Whether all running nodes know the end of the latest move, and have deleted its leftovers.
    pub fn has_placed(&self) -> bool {
        let latest = self.placements.latest();
        let is_done = |node: usize| {
            let keys = self.stored(node).data.keys.len();
            *self.machine(node).placement() == latest && self.routed_keys(node).len() == keys
        };
        latest.open.is_none() && self.running().into_iter().all(is_done)
    }

    /// Restarts a node with release 0.7.0, unless that would refuse its `nodes.conf`.
    pub fn roll_back(&mut self, node: usize) {
        self.nodes[node].wants_old = true;
        if self.is_up(node) {
            self.shut_down_for(node, Millis(100));
        }
    }

    /// Chooses the release of a node that starts.
    pub(super) fn choose_release(&mut self, node: usize) {
        let sim = &mut self.nodes[node];
        sim.is_old = sim.wants_old && sim.disk.forget_placement();
        if sim.is_old {
            self.aim.coverage.count("placement: rollback");
        }
    }

    pub fn upgrade(&mut self, node: usize) {
        if std::mem::take(&mut self.nodes[node].wants_old) && self.is_up(node) {
            self.shut_down_for(node, Millis(100));
        }
    }
}
