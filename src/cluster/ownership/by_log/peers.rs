//! The other shards of a transfer: their primaries, their messages, and whether they keep their
//! slots in a log.

use std::collections::BTreeMap;

use super::{ByLog, Step};
use crate::base::NodeId;
use crate::cluster::context::Context;
use crate::cluster::frame::{Body, Frame, Header, MessageFlags, TransferMessage};
use crate::cluster::gossip::send;
use crate::cluster::io::Action;
use crate::cluster::jobs::Jobs;
use crate::cluster::topology::Node;
use crate::shard::slots::{OpenSlot, SlotEntry, SlotState};

/// Transfer messages from other nodes are dropped while this many steps wait for a commit.
const WAITING_MAX: usize = 1024;

impl ByLog {
    /// Takes note of the SLOT_LOG flag in another node's heartbeat.
    pub fn record_slot_log_flag(&mut self, cx: &Context, sender: NodeId, header: &Header) {
        if cx.settings.deployment.acks > 0 || cx.slot_state().is_some() {
            let has_log = header.message_flags.contains(MessageFlags::SLOT_LOG);
            self.peers.insert(sender, has_log);
        }
    }

    /// Whether a node's shard keeps its slots in the log. `None` until its first heartbeat.
    pub(super) fn has_slot_log(&self, node: NodeId) -> Option<bool> {
        self.peers.get(&node).copied()
    }

    /// Appends the shard IDs of MIGRATING slots' targets that the log lacks.
    pub(super) fn record_target_shards(&mut self, cx: &mut Context, state: &SlotState) {
        let missing = |open: &OpenSlot| {
            let OpenSlot::Migrating(target) = open else { return None };
            let shard = cx.table.get(*target)?.shard?;
            (state.target_shards.get(target) != Some(&shard)).then_some((*target, shard))
        };
        let shards: BTreeMap<_, _> = state.open.values().filter_map(missing).collect();
        for (target, shard) in shards {
            self.append(cx, SlotEntry::TargetShard(target, shard), []);
        }
    }

    /// Handles a message from the primary of another shard. It may be dropped: requests are
    /// retried.
    pub fn receive(
        &mut self,
        cx: &mut Context,
        jobs: &mut Jobs,
        from: NodeId,
        message: TransferMessage,
    ) {
        let is_busy = cx.is_stepping_down() || self.waiting.len() >= WAITING_MAX;
        let Some((term, state)) = self.leading(cx).filter(|_| !is_busy) else { return };
        match message {
            TransferMessage::Ask { id, target } if target == state.id => {
                self.on_question(cx, from, id);
            }
            TransferMessage::Decided { id, target, is_acquired } if id.source == state.id => {
                self.on_decision(cx, jobs, (from, target), id, is_acquired);
            }
            TransferMessage::AskClosed { source } if source == state.id => {
                let lowest = state.lowest_open(term);
                self.after_barrier(cx, Step::Send(from, TransferMessage::Closed { lowest }));
            }
            TransferMessage::Closed { lowest } => self.on_closed(cx, &state, lowest),
            TransferMessage::Request { slot, target } if !jobs.is_moving(slot) => {
                self.on_request(cx, slot, (from, target));
            }
            TransferMessage::Grant { id, target, slot, epoch } if target == state.id => {
                self.on_slot_grant(cx, from, id, slot, epoch);
            }
            TransferMessage::Unowned { slot } => self.on_slot_unowned(cx, from, slot),
            TransferMessage::NotEmpty { slot } => self.on_slot_not_empty(from, slot),
            _ => {} // meant for another shard, or about a slot that a job is moving
        }
    }
}

/// Sends a transfer message on the outbound link to `to`, if there is one. `Bus::is_silent` needs
/// no check: only a leader sends these messages, and it has finished loading.
pub(super) fn send_message(cx: &mut Context, to: NodeId, message: TransferMessage) {
    if let Some(link) = cx.table.get(to).and_then(|node| node.gossip.outbound) {
        let frame = Frame { header: send::header(cx), body: Body::Transfer(message) };
        cx.emit(Action::Send { link, frame: frame.encode() });
    }
}

/// The current primary of the shard of `other`, the other node of an open slot.
pub(super) fn other_primary(cx: &Context, state: &SlotState, other: NodeId) -> Option<NodeId> {
    let Some(shard) = state.target_shards.get(&other).filter(|_| cx.table.get(other).is_none())
    else {
        return cx.table.shard_primary(other);
    };
    let is_successor = |node: &&Node| node.is_primary() && node.shard == Some(*shard);
    cx.table.shard_primary(cx.table.iter().find(is_successor)?.id)
}
