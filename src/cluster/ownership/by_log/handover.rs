//! The source's side of the final SETSLOT NODE: a slot leaves the log only while it has no keys.
//!
//! The source pauses the slot, and has the driver count its keys once the running commands have
//! ended. Tools send SETSLOT NODE to the target first, which then requests an ownership transfer.
//! If the source gets the command first, it gives the slot away, and later tells the target so.

use super::{ByLog, Step, peers, twins};
use crate::base::{NodeId, Slot, SlotSet};
use crate::cluster::context::Context;
use crate::cluster::frame::TransferMessage;
use crate::cluster::io::Order;
use crate::cluster::jobs::Jobs;
use crate::shard::slots::{Release, SlotEntry, SlotLogId};

/// What the source does with a slot if it is empty.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    /// Release it to the given node and its log.
    Release(NodeId, SlotLogId),
    /// Give it to the given node without a transfer.
    GiveAway(NodeId),
}

impl ByLog {
    /// Handles a target's request for a slot. The target repeats it until it has an answer.
    pub(super) fn on_request(&mut self, cx: &mut Context, slot: Slot, sender: (NodeId, SlotLogId)) {
        let Some(state) = cx.slot_state() else { return };
        let (from, target) = sender;
        if target == state.id || twins::is_twin(cx, from) {
            return;
        }
        if state.owned.contains(slot) {
            self.count_keys(cx, slot, Purpose::Release(from, target));
        } else if !state.released().contains(slot)
            && cx.table.owner_id(slot).is_none_or(|owner| cx.table.is_in_shard_of(owner, from))
        {
            self.after_barrier(cx, Step::Send(from, TransferMessage::Unowned { slot }));
        }
    }

    /// Pauses a slot and has its keys counted, unless that is in progress.
    pub(super) fn count_keys(&mut self, cx: &mut Context, slot: Slot, purpose: Purpose) {
        if self.counting.insert(slot, purpose).is_none() {
            cx.order(Order::CountKeys(slot));
        }
    }

    /// Handles the result of [`Order::CountKeys`].
    pub fn on_keys_counted(&mut self, cx: &mut Context, jobs: &Jobs, slot: Slot, is_empty: bool) {
        let Some(purpose) = self.counting.remove(&slot) else { return };
        cx.refresh_view();
        let may_append = !cx.is_stepping_down() && self.is_current();
        let Some((term, state)) = self.leading(cx).filter(|_| may_append) else { return };
        if !state.owned.contains(slot) || jobs.is_moving(slot) {
            return;
        }
        let slots = SlotSet::from_iter([slot]);
        match purpose {
            Purpose::Release(target, log) if is_empty => {
                let target_log = Some(log);
                let epoch = cx.table.me().config_epoch;
                let release = Release { job: None, slots, target, target_log, epoch };
                self.release(cx, state.next_transfer(term), release);
            }
            Purpose::Release(target, _) => {
                peers::send_message(cx, target, TransferMessage::NotEmpty { slot });
            }
            Purpose::GiveAway(owner) if is_empty => self.give_away(cx, slot, owner),
            Purpose::GiveAway(_) => self.on_slot_has_keys(slot),
        }
    }

    /// Removes a slot from the log in favour of `owner`, and has its keys deleted.
    pub(super) fn give_away(&mut self, cx: &mut Context, slot: Slot, owner: NodeId) {
        let slots = SlotSet::from_iter([slot]);
        self.append(cx, SlotEntry::GiveAway(slots.clone()), []);
        self.hand_over(cx, &slots, Some(owner));
    }
}
