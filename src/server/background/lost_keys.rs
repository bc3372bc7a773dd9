//! The deletion of keys that belong to other shards: those of slots that have migrated, and those
//! that a move of their database has left.

use std::collections::VecDeque;

use crate::base::Slot;
use crate::cluster::ClusterView;
use crate::commands::{Observers, observers};
use crate::engine::unix_millis;
use crate::keyspace::{LockedSlots, Place, Scope, Table, Ticket};
use crate::server::snapshot::iter::yield_core;
use crate::state::Server;

/// The exclusive lock is released after the deletion of this many keys has been reported.
const KEYS_PER_LOCK: usize = 250;
/// Detaching a slot's table costs as much as reporting this many deleted keys.
const KEYS_PER_SLOT: usize = 4;

/// The places that are not emptied yet.
#[derive(Default)]
pub(super) struct LostKeys {
    slots: VecDeque<Slot>,
    leftovers: Vec<Place>,
    /// Keeps new scripts from starting while the deletion waits for running scripts to end.
    ticket: Option<Ticket>,
}

impl LostKeys {
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty() && self.leftovers.is_empty()
    }

    /// Adds lost slots, and the leftovers if the control plane has asked for their deletion.
    pub fn add(&mut self, server: &Server, slots: Vec<Slot>) {
        self.slots.extend(slots);
        let Some(view) = server.cluster.as_ref().filter(|_| server.garbage.take_leftovers()) else {
            return;
        };
        let view = view.load();
        self.leftovers.clear();
        for db in server.keyspace.allocated_numbers() {
            let occupied = server.keyspace.occupied_slots(db);
            let left = occupied.iter().filter(|slot| view.is_leftover(db, *slot));
            self.leftovers.extend(left.map(|slot| Place { db, slot }));
        }
    }

    /// Detaches the tables of the places that have not come back. While a script holds a
    /// reservation, they are left for a later round, so that expiry and eviction continue.
    pub fn empty(&mut self, server: &Server) -> Vec<Table> {
        let mut tables = Vec::new();
        let keyspace_lock = server.keyspace.keyspace_lock();
        let ticket = self.ticket.take();
        while let Some(published) = server.cluster.as_ref().filter(|_| !self.is_empty()) {
            yield_core();
            // Once this lock is granted, every command that began while this node owned the keys
            // has ended.
            let Ok(_alone) = keyspace_lock.exclusive_unless_reserved() else {
                let queue = keyspace_lock.reservations().queue();
                self.ticket = ticket.or_else(|| queue.join(Scope::WHOLE, unix_millis(), None));
                break;
            };
            let followers = Observers::of(server, &server.settings.load());
            let mut told = 0;
            while told <= KEYS_PER_LOCK && !self.is_empty() {
                told += KEYS_PER_SLOT
                    + self.empty_next(server, &published.load(), followers, &mut tables);
            }
        }
        tables
    }

    /// Returns the number of keys whose deletion it has reported.
    fn empty_next(
        &mut self,
        server: &Server,
        view: &ClusterView,
        followers: Observers,
        tables: &mut Vec<Table>,
    ) -> usize {
        let (keyspace, free) = (&server.keyspace, |table, _| tables.push(table));
        if let Some(slot) = self.slots.pop_front() {
            if !server.cluster.iter().any(|it| server.garbage.take_lost_slot(it, slot)) {
                return 0;
            }
            server.stats.reset_slot(slot);
            // The keys that slot 0 has in these databases go as leftovers.
            let skipped = view.placement.special;
            return LockedSlots::in_background(keyspace, 0, |all| {
                observers::delete_slot(server, followers, all, (slot, skipped), free)
            });
        }
        match self.leftovers.pop().filter(|place| view.is_leftover(place.db, place.slot)) {
            Some(Place { db, slot }) => LockedSlots::in_background(keyspace, db, |all| {
                observers::delete_selected(server, followers, all, slot, free)
            }),
            None => 0,
        }
    }
}
