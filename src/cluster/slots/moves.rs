//! Slots on their way from one primary to another, over failovers of either.
//!
//! An operator's tool marks a slot on both ends, moves its keys and gives it to the target. A
//! primary tells its replicas of each step in its replication stream, before anything follows from
//! it: one that succeeds it goes on sending clients after keys that have left, and letting those in
//! that have come. Where a shard is succeeded at the other end, the mark follows the successor.

use tracing::{debug, info};

use crate::base::{NodeId, Slot, SlotSet};
use crate::cluster::admin::{AdminError, SetSlot};
use crate::cluster::machine::Machine;
use crate::cluster::node_table::NodeTable;
use crate::cluster::view::ClusterView;

/// When the replicas of a primary have to hear what it does to a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// Not at all, or by the bus.
    None,
    /// In their turn: they know of it before they hear of any key that comes or goes by it.
    Sometime,
    /// Before it is done: the other end is about to give the slot up for good.
    First,
}

/// What is known of nodes and slots: to the machine by its table, to the data plane by its view.
pub trait Known {
    fn is_replica(&self) -> bool;
    fn me(&self) -> NodeId;
    fn is_mine(&self, slot: Slot) -> bool;
    /// The node of that name, and whether it is a replica.
    fn find(&self, name: &str) -> Option<(NodeId, bool)>;
}

/// SETSLOT with its node looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Migrate(NodeId),
    Import(NodeId),
    Close,
    Give(NodeId),
}

/// What SETSLOT is to do. `keys` counts those of the slot.
///
/// # Errors
/// If it is not to be done.
pub fn judge(
    known: &impl Known,
    slot: Slot,
    action: &SetSlot,
    keys: impl FnOnce() -> u64,
) -> Result<Change, AdminError> {
    if known.is_replica() {
        return Err(AdminError::SetSlotOnReplica);
    }
    let is_mine = known.is_mine(slot);
    let primary = |name: &str, unknown: fn(String) -> AdminError| match known.find(name) {
        None => Err(unknown(name.to_owned())),
        Some((_, true)) => Err(AdminError::TargetNotPrimary),
        Some((id, false)) => Ok(id),
    };
    match action {
        SetSlot::Migrating(_) if !is_mine => Err(AdminError::NotOwner(slot)),
        SetSlot::Importing(_) if is_mine => Err(AdminError::AlreadyOwner(slot)),
        SetSlot::Migrating(node) => primary(node, AdminError::DontKnow).map(Change::Migrate),
        SetSlot::Importing(node) => primary(node, AdminError::DontKnow).map(Change::Import),
        SetSlot::Stable => Ok(Change::Close),
        SetSlot::Node(node) => {
            let to = primary(node, AdminError::UnknownNode)?;
            if is_mine && to != known.me() && keys() > 0 {
                return Err(AdminError::SlotHasKeys(slot));
            }
            Ok(Change::Give(to))
        }
    }
}

impl Known for NodeTable {
    fn is_replica(&self) -> bool {
        self.me().is_replica()
    }

    fn me(&self) -> NodeId {
        self.my_id()
    }

    fn is_mine(&self, slot: Slot) -> bool {
        self.owner_id(slot) == Some(self.my_id())
    }

    fn find(&self, name: &str) -> Option<(NodeId, bool)> {
        let node = self.joined(name.parse().ok()?)?;
        Some((node.id, node.is_replica()))
    }
}

impl Known for ClusterView {
    fn is_replica(&self) -> bool {
        self.my_primary.is_some()
    }

    fn me(&self) -> NodeId {
        self.my_id()
    }

    fn is_mine(&self, slot: Slot) -> bool {
        ClusterView::is_mine(self, slot)
    }

    fn find(&self, name: &str) -> Option<(NodeId, bool)> {
        let id = name.parse().ok()?;
        let node = self.nodes.iter().find(|node| node.id == id)?;
        Some((node.id, node.is_replica))
    }
}

/// When the replicas of a primary have to hear of a change.
#[must_use]
pub fn notice(view: &ClusterView, slot: Slot, change: Change) -> Notice {
    match change {
        Change::Give(to) if to == view.my_id() => Notice::First,
        Change::Give(_) if !view.is_mine(slot) && view.importing_from(slot).is_none() => {
            Notice::None
        }
        _ => Notice::Sometime,
    }
}

impl SetSlot {
    /// The words of the command that a primary tells its replicas.
    #[must_use]
    pub fn words(&self, slot: Slot) -> Vec<String> {
        let (action, node) = match self {
            SetSlot::Migrating(node) => ("MIGRATING", Some(node)),
            SetSlot::Importing(node) => ("IMPORTING", Some(node)),
            SetSlot::Node(node) => ("NODE", Some(node)),
            SetSlot::Stable => ("STABLE", None),
        };
        let words = ["CLUSTER", "SETSLOT", &slot.to_string(), action].map(str::to_owned);
        words.into_iter().chain(node.cloned()).collect()
    }
}

impl Machine {
    /// On a replica: its primary is about to do this. What cannot be is not believed: the primary
    /// may know nodes that this one does not, and the role may have changed since it was said.
    pub(in crate::cluster) fn hear_set_slot(&mut self, slot: Slot, action: &SetSlot) {
        let Some(primary) = self.table.me().primary else { return };
        let (SetSlot::Migrating(name) | SetSlot::Importing(name) | SetSlot::Node(name)) = action
        else {
            self.close_slot(slot);
            return;
        };
        let node = name.parse().ok().filter(|id| self.table.get(*id).is_some());
        let is_ours = self.table.owner_id(slot) == Some(primary);
        let table = &mut self.table;
        match (action, node) {
            (SetSlot::Migrating(_), Some(to)) if is_ours && to != primary => {
                table.migrating.insert(slot, to);
            }
            (SetSlot::Importing(_), Some(from)) if !is_ours && from != primary => {
                table.importing.insert(slot, from);
                table.granted.remove(slot);
            }
            // The primary says so itself once it has it. If it fails before, it is ours to say.
            (SetSlot::Node(_), Some(to)) if to == primary && !is_ours => table.granted.insert(slot),
            // Whoever gets it says so, with an epoch that this node does not know yet.
            (SetSlot::Node(_), Some(to)) if to != primary => {
                table.importing.remove(&slot);
                table.granted.remove(slot);
            }
            _ => debug!(slot = slot.number(), ?action, "said by the primary, and not so here"),
        }
        self.save();
    }

    /// Whether two nodes are known to have one history.
    pub(in crate::cluster) fn shares_shard(&self, one: NodeId, other: NodeId) -> bool {
        let shard = |id| self.table.get(id).and_then(|node| node.shard);
        one != other && shard(one).is_some() && shard(one) == shard(other)
    }

    /// `new` has succeeded `old`, with the keys that were moved there.
    pub(in crate::cluster) fn redirect_moves(&mut self, old: NodeId, new: NodeId) {
        for (slot, target) in &mut self.table.migrating {
            if *target == old {
                info!(slot = slot.number(), node = %new, "the slot migrates to a successor");
                *target = new;
            }
        }
        self.save();
    }

    /// The slot is not being moved any more.
    pub(in crate::cluster) fn close_slot(&mut self, slot: Slot) {
        self.table.migrating.remove(&slot);
        self.table.importing.remove(&slot);
        self.table.granted.remove(slot);
        self.save();
    }

    /// This node has nothing to do with what its shard was moving.
    pub(in crate::cluster) fn forget_open_slots(&mut self) {
        self.table.migrating.clear();
        self.table.importing.clear();
        self.table.granted = SlotSet::empty();
        self.table.arriving.clear();
    }

    /// Drops marks that mean nothing any more: what migrates is owned by this node's shard, what is
    /// imported is not.
    pub(in crate::cluster) fn close_settled_slots(&mut self) {
        let mine = self.table.served_by();
        let slots = self.table.get(mine).map(|node| node.slots.clone()).unwrap_or_default();
        let table = &mut self.table;
        table.migrating.retain(|slot, target| slots.contains(*slot) && *target != mine);
        table.importing.retain(|slot, _| !slots.contains(*slot));
        table.arriving.retain(|id, arrival| {
            self.jobs.is_running(*id) || arrival.slots.iter().any(|slot| !slots.contains(slot))
        });
        let granted = std::mem::take(&mut table.granted);
        table.granted = granted.iter().filter(|slot| !slots.contains(*slot)).collect();
    }
}
