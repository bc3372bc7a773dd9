//! The number of nodes for the node majority, while nodes are being forgotten.
//!
//! A majority of all nodes excludes the node majority rule's half only if both sides of a partition
//! count the same nodes. So a forgotten node still counts until every primary has forgotten it too.
//! Each ping names the forgotten nodes, so the answer to a later ping shows that.

use super::{Bus, KEY};
use crate::base::NodeId;
use crate::cluster::context::Context;
use crate::cluster::frame::NodeFlags;

impl Bus {
    /// Removes a node that has been banned, and passes that on at once if nodes are counted.
    ///
    /// A failing peer is not awaited, so that an operator can lower the count by forgetting the
    /// nodes of a lost host.
    pub fn forget_node(&mut self, cx: &mut Context, id: NodeId) {
        let was_counted = cx.table.joined(id).is_some();
        self.remove_node(cx, id);
        if !was_counted || !cx.settings.deployment.needs_node_majority() {
            return;
        }
        let ignored = NodeFlags::MYSELF | NodeFlags::HANDSHAKE | NodeFlags::FAILING;
        let peers = cx.table.iter().filter(|node| !node.has(ignored));
        for peer in peers.map(|node| node.id).collect::<Vec<NodeId>>() {
            cx.table.gossip_mut(peer, KEY).expect("listed above").pending_removals += 1;
            self.greet_node(cx, peer);
        }
    }
}

/// The number of known nodes, and of the forgotten ones that a primary may still know.
pub fn counted_nodes(cx: &Context) -> usize {
    let primaries = cx.table.iter().filter(|node| node.is_primary());
    let forgotten = primaries.map(|node| node.gossip.pending_removals).max().unwrap_or(0);
    cx.table.iter().filter(|node| !node.is_handshake()).count() + forgotten
}
