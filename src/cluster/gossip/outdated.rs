//! Outdated replicas: those that lack the last writes of a cache's primary when it shuts down.
//!
//! The primary takes its keys with it, so such a replica would bring back overwritten values. The
//! primary therefore names the replica to all nodes, in a FAIL message with the OUTDATED flag.
//! Those nodes deny the replica their votes, and answer each of its frames with that message, until
//! it has deleted its keys. The marks end once the shard serves again. They are not saved, so each
//! node repeats them on a new link, for a peer that has restarted.

use tracing::{info, warn};

use super::{Bus, KEY};
use crate::base::{Millis, NodeId};
use crate::cluster::context::Context;
use crate::cluster::frame::{Body, MessageFlags, NodeFlags};
use crate::cluster::topology::Node;

impl Bus {
    /// Reports this primary's replicas as outdated, except the `current` ones. Returns whether
    /// there was any. A ping follows the reports, so its answer confirms them.
    pub fn report_outdated_replicas(&mut self, cx: &mut Context, current: &[NodeId]) -> bool {
        let lags =
            |node: &&Node| may_report(cx, cx.table.me(), node) && !current.contains(&node.id);
        let lagging: Vec<NodeId> = cx.table.iter().filter(lags).map(|node| node.id).collect();
        if lagging.is_empty() {
            return false;
        }
        for id in lagging {
            let addr = cx.table.addr(id);
            warn!(replica = %id, %addr, "replica is behind at shutdown: its keys are outdated");
            self.send_to_all(cx, |_| true, Body::Fail(id), MessageFlags::OUTDATED);
        }
        for id in cx.table.ids() {
            self.greet_node(cx, id);
        }
        true
    }

    /// Handles the report of `sender` that the node `id` is outdated.
    pub fn on_outdated_report(&mut self, cx: &mut Context, sender: NodeId, id: NodeId) {
        let Some(replica) = cx.table.get(id) else { return };
        let is_reportable = cx.table.iter().any(|primary| may_report(cx, primary, replica));
        let is_by_primary = cx.table.get(sender).is_some_and(|it| may_report(cx, it, replica));
        // A repeated report does not extend the mark.
        if !is_reportable || (!is_by_primary && replica.gossip.outdated_at.is_some()) {
            return;
        }
        let addr = cx.table.addr(id);
        info!(node = %id, %addr, by = %sender, "marking replica as outdated");
        let now = cx.now;
        if let Some(node) = cx.table.gossip_mut(id, KEY) {
            node.outdated_at = Some(now);
        }
        self.notify_outdated(cx, id);
    }

    /// Repeats this node's marks to `peer`.
    pub fn repeat_outdated(&mut self, cx: &mut Context, peer: NodeId) {
        let marked = cx.table.iter().filter(|node| node.id != peer && is_outdated(cx, node));
        for id in marked.map(|node| node.id).collect::<Vec<_>>() {
            self.send_to_all(cx, |node| node.id == peer, Body::Fail(id), MessageFlags::OUTDATED);
        }
    }

    /// After a frame from the node `id`: repeats that it is outdated, or ends its mark.
    pub fn review_outdated(&mut self, cx: &mut Context, id: NodeId) {
        let Some(node) = cx.table.get(id).filter(|it| it.gossip.outdated_at.is_some()) else {
            return;
        };
        if node.gossip.replication_offset > 0 && is_outdated(cx, node) {
            self.notify_outdated(cx, id);
        } else if let Some(node) = cx.table.gossip_mut(id, KEY) {
            node.outdated_at = None;
        }
    }

    fn notify_outdated(&mut self, cx: &mut Context, id: NodeId) {
        self.send_to_all(cx, |node| node.id == id, Body::Fail(id), MessageFlags::OUTDATED);
    }
}

/// Whether `primary` serves a cache's shard, and `node` is a replica in it. A replica that has
/// missed a failover still names the former primary.
fn may_report(cx: &Context, primary: &Node, node: &Node) -> bool {
    cx.settings.gives_up_lost
        && primary.is_voter()
        && node.is_replica()
        && (node.primary == Some(primary.id) || cx.table.shares_shard(primary.id, node.id))
}

/// Whether a replica is marked as outdated, and its shard has not served since. The primary's own
/// last frames do not count, because it has exited a node timeout after its report.
pub fn is_outdated(cx: &Context, node: &Node) -> bool {
    let Some(at) = node.gossip.outdated_at.filter(|_| node.is_replica()) else { return false };
    let has_served = |primary: &Node| {
        let own = cx.is_ok().then_some(cx.now);
        let healthy_at = if primary.is_me() { own } else { primary.gossip.healthy_at };
        healthy_at.is_some_and(|time| time.since(at) > cx.settings.node_timeout)
    };
    !cx.table.iter().any(|primary| may_report(cx, primary, node) && has_served(primary))
}

/// Whether all reachable nodes have answered the pings that this node had sent by the time `at`.
pub fn have_peers_answered(cx: &Context, at: Millis) -> bool {
    let mut reachable = cx.table.iter().filter(|node| !node.has(NodeFlags::FAILING));
    reachable.all(|node| node.gossip.unanswered.first().is_none_or(|sent| *sent > at))
}
