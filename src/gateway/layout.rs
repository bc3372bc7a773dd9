//! The layout: what the gateway derives from a cluster view, once for all of a worker's clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::base::{NodeId, Slot, SlotSet};
use crate::cluster::ClusterView;
use crate::cluster::view::ViewNode;

#[derive(Debug)]
pub(crate) struct Layout {
    pub view: Arc<ClusterView>,
    /// Each primary that has slots, with its lowest slot. Sorted by that slot.
    pub(super) primaries: Vec<(NodeId, Slot)>,
    /// The primaries that are not marked FAIL, or all if each is. Gateways agree on FAIL, so they
    /// agree on this list.
    pub(super) live: Vec<(NodeId, Slot)>,
    /// The first slot and the owner of each run of slots that have the same owner.
    runs: Vec<(Slot, Option<NodeId>)>,
    /// Increases whenever a slot changes its owner, or a database its placement.
    pub(super) slots_version: u64,
    /// Increases whenever this node stops serving because it [may be cut
    /// off](ClusterView::may_be_cut_off).
    pub(super) cut_offs: u64,
    pub(super) unowned: SlotSet,
}

impl Layout {
    pub fn new(view: Arc<ClusterView>, previous: Option<&Layout>) -> Layout {
        let mut runs = Vec::new();
        let mut unowned = SlotSet::empty();
        let mut primaries = Vec::<(NodeId, Slot)>::new();
        let mut live = Vec::new();
        for (first, len, owner) in view.runs() {
            runs.push((first, owner.map(|node| node.id)));
            match owner {
                None => Slot::all().skip(first.index()).take(len).for_each(|it| unowned.insert(it)),
                Some(node) if primaries.iter().any(|known| known.0 == node.id) => {}
                Some(node) => {
                    primaries.push((node.id, first));
                    live.extend((!node.failed).then_some((node.id, first)));
                }
            }
        }
        if live.is_empty() {
            live.clone_from(&primaries);
        }
        let has_moved =
            |it: &Layout| it.runs != runs || it.view.placement.whole != view.placement.whole;
        let slots_version = previous.map_or(0, |it| it.slots_version + u64::from(has_moved(it)));
        let cut_offs = previous.map_or(0, |it| it.cut_offs + u64::from(stops(&it.view, &view)));
        Layout { view, primaries, live, runs, slots_version, cut_offs, unowned }
    }

    pub fn node(&self, id: NodeId) -> Option<&ViewNode> {
        self.view.nodes.iter().find(|node| node.id == id)
    }

    /// The node, unless it is unknown, or this node marks it as PFAIL or FAIL.
    pub fn reachable(&self, id: NodeId) -> Option<&ViewNode> {
        self.node(id).filter(|node| !node.is_suspected)
    }

    #[inline]
    pub(super) fn owner(&self, slot: Slot) -> Option<&ViewNode> {
        self.view.owner(slot).map(|index| self.view.node(index))
    }

    /// The slots of each primary, and those without an owner if there are any.
    pub(super) fn shares(&self) -> Vec<SlotSet> {
        let before = |run: &(Slot, _)| Slot::new(run.0.number() - 1);
        let lasts = self.runs[1..].iter().filter_map(before).chain(Slot::all().next_back());
        let mut ranges = BTreeMap::<_, Vec<_>>::new();
        for (&(first, owner), last) in self.runs.iter().zip(lasts) {
            ranges.entry(owner).or_default().push((first, last));
        }
        ranges.into_values().map(SlotSet::from_ranges).collect()
    }

    /// The first primary: of the live primaries, the one with the lowest slot.
    #[inline]
    pub(super) fn first(&self) -> Option<&ViewNode> {
        self.owner(self.live.first()?.1)
    }

    pub(super) fn is_first(&self, id: NodeId) -> bool {
        self.live.first().is_some_and(|first| first.0 == id)
    }

    /// Whether the node is a primary with slots.
    pub fn is_primary(&self, id: NodeId) -> bool {
        self.primaries.iter().any(|primary| primary.0 == id)
    }

    /// The primaries that this node suspects, although the cluster has not marked them FAIL.
    pub fn cut_off_primaries(&self) -> impl Iterator<Item = NodeId> {
        let nodes = self.primaries.iter().filter_map(|primary| self.owner(primary.1));
        nodes.filter(|node| node.is_suspected && !node.failed).map(|node| node.id)
    }

    /// Whether the node is in [`Layout::live`].
    pub(super) fn is_live(&self, id: NodeId) -> bool {
        self.live.iter().any(|primary| primary.0 == id)
    }

    /// Whether the node has lost a slot since the `previous` layout.
    pub fn has_lost_slots(&self, id: NodeId, previous: &Layout) -> bool {
        let owns = |layout: &Layout, slot| layout.owner(slot).is_some_and(|node| node.id == id);
        self.slots_version != previous.slots_version
            && Slot::all().any(|slot| owns(previous, slot) && !owns(self, slot))
    }

    pub(super) fn has_primary_unknown_to(&self, other: &Layout) -> bool {
        self.primaries.iter().any(|primary| !other.is_primary(primary.0))
    }

    /// Whether the node is a primary with slots that is not marked FAIL, so that other gateways may
    /// reach it.
    pub(super) fn is_serving(&self, id: NodeId) -> bool {
        self.is_primary(id) && self.node(id).is_some_and(|node| !node.failed)
    }
}

/// Whether a node that may be cut off serves less than before. A plain cluster's primary stops its
/// writes when its lease expires, but its reads only when its state changes.
fn stops(before: &ClusterView, now: &ClusterView) -> bool {
    now.may_be_cut_off()
        && (before.state != now.state || (now.is_lease_expired && !before.is_lease_expired))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::state::{State, Why};

    #[test]
    fn each_stop_of_a_node_that_may_be_cut_off_counts_once() {
        let view = |state, is_lease_expired| {
            let mut view = ClusterView::of_new_node();
            view.state = state;
            view.is_lease_expired = is_lease_expired;
            Arc::new(view)
        };
        let mut layout = Layout::new(view(State::Ok, false), None);
        for (state, is_lease_expired, expected) in [
            (State::Down(Why::Uncovered), false, 0),
            (State::Ok, true, 1),
            (State::Ok, true, 1),
            (State::Down(Why::Minority), true, 2),
            (State::Down(Why::Minority), false, 2),
            (State::Ok, false, 2),
            (State::Down(Why::Isolated), false, 3),
        ] {
            layout = Layout::new(view(state, is_lease_expired), Some(&layout));
            assert_eq!(layout.cut_offs, expected, "{state:?}, expired: {is_lease_expired}");
        }
    }
}
