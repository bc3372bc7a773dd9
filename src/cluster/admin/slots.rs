//! Manual slot assignment: ADDSLOTS, DELSLOTS, FLUSHSLOTS, SETSLOT.

use tracing::{debug, info};

use super::{AdminContext, AdminError, SetSlot};
use crate::base::{NodeId, Slot, SlotSet};
use crate::cluster::machine::Machine;
use crate::cluster::slots::moves::{Change, validate_set_slot};
use crate::cluster::slots::ranges_for_log;
use crate::resp::Value;

impl Machine {
    /// Validates all slots before any is changed: none may be repeated or rejected by `refuse`.
    fn check_slots(
        &self,
        slots: &[Slot],
        refuse: impl Fn(Slot) -> Option<AdminError>,
    ) -> Result<SlotSet, AdminError> {
        let mut seen = SlotSet::empty();
        for &slot in slots {
            if let Some(refusal) = refuse(slot) {
                return Err(refusal);
            }
            if seen.contains(slot) {
                return Err(AdminError::SlotTwice(slot));
            }
            seen.insert(slot);
        }
        Ok(seen)
    }

    pub(super) fn add_slots(&mut self, slots: &[Slot]) -> Result<Value, AdminError> {
        let slots = self.check_slots(slots, |slot| {
            self.table.owner_id(slot).map(|_| AdminError::SlotBusy(slot))
        })?;
        if self.add_to_log(&slots)? {
            info!(slots = slots.len(), ranges = %ranges_for_log(&slots),
                "slots added by an operator");
            return Ok(Value::ok());
        }
        let me = self.my_id();
        for slot in slots.iter() {
            self.table.assign(slot, me);
            self.table.importing.remove(&slot);
        }
        Ok(self.slots_changed("added", &slots))
    }

    pub(super) fn del_slots(&mut self, slots: &[Slot]) -> Result<Value, AdminError> {
        let slots = self.check_slots(slots, |slot| match self.table.owner_id(slot) {
            Some(_) => None,
            None => Some(AdminError::SlotUnassigned(slot)),
        })?;
        self.remove_from_log(&slots)?;
        slots.iter().for_each(|slot| self.table.unassign(slot));
        Ok(self.slots_changed("deleted", &slots))
    }

    pub(super) fn flush_slots(&mut self, cx: AdminContext<'_>) -> Result<Value, AdminError> {
        if !cx.keys.is_empty() {
            return Err(AdminError::FlushWithKeys);
        }
        let slots = self.table.me().slots.clone();
        self.remove_from_log(&Slot::all().collect())?;
        self.table.unassign_all(self.my_id());
        Ok(self.slots_changed("flushed", &slots))
    }

    fn slots_changed(&mut self, verb: &str, slots: &SlotSet) -> Value {
        info!(slots = slots.len(), ranges = %ranges_for_log(slots), "slots {verb} by an operator");
        self.save_slots()
    }

    fn save_slots(&mut self) -> Value {
        self.save();
        self.pending.state = true;
        Value::ok()
    }

    pub(super) fn set_slot(
        &mut self,
        slot: Slot,
        action: &SetSlot,
        cx: AdminContext<'_>,
    ) -> Result<Value, AdminError> {
        self.no_job_runs()?;
        let change = validate_set_slot(&self.table, slot, action, || cx.keys.count_in_slot(slot))?;
        if self.set_in_log(slot, change, cx.keys.count_in_slot(slot) == 0)? {
            return Ok(Value::ok());
        }
        match change {
            Change::Migrate(target) => drop(self.table.migrating.insert(slot, target)),
            Change::Import(source) => drop(self.table.importing.insert(slot, source)),
            Change::Close => self.close_slot(slot),
            Change::Give(to) => self.give_slot(slot, to, cx),
        }
        debug!(command = action.to_args(slot).join(" "), "slot migration state changed");
        Ok(self.save_slots())
    }

    /// SETSLOT NODE: the last step of a slot migration. The tool sends it to the target and the
    /// source, then to the other nodes.
    fn give_slot(&mut self, slot: Slot, to: NodeId, cx: AdminContext<'_>) {
        let me = self.my_id();
        let takes = to == me && self.table.importing.contains_key(&slot);
        if takes {
            // Persist the claim even if the epoch needs no bump: the source is about to drop its
            // own claim permanently.
            self.defer_claims(true);
        }
        let was_mine = self.table.owner_id(slot) == Some(me);
        let is_empty = cx.keys.count_in_slot(slot) == 0;
        let migrating = self.table.migrating.get(&slot).copied();
        self.table.assign(slot, to);
        if was_mine && to != me {
            // The slot was empty when checked, but a concurrent command may have added a key since.
            self.pending.lost.insert(slot);
        }
        if let Some(target) = migrating.filter(|_| !is_empty && to == me) {
            self.table.migrating.insert(slot, target); // still owned here, and not empty
        }
        let emptied = was_mine && to != me && self.table.me().slot_count == 0;
        if emptied && self.settings.allow_replica_migration && self.settings.can_replicate {
            self.become_replica_of(to);
        }
        if takes {
            // The claim must beat the source's, and other nodes should see it before they redirect
            // more clients to the source.
            self.table.importing.remove(&slot);
            self.bump_epoch();
        }
    }

    pub(super) fn bump_epoch_answer(&mut self) -> Value {
        let answer = match self.bump_epoch() {
            Some(epoch) => format!("BUMPED {epoch}"),
            None => format!("STILL {}", self.table.me().config_epoch),
        };
        Value::Simple(answer.into())
    }
}
