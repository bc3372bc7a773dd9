//! Key-by-key slot migration (CLUSTER SETSLOT), and how its state survives a failover.
//!
//! An operator's tool marks a slot as MIGRATING on the source and IMPORTING on the target, moves
//! its keys, and assigns it to the target. A primary writes each step to its replication stream
//! before any effect of that step. A promoted replica therefore keeps sending ASK redirects for
//! keys that have left, and keeps accepting ASKING for keys that have arrived. If the other shard
//! fails over, the slot's state is updated to name the new primary.

use tracing::{debug, info};

use crate::base::{NodeId, Slot, SlotSet};
use crate::cluster::admin::{AdminError, SetSlot};
use crate::cluster::machine::Machine;
use crate::cluster::node_table::NodeTable;
use crate::cluster::view::ClusterView;

/// When a primary must replicate a SETSLOT to its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetSlotPropagation {
    /// Never: the replicas do not need it, or learn of it through gossip.
    None,
    /// In stream order, which puts it before any key that is moved as a result.
    InOrder,
    /// Before it takes effect, because the source is about to give up the slot permanently.
    First,
}

/// The node and slot lookups needed to validate SETSLOT. The state machine uses its node table for
/// them, and the data plane uses its view.
pub trait Known {
    fn is_replica(&self) -> bool;
    fn me(&self) -> NodeId;
    fn is_mine(&self, slot: Slot) -> bool;
    /// Looks up a node by its ID in text form. Returns the ID and whether the node is a replica.
    fn find(&self, name: &str) -> Option<(NodeId, bool)>;
}

/// A validated SETSLOT action, with its node ID resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Migrate(NodeId),
    Import(NodeId),
    Close,
    Give(NodeId),
}

/// Validates a SETSLOT action. `keys` counts the keys in the slot.
///
/// # Errors
/// If the action is not allowed in the current state.
pub fn validate_set_slot(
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
        // The view names no owner for a slot that this node has but must not serve.
        let is_unserved = self.owner(slot).is_none()
            && self.held.contains(slot)
            && self.importing_from(slot).is_none();
        ClusterView::is_mine(self, slot) || is_unserved
    }

    fn find(&self, name: &str) -> Option<(NodeId, bool)> {
        let id = name.parse().ok()?;
        let node = self.nodes.iter().find(|node| node.id == id)?;
        Some((node.id, node.is_replica))
    }
}

/// Decides when a primary must replicate this change to its replicas.
#[must_use]
pub fn propagation(view: &ClusterView, slot: Slot, change: Change) -> SetSlotPropagation {
    match change {
        Change::Give(to) if to == view.my_id() => SetSlotPropagation::First,
        Change::Give(_) if !view.is_mine(slot) && view.importing_from(slot).is_none() => {
            SetSlotPropagation::None
        }
        _ => SetSlotPropagation::InOrder,
    }
}

impl SetSlot {
    /// The arguments of the CLUSTER SETSLOT command that a primary sends to its replicas.
    #[must_use]
    pub fn to_args(&self, slot: Slot) -> Vec<String> {
        let (action, node) = match self {
            SetSlot::Migrating(node) => ("MIGRATING", Some(node)),
            SetSlot::Importing(node) => ("IMPORTING", Some(node)),
            SetSlot::Node(node) => ("NODE", Some(node)),
            SetSlot::Stable => ("STABLE", None),
        };
        let args = ["CLUSTER", "SETSLOT", &slot.to_string(), action].map(str::to_owned);
        args.into_iter().chain(node.cloned()).collect()
    }
}

impl Machine {
    /// On a replica: applies a SETSLOT from the replication stream. It ignores one that contradicts
    /// its own table: the primary may know other nodes, and roles may have changed since.
    pub(in crate::cluster) fn apply_replicated_set_slot(&mut self, slot: Slot, action: &SetSlot) {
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
            // The primary announces the claim itself. If it fails before that, this replica claims
            // the slot when it is promoted.
            (SetSlot::Node(_), Some(to)) if to == primary && !is_ours => table.granted.insert(slot),
            // The new owner announces its own claim, with an epoch that this node does not know
            // yet.
            (SetSlot::Node(_), Some(to)) if to != primary => {
                table.importing.remove(&slot);
                table.granted.remove(slot);
            }
            _ => debug!(command = action.to_args(slot).join(" "), "ignoring replicated SETSLOT"),
        }
        self.save();
    }

    /// Whether two different nodes are known to have the same shard ID.
    pub(in crate::cluster) fn shares_shard(&self, one: NodeId, other: NodeId) -> bool {
        let shard = |id| self.table.get(id).and_then(|node| node.shard);
        one != other && shard(one).is_some() && shard(one) == shard(other)
    }

    /// Retargets MIGRATING slots after a failover, in which `new` replaced `old` and kept its keys.
    pub(in crate::cluster) fn redirect_moves(&mut self, old: NodeId, new: NodeId) {
        for (slot, target) in &mut self.table.migrating {
            if *target == old {
                info!(slot = slot.number(), node = %new, "migration target failed over");
                *target = new;
            }
        }
        self.save();
    }

    /// Clears the slot's migration state.
    pub(in crate::cluster) fn close_slot(&mut self, slot: Slot) {
        self.table.migrating.remove(&slot);
        self.table.importing.remove(&slot);
        self.table.granted.remove(slot);
        self.save();
    }

    /// Clears all slot migration state, when this node leaves its shard.
    pub(in crate::cluster) fn forget_open_slots(&mut self) {
        self.table.migrating.clear();
        self.table.importing.clear();
        self.table.granted = SlotSet::empty();
        self.table.arriving.clear();
    }

    /// Drops obsolete migration state: this node's shard must own a MIGRATING slot, and must not
    /// own an IMPORTING one.
    pub(in crate::cluster) fn close_settled_slots(&mut self) {
        let mine = self.table.served_by();
        let slots = self.table.get(mine).map(|node| node.slots.clone()).unwrap_or_default();
        let table = &mut self.table;
        table.migrating.retain(|slot, target| slots.contains(*slot) && *target != mine);
        table.importing.retain(|slot, _| !slots.contains(*slot));
        table.arriving.retain(|id, import| {
            self.jobs.is_running(*id) || import.slots.iter().any(|slot| !slots.contains(slot))
        });
        let granted = std::mem::take(&mut table.granted);
        table.granted = granted.iter().filter(|slot| !slots.contains(*slot)).collect();
    }
}
