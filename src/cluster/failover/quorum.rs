//! The node table's side of [the survival rules](crate::cluster::survival): the quorums of a
//! lease, of the cluster state, and of a new primary's confirmation. Each includes this node.

use std::cmp::Reverse;

use crate::base::{Millis, NodeId};
use crate::cluster::context::Context;
use crate::cluster::gossip::removal;
use crate::cluster::survival::{self, Cluster, Count, Quorum, Rule, Shard};
use crate::cluster::topology::Node;

pub(super) fn count(cx: &Context, counts: impl Fn(&Node) -> bool) -> Count {
    let mut count = Count::default();
    for node in cx.table.iter().filter(|node| !node.is_handshake() && counts(node)) {
        count.add(node.is_voter());
    }
    count
}

/// Counting the nodes takes a pass over the table, which only the node majority rule needs.
fn all(cx: &Context, counts_nodes: bool) -> Count {
    let nodes = if counts_nodes { removal::counted_nodes(cx) } else { 0 };
    Count { primaries: cx.table.size(), nodes }
}

/// The quorum with which a node serves.
pub(super) fn to_serve(cx: &Context) -> Quorum {
    let has_node_majority = cx.settings.deployment.needs_node_majority();
    Quorum::to_serve(all(cx, has_node_majority), has_node_majority)
}

/// More than half of all nodes, with a primary other than this node.
pub(super) fn of_most_nodes(cx: &Context) -> Quorum {
    Quorum::to_take_over(all(cx, true)).with_primaries(2)
}

/// The latest time such that this primary and the nodes that granted a lease for a request sent at
/// or after it meet the quorum. Zero if there is none.
pub(super) fn granted_at(cx: &Context, quorum: Quorum) -> Millis {
    let matters = |node: &&Node| node.is_voter() || (quorum.counts_nodes() && !node.is_handshake());
    let mut others: Vec<&Node> =
        cx.table.iter().filter(|node| !node.is_me()).filter(matters).collect();
    others.sort_unstable_by_key(|node| Reverse(node.gossip.lease_granted_at));
    let mut count = Count { primaries: 1, nodes: 1 };
    for node in others {
        count.add(node.is_voter());
        if quorum.is_met_by(count) {
            return node.gossip.lease_granted_at;
        }
    }
    Millis::ZERO
}

/// Whether this node is a primary with `min-replicas-to-ack`, and the nodes that are `is_away`
/// could elect another without it. The other shards are assumed to have the same setting.
pub(super) fn may_be_replaced(cx: &Context, is_away: impl Fn(&Node) -> bool) -> bool {
    let me = cx.table.me();
    let has_guarantee = me.is_voter() && cx.settings.deployment.acks > 0 && !cx.is_guarantee_off();
    let Some(report) = cx.member().report.as_ref().filter(|_| has_guarantee) else { return false };
    // A member that an operator has forgotten is on no side.
    let node = |id: NodeId| survival::Node::new((), !cx.table.get(id).is_some_and(&is_away));
    let members = report.members.iter().filter(|id| **id != me.id);
    let own = Shard { primary: node(me.id), replicas: members.map(|id| node(*id)).collect() };
    if own.replicas.iter().all(|it| it.liveness == survival::Liveness::Up) {
        return false;
    }
    let others = cx.table.iter().filter(|it| it.is_voter() && !it.is_me()).map(|primary| {
        let replicas = cx.table.replicas_of(primary.id).map(|it| node(it.id));
        Shard { primary: node(primary.id), replicas: replicas.collect() }
    });
    // The member list may still require fewer or more acknowledgements than the setting.
    let rule = Rule::Durable { acks: report.needed };
    let shards = [own].into_iter().chain(others).collect();
    Cluster { rule, shards, spares: Vec::new() }.may_be_replaced(0)
}

/// On the only primary: the latest time such that the members that granted no lease for a request
/// sent at or after it could not replace this node. `None` if no members could.
pub(super) fn granted_by_members_at(cx: &Context) -> Option<Millis> {
    if !may_be_replaced(cx, |node| !node.is_me()) {
        return None;
    }
    let members = cx.table.iter().filter(|node| !node.is_me() && cx.is_shard_member(node.id));
    let suffices =
        |at: &Millis| !may_be_replaced(cx, |it| !it.is_me() && it.gossip.lease_granted_at < *at);
    Some(
        members.map(|node| node.gossip.lease_granted_at).filter(suffices).max().unwrap_or_default(),
    )
}

/// Whether this node applies the node majority rule, and no primary is known to lack it. Only then
/// can most nodes stand in for most primaries.
pub(super) fn do_primaries_need_nodes(cx: &Context) -> bool {
    cx.settings.deployment.needs_node_majority()
        && !cx.table.iter().any(|it| it.is_voter() && lacks_node_majority(it))
}

/// Whether a peer is known to lack the node majority rule.
pub(super) fn lacks_node_majority(node: &Node) -> bool {
    node.gossip.has_sent_heartbeat && node.gossip.has_node_majority == Some(false)
}
