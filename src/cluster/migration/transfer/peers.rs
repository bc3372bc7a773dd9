//! The other shards of a transfer: their primaries, and whether they keep their slots in a log.

use std::collections::BTreeMap;

use super::message::TransferMessage;
use crate::base::NodeId;
use crate::cluster::Action;
use crate::cluster::flags::MessageFlags;
use crate::cluster::frame::{Body, Frame, Header};
use crate::cluster::machine::Machine;
use crate::cluster::node::Node;
use crate::shard::slots::{OpenSlot, SlotEntry, SlotState};

impl Machine {
    pub(super) fn send_transfer_message(&mut self, to: NodeId, message: TransferMessage) {
        let link = self.table.get(to).and_then(|node| node.outbound);
        if let Some(link) = link.filter(|_| !self.is_silent()) {
            let frame = Frame { header: self.header(), body: Body::Transfer(message) };
            self.outbox.push(Action::Send { link, frame: frame.encode() });
        }
    }

    /// The header flag that says that this shard keeps its slots in the log.
    pub(in crate::cluster) fn slot_log_flag(&self) -> MessageFlags {
        if self.keeps_slots_in_log() { MessageFlags::SLOT_LOG } else { MessageFlags::empty() }
    }

    /// Takes note of the flag of [`Machine::slot_log_flag`] in another node's heartbeat.
    pub(in crate::cluster) fn record_slot_log_flag(&mut self, sender: NodeId, header: &Header) {
        if self.settings.replicas_to_ack > 0 || self.slot_state().is_some() {
            let has_log = header.message_flags.contains(MessageFlags::SLOT_LOG);
            self.transfers.peers.insert(sender, has_log);
        }
    }

    /// Whether a node's shard keeps its slots in the log. `None` until its first heartbeat.
    pub(super) fn has_slot_log(&self, node: NodeId) -> Option<bool> {
        self.transfers.peers.get(&node).copied()
    }

    /// The current primary of the shard that `id` is in, as far as gossip tells.
    pub(super) fn shard_primary(&self, id: NodeId) -> Option<NodeId> {
        let id = self.table.primary_of(self.table.get(id)?).id;
        let is_candidate = |node: &&Node| node.is_primary() && self.is_in_shard_of(node.id, id);
        let newest = |node: &&Node| (node.config_epoch, node.id == id);
        self.table.iter().filter(is_candidate).max_by_key(newest).map(|node| node.id)
    }

    /// Appends the shard IDs of MIGRATING slots' targets that the log lacks.
    pub(super) fn record_target_shards(&mut self, state: &SlotState) {
        let missing = |open: &OpenSlot| {
            let OpenSlot::Migrating(target) = open else { return None };
            let shard = self.table.get(*target)?.shard?;
            (state.target_shards.get(target) != Some(&shard)).then_some((*target, shard))
        };
        let shards: BTreeMap<_, _> = state.open.values().filter_map(missing).collect();
        for (target, shard) in shards {
            self.append(SlotEntry::TargetShard(target, shard), []);
        }
    }

    /// The current primary of the shard of `other`, the other node of an open slot.
    pub(super) fn other_primary(&self, state: &SlotState, other: NodeId) -> Option<NodeId> {
        let Some(shard) =
            state.target_shards.get(&other).filter(|_| self.table.get(other).is_none())
        else {
            return self.shard_primary(other);
        };
        let is_successor = |node: &&Node| node.is_primary() && node.shard == Some(*shard);
        self.shard_primary(self.table.iter().find(is_successor)?.id)
    }

    pub(super) fn is_in_shard_of(&self, one: NodeId, other: NodeId) -> bool {
        one == other || self.shares_shard(one, other)
    }
}
