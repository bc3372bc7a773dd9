//! The node table and the slot map: the known nodes and the owner of each slot.
//!
//! # Invariants (asserted by [`NodeTable::check`])
//! - I1: there is exactly one node with MYSELF, and it is [`NodeTable::me`].
//! - I2: `owner[slot] == Some(id)` if and only if `id` is known and its slot set contains `slot`.
//! - I3: `slot_count` is the size of the slot set.
//! - I4: a replica is not a primary.
//! - I5: the primary of a node is a known node.
//! - I6: a node has at most [`UNANSWERED_MAX`] unanswered pings.
//! - I7: a node's role has only [`TABLE_FLAGS`], and its gossip state has none of them.
//!
//! The table only stores state: it makes no decisions and has no clock. It lends a part of its
//! state only to that part's [writer](super::writers). The table itself touches those parts only to
//! drop references to a removed node or an unassigned slot, to unassign the slots of a demoted
//! node, to reset this node's identity, and to clamp their times.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::import_state::ImportStates;
use super::node::{FailoverState, GossipState, Node, TABLE_FLAGS, UNANSWERED_MAX};
use super::sorted_nodes::SortedNodes;
use super::writers::{Failover, Gossip, Key, Ownership, SlotMap};
use crate::base::{ConfigEpoch, Epoch, Millis, NodeId, Release, Slot, SlotSet};
use crate::cluster::frame::NodeFlags;

/// The number of nodes from which a cluster counts as large.
const LARGE_NODES_MIN: usize = 64;

/// All known nodes, the owner of each slot, and the slots that this node's shard is migrating.
#[derive(Clone, Debug)]
pub struct NodeTable {
    me: NodeId,
    nodes: SortedNodes,
    owner: Box<[Option<NodeId>]>,
    /// One bit for each slot, which is set if its owner differs from that of the previous slot.
    begins_share: Box<[u64]>,
    /// Slots whose owner has stopped claiming them. Any other claim wins, whatever its epoch.
    not_claimed: SlotSet,
    pub(super) open: OpenSlots,
}

/// The slots that this node's shard is migrating, in either direction.
#[derive(Clone, Debug, Default)]
pub struct OpenSlots {
    /// The MIGRATING slots of this node or its primary, each with its target.
    pub migrating: BTreeMap<Slot, NodeId>,
    /// The IMPORTING slots of this node or its primary, each with its source.
    pub importing: BTreeMap<Slot, NodeId>,
    /// On a replica: importing slots for which its primary has replicated `SETSLOT NODE`, but has
    /// not yet announced its claim.
    pub granted: SlotSet,
    /// The import state of atomic slot migrations to this node or its primary.
    pub arriving: ImportStates,
}

impl NodeTable {
    /// The node's `ip:port` for a log line. Empty if the node is unknown.
    pub(in crate::cluster) fn addr(&self, id: NodeId) -> String {
        let address = self.get(id).map(|node| &node.gossip.address);
        address.map(|it| format!("{}:{}", it.ip, it.client_port(false))).unwrap_or_default()
    }

    /// Creates a table that contains only `me`, as a primary without slots.
    #[must_use]
    pub fn new(me: NodeId, now: Millis) -> NodeTable {
        let mut nodes = SortedNodes::default();
        nodes.insert(Node::new(me, NodeFlags::MYSELF | NodeFlags::PRIMARY, now));
        NodeTable {
            me,
            nodes,
            owner: vec![None; Slot::COUNT].into_boxed_slice(),
            begins_share: vec![0; Slot::COUNT / 64].into_boxed_slice(),
            not_claimed: SlotSet::empty(),
            open: OpenSlots::default(),
        }
    }

    #[must_use]
    pub fn me(&self) -> &Node {
        &self.nodes[self.me]
    }

    pub(super) fn me_mut(&mut self) -> &mut Node {
        self.nodes.get_mut(self.me).expect("I1: this node is in its table")
    }

    #[must_use]
    pub fn my_id(&self) -> NodeId {
        self.me
    }

    #[must_use]
    pub fn get(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(id)
    }

    /// Looks up a node that has completed its handshake. Until then a node has a temporary ID and
    /// must not own slots.
    #[must_use]
    pub fn joined(&self, id: NodeId) -> Option<&Node> {
        self.get(id).filter(|node| !node.is_handshake())
    }

    pub(super) fn get_mut(&mut self, id: NodeId) -> Option<&mut Node> {
        self.nodes.get_mut(id)
    }

    /// All nodes in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Node> {
        self.nodes.iter_mut()
    }

    pub fn gossip_mut(&mut self, id: NodeId, _: Key<Gossip>) -> Option<&mut GossipState> {
        self.get_mut(id).map(|node| &mut node.gossip)
    }

    pub fn own_gossip_mut(&mut self, _: Key<Gossip>) -> &mut GossipState {
        &mut self.me_mut().gossip
    }

    pub fn all_gossip_mut(&mut self, _: Key<Gossip>) -> impl Iterator<Item = &mut GossipState> {
        self.iter_mut().map(|node| &mut node.gossip)
    }

    pub fn failover_mut(&mut self, id: NodeId, _: Key<Failover>) -> Option<&mut FailoverState> {
        self.get_mut(id).map(|node| &mut node.failover)
    }

    #[must_use]
    pub fn open(&self) -> &OpenSlots {
        &self.open
    }

    pub fn open_mut(&mut self, _: Key<Ownership>) -> &mut OpenSlots {
        &mut self.open
    }

    /// Clamps all timestamps to `now`, after a backward clock jump.
    pub(in crate::cluster) fn rewind(&mut self, now: Millis) {
        self.iter_mut().for_each(|node| node.rewind(now));
    }

    /// A copy of all IDs, for loops that modify nodes.
    #[must_use]
    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    /// The node at this position in ID order.
    #[must_use]
    pub fn at(&self, rank: usize) -> &Node {
        self.nodes.at(rank)
    }

    #[must_use]
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Adds a node that owns nothing.
    pub fn insert(&mut self, node: Node) {
        assert!(node.slots.is_empty() && !node.is_me(), "I1, I2");
        self.nodes.insert(node);
    }

    /// Removes a node other than this one. Its slots become unowned and its replicas lose their
    /// primary. Its failure reports, and the MIGRATING and IMPORTING states that name it, are
    /// dropped.
    pub fn remove(&mut self, id: NodeId) -> Option<Node> {
        assert_ne!(id, self.me, "I1");
        self.unassign_all(id);
        let removed = self.nodes.remove(id)?;
        for node in self.nodes.iter_mut() {
            node.gossip.failure_reports.remove(&id);
            if node.primary == Some(id) {
                node.primary = None;
            }
        }
        self.open.migrating.retain(|_, target| *target != id);
        self.open.importing.retain(|_, source| *source != id);
        Some(removed)
    }

    /// Changes the ID of a node that owns no slots.
    ///
    /// # Panics
    /// If the new ID is already in use.
    pub fn rename(&mut self, from: NodeId, to: NodeId) {
        let Some(mut node) = self.nodes.remove(from) else { return };
        assert!(node.slots.is_empty(), "I2");
        node.id = to;
        if self.me == from {
            self.me = to;
        }
        self.nodes.insert(node);
        for node in self.nodes.iter_mut().filter(|node| node.primary == Some(from)) {
            node.primary = Some(to);
        }
    }

    #[must_use]
    pub fn owner_id(&self, slot: Slot) -> Option<NodeId> {
        self.owner[slot.index()]
    }

    #[must_use]
    pub fn owner(&self, slot: Slot) -> Option<&Node> {
        self.owner_id(slot).map(|id| &self.nodes[id])
    }

    /// The maximal runs of consecutive slots with the same owner, as (length, owner).
    pub fn shares(&self) -> impl Iterator<Item = (usize, Option<NodeId>)> {
        let words = self.begins_share.iter().enumerate().filter(|(_, word)| **word != 0);
        let ends = words.flat_map(|(at, word)| {
            let without_lowest = |rest: &u64| Some(rest & (rest - 1)).filter(|rest| *rest != 0);
            let rests = std::iter::successors(Some(*word), without_lowest);
            rests.map(move |rest| 64 * at + rest.trailing_zeros() as usize)
        });
        ends.chain([Slot::COUNT]).scan(0, |begin, end| {
            let begin = std::mem::replace(begin, end);
            Some((end - begin, self.owner[begin]))
        })
    }

    /// Splits slots by their owners, in the order of each part's first slot.
    #[must_use]
    pub fn by_owner(&self, slots: &SlotSet) -> Vec<(Option<NodeId>, SlotSet)> {
        let mut parts = Vec::new();
        let mut rest = slots.clone();
        loop {
            let Some(first) = rest.iter().next() else { return parts };
            let part = match self.owner(first) {
                Some(node) => rest.intersection(&node.slots),
                None => self.unowned(&rest),
            };
            assert!(part.contains(first), "I2: slot {first}");
            rest = rest.without(&part);
            parts.push((self.owner_id(first), part));
        }
    }

    /// Those of the slots that have no owner.
    pub(super) fn unowned(&self, slots: &SlotSet) -> SlotSet {
        slots.iter().filter(|slot| self.owner_id(*slot).is_none()).collect()
    }

    /// Updates the slot map.
    fn replace_owner(&mut self, range: Range<usize>, owner: Option<NodeId>) {
        self.owner[range.clone()].fill(owner);
        for word in range.start / 64..=(range.end - 1) / 64 {
            let from_start = u64::MAX << range.start.saturating_sub(64 * word);
            let to_end = u64::MAX >> (64 * (word + 1)).saturating_sub(range.end);
            self.begins_share[word] &= !(from_start & to_end);
        }
        for at in [range.start, range.end].into_iter().filter(|at| (1..Slot::COUNT).contains(at)) {
            let begins = self.owner[at - 1] != self.owner[at];
            let word = &mut self.begins_share[at / 64];
            *word = *word & !(1 << (at % 64)) | u64::from(begins) << (at % 64);
        }
    }

    /// Gives the slots to a known node, or leaves them without an owner.
    pub fn set_owner(&mut self, slots: &SlotSet, owner: Option<NodeId>, _: Key<SlotMap>) {
        match owner {
            Some(id) => self.assign(slots, id),
            None => self.unassign(slots),
        }
    }

    /// Makes the known node `id` the slots' owner, and removes the slots from `not_claimed`.
    ///
    /// With its first slot, a primary becomes a target for replica migration if any other primary
    /// has a replica.
    pub(super) fn assign(&mut self, slots: &SlotSet, id: NodeId) {
        if slots.is_empty() {
            return;
        }
        let becomes_target =
            self.nodes[id].slot_count == 0 && self.is_replicated(|primary| primary != id);
        self.take_from_owners(slots);
        let node = self.nodes.get_mut(id).expect("only known nodes own slots");
        node.slots = node.slots.union(slots);
        node.slot_count += slots.len();
        if becomes_target {
            node.role |= NodeFlags::MIGRATE_TO;
        }
        slots.ranges().for_each(|range| self.replace_owner(range, Some(id)));
    }

    /// The slots whose owner has stopped claiming them.
    #[must_use]
    pub fn not_claimed(&self) -> &SlotSet {
        &self.not_claimed
    }

    /// Records whether the slots' owners still claim them.
    pub fn set_claimed(&mut self, slots: &SlotSet, is_claimed: bool, _: Key<SlotMap>) {
        self.not_claimed = match is_claimed {
            true => self.not_claimed.without(slots),
            false => self.not_claimed.union(slots),
        };
    }

    /// Raises a node's config epoch to `epoch`, unless it is higher already.
    pub fn raise_config_epoch(&mut self, id: NodeId, epoch: ConfigEpoch, _: Key<SlotMap>) {
        if let Some(node) = self.get_mut(id) {
            node.config_epoch = node.config_epoch.max(epoch);
        }
    }

    /// Gives this node a new ID, and the config epoch 0.
    pub(in crate::cluster) fn reset_identity(&mut self, id: NodeId) {
        self.me_mut().config_epoch = ConfigEpoch(0);
        self.rename(self.me, id);
    }

    /// Whether any primary that matches `wanted` has a replica.
    fn is_replicated(&self, wanted: impl Fn(NodeId) -> bool) -> bool {
        self.nodes.iter().filter_map(|node| node.primary).any(wanted)
    }

    /// Restores the MIGRATE_TO flags, which `nodes.conf` does not store. It flags every primary
    /// that has a replica and, if the cluster has any replica, every primary with slots.
    pub fn restore_migration_targets(&mut self) {
        let is_replicated = self.is_replicated(|_| true);
        let primaries: BTreeSet<NodeId> =
            self.nodes.iter().filter_map(|node| node.primary).collect();
        for node in self.nodes.iter_mut() {
            if primaries.contains(&node.id) || (is_replicated && node.is_voter()) {
                node.role |= NodeFlags::MIGRATE_TO;
            }
        }
    }

    /// Leaves the slots without an owner. This ends their MIGRATING state, which only an owner can
    /// have.
    pub(super) fn unassign(&mut self, slots: &SlotSet) {
        self.take_from_owners(slots);
        slots.ranges().for_each(|range| self.replace_owner(range, None));
    }

    /// Removes the slots from their owners' entries. The caller restores I2 in the slot map.
    fn take_from_owners(&mut self, slots: &SlotSet) {
        for (owner, taken) in self.by_owner(slots) {
            let Some(id) = owner else { continue };
            let node = self.nodes.get_mut(id).expect("I2: owners are known");
            node.slots = node.slots.without(&taken);
            node.slot_count -= taken.len();
            if !self.open.migrating.is_empty() && id == self.served_by() {
                taken.iter().for_each(|slot| _ = self.open.migrating.remove(&slot));
            }
        }
        self.not_claimed = self.not_claimed.without(slots);
    }

    /// The ID of the primary whose data this node holds: its primary's, or its own.
    #[must_use]
    pub fn served_by(&self) -> NodeId {
        self.me().primary.unwrap_or(self.me)
    }

    /// Unassigns all slots that `id` owns.
    pub(super) fn unassign_all(&mut self, id: NodeId) {
        let slots = self.nodes.get(id).map(|node| node.slots.clone()).unwrap_or_default();
        self.unassign(&slots);
    }

    pub fn replicas_of(&self, primary: NodeId) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(move |node| node.primary == Some(primary))
    }

    /// The node whose slots and config epoch `node` reports: its primary if known, otherwise
    /// itself.
    #[must_use]
    pub fn primary_of<'a>(&'a self, node: &'a Node) -> &'a Node {
        node.primary.and_then(|id| self.nodes.get(id)).unwrap_or(node)
    }

    /// The number of primaries with slots, which are the voters.
    #[must_use]
    pub fn size(&self) -> usize {
        self.nodes.iter().filter(|node| node.is_voter()).count()
    }

    /// The oldest release that a node may run. A node whose release is unknown may run any, unless
    /// it is marked FAIL: a node that stays down must not keep the others on their fallbacks.
    #[must_use]
    pub fn oldest_release(&self) -> Release {
        let peers = self.nodes.iter().filter(|node| !node.is_me() && !node.is_handshake());
        let release_of = |node: &Node| {
            node.gossip.release.or((!node.has(NodeFlags::FAIL)).then_some(Release::V0_7))
        };
        peers.filter_map(release_of).fold(Release::CURRENT, Release::min)
    }

    /// The number of voters that form a majority.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.size() / 2 + 1
    }

    /// The maximum of all config epochs and the current epoch.
    #[must_use]
    pub fn max_epoch(&self, current: Epoch) -> u64 {
        let claims = self.nodes.iter().map(|node| node.config_epoch);
        claims.max().unwrap_or(ConfigEpoch(0)).0.max(current.0)
    }

    /// Asserts the invariants that need no scan of the slots. O(nodes).
    pub(in crate::cluster) fn check_nodes(&self) {
        for node in self.nodes.iter() {
            assert_eq!(node.is_me(), node.id == self.me, "I1: {}", node.id);
            assert!(!(node.is_primary() && node.is_replica()), "I4: {}", node.id);
            assert!(node.primary.is_none_or(|id| self.get(id).is_some()), "I5: {}", node.id);
            assert!(node.gossip.unanswered.len() <= UNANSWERED_MAX, "I6: {}", node.id);
            assert!(TABLE_FLAGS.contains(node.role), "I7: {}", node.id);
            assert!(!TABLE_FLAGS.intersects(node.gossip.flags), "I7: {}", node.id);
        }
    }

    /// Asserts that each node's `slot_count` matches the slot map. O(nodes + ranges of slots).
    pub(in crate::cluster) fn check_counts(&self) {
        let mut counts = BTreeMap::new();
        self.shares().for_each(|(count, owner)| *counts.entry(owner).or_default() += count);
        for node in self.nodes.iter() {
            assert_eq!(
                counts.remove(&Some(node.id)).unwrap_or(0),
                node.slot_count,
                "I2: {}",
                node.id
            );
        }
        assert!(counts.keys().all(Option::is_none), "I2: owners are known");
    }

    /// Asserts all invariants. O(nodes + slots).
    pub fn check(&self) {
        self.check_nodes();
        self.check_counts();
        self.nodes.iter().for_each(|it| assert_eq!(it.slots.len(), it.slot_count, "I3: {}", it.id));
        let shares = self.owner.chunk_by(|one, next| one == next);
        assert!(self.shares().eq(shares.map(|share| (share.len(), share[0]))), "I2: shares");
        let mut latest = self.me();
        for slot in Slot::all() {
            let Some(id) = self.owner_id(slot) else { continue };
            if latest.id != id {
                latest = &self.nodes[id]; // consecutive slots usually have the same owner
            }
            assert!(latest.slots.contains(slot), "I2: slot {slot}");
        }
    }

    pub(in crate::cluster) fn is_large(&self) -> bool {
        self.node_count() >= LARGE_NODES_MIN
    }

    /// The node that claims a slot in this node's slot map.
    pub(in crate::cluster) fn claimant_of(&self, slot: Slot) -> Option<&Node> {
        self.owner(slot).filter(|_| !self.not_claimed.contains(slot))
    }
}

/// Unit tests build their scenarios by writing any field.
#[cfg(test)]
impl NodeTable {
    pub fn edit(&mut self, id: NodeId) -> &mut Node {
        self.get_mut(id).expect("a known node")
    }

    pub fn edit_me(&mut self) -> &mut Node {
        self.me_mut()
    }

    pub fn edit_open(&mut self) -> &mut OpenSlots {
        &mut self.open
    }
}
