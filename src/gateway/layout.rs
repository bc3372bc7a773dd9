//! The layout: what the gateway derives from a cluster view, once for all of a worker's clients.

use std::sync::Arc;

use crate::base::{NodeId, Slot};
use crate::cluster::ClusterView;
use crate::cluster::view::ViewNode;

#[derive(Debug)]
pub(crate) struct Layout {
    pub view: Arc<ClusterView>,
    /// Each primary that has slots, with its lowest slot. Sorted by that slot.
    pub(super) primaries: Vec<(NodeId, Slot)>,
    /// Increases whenever a slot changes its owner.
    pub(super) slots_version: u64,
}

impl Layout {
    pub fn new(view: Arc<ClusterView>, previous: Option<&Layout>) -> Layout {
        let mut layout = Layout { view, primaries: Vec::new(), slots_version: 0 };
        let (mut last, mut has_moved) = (None, false);
        for slot in Slot::all() {
            let owner = layout.owner(slot).map(|node| node.id);
            has_moved |= previous.is_some_and(|it| it.owner(slot).map(|node| node.id) != owner);
            let new = owner.filter(|&id| last != owner && !layout.is_primary(id));
            layout.primaries.extend(new.map(|id| (id, slot)));
            last = owner;
        }
        layout.slots_version = previous.map_or(0, |it| it.slots_version + u64::from(has_moved));
        layout
    }

    pub fn node(&self, id: NodeId) -> Option<&ViewNode> {
        self.view.nodes.iter().find(|node| node.id == id)
    }

    #[inline]
    pub(super) fn owner(&self, slot: Slot) -> Option<&ViewNode> {
        self.view.owner(slot).map(|index| self.view.node(index))
    }

    /// The first primary: the owner of the lowest assigned slot.
    #[inline]
    pub(super) fn first(&self) -> Option<&ViewNode> {
        self.owner(self.primaries.first()?.1)
    }

    pub(super) fn is_first(&self, id: NodeId) -> bool {
        self.primaries.first().is_some_and(|first| first.0 == id)
    }

    /// Whether the node is a primary with slots.
    pub(super) fn is_primary(&self, id: NodeId) -> bool {
        self.primaries.iter().any(|primary| primary.0 == id)
    }

    pub(super) fn has_first_of(&self, other: &Layout) -> bool {
        other.first().is_some_and(|node| self.is_first(node.id))
    }

    pub(super) fn has_primaries_of(&self, other: &Layout) -> bool {
        self.primaries.len() == other.primaries.len()
            && other.primaries.iter().all(|primary| self.is_primary(primary.0))
    }
}
