//! Cluster bus links, as the state machine tracks them.
//!
//! Each pair of nodes has two links. Each node opens one, sends its own frames on it, and receives
//! the PONGs for its PINGs on it.

use std::collections::BTreeMap;

use super::frame::Body;
use super::io::Action;
use super::machine::Machine;
use crate::base::{Millis, NodeId};

/// A link's identifier. The driver assigns it and never reuses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Opened by this node.
    Outbound,
    /// Opened by the peer.
    Inbound,
}

/// A link's send buffer usage, as reported by the driver and shown by CLUSTER LINKS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkBuffers {
    pub send_allocated: u64,
    pub send_used: u64,
}

/// A connection that this node has opened.
#[derive(Clone, Debug)]
pub struct Opened {
    pub link: LinkId,
    /// The address that was dialled. The IP may be a host name.
    pub ip: String,
    pub bus_port: u16,
    /// The IPs of the remote and the local end of the socket.
    pub peer_ip: String,
    pub local_ip: String,
    pub is_tls: bool,
}

#[derive(Clone, Debug)]
pub struct BusLink {
    pub direction: Direction,
    /// An inbound link has no node until a frame names a known sender.
    pub node: Option<NodeId>,
    pub created: Millis,
    pub peer_ip: String,
    /// The IP of the local end, at which the peer reaches this node.
    pub local_ip: String,
    /// Frames on a TLS link have each node's TLS port first, and other frames its plain port.
    pub is_tls: bool,
    /// The next connection to the node replaces this link.
    pub is_outdated: bool,
    pub buffers: LinkBuffers,
}

pub type Links = BTreeMap<LinkId, BusLink>;

impl Machine {
    /// Handles a successful outbound connection attempt.
    pub(super) fn connected(&mut self, id: NodeId, opened: Opened) {
        if self.probe_connected(id, &opened) {
            return;
        }
        let link = opened.link;
        let Some(node) = self.table.get_mut(id) else {
            self.outbox.push(Action::CloseLink(link)); // the node was removed while connecting
            return;
        };
        node.connecting = false;
        let is_there = (&node.address.ip, node.address.bus_port) == (&opened.ip, opened.bus_port);
        let old = node.outbound;
        let is_current = |old| self.links.get(&old).is_some_and(|old| !old.is_outdated);
        if old.is_some_and(is_current) || !is_there {
            self.outbox.push(Action::CloseLink(link)); // the node has another link or address now
            return;
        }
        node.outbound = Some(link);
        if let Some(old) = old {
            node.unanswered.clear();
            self.forget_link(old);
            self.outbox.push(Action::ReplaceLink { old, new: link });
        }
        let ips = (opened.peer_ip, opened.local_ip);
        self.open_link(Direction::Outbound, Some(id), link, ips, opened.is_tls);
        self.greet(id, link);
        if self.is_requesting_takeover() {
            self.send(link, Body::Fail(self.my_id()));
        }
    }

    /// Starts to replace an outdated outbound link. The link is used until its replacement is open,
    /// so no frame is lost, and a failed attempt does not disconnect the node.
    pub(super) fn reconnect(&mut self, id: LinkId) {
        let Some(link) = self.links.get_mut(&id) else { return };
        let Some(node) = link.node.and_then(|node| self.table.get_mut(node)) else { return };
        // A node in handshake changes its ID, so the result of the attempt would not find it.
        if node.outbound == Some(id) && !node.connecting && !node.is_handshake() {
            (link.is_outdated, node.connecting) = (true, true);
            let (ip, bus_port) = (node.address.ip.clone(), node.address.bus_port);
            self.outbox.push(Action::Reconnect { node: node.id, ip, bus_port });
        }
    }

    pub(super) fn open_link(
        &mut self,
        direction: Direction,
        node: Option<NodeId>,
        link: LinkId,
        (peer_ip, local_ip): (String, String),
        is_tls: bool,
    ) {
        let (created, buffers, is_outdated) = (self.now, LinkBuffers::default(), false);
        let opened =
            BusLink { direction, node, created, peer_ip, local_ip, is_tls, is_outdated, buffers };
        self.links.insert(link, opened);
    }

    pub(super) fn is_tls(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|link| link.is_tls)
    }

    /// Removes a closed link from the state.
    pub(super) fn forget_link(&mut self, id: LinkId) {
        let Some(link) = self.links.remove(&id) else { return };
        self.probes.retain(|_, probe| !probe.is_on(id));
        let Some(node) = link.node.and_then(|node| self.table.get_mut(node)) else { return };
        if node.outbound == Some(id) {
            (node.outbound, node.reads_announcements) = (None, false);
            node.unanswered.clear();
        }
        if node.inbound == Some(id) {
            node.inbound = None;
        }
    }

    pub(super) fn close_link(&mut self, id: LinkId) {
        self.forget_link(id);
        self.outbox.push(Action::CloseLink(id));
    }

    /// Closes the link that this node opened, so that the cron opens a new one.
    pub(super) fn close_outbound(&mut self, id: NodeId) {
        if let Some(link) = self.table.get(id).and_then(|node| node.outbound) {
            self.close_link(link);
        }
    }
}
