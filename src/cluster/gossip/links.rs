//! Cluster bus links, as the state machine tracks them.
//!
//! Each pair of nodes has two links. Each node opens one, sends its own frames on it, and receives
//! the PONGs for its PINGs on it.

use super::{Bus, BusLink, KEY};
use crate::base::NodeId;
use crate::cluster::context::Context;
use crate::cluster::frame::HeartbeatKind;
use crate::cluster::io::Action;
use crate::cluster::link::{Direction, LinkBuffers, LinkId, Opened};
use crate::resp::Value;

fn key(name: &str) -> Value {
    Value::bulk(name.as_bytes())
}

impl Bus {
    /// Handles a successful connection attempt. Returns the link if it is now the outbound link to
    /// `id`.
    pub fn connected(&mut self, cx: &mut Context, id: NodeId, opened: Opened) -> Option<LinkId> {
        let link = opened.link;
        let ips = (opened.peer_ip, opened.local_ip);
        if let Some(probe) = self.probes.get_mut(&id) {
            probe.link = Some(link);
            self.open_link(cx, Direction::Outbound, None, link, ips, opened.is_tls);
            self.send_heartbeat(cx, link, HeartbeatKind::Ping); // the answer identifies the peer
            return None;
        }
        let Some(node) = cx.table.gossip_mut(id, KEY) else {
            cx.emit(Action::CloseLink(link)); // the node was removed while connecting
            return None;
        };
        node.connecting = false;
        let is_there = (&node.address.ip, node.address.bus_port) == (&opened.ip, opened.bus_port);
        let old = node.outbound;
        let is_current = |old| self.links.get(&old).is_some_and(|old| !old.is_outdated);
        if old.is_some_and(is_current) || !is_there {
            cx.emit(Action::CloseLink(link)); // the node has another link or address now
            return None;
        }
        node.outbound = Some(link);
        if let Some(old) = old {
            node.unanswered.clear();
            self.forget_link(cx, old);
            cx.emit(Action::ReplaceLink { old, new: link });
        }
        self.open_link(cx, Direction::Outbound, Some(id), link, ips, opened.is_tls);
        self.greet(cx, id, link);
        Some(link)
    }

    /// Starts to replace an outdated outbound link. The link is used until its replacement is open,
    /// so no frame is lost, and a failed attempt does not disconnect the node.
    pub fn reconnect(&mut self, cx: &mut Context, id: LinkId) {
        let Some(link) = self.links.get_mut(&id) else { return };
        let Some(peer) = link.node else { return };
        let Some(node) = cx.table.gossip_mut(peer, KEY) else { return };
        // A node in handshake changes its ID, so the result of the attempt would not find it.
        if node.outbound == Some(id) && !node.connecting && !node.is_handshake() {
            link.is_outdated = true;
            node.connecting = true;
            let (ip, bus_port) = (node.address.ip.clone(), node.address.bus_port);
            cx.emit(Action::Reconnect { node: peer, ip, bus_port });
        }
    }

    pub fn open_link(
        &mut self,
        cx: &Context,
        direction: Direction,
        node: Option<NodeId>,
        link: LinkId,
        (peer_ip, local_ip): (String, String),
        is_tls: bool,
    ) {
        let created = cx.now;
        let buffers = LinkBuffers::default();
        let is_outdated = false;
        let opened = BusLink {
            direction,
            node,
            created,
            peer_ip,
            local_ip,
            is_tls,
            is_outdated,
            is_redpoll: false,
            buffers,
        };
        self.links.insert(link, opened);
    }

    pub fn is_tls(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|link| link.is_tls)
    }

    /// Removes a closed link from the state.
    pub fn forget_link(&mut self, cx: &mut Context, id: LinkId) {
        let Some(link) = self.links.remove(&id) else { return };
        self.probes.retain(|_, probe| probe.link != Some(id));
        let Some(node) = link.node.and_then(|node| cx.table.gossip_mut(node, KEY)) else { return };
        if node.outbound == Some(id) {
            node.outbound = None;
            node.reads_announcements = false;
            node.unanswered.clear();
        }
        if node.inbound == Some(id) {
            node.inbound = None;
        }
    }

    pub(super) fn close_link(&mut self, cx: &mut Context, id: LinkId) {
        self.forget_link(cx, id);
        cx.emit(Action::CloseLink(id));
    }

    /// Closes the link that this node opened, so that the cron opens a new one.
    pub(super) fn close_outbound(&mut self, cx: &mut Context, id: NodeId) {
        if let Some(link) = cx.table.get(id).and_then(|node| node.gossip.outbound) {
            self.close_link(cx, link);
        }
    }

    /// The reply to CLUSTER LINKS.
    pub fn report_links(&self, cx: &Context) -> Value {
        let mut links = Vec::new();
        for node in cx.table.iter() {
            links
                .extend(node.gossip.outbound.and_then(|link| self.link_value(link, "to", node.id)));
            links.extend(
                node.gossip.inbound.and_then(|link| self.link_value(link, "from", node.id)),
            );
        }
        Value::Array(links)
    }

    fn link_value(&self, link: LinkId, direction: &'static str, node: NodeId) -> Option<Value> {
        let link = self.links.get(&link)?;
        let int = |value: u64| Value::Int(i64::try_from(value).unwrap_or(i64::MAX));
        let events = if link.buffers.send_used > 0 { "rw" } else { "r" };
        Some(Value::Map(vec![
            (key("direction"), key(direction)),
            (key("node"), Value::bulk(&node.to_text())),
            (key("create-time"), int(link.created.0)),
            (key("events"), key(events)),
            (key("send-buffer-allocated"), int(link.buffers.send_allocated)),
            (key("send-buffer-used"), int(link.buffers.send_used)),
        ]))
    }

    pub fn connect_failed(&mut self, cx: &mut Context, id: NodeId) {
        self.probes.remove(&id);
        if let Some(node) = cx.table.gossip_mut(id, KEY) {
            node.connecting = false;
        }
    }

    pub fn set_buffers(&mut self, link: LinkId, buffers: LinkBuffers) {
        self.links.entry(link).and_modify(|link| link.buffers = buffers);
    }
}
