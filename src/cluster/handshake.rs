//! The handshake: joining by MEET, and learning a node's real ID.
//!
//! A node known only by its address is stored under a temporary random ID, with the HANDSHAKE flag.
//! Its first reply on the outbound link reveals its real ID.

use tracing::{debug, info};

use super::bus_link::{Direction, LinkId};
use super::flags::NodeFlags;
use super::frame::{Header, HeartbeatKind};
use super::machine::Machine;
use super::node::{Address, Node};
use crate::base::{Millis, NodeId};

/// The minimum handshake timeout.
const TIMEOUT_MIN: Millis = Millis(1000);
/// The maximum size of the node table. Gossip and MEET add no nodes beyond it.
pub const NODES_MAX: usize = 4096;

impl Machine {
    /// Starts a handshake with an address unless one is under way.
    pub(super) fn start_handshake(&mut self, address: Address, flags: NodeFlags) {
        let under_way = self.table.iter().any(|node| {
            node.is_handshake()
                && node.address.ip == address.ip
                && node.address.bus_port == address.bus_port
        });
        if under_way || self.table.node_count() >= NODES_MAX {
            return;
        }
        let id = NodeId::random(&mut self.rng);
        let mut node = Node::new(id, NodeFlags::HANDSHAKE | flags, self.now);
        node.address = address;
        debug!(ip = node.address.ip, bus_port = node.address.bus_port, "handshake started");
        self.table.insert(node);
        self.pending.view = true;
    }

    /// Handles a MEET from an unknown node by starting a handshake. The cron will connect to it.
    pub(super) fn met(&mut self, link: LinkId, header: &Header) {
        if header.sender == self.my_id() {
            return;
        }
        if let Some(address) = self.address_of(link, header) {
            self.start_handshake(address, NodeFlags::empty());
        }
    }

    /// Repeats the MEET to a node that answered it but has not kept a link open since. The peer's
    /// own handshake may have timed out, even after it connected. It then treats this node as
    /// unknown and never gossips about it.
    pub(super) fn meet_again(&mut self, id: NodeId) {
        let (now, timeout) = (self.now, self.handshake_timeout());
        let Some(node) = self.table.get_mut(id) else { return };
        let Some((link, at)) = node.outbound.zip(node.met_at) else { return };
        if node.inbound.is_none() && now.since(at) > timeout {
            info!(node = %id, "peer has not connected back: sending MEET again");
            node.met_at = Some(now);
            self.send_heartbeat(link, HeartbeatKind::Meet);
        }
    }

    /// The handshake timeout.
    pub(super) fn handshake_timeout(&self) -> Millis {
        self.settings.node_timeout.max(TIMEOUT_MIN)
    }

    /// On an outbound link, checks that the peer is the expected node, and completes a handshake or
    /// an address probe. Returns true if the caller must not process the frame further.
    pub(super) fn settle_handshake(
        &mut self,
        link_id: LinkId,
        sender: Option<NodeId>,
        header: &Header,
    ) -> bool {
        if let Some(is_found) = self.finish_probe(link_id, header) {
            return !is_found;
        }
        let Some(link) = self.links.get(&link_id) else { return true };
        if link.direction != Direction::Outbound {
            return false;
        }
        let Some(node) = link.node.and_then(|id| self.table.get(id)) else { return true };
        let node_id = node.id;
        if node.is_handshake() {
            return self.complete_handshake(link_id, node_id, sender, header);
        }
        if node_id == header.sender {
            return false;
        }
        info!(node = %node_id, found = %header.sender, "address now belongs to a different node");
        let address = self.address_of(link_id, header);
        self.close_link(link_id);
        if let Some(node) = self.table.get_mut(node_id) {
            node.flags |= NodeFlags::NOADDR;
            node.address = Address::default();
        }
        let found = self.table.get(header.sender).filter(|node| !node.is_me());
        if let Some((found, address)) = found.map(|node| node.id).zip(address) {
            self.probe_address(found, address);
        }
        self.save();
        true
    }

    fn complete_handshake(
        &mut self,
        link_id: LinkId,
        temporary: NodeId,
        sender: Option<NodeId>,
        header: &Header,
    ) -> bool {
        // This node met itself, or the peer answered with the temporary ID of a handshake.
        if self.table.get(header.sender).is_some_and(|node| node.is_me() || node.is_handshake()) {
            self.remove_node(temporary);
            return true;
        }
        if let Some(known) = sender {
            if let Some(address) = self.address_of(link_id, header) {
                self.move_node(known, address);
            }
            self.remove_node(temporary);
            return true;
        }
        let addr = self.table.addr(temporary);
        info!(node = %header.sender, %addr, "handshake completed");
        self.table.rename(temporary, header.sender);
        if let Some(link) = self.links.get_mut(&link_id) {
            link.node = Some(header.sender);
        }
        let Some(node) = self.table.get_mut(header.sender) else { return true };
        node.data_received = self.now;
        node.met_at = node.has(NodeFlags::MEET).then_some(self.now);
        node.flags -= NodeFlags::HANDSHAKE | NodeFlags::MEET;
        let role = header.flags & (NodeFlags::PRIMARY | NodeFlags::REPLICA);
        // For a replica, `update_role` records the primary afterwards.
        node.flags |=
            if role.contains(NodeFlags::REPLICA) { NodeFlags::REPLICA } else { NodeFlags::PRIMARY };
        self.save();
        self.pending.state = true;
        self.apply_header(header.sender, header);
        self.send_contacts();
        false
    }
}
