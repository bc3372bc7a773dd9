//! The introduction of a shard's members to the cluster, while the durability guarantee is in use.
//!
//! A replica that has met only its primary depends on that primary's gossip. If the primary fails
//! first, the other nodes ignore the replica's requests for failover votes. So a leader makes sure
//! that its members know another node, and a member whose primary fails introduces itself.

use tracing::info;

use super::Bus;
use crate::base::NodeId;
use crate::cluster::context::Context;
use crate::cluster::frame::{HeartbeatKind, NodeFlags};
use crate::cluster::topology::Node;

/// Whether this node leads, and its member list names `id`.
fn leads_member(cx: &Context, id: NodeId) -> bool {
    cx.member().leading.is_some() && cx.is_shard_member(id)
}

/// The nodes that each heartbeat to `peer` names, if `peer` is a member of this leader's shard:
/// the other members, and one more node. Random gossip may miss them for seconds.
pub(super) fn contacts_for(cx: &Context, peer: NodeId) -> Vec<&Node> {
    if !leads_member(cx, peer) {
        return Vec::new();
    }
    let is_reachable = |node: &&Node| {
        node.gossip.outbound.is_some() && !node.has(NodeFlags::HANDSHAKE | NodeFlags::FAILING)
    };
    let others = cx.table.iter().filter(is_reachable).filter(|node| node.id != peer);
    let (mut contacts, outside): (Vec<&Node>, Vec<&Node>) =
        others.partition(|node| cx.is_shard_member(node.id));
    contacts.extend(outside.into_iter().max_by_key(|node| node.is_voter()));
    contacts
}

/// On a leader: sends each member a PONG that gossips about the nodes of `contacts_for`. Called
/// after the member list or the node table has grown.
pub fn send_contacts(cx: &mut Context, bus: &mut Bus) {
    let output = cx.member();
    if let Some(report) = output.report.as_ref().filter(|_| output.leading.is_some()) {
        let members = report.listed.clone();
        bus.send_pongs(cx, |node| members.contains(&node.id));
    }
}

/// On a member whose primary has slots and is failing: sends a MEET to each node that answers but
/// has opened no link to this one. If the cluster has forgotten this member, it stops doing so once
/// its shard has removed it from the member list, or has another primary.
pub fn introduce_orphan(cx: &mut Context, bus: &mut Bus) {
    let primary = cx.table.primary_of(cx.table.me());
    let is_orphan = primary.is_voter() && primary.has(NodeFlags::FAILING);
    if !is_orphan || !cx.is_shard_member(cx.my_id()) {
        return;
    }
    let is_stranger = |node: &&Node| {
        node.gossip.inbound.is_none() && !node.has(NodeFlags::HANDSHAKE | NodeFlags::FAILING)
    };
    let strangers = cx.table.iter().filter(is_stranger);
    let links: Vec<_> = strangers.filter_map(|it| Some((it.id, it.gossip.outbound?))).collect();
    for (node, link) in links {
        info!(%node, "primary is failing and this peer has not connected: sending MEET");
        bus.send_heartbeat(cx, link, HeartbeatKind::Meet);
    }
}
