//! The source's side of the final SETSLOT NODE: a slot leaves the log only while it has no keys.
//!
//! The source pauses the slot, and has the driver count its keys once the running commands have
//! ended. Tools send SETSLOT NODE to the target first, which then requests an ownership transfer.
//! If the source gets the command first, it gives the slot away, and later tells the target so.

use super::Step;
use super::message::TransferMessage;
use crate::base::{NodeId, Slot, SlotSet};
use crate::cluster::machine::Machine;
use crate::cluster::migration::Order;
use crate::shard::slots::{Release, SlotEntry, SlotLogId, SlotState};

/// What the source does with a slot if it is empty.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    /// Release it to this node and its log.
    Release(NodeId, SlotLogId),
    /// Give it to this node without a transfer.
    GiveAway(NodeId),
}

impl Machine {
    /// Handles a target's request for a slot. The target repeats it until it has an answer.
    pub(super) fn on_slot_request(
        &mut self,
        state: &SlotState,
        slot: Slot,
        (from, target): (NodeId, SlotLogId),
    ) {
        let is_moving = self.jobs.running().any(|job| job.slots.contains(slot));
        if target == state.id || is_moving || self.is_twin(from) {
            return;
        }
        if state.owned.contains(slot) {
            self.count_keys(slot, Purpose::Release(from, target));
        } else if !state.released().contains(slot)
            && self.table.owner_id(slot).is_none_or(|owner| self.is_in_shard_of(owner, from))
        {
            self.after_barrier(Step::Send(from, TransferMessage::Unowned { slot }));
        }
    }

    /// Pauses a slot and has its keys counted, unless that is in progress.
    pub(super) fn count_keys(&mut self, slot: Slot, purpose: Purpose) {
        if self.transfers.counting.insert(slot, purpose).is_none() {
            self.order(Order::CountKeys(slot));
        }
    }

    /// Takes the result of [`Order::CountKeys`].
    pub(in crate::cluster::migration) fn on_keys_counted(&mut self, slot: Slot, is_empty: bool) {
        let Some(purpose) = self.transfers.counting.remove(&slot) else { return };
        self.pending.view = true;
        let may_append = self.manual.replica.is_none() && self.transfers.is_current();
        let Some((term, state)) = self.leading().filter(|_| may_append) else { return };
        if !state.owned.contains(slot) || self.jobs.running().any(|job| job.slots.contains(slot)) {
            return;
        }
        let slots = SlotSet::from_iter([slot]);
        match purpose {
            Purpose::Release(target, log) if is_empty => {
                let (target_log, epoch) = (Some(log), self.table.me().config_epoch);
                let release = Release { job: None, slots, target, target_log, epoch };
                self.release(state.next_transfer(term), release);
            }
            Purpose::Release(target, _) => {
                self.send_transfer_message(target, TransferMessage::NotEmpty { slot });
            }
            Purpose::GiveAway(owner) if is_empty => self.give_away(slot, owner),
            Purpose::GiveAway(_) => self.on_slot_has_keys(slot),
        }
    }

    /// Removes a slot from the log in favour of `owner`, and has its keys deleted.
    pub(super) fn give_away(&mut self, slot: Slot, owner: NodeId) {
        let slots = SlotSet::from_iter([slot]);
        self.append(SlotEntry::GiveAway(slots.clone()), []);
        self.hand_over(&slots, Some(owner));
    }
}
