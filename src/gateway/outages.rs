//! Outages: since when each primary has been unavailable to one worker's gateway connections.
//!
//! All requests for a primary share one clock. With a clock for each request, a dead shard would
//! delay a shared connection again and again, and with it the requests for healthy shards.

use std::collections::BTreeMap;

use super::layout::Layout;
use crate::base::{Millis, NodeId, SlotSet};
use crate::config::Settings;

#[derive(Clone, Copy, Debug)]
struct Outage {
    since: Millis,
    /// When the node was last found to be unavailable.
    confirmed_at: Millis,
}

#[derive(Debug, Default)]
pub(crate) struct Outages {
    /// The key `None` stands for all slots without an owner.
    by_node: BTreeMap<Option<NodeId>, Outage>,
    /// The slots without an owner, as of the last call of [`Outages::follow`].
    unowned: SlotSet,
}

impl Outages {
    /// Records the outages that the layout shows, and forgets those that nothing has confirmed for
    /// `gateway-timeout`. The driver calls this for each new layout, and periodically.
    pub fn follow(&mut self, layout: &Layout, settings: &Settings, now: Millis) {
        // A slot that has just lost its owner, as at the end of a migration, gets the full wait.
        let are_same_slots = layout.unowned.without(&self.unowned).is_empty();
        self.unowned.clone_from(&layout.unowned);
        self.by_node.retain(|node, outage| match node {
            None => are_same_slots && !layout.unowned.is_empty(),
            // A former primary may be promoted again, and then starts without an outage.
            Some(id) => {
                layout.node(*id).is_some_and(|node| !node.is_replica)
                    && now.since(outage.confirmed_at) <= settings.gateway_timeout
            }
        });
        for node in layout.view.nodes.iter().filter(|it| it.is_suspected && !it.is_replica) {
            self.confirm(Some(node.id), now, now);
        }
        if !layout.unowned.is_empty() {
            self.confirm(None, now, now);
        }
    }

    /// Records that a node has been unavailable from `since` until `now`.
    pub(super) fn confirm(&mut self, node: Option<NodeId>, since: Millis, now: Millis) {
        let outage = self.by_node.entry(node).or_insert(Outage { since, confirmed_at: now });
        *outage = Outage { since: outage.since.min(since), confirmed_at: now };
    }

    /// Records that a node has answered or redirected a request with keys.
    #[inline]
    pub(super) fn end(&mut self, node: NodeId) {
        if !self.by_node.is_empty() {
            self.by_node.remove(&Some(node));
        }
    }

    /// For how much longer requests may wait for the node.
    pub fn time_left(&self, node: Option<NodeId>, settings: &Settings, now: Millis) -> Millis {
        settings.outage_timeout().since(self.age(node, now))
    }

    /// When the node was last found to be unavailable, if it has an outage.
    pub(super) fn confirmed_at(&self, node: NodeId) -> Option<Millis> {
        self.by_node.get(&Some(node)).map(|outage| outage.confirmed_at)
    }

    /// For how long the node has been unavailable, or zero.
    pub(super) fn age(&self, node: Option<NodeId>, now: Millis) -> Millis {
        self.by_node.get(&node).map_or(Millis::ZERO, |outage| now.since(outage.since))
    }

    pub fn is_empty(&self) -> bool {
        self.by_node.is_empty()
    }

    /// The nodes that have an outage.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.by_node.keys().flatten().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    #[test]
    fn answer_ends_the_outage_of_its_node_and_of_no_other() {
        let mut rng = Rng::from_seed(1);
        let [answering, silent] = [(); 2].map(|()| NodeId::random(&mut rng));
        let settings = Settings::default();
        let now = settings.outage_timeout();
        let mut outages = Outages::default();
        outages.confirm(Some(answering), Millis::ZERO, now);
        outages.confirm(Some(silent), Millis::ZERO, now);
        outages.end(answering);
        assert_eq!(outages.time_left(Some(answering), &settings, now), settings.outage_timeout());
        assert_eq!(outages.time_left(Some(silent), &settings, now), Millis::ZERO);
    }
}
