//! Incoming frames: identifying the sender, and applying a frame's parts in the right order.

use bytes::Bytes;
use tracing::{debug, info, warn};

use super::bus_link::{Direction, LinkId};
use super::flags::{MessageFlags, NodeFlags};
use super::frame::{Body, Extension, Frame, Header, Heartbeat, HeartbeatKind, kind_of};
use super::handshake::NODES_MAX;
use super::io::Action;
use super::machine::Machine;
use crate::base::epoch::ceiling;
use crate::base::{Epoch, Millis, NodeId};

impl Machine {
    pub(super) fn receive(&mut self, link: LinkId, bytes: &Bytes) {
        if !self.links.contains_key(&link) {
            return; // the frame was in flight when the link was closed
        }
        if let Some(kind) = kind_of(bytes) {
            self.count_received(kind);
        }
        let frame = match Frame::decode(bytes) {
            Ok(frame) => frame,
            Err(error) => {
                debug!(link = link.0, %error, "frame dropped");
                return;
            }
        };
        let epoch = frame.highest_epoch();
        if !self.is_plausible_epoch(epoch) {
            warn!(node = %frame.header.sender, epoch, "ignoring message with implausible epoch");
            return;
        }
        let sender = self.sender_of(link, &frame.header);
        if let Some(sender) = sender {
            self.apply_header(sender, &frame.header);
        }
        match (sender, frame.body) {
            (_, Body::Heartbeat(heartbeat)) => {
                self.heartbeat(link, sender, &frame.header, &heartbeat);
            }
            (_, Body::ShardMessage(message)) => self.receive_shard_message(link, sender, message),
            (None, _) => {} // an unknown node may send only heartbeats
            (Some(sender), Body::Fail(node)) => self.on_fail_message(sender, node),
            (Some(_), Body::Publish(message)) => {
                self.outbox.push(Action::Deliver { message, shard: false });
            }
            (Some(_), Body::PublishShard(message)) => {
                self.outbox.push(Action::Deliver { message, shard: true });
            }
            (Some(sender), Body::AuthRequest) => self.vote_requested(sender, &frame.header),
            (Some(sender), Body::AuthAck) => self.vote_granted(sender, &frame.header),
            (Some(_), Body::Update { config_epoch, node, slots }) => {
                self.on_update(node, config_epoch, &slots);
            }
            (Some(sender), Body::MfStart) if frame.header.primary.is_none() => {
                self.handover_requested(sender);
            }
            (Some(sender), Body::MfStart) => self.manual_failover_requested(sender, link),
            (Some(sender), Body::Transfer(message)) => self.on_transfer_message(sender, message),
            (Some(_), Body::Module | Body::Unknown(_)) => {}
        }
    }

    /// The known node that sent a frame. An inbound link is bound to the first known sender on it.
    ///
    /// Never returns this node's own ID, which frames on a link to its own bus port carry.
    fn sender_of(&mut self, link_id: LinkId, header: &Header) -> Option<NodeId> {
        let link = self.links.get(&link_id)?;
        let bound = link.node.and_then(|id| self.table.get(id)).filter(|node| !node.is_handshake());
        match bound {
            Some(node) if node.id == header.sender => {
                // A peer sends only one frame on the link of a handshake, which may still time out.
                // A further frame shows that the peer knows this node.
                if link.direction == Direction::Inbound && node.met_at.is_some() {
                    self.table.get_mut(header.sender)?.met_at = None;
                }
                return Some(header.sender);
            }
            // A different node answers at that address, so its frames must not be attributed to the
            // expected node.
            Some(_) if link.direction == Direction::Outbound => return None,
            _ => {}
        }
        let sender = self.table.joined(header.sender).filter(|node| !node.is_me())?;
        let (sender, before) = (sender.id, sender.inbound);
        if link.direction == Direction::Inbound {
            if let Some(before) = before.filter(|before| *before != link_id) {
                self.close_link(before); // the peer has replaced it with this link
            }
            self.links.get_mut(&link_id)?.node = Some(sender);
            self.table.get_mut(sender)?.inbound = Some(link_id);
        }
        Some(sender)
    }

    /// Applies the header fields of a frame from a known node, whatever the frame's type.
    pub(super) fn apply_header(&mut self, sender: NodeId, header: &Header) {
        let now = self.now;
        let Some(node) = self.table.get_mut(sender) else { return };
        node.data_received = now;
        if node.is_handshake() {
            return;
        }
        node.replication_offset = header.offset;
        node.claims_slots = header.primary.is_none() && !header.slots.is_empty();
        node.healthy_at = header.cluster_ok.then_some(now);
        if header.config_epoch > node.config_epoch && header.primary.is_none() {
            node.config_epoch = header.config_epoch;
            // Update the claims with the epoch: an UPDATE must never pair the new epoch with old
            // slots.
            let dropped = node.slots.without(&header.slots);
            dropped.iter().for_each(|slot| self.table.not_claimed.insert(slot));
            self.save_soon();
        }
        if header.current_epoch > self.current_epoch {
            self.raise_epoch(header.current_epoch);
        }
        if header.message_flags.contains(MessageFlags::PAUSED) {
            self.primary_paused(sender, header.offset);
        }
    }

    fn heartbeat(
        &mut self,
        link: LinkId,
        sender: Option<NodeId>,
        header: &Header,
        heartbeat: &Heartbeat,
    ) {
        let tls = self.is_tls(link);
        let is_pong = heartbeat.kind == HeartbeatKind::Pong;
        if let Some(sender) = sender {
            self.classify_peer(sender, &heartbeat.extensions); // before the reply
        }
        if !is_pong {
            self.learn_own_ip(link, heartbeat.kind);
            if heartbeat.kind == HeartbeatKind::Meet && sender.is_none() {
                self.met(link, header);
            }
            self.send_heartbeat(link, HeartbeatKind::Pong);
            self.record_pong_sent(sender);
        }
        if self.settle_handshake(link, sender, header) {
            return;
        }
        // If the handshake has just completed, the sender is now known under its real ID.
        let sender = sender.or_else(|| self.sender_of(link, header));
        let Some(sender) = sender else { return };
        self.copy_flags(sender, header, heartbeat);
        if heartbeat.kind == HeartbeatKind::Ping {
            self.update_address(link, sender, header);
        }
        if is_pong && self.table.get(sender).is_some_and(|node| node.outbound == Some(link)) {
            self.answered(sender, !heartbeat.gossip.iter().any(|entry| self.denies_lease(entry)));
            self.confirm_primary_identity(link, header);
        }
        self.update_role(sender, header);
        self.update_claims(sender, header);
        self.resolve_collision(sender, header);
        self.apply_gossip(sender, &heartbeat.gossip, tls);
        if self.table.get(sender).is_some() {
            self.read_extensions(sender, header, &heartbeat.extensions);
            self.read_announcement(sender, header, &heartbeat.extensions);
            self.classify_peer(sender, &heartbeat.extensions);
        }
    }

    fn copy_flags(&mut self, sender: NodeId, header: &Header, heartbeat: &Heartbeat) {
        let me = self.my_id();
        let Some(node) = self.table.get_mut(sender) else { return };
        let before = node.flags;
        node.flags.set(NodeFlags::NOFAILOVER, header.flags.contains(NodeFlags::NOFAILOVER));
        // Redis 7.0 sets the flag too, but only along with its hostname.
        let only_hostname = matches!(heartbeat.extensions[..], [Extension::Hostname(_)]);
        if header.message_flags.contains(MessageFlags::EXT_DATA) && !only_hostname {
            node.flags |= NodeFlags::EXTENSIONS;
        }
        node.flags.set(
            NodeFlags::SHARD_MESSAGES,
            header.message_flags.contains(MessageFlags::SHARD_MESSAGES),
        );
        let changed = node.flags.symmetric_difference(before);
        // The view counts only this node's own replicas as receivers of CLUSTER SETSLOT.
        let may_listen = changed.contains(NodeFlags::EXTENSIONS) && node.primary == Some(me);
        self.pending.view |= may_listen;
        if changed.contains(NodeFlags::NOFAILOVER) {
            self.save();
        }
    }

    /// Handles a PONG on the outbound link. If `grants_lease`, the PONG grants this node a lease.
    fn answered(&mut self, sender: NodeId, grants_lease: bool) {
        let now = self.now;
        let Some(node) = self.table.get_mut(sender) else { return };
        node.pong_received = now;
        node.ping_sent = None;
        if !node.unanswered.is_empty() {
            let asked = node.unanswered.remove(0);
            if grants_lease {
                node.lease_granted_at = node.lease_granted_at.max(asked);
            }
        }
        if node.has(NodeFlags::PFAIL) {
            node.flags -= NodeFlags::PFAIL;
            let addr = self.table.addr(sender);
            info!(node = %sender, %addr, "clearing PFAIL state: node is reachable again");
            self.pending.state = true;
        } else if node.has(NodeFlags::FAIL) {
            self.clear_failure(sender);
        }
    }

    /// Applies a heartbeat's extensions. A hostname or node name that is no longer sent is cleared.
    fn read_extensions(&mut self, sender: NodeId, header: &Header, extensions: &[Extension]) {
        let (mut hostname, mut nodename, mut shard) = (String::new(), String::new(), None);
        for extension in extensions {
            match extension {
                Extension::Hostname(name) => hostname.clone_from(name),
                Extension::Nodename(name) => nodename.clone_from(name),
                Extension::ShardId(id) => shard = Some(*id),
                Extension::Forgotten { node, ttl_s } => self.on_forget_extension(*node, *ttl_s),
                Extension::ClientIpv4(_)
                | Extension::ClientIpv6(_)
                | Extension::ClientPort(_)
                | Extension::ClientTlsPort(_)
                | Extension::Zone(_)
                | Extension::RedisSecret => {} // see `announcement.rs`
            }
        }
        let primary = header.primary.and_then(|id| self.table.get(id));
        // Prefer the primary's shard ID, because the replica may not have learned it yet.
        let shard = primary.and_then(|primary| primary.shard).or(shard);
        let Some(node) = self.table.get_mut(sender) else { return };
        let shard = shard.or(node.shard);
        if (&node.hostname, &node.nodename, node.shard) != (&hostname, &nodename, shard) {
            let is_moved = node.shard != shard;
            // Of these fields the view has only the hostname. Avoid needless views: a starting node
            // receives this update from every peer.
            self.pending.view |= node.hostname != hostname;
            (node.hostname, node.nodename, node.shard) = (hostname, nodename, shard);
            self.pending.save = true;
            if is_moved {
                self.share_shard(sender);
            }
        }
    }

    /// Handles a peer's notice that a node was removed with CLUSTER FORGET.
    fn on_forget_extension(&mut self, id: NodeId, ttl_s: u64) {
        let needed = id == self.my_id() || self.table.me().primary == Some(id);
        if needed || self.table.get(id).is_none() || ttl_s == 0 {
            return;
        }
        let ttl = Millis(ttl_s.saturating_mul(1000))
            .min(FORGOTTEN_TTL_MAX.max(self.settings.blacklist_ttl));
        debug!(node = %id, "forgetting node at a peer's request");
        if self.blacklist.len() < NODES_MAX {
            self.blacklist.insert(id, self.now + ttl);
        }
        self.declare_lost(id);
        self.remove_node(id);
    }

    /// Whether this node accepts an epoch from a peer.
    pub(super) fn is_plausible_epoch(&self, epoch: u64) -> bool {
        epoch <= self.current_epoch.0.max(ceiling(self.epoch_at_start.0, self.now))
    }

    /// Handles an UPDATE: the current claims of `subject`, sent by a node that saw stale ones.
    pub(super) fn on_update(
        &mut self,
        subject: NodeId,
        config_epoch: crate::base::ConfigEpoch,
        slots: &crate::base::SlotSet,
    ) {
        let Some(node) = self.table.joined(subject) else { return };
        if node.is_me() || config_epoch <= node.config_epoch {
            return;
        }
        if node.is_replica() {
            self.becomes_primary(subject);
        }
        if let Some(node) = self.table.get_mut(subject) {
            node.config_epoch = config_epoch;
        }
        let epoch = Epoch(config_epoch.0).max(self.current_epoch);
        self.raise_epoch(epoch);
        self.apply_claims(subject, config_epoch, slots);
        if self.table.me().primary == Some(subject) {
            self.candidacy.retry_at(self.now); // the voters refused the old epoch
        }
    }
}

/// The longest time for which a peer can make this node blacklist another, unless this node's own
/// `cluster-blacklist-ttl` is longer.
const FORGOTTEN_TTL_MAX: Millis = Millis::from_secs(3600);
