//! The handshake: joining by MEET, and learning a node's real ID.
//!
//! A node known only by its address is stored under a temporary random ID, with the HANDSHAKE flag.
//! Its first reply on the outbound link reveals its real ID.

use tracing::{debug, info};

use super::{Bus, Incoming, KEY, NODES_MAX};
use crate::base::NodeId;
use crate::cluster::context::Context;
use crate::cluster::frame::{Header, HeartbeatKind, NodeFlags};
use crate::cluster::link::{Direction, LinkId};
use crate::cluster::topology::{Address, Node};

/// The result of checking which node has sent a heartbeat.
#[derive(Clone, Copy, Debug)]
pub enum PeerCheck {
    Passed,
    /// The frame has completed a handshake, so its sender is known from now on.
    Joined,
    /// The frame must not be processed further.
    Stop,
}

impl Bus {
    /// Handles a MEET from an unknown node by starting a handshake. The cron will connect to it.
    pub(super) fn met(&self, cx: &mut Context, link: LinkId, header: &Header) {
        if header.sender == cx.my_id() {
            return;
        }
        if let Some(address) = self.address_of(link, header) {
            start_handshake(cx, address, NodeFlags::empty());
        }
    }

    /// Repeats the MEET to a node that answered it but has not kept a link open since. The peer's
    /// own handshake may have timed out, even after it connected. It then treats this node as
    /// unknown and never gossips about it.
    pub(super) fn meet_again(&mut self, cx: &mut Context, id: NodeId) {
        let now = cx.now;
        let timeout = cx.settings.handshake_timeout();
        let Some(node) = cx.table.gossip_mut(id, KEY) else { return };
        let Some((link, at)) = node.outbound.zip(node.met_at) else { return };
        if node.inbound.is_none() && now.since(at) > timeout {
            info!(node = %id, "peer has not connected back: sending MEET again");
            node.met_at = Some(now);
            self.send_heartbeat(cx, link, HeartbeatKind::Meet);
        }
    }

    /// On an outbound link, checks that the peer is the expected node, and completes a handshake or
    /// an address probe.
    pub fn settle_handshake(&mut self, cx: &mut Context, incoming: Incoming<'_>) -> PeerCheck {
        let Incoming { link: link_id, header, .. } = incoming;
        if let Some(is_found) = self.finish_probe(cx, link_id, header) {
            return if is_found { PeerCheck::Passed } else { PeerCheck::Stop };
        }
        let Some(link) = self.links.get(&link_id) else { return PeerCheck::Stop };
        if link.direction != Direction::Outbound {
            return PeerCheck::Passed;
        }
        let Some(node) = link.node.and_then(|id| cx.table.get(id)) else { return PeerCheck::Stop };
        let node_id = node.id;
        if node.is_handshake() {
            return self.complete_handshake(cx, node_id, incoming);
        }
        if node_id == header.sender {
            return PeerCheck::Passed;
        }
        info!(node = %node_id, found = %header.sender, "address now belongs to a different node");
        let address = self.address_of(link_id, header);
        self.close_link(cx, link_id);
        if let Some(node) = cx.table.gossip_mut(node_id, KEY) {
            node.flags |= NodeFlags::NOADDR;
            node.address = Address::default();
        }
        let found = cx.table.get(header.sender).filter(|node| !node.is_me());
        if let Some((found, address)) = found.map(|node| node.id).zip(address) {
            self.probe_address(cx, found, address);
        }
        cx.save();
        PeerCheck::Stop
    }

    fn complete_handshake(
        &mut self,
        cx: &mut Context,
        temporary: NodeId,
        incoming: Incoming<'_>,
    ) -> PeerCheck {
        let Incoming { link: link_id, sender, header, .. } = incoming;
        // This node met itself, or the peer answered with the temporary ID of a handshake.
        if cx.table.get(header.sender).is_some_and(|node| node.is_me() || node.is_handshake()) {
            self.remove_node(cx, temporary);
            return PeerCheck::Stop;
        }
        if let Some(known) = sender {
            if let Some(address) = self.address_of(link_id, header) {
                self.move_node(cx, known, address);
            }
            self.remove_node(cx, temporary);
            return PeerCheck::Stop;
        }
        let addr = cx.table.addr(temporary);
        info!(node = %header.sender, %addr, "handshake completed");
        cx.table.rename(temporary, header.sender);
        if let Some(link) = self.links.get_mut(&link_id) {
            link.node = Some(header.sender);
        }
        let Some(node) = cx.table.gossip_mut(header.sender, KEY) else { return PeerCheck::Stop };
        node.data_received = cx.now;
        node.met_at = node.flags.contains(NodeFlags::MEET).then_some(cx.now);
        node.flags -= NodeFlags::HANDSHAKE | NodeFlags::MEET;
        // For a replica, `update_role` records the primary afterwards.
        cx.table.set_first_role(header.sender, header.flags);
        cx.save();
        cx.refresh_state();
        PeerCheck::Joined
    }
}

/// Starts a handshake with an address unless one is under way.
pub fn start_handshake(cx: &mut Context, address: Address, flags: NodeFlags) {
    let under_way =
        cx.table.iter().any(|it| it.is_handshake() && it.gossip.address.is_same_bus(&address));
    if under_way || cx.table.node_count() >= NODES_MAX {
        return;
    }
    let id = NodeId::random(&mut cx.rng);
    let mut node = Node::new(id, NodeFlags::HANDSHAKE | flags, cx.now);
    node.gossip.address = address;
    debug!(
        ip = node.gossip.address.ip,
        bus_port = node.gossip.address.bus_port,
        "handshake started"
    );
    cx.table.insert(node);
    cx.refresh_view();
}
