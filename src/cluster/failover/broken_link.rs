//! Planned failover around a broken link between two primaries of a sharded cache.
//!
//! If two hosts lose each other but both reach a third, a primary can lack a quorum although too
//! few voters report it for a failover. The autopilot does not replace it either, because it is not
//! dead. So a replica that reaches both ends of the link takes over from its primary at one end.
//! The other end thereby gains a voter. A planned failover needs no lease, and loses no write.

use tracing::warn;

use crate::base::{Millis, NodeId};
use crate::cluster::context::Context;
use crate::cluster::topology::Node;

/// The end of a broken link whose primary does not serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outage {
    OwnPrimary,
    OtherEnd,
}

impl Outage {
    /// The time in which an election, or the end of a short partition, would restore the shard. A
    /// primary that serves is replaced only after the other end's replicas have had their turn.
    fn grace_period(self, cx: &Context) -> Millis {
        let own = cx.settings.rejoin_delay() + cx.settings.half_timeout();
        match self {
            Outage::OwnPrimary => own,
            Outage::OtherEnd => own + cx.settings.node_timeout,
        }
    }
}

/// This replica's wait before it takes over because of a broken link.
#[derive(Clone, Debug, Default)]
pub struct BrokenLink {
    /// Since when each run of the cron has found an outage.
    since: Option<Millis>,
}

impl BrokenLink {
    pub fn rewind(&mut self, now: Millis) {
        self.since = self.since.map(|at| at.min(now));
    }

    /// Returns `primary` if this replica should now ask it for a planned failover. `primary` is
    /// `None` while this node may not begin one.
    pub fn tick(&mut self, cx: &Context, primary: Option<NodeId>) -> Option<NodeId> {
        let since = self.since.take().unwrap_or(cx.now);
        let (outage, other) = find_outage(cx, cx.table.get(primary?)?)?;
        let is_in_sync = cx.is_linked() && !cx.is_primary_silent();
        if cx.now.since(since) < outage.grace_period(cx) || !is_in_sync {
            self.since = Some(since);
            return None;
        }
        let addr = cx.table.addr(other);
        warn!(
            node = %other, %addr,
            "starting a planned failover: a shard is down, and our primary does not reach this one"
        );
        primary
    }
}

/// An outage that this replica's promotion could end, and the primary at the link's other end.
fn find_outage(cx: &Context, primary: &Node) -> Option<(Outage, NodeId)> {
    if !cx.settings.deployment.replaces_cut_off_primary()
        || !cx.is_ok()
        || !primary.is_voter()
        || !answers(cx, primary)
    {
        return None;
    }
    let is_reported_by = |node: &Node, reporter: &Node| {
        let report = node.gossip.failure_reports.get(&reporter.id);
        report.is_some_and(|at| cx.now.since(*at) <= cx.settings.twice_timeout())
    };
    let is_other_end = |node: &&Node| {
        node.is_voter()
            && (is_reported_by(node, primary) || is_reported_by(primary, node))
            && answers(cx, node)
    };
    let outage = |other: &Node| match (is_down(primary), is_down(other)) {
        (true, _) => Some((Outage::OwnPrimary, other.id)),
        (false, true) => Some((Outage::OtherEnd, other.id)),
        (false, false) => None,
    };
    cx.table.iter().filter(is_other_end).filter_map(outage).min()
}

/// Whether a node answers this one's pings. The FAIL flag does not tell, because it can come from
/// other nodes.
fn answers(cx: &Context, node: &Node) -> bool {
    let is_recent = |at| cx.now.since(at) < cx.settings.half_timeout();
    node.gossip.outbound.is_some()
        && node.gossip.has_sent_heartbeat
        && node.gossip.ping_sent.is_none_or(is_recent)
}

/// Whether a node's latest frame had the cluster state fail.
fn is_down(node: &Node) -> bool {
    node.gossip.healthy_at.is_none()
}
