//! Incoming frames: their sender and header, and gossip about third nodes.

use bytes::Bytes;
use tracing::{debug, info, warn};

use super::{Bus, KEY, NODES_MAX, failure, lease_grant, send};
use crate::base::{Millis, NodeId};
use crate::cluster::context::Context;
use crate::cluster::frame::{
    Contents, Extension, Frame, GossipEntry, Header, Heartbeat, HeartbeatKind, MessageFlags,
    NodeFlags, kind_of,
};
use crate::cluster::link::{Direction, LinkId};
use crate::cluster::topology::{Address, Node};

/// How far in the future a gossiped time may be. It is in whole seconds, and from another clock.
const CLOCK_TOLERANCE: Millis = Millis(500);

fn address_in(entry: &GossipEntry, tls: bool) -> Address {
    Address::from_wire(entry.ip.clone(), entry.port, entry.other_port, entry.bus_port, tls)
}

fn has_address(entry: &GossipEntry) -> bool {
    !entry.flags.contains(NodeFlags::NOADDR) && !entry.ip.is_empty() && entry.bus_port != 0
}

/// A heartbeat that has arrived.
#[derive(Clone, Copy, Debug)]
pub struct Incoming<'a> {
    pub link: LinkId,
    /// The header's sender, if it was a known node when the frame arrived.
    pub sender: Option<NodeId>,
    pub header: &'a Header,
    pub heartbeat: &'a Heartbeat,
}

impl Bus {
    /// Decodes a frame and identifies its sender, if that is a known node.
    pub fn accept(
        &mut self,
        cx: &mut Context,
        link: LinkId,
        bytes: &Bytes,
    ) -> Option<(Option<NodeId>, Frame)> {
        if !self.links.contains_key(&link) {
            return None; // the frame was in flight when the link was closed
        }
        if let Some(kind) = kind_of(bytes) {
            self.stats.received[kind as usize] += 1;
        }
        let frame = Frame::decode(bytes);
        let frame =
            frame.inspect_err(|error| debug!(link = link.0, %error, "frame dropped")).ok()?;
        let epoch = frame.highest_epoch();
        if !cx.is_plausible_epoch(epoch) {
            warn!(node = %frame.header.sender, epoch, "ignoring message with implausible epoch");
            return None;
        }
        let contents = Contents::from_flags(frame.header.message_flags);
        self.links.get_mut(&link)?.is_redpoll = contents != Contents::Unreported;
        Some((self.sender_of(cx, link, &frame.header), frame))
    }

    /// Replies to a PING or MEET.
    pub fn answer(&mut self, cx: &mut Context, incoming: Incoming<'_>) {
        let Incoming { link, sender, header, heartbeat } = incoming;
        self.learn_own_ip(cx, link, heartbeat.kind);
        if heartbeat.kind == HeartbeatKind::Meet && sender.is_none() {
            self.met(cx, link, header);
        }
        let denial = lease_grant::denial_for_unknown_node(cx, header);
        self.send_heartbeat_with(cx, link, HeartbeatKind::Pong, send::header(cx), denial);
        lease_grant::record_pong_sent(cx, sender);
    }

    /// The known node that sent a frame. An inbound link is bound to the first known sender on it.
    ///
    /// Never returns this node's own ID, which frames on a link to its own bus port carry.
    pub fn sender_of(
        &mut self,
        cx: &mut Context,
        link_id: LinkId,
        header: &Header,
    ) -> Option<NodeId> {
        let link = self.links.get(&link_id)?;
        let bound = link.node.and_then(|id| cx.table.get(id)).filter(|node| !node.is_handshake());
        match bound {
            Some(node) if node.id == header.sender => {
                // A peer sends only one frame on the link of a handshake, which may still time out.
                // A further frame shows that the peer knows this node.
                if link.direction == Direction::Inbound && node.gossip.met_at.is_some() {
                    cx.table.gossip_mut(header.sender, KEY)?.met_at = None;
                }
                return Some(header.sender);
            }
            // A different node answers at that address, so its frames must not be attributed to the
            // expected node.
            Some(_) if link.direction == Direction::Outbound => return None,
            _ => {}
        }
        let sender = cx.table.joined(header.sender).filter(|node| !node.is_me())?;
        let before = sender.gossip.inbound;
        let sender = sender.id;
        if link.direction == Direction::Inbound {
            if let Some(before) = before.filter(|before| *before != link_id) {
                self.close_link(cx, before); // the peer has replaced it with this link
            }
            self.links.get_mut(&link_id)?.node = Some(sender);
            cx.table.gossip_mut(sender, KEY)?.inbound = Some(link_id);
        }
        Some(sender)
    }

    /// Applies a heartbeat's extensions. A hostname or node name that is no longer sent is cleared.
    /// Returns whether the sender's shard ID has changed.
    pub fn read_extensions(&mut self, cx: &mut Context, incoming: Incoming<'_>) -> bool {
        let Incoming { header, heartbeat, .. } = incoming;
        let mut hostname = String::new();
        let mut nodename = String::new();
        let mut shard = None;
        for extension in &heartbeat.extensions {
            match extension {
                Extension::Hostname(name) => hostname.clone_from(name),
                Extension::Nodename(name) => nodename.clone_from(name),
                Extension::ShardId(id) => shard = Some(*id),
                Extension::Forgotten { node, ttl_s } => self.on_forget_extension(cx, *node, *ttl_s),
                Extension::ClientIpv4(_)
                | Extension::ClientIpv6(_)
                | Extension::ClientPort(_)
                | Extension::ClientTlsPort(_)
                | Extension::Zone(_)
                | Extension::RedisSecret => {} // see `announcement.rs`
                Extension::Replid(_) | Extension::Floor { .. } => {} // see `floors.rs`
                Extension::Release(_) => {}                          // see `releases.rs`
            }
        }
        let primary = header.primary.and_then(|id| cx.table.get(id));
        // Prefer the primary's shard ID, because the replica may not have learned it yet.
        let shard = primary.and_then(|primary| primary.shard).or(shard);
        let known = cx.table.get(header.sender).and_then(|node| node.shard);
        let Some(node) = cx.table.gossip_mut(header.sender, KEY) else { return false };
        let is_renamed = node.hostname != hostname;
        let is_moved = shard.is_some() && shard != known;
        if is_renamed || is_moved || node.nodename != nodename {
            node.hostname = hostname;
            node.nodename = nodename;
            if let Some(shard) = shard {
                cx.table.set_shard_id(header.sender, shard);
            }
            cx.save_without_view();
        }
        // Of these fields the view has only the hostname. Avoid needless views: a starting node
        // receives this update from every peer.
        if is_renamed {
            cx.refresh_view();
        }
        is_moved
    }

    /// Applies a heartbeat's gossip entries. `tls` is whether they arrived on a TLS link.
    pub fn apply_gossip(&mut self, cx: &mut Context, incoming: Incoming<'_>, tls: bool) {
        let sender = incoming.header.sender;
        let gossip = &incoming.heartbeat.gossip;
        let me = cx.my_id();
        let is_voter = cx.table.get(sender).is_some_and(Node::is_voter);
        let is_failing = |entry: &GossipEntry| entry.flags.intersects(NodeFlags::FAILING);
        let counts = self.suspects && is_voter && gossip.iter().any(is_failing);
        let majority = counts.then(|| cx.table.majority());
        for entry in gossip.iter().filter(|entry| entry.node != me) {
            if !is_failing(entry) {
                self.apply_healthy_entry(cx, sender, is_voter, entry, tls);
            } else if cx.table.get(entry.node).is_none() {
                self.add_gossiped_node(cx, entry, tls);
            } else if is_voter && sender != entry.node {
                failure::report_failure(cx, entry.node, sender);
                failure::fail_cut_off_primary(cx, entry.node);
                if !entry.flags.contains(NodeFlags::FAIL) {
                    self.repeat_failure(cx, entry.node, sender);
                }
                if let Some(majority) = majority {
                    self.try_fail(cx, entry.node, majority);
                }
            }
        }
    }

    /// Handles a gossip entry that reports a node as healthy. This is most of a node's work in a
    /// large cluster (a tenth of the table per heartbeat), so it looks the node up only once.
    fn apply_healthy_entry(
        &mut self,
        cx: &mut Context,
        sender: NodeId,
        is_voter: bool,
        entry: &GossipEntry,
        tls: bool,
    ) {
        let now = cx.now;
        let validity = cx.settings.twice_timeout();
        let Some(node) = cx.table.gossip_mut(entry.node, KEY) else {
            return self.add_gossiped_node(cx, entry, tls);
        };
        if !node.failure_reports.is_empty() {
            if is_voter {
                node.failure_reports.remove(&sender);
            }
            node.drop_old_reports(now, validity);
        }
        let pong = Millis::from_secs(u64::from(entry.pong_received_s));
        let is_new = pong <= now + CLOCK_TOLERANCE && pong > node.pong_received;
        if is_new && node.ping_sent.is_none() && node.failure_reports.is_empty() {
            node.pong_received = pong; // that saves a ping
        }
        if node.outbound.is_none() || node.flags.intersects(NodeFlags::FAILING | NodeFlags::NOADDR)
        {
            self.probe_gossiped_address(cx, entry, tls);
        }
    }

    /// Probes the gossiped address of an unreachable node if it differs: the node may have moved.
    fn probe_gossiped_address(&mut self, cx: &mut Context, entry: &GossipEntry, tls: bool) {
        let Some(node) = cx.table.get(entry.node) else { return };
        if node.is_handshake() || !has_address(entry) {
            return;
        }
        let address = address_in(entry, tls);
        if !node.gossip.address.is_same_bus(&address) {
            self.probe_address(cx, entry.node, address);
        }
    }

    /// Adds an unknown node from a gossip entry. It is trusted because a cluster member reports it.
    fn add_gossiped_node(&self, cx: &mut Context, entry: &GossipEntry, tls: bool) {
        if !has_address(entry) || self.blacklist.contains_key(&entry.node) {
            debug!(node = %entry.node, "gossiped node not added");
            return;
        }
        if cx.table.node_count() >= NODES_MAX {
            return;
        }
        // Ignore gossiped failure flags: this node's own pings will detect a failure. A replica's
        // own frames will name its primary.
        let mut flags = entry.flags & (NodeFlags::NOFAILOVER | NodeFlags::MIGRATE_TO);
        flags |= entry.flags.role();
        let mut node = Node::new(entry.node, flags, cx.now);
        node.gossip.address = address_in(entry, tls);
        info!(node = %node.id, ip = node.gossip.address.ip, "node discovered through gossip");
        cx.table.insert(node);
        cx.save();
        cx.refresh_state();
    }
}

/// Applies the header fields of a frame from a known node, whatever the frame's type.
pub fn apply_header(cx: &mut Context, sender: NodeId, header: &Header) {
    let now = cx.now;
    let Some(node) = cx.table.gossip_mut(sender, KEY) else { return };
    node.data_received = now;
    if node.is_handshake() {
        return;
    }
    node.replication_offset = header.offset;
    node.placement_version = header.placement_version;
    node.claims_slots = header.primary.is_none() && !header.slots.is_empty();
    let has_node_majority = header.message_flags.contains(MessageFlags::NODE_MAJORITY);
    let is_rule_new = node.has_node_majority.replace(has_node_majority) != Some(has_node_majority);
    node.healthy_at = header.cluster_ok.then_some(now);
    if header.message_flags.contains(MessageFlags::BUSY) {
        node.busy_at = Some(now);
    }
    if header.message_flags.contains(MessageFlags::SYNCING) {
        node.syncing_at = Some(now);
    }
    let contents = Contents::from_flags(header.message_flags);
    let before = std::mem::replace(&mut node.contents, contents);
    // A primary reports that it has no keys only while it asks for a takeover.
    let has_stopped_waiting = before.has_no_keys() && contents == Contents::Keys;
    if has_stopped_waiting
        && node.own_fail_at.take().is_some()
        && node.flags.contains(NodeFlags::FAIL)
    {
        failure::clear_failure(cx, sender);
    }
    if is_rule_new && cx.settings.deployment.needs_node_majority() {
        cx.save_without_view();
    }
}

pub fn copy_flags(cx: &mut Context, sender: NodeId, header: &Header, heartbeat: &Heartbeat) {
    let is_own_replica = cx.table.get(sender).is_some_and(|it| it.primary == Some(cx.my_id()));
    let Some(node) = cx.table.gossip_mut(sender, KEY) else { return };
    let before = node.flags;
    node.has_sent_heartbeat = true;
    node.flags.set(NodeFlags::NOFAILOVER, header.flags.contains(NodeFlags::NOFAILOVER));
    // Redis 7.0 sets EXT_DATA too, but only along with its hostname. It sets no redpoll flag.
    let own_flags = MessageFlags::ANNOUNCEMENT_WITHHELD | MessageFlags::SHARD_MESSAGES;
    let may_be_7_0 = matches!(heartbeat.extensions[..], [Extension::Hostname(_)])
        && !header.message_flags.intersects(own_flags);
    if header.message_flags.contains(MessageFlags::EXT_DATA) && !may_be_7_0 {
        node.flags |= NodeFlags::EXTENSIONS;
    }
    node.flags.set(
        NodeFlags::SHARD_MESSAGES,
        header.message_flags.contains(MessageFlags::SHARD_MESSAGES),
    );
    let changed = node.flags.symmetric_difference(before);
    // The view counts only this node's own replicas as receivers of CLUSTER SETSLOT.
    if changed.contains(NodeFlags::EXTENSIONS) && is_own_replica {
        cx.refresh_view();
    }
    if changed.contains(NodeFlags::NOFAILOVER) {
        cx.save();
    }
}

/// Handles a PONG on the outbound link. It grants this node a lease, unless its gossip denies it.
pub fn answered(cx: &mut Context, sender: NodeId, gossip: &[GossipEntry]) {
    let grants_lease = !gossip.iter().any(|entry| lease_grant::denies_lease(cx, entry));
    let now = cx.now;
    let Some(node) = cx.table.gossip_mut(sender, KEY) else { return };
    node.pong_received = now;
    node.ping_sent = None;
    if !node.unanswered.is_empty() {
        let asked = node.unanswered.remove(0);
        if grants_lease {
            node.lease_granted_at = node.lease_granted_at.max(asked);
        }
        if node.unanswered.is_empty() {
            node.pending_removals = 0;
        }
    }
    if node.flags.contains(NodeFlags::PFAIL) {
        node.flags -= NodeFlags::PFAIL;
        let addr = cx.table.addr(sender);
        info!(node = %sender, %addr, "clearing PFAIL state: node is reachable again");
        cx.refresh_state();
        cx.refresh_view();
    } else if node.flags.contains(NodeFlags::FAIL) {
        failure::clear_failure(cx, sender);
    }
}
