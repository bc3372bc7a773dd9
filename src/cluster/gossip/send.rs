//! Outgoing frames: headers, heartbeats with their gossip, and broadcasts.

use super::{Bus, KEY, NODES_MAX, announcement, floors, introduction, lease_grant};
use crate::base::{Millis, NodeId, Release};
use crate::cluster::context::Context;
use crate::cluster::frame::{
    Body, Contents, Extension, Frame, GossipEntry, HEADER_LEN, Header, Heartbeat, HeartbeatKind,
    Message, MessageFlags, NodeFlags,
};
use crate::cluster::io::Action;
use crate::cluster::link::{Direction, LinkId};
use crate::cluster::topology::{Node, UNANSWERED_MAX};

/// A heartbeat gossips about a tenth of the nodes, with this minimum.
const GOSSIP_MIN: usize = 3;
const GOSSIP_SHARE: usize = 10;
/// Random draws per wanted gossip entry. If they run out, the heartbeat has fewer entries.
const GOSSIP_DRAWS: usize = 3;
/// A frame's 32-bit length also covers the header and the message's two length fields.
const MESSAGE_LEN_MAX: usize = u32::MAX as usize - HEADER_LEN - 8;

/// Whether this is a vote or a vote request. Both apply to the current epoch in their header.
fn is_about_votes(body: &Body) -> bool {
    matches!(body, Body::AuthRequest | Body::AuthAck)
}

pub(super) fn gossip_entry(node: &Node) -> GossipEntry {
    let seconds = |time: Millis| u32::try_from(time.as_secs()).unwrap_or(u32::MAX);
    let (port, other_port) = node.gossip.address.wire_ports(false);
    GossipEntry {
        node: node.id,
        ping_sent_s: node.gossip.ping_sent.map_or(0, seconds),
        pong_received_s: seconds(node.gossip.pong_received),
        ip: node.gossip.address.ip.clone(),
        port,
        bus_port: node.gossip.address.bus_port,
        flags: node.flags() - NodeFlags::LOCAL,
        other_port,
    }
}

/// Sets the replication offset that this node's headers carry.
pub fn set_own_offset(cx: &mut Context, offset: u64) {
    cx.table.own_gossip_mut(KEY).replication_offset = offset;
}

/// Sets the contents that this node's headers report.
pub fn set_own_contents(cx: &mut Context, contents: Contents) {
    cx.table.own_gossip_mut(KEY).contents = contents;
}

impl Bus {
    /// Sends a frame on each link. It is encoded once for plain links and once for TLS links.
    fn send_frame(&mut self, cx: &mut Context, links: &[LinkId], mut frame: Frame) {
        if self.is_silent() && !matches!(frame.body, Body::AuthAck) {
            return;
        }
        self.stats.sent[usize::from(frame.body.wire_type())] += links.len() as u64;
        let mut encoded = [None, None];
        let mut is_for_tls = false;
        for &link in links {
            if !matches!(frame.body, Body::Publish(_) | Body::PublishShard(_)) {
                self.send_placement_first(cx, link);
            }
            let tls = self.is_tls(link);
            if std::mem::replace(&mut is_for_tls, tls) != tls {
                frame.swap_ports();
            }
            let bytes = encoded[usize::from(tls)].get_or_insert_with(|| frame.encode());
            let send = Action::Send { link, frame: bytes.clone() };
            if is_about_votes(&frame.body) { cx.defer_until_saved(send) } else { cx.emit(send) }
        }
    }

    pub fn send(&mut self, cx: &mut Context, link: LinkId, body: Body) {
        let frame = frame(cx, body);
        self.send_frame(cx, &[link], frame);
    }

    /// Sends a frame on the outbound link to `id`. Does nothing if there is no such link.
    pub fn send_to(&mut self, cx: &mut Context, id: NodeId, body: Body) {
        if let Some(link) = cx.table.get(id).and_then(|node| node.gossip.outbound) {
            self.send(cx, link, body);
        }
    }

    /// Sends one frame to every node with a link.
    pub fn broadcast(&mut self, cx: &mut Context, body: Body) {
        self.send_to_all(cx, |_| true, body, MessageFlags::empty());
    }

    pub fn send_to_all(
        &mut self,
        cx: &mut Context,
        wanted: impl Fn(&Node) -> bool,
        body: Body,
        message_flags: MessageFlags,
    ) {
        let links = links_to(cx, wanted);
        let mut frame = frame(cx, body);
        frame.header.message_flags |= message_flags;
        self.send_frame(cx, &links, frame);
    }

    /// Sends a PONG to the nodes that match `wanted`, so that they learn of a change before the
    /// next ping.
    pub fn send_pongs(&mut self, cx: &mut Context, wanted: impl Fn(&Node) -> bool) {
        for link in links_to(cx, wanted) {
            self.send_heartbeat(cx, link, HeartbeatKind::Pong);
        }
    }

    pub fn publish(&mut self, cx: &mut Context, message: Message, shard: bool) {
        if message.channel.len() + message.payload.len() > MESSAGE_LEN_MAX {
            tracing::warn!("a published message is too long for the cluster bus: not forwarded");
            return;
        }
        if shard {
            let mine = cx.table.primary_of(cx.table.me()).id;
            let in_my_shard = |node: &Node| node.id == mine || node.primary == Some(mine);
            self.send_to_all(cx, in_my_shard, Body::PublishShard(message), MessageFlags::empty());
        } else {
            self.broadcast(cx, Body::Publish(message));
        }
    }

    /// Sends a MEET on an outbound link if the peer does not know this node yet, otherwise a PING.
    ///
    /// The time of an unanswered ping is kept, because a new connection does not prove that the
    /// peer is alive.
    pub(super) fn greet(&mut self, cx: &mut Context, id: NodeId, link: LinkId) {
        let Some(node) = cx.table.get(id) else { return };
        let pending = node.gossip.ping_sent;
        let meet = node.has(NodeFlags::MEET);
        let kind = if meet { HeartbeatKind::Meet } else { HeartbeatKind::Ping };
        self.send_heartbeat(cx, link, kind);
        if let (Some(pending), Some(node)) = (pending, cx.table.gossip_mut(id, KEY)) {
            node.ping_sent = Some(pending);
        }
    }

    pub fn send_heartbeat(&mut self, cx: &mut Context, link: LinkId, kind: HeartbeatKind) {
        self.send_heartbeat_with(cx, link, kind, header(cx), None);
    }

    /// Sends a heartbeat with the given header, and adds `extra` to its gossip.
    pub fn send_heartbeat_with(
        &mut self,
        cx: &mut Context,
        link: LinkId,
        kind: HeartbeatKind,
        mut header: Header,
        extra: Option<GossipEntry>,
    ) {
        let Some(known) = self.links.get(&link).filter(|_| !self.is_silent) else { return };
        let direction = known.direction;
        let peer = known.node;
        let release = known.is_redpoll.then_some(Extension::Release(Release::CURRENT));
        if kind != HeartbeatKind::Pong
            && direction == Direction::Outbound
            && let Some(node) = peer.and_then(|peer| cx.table.gossip_mut(peer, KEY))
        {
            if kind == HeartbeatKind::Ping {
                node.ping_sent = Some(cx.now);
            }
            if node.unanswered.len() < UNANSWERED_MAX {
                node.unanswered.push(if header.primary.is_none() { cx.now } else { Millis::ZERO });
            }
        }
        let mut gossip = self.gossip_for(cx, peer);
        gossip.extend(extra);
        let mut extensions = self.extensions_for(cx, peer);
        announcement::add_announcement(cx, peer, &mut header, &mut extensions);
        floors::add_extensions(cx, peer, &mut extensions);
        extensions.extend(release);
        header.message_flags |= MessageFlags::EXT_DATA; // also advertises extension support
        let body = Body::Heartbeat(Heartbeat { kind, gossip, extensions });
        self.send_frame(cx, &[link], Frame { header, body });
    }

    /// The gossip entries for a heartbeat: a random sample of nodes, plus all nodes marked PFAIL.
    fn gossip_for(&self, cx: &mut Context, peer: Option<NodeId>) -> Vec<GossipEntry> {
        let count = cx.table.node_count();
        let others = count.saturating_sub(2); // without me and the receiver
        let wanted = GOSSIP_MIN.max(count / GOSSIP_SHARE).min(others);
        let mut left = wanted;
        let mut chosen: Vec<&Node> = Vec::with_capacity(wanted);
        let mut is_drawn = vec![false; count];
        for _ in 0..wanted * GOSSIP_DRAWS {
            if left == 0 {
                break;
            }
            let at = cx.rng.index(count);
            let node = cx.table.at(at);
            let is_out = node.is_me() || Some(node.id) == peer || node.has(NodeFlags::PFAIL);
            if is_out || std::mem::replace(&mut is_drawn[at], true) {
                continue;
            }
            left -= 1;
            // A failover may need our failure report, even if we missed the primary's slot claim.
            let is_awaited =
                || node.has(NodeFlags::FAIL) && cx.table.replicas_of(node.id).next().is_some();
            let useless = node.gossip.outbound.is_none() && node.slot_count == 0 && !is_awaited();
            // The entry of a node without an address is useful only as a failure report.
            let is_listed = !node.has(NodeFlags::NOADDR) || node.has(NodeFlags::FAIL);
            if is_listed && !node.is_handshake() && !useless {
                chosen.push(node);
            }
        }
        for contact in peer.map(|peer| introduction::contacts_for(cx, peer)).unwrap_or_default() {
            if chosen.iter().all(|node| node.id != contact.id) {
                chosen.push(contact);
            }
        }
        if self.suspects {
            let is_suspected = |node: &&Node| node.has(NodeFlags::PFAIL) && !node.is_handshake();
            chosen.extend(cx.table.iter().filter(is_suspected));
        }
        // If this node denies the receiver a lease, it adds an entry that flags the receiver as
        // FAIL.
        let receiver = peer.and_then(|peer| cx.table.get(peer));
        let warning =
            receiver.filter(|node| !lease_grant::grants_lease_to(cx, node)).map(gossip_entry);
        let warning = warning.map(|it| GossipEntry { flags: it.flags | NodeFlags::FAIL, ..it });
        chosen.into_iter().map(gossip_entry).chain(warning).collect()
    }

    /// The extensions for a heartbeat. Every peer gets the hostname. Only peers that have shown
    /// support get the others, because Redis 7.0 logs a warning for each unknown extension.
    fn extensions_for(&self, cx: &Context, peer: Option<NodeId>) -> Vec<Extension> {
        let me = cx.table.me();
        let mut extensions = Vec::new();
        if !me.gossip.hostname.is_empty() {
            extensions.push(Extension::Hostname(me.gossip.hostname.clone()));
        }
        if peer.and_then(|id| cx.table.get(id)).is_some_and(|it| it.has(NodeFlags::EXTENSIONS)) {
            if !me.gossip.nodename.is_empty() {
                extensions.push(Extension::Nodename(me.gossip.nodename.clone()));
            }
            for (node, until) in self.blacklist.iter().take(NODES_MAX) {
                let ttl_s = until.since(cx.now).as_secs();
                if ttl_s > 0 {
                    extensions.push(Extension::Forgotten { node: *node, ttl_s });
                }
            }
            // A replica sends no shard ID until it has adopted its primary's. The receiver then
            // uses the primary's.
            let shard = me.shard.filter(|_| cx.table.primary_of(me).shard == me.shard);
            extensions.extend(shard.map(Extension::ShardId));
        }
        extensions
    }

    /// Ends the silence: sends the PONGs that peers are waiting for, and pings them.
    pub fn end_silence(&mut self, cx: &mut Context) {
        self.is_silent = false;
        for id in cx.table.ids() {
            let Some(node) = cx.table.joined(id) else { continue };
            if let Some(link) = node.gossip.inbound {
                self.send_heartbeat(cx, link, HeartbeatKind::Pong);
            }
            self.greet_node(cx, id);
        }
    }

    /// As [`Bus::greet`], on the node's outbound link if it has one.
    pub fn greet_node(&mut self, cx: &mut Context, id: NodeId) {
        if let Some(link) = cx.table.get(id).and_then(|node| node.gossip.outbound) {
            self.greet(cx, id, link);
        }
    }
}

/// The header for an outgoing frame. A replica sends its primary's slots and config epoch. The
/// ports are in the order for a plain link, see [`Frame::swap_ports`].
pub fn header(cx: &Context) -> Header {
    let me = cx.table.me();
    let claim = cx.announced_claim();
    let (port, other_port) = me.gossip.address.wire_ports(false);
    let mut message_flags = me.gossip.contents.to_flags();
    let has_guarantee = cx.settings.deployment.acks > 0 || cx.shard_hard_state().requires_quorum;
    message_flags.set(MessageFlags::SHARD_MESSAGES, has_guarantee);
    message_flags.set(MessageFlags::SLOT_LOG, cx.keeps_slots_in_log());
    message_flags.set(MessageFlags::NODE_MAJORITY, cx.settings.deployment.needs_node_majority());
    message_flags.set(MessageFlags::PAUSED, cx.is_paused());
    Header {
        port,
        other_port,
        bus_port: me.gossip.address.bus_port,
        current_epoch: cx.announced_epoch(),
        config_epoch: claim.config_epoch,
        offset: me.gossip.replication_offset,
        sender: me.id,
        slots: claim.slots,
        primary: claim.primary,
        ip: cx.settings.announce_ip.clone(),
        flags: claim.flags,
        cluster_ok: cx.is_ok(),
        message_flags,
        placement_version: cx.announced_placement(),
    }
}

fn frame(cx: &Context, body: Body) -> Frame {
    let mut header = header(cx);
    if is_about_votes(&body) {
        header.current_epoch = cx.current_epoch(); // deferred until this epoch is on disk
    }
    Frame { header, body }
}

/// The outbound links to the nodes that match `wanted`, except nodes in handshake.
pub fn links_to(cx: &Context, wanted: impl Fn(&Node) -> bool) -> Vec<LinkId> {
    let nodes = cx.table.iter().filter(|node| !node.is_me() && !node.is_handshake());
    nodes.filter(|node| wanted(node)).filter_map(|node| node.gossip.outbound).collect()
}
