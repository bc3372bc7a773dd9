//! CLUSTER SETSLOT: its actions, their validation, and their propagation to replicas.

use super::node_table::NodeTable;
use super::view::{ClusterView, NodeIndex};
use crate::base::{NodeId, Slot};
use crate::cluster::error::AdminError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetSlot {
    Migrating(String),
    Importing(String),
    Stable,
    Node(String),
}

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

impl ClusterView {
    /// The MIGRATING and IMPORTING slots, each with the SETSLOT action that sets its state.
    pub fn open_slots(&self) -> impl Iterator<Item = (Slot, SetSlot)> {
        let name = |index: &NodeIndex| self.node(*index).id.to_string();
        let leaving =
            self.migrating.iter().map(move |(slot, to)| (*slot, SetSlot::Migrating(name(to))));
        let coming =
            self.importing.iter().map(move |(slot, from)| (*slot, SetSlot::Importing(name(from))));
        leaving.chain(coming)
    }
}
