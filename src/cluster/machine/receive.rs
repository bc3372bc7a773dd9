//! Incoming frames: identifying the sender, and applying a frame's parts in the right order.

use bytes::Bytes;
use tracing::info;

use super::Machine;
use crate::base::{ConfigEpoch, NodeId, SlotSet};
use crate::cluster::failover::{candidate, floor, manual, voter};
use crate::cluster::frame::{Body, Header, HeartbeatKind, MessageFlags, NodeFlags};
use crate::cluster::gossip::{
    Incoming, PeerCheck, announcement, failure, floors, introduction, receive, releases,
};
use crate::cluster::io::Action;
use crate::cluster::link::LinkId;
use crate::cluster::migration;
use crate::cluster::ownership::by_epoch::{self, open_slots, roles};
use crate::cluster::ownership::slot_map;

impl Machine {
    pub(super) fn on_frame(&mut self, link: LinkId, frame: &Bytes) {
        self.receive(link, frame);
        // The candidate logic scans the whole table, so a large cluster does not run it for
        // every heartbeat.
        if self.cx.is_state_stale() || !self.cx.table.is_large() {
            self.campaign();
        }
        self.lease.check_confirmation(&mut self.cx);
        if self.lease.is_expired() {
            self.lease.renew(&mut self.cx, &mut self.bus);
        }
    }

    fn receive(&mut self, link: LinkId, bytes: &Bytes) {
        let Some((sender, frame)) = self.bus.accept(&mut self.cx, link, bytes) else { return };
        if let Some(sender) = sender {
            self.on_header(sender, &frame.header);
        }
        let Machine { cx, bus, jobs, log, candidacy, lease, wait, .. } = self;
        match (sender, frame.body) {
            (_, Body::Heartbeat(ref heartbeat)) => {
                self.heartbeat(Incoming { link, sender, header: &frame.header, heartbeat });
            }
            (_, Body::ShardMessage(message)) => self.receive_shard_message(link, sender, message),
            (None, _) => {} // all other frames from an unknown node are ignored
            (Some(sender), Body::Fail(node)) => {
                failure::on_fail_message(cx, sender, node);
                let is_own_primary = sender == node && cx.table.me().primary == Some(node);
                let has_data = cx.table.me().gossip.replication_offset > 0;
                if is_own_primary && has_data && candidate::check_own_data(cx).is_err() {
                    // The primary has restarted empty, and waits while this replica has data.
                    self.drop_outdated_keys();
                }
            }
            (Some(_), Body::Publish(message)) => cx.emit(Action::Deliver { message, shard: false }),
            (Some(_), Body::PublishShard(message)) => {
                cx.emit(Action::Deliver { message, shard: true })
            }
            (Some(sender), Body::AuthRequest) => {
                candidacy.record_rival_request(cx, &frame.header);
                let verdict = voter::check_vote_request(cx, lease, wait, sender, &frame.header);
                voter::answer(cx, bus, &frame.header, verdict);
            }
            (Some(_), Body::AuthAck) => {
                if candidacy.on_vote(cx, &self.bridge, lease, &self.manual, &frame.header) {
                    self.promote();
                }
            }
            (Some(sender), Body::Update { config_epoch, node, slots }) => {
                self.receive_update(sender, node, config_epoch, &slots);
            }
            (Some(sender), Body::MfStart) if frame.header.primary.is_none() => {
                self.handover_requested(sender);
            }
            (Some(sender), Body::MfStart) => {
                if manual::is_own_replica(cx, sender)
                    && migration::yield_to_manual_failover(cx, jobs, log)
                {
                    self.manual.step_down(cx, sender, link);
                }
            }
            (Some(sender), Body::Transfer(message)) => log.receive(cx, jobs, sender, message),
            (Some(sender), Body::Placement(message)) => {
                let (databases, mut parts) = self.database_parts();
                databases.receive(&mut parts, sender, *message);
            }
            (Some(_), Body::Module | Body::Unknown(_)) => {}
        }
    }

    fn heartbeat(&mut self, incoming: Incoming<'_>) {
        let Incoming { link, sender, header, heartbeat } = incoming;
        let tls = self.bus.is_tls(link);
        let extensions = &heartbeat.extensions;
        let is_pong = heartbeat.kind == HeartbeatKind::Pong;
        if let Some(sender) = sender {
            // Classify the peer first, so that the reply can include this node's announcement.
            announcement::classify_peer(&mut self.cx, &mut self.bus, sender, extensions);
        }
        if !is_pong {
            self.bus.answer(&mut self.cx, incoming);
        }
        match self.bus.settle_handshake(&mut self.cx, incoming) {
            PeerCheck::Stop => return,
            PeerCheck::Passed => {}
            PeerCheck::Joined => {
                self.on_header(header.sender, header);
                introduction::send_contacts(&mut self.cx, &mut self.bus);
            }
        }
        // If the handshake has just completed, the sender is now known under its real ID.
        let sender = sender.or_else(|| self.bus.sender_of(&mut self.cx, link, header));
        let Some(sender) = sender else { return };
        receive::copy_flags(&mut self.cx, sender, header, heartbeat);
        if heartbeat.kind == HeartbeatKind::Ping {
            self.bus.update_address(&mut self.cx, link, header);
        }
        let is_answer = is_pong
            && self.cx.table.get(sender).is_some_and(|node| node.gossip.outbound == Some(link));
        if is_answer {
            self.candidacy.on_pong(&self.cx, sender);
            receive::answered(&mut self.cx, sender, &heartbeat.gossip);
            self.identity.on_pong(&mut self.cx, &mut self.bus, link, header);
        }
        self.update_role(sender, header);
        self.update_claims(sender, header);
        by_epoch::resolve_collision(&mut self.cx, sender, header);
        self.bus.apply_gossip(&mut self.cx, incoming, tls);
        if self.cx.table.get(sender).is_some() {
            if self.bus.read_extensions(&mut self.cx, incoming) {
                self.on_shard_id(sender);
            }
            announcement::read_announcement(&mut self.cx, header, extensions);
            floors::read_extensions(&mut self.cx, incoming, is_answer);
            releases::read_extensions(&mut self.cx, incoming, is_answer);
            floor::discard_outdated_file(&mut self.cx);
            announcement::classify_peer(&mut self.cx, &mut self.bus, sender, extensions);
        }
    }

    /// Handles an UPDATE: the current claims of `subject`, sent by a node that saw stale ones.
    /// A migration's target has its epoch before its slots, and may fail when only some nodes have
    /// heard its claim. Their UPDATE then has no new epoch. It still ends the source's grant, and
    /// the source tells the other nodes.
    fn receive_update(
        &mut self,
        sender: NodeId,
        subject: NodeId,
        epoch: ConfigEpoch,
        slots: &SlotSet,
    ) {
        self.on_update(subject, epoch, slots);
        if !self.cx.table.get(subject).is_some_and(|it| it.has(NodeFlags::FAIL)) {
            return;
        }
        let overlaps = |other: &SlotSet| !other.intersection(slots).is_empty();
        let ends_grant = overlaps(&self.jobs.given_to(&self.cx, subject, epoch));
        if ends_grant || self.cx.table.get(sender).is_some_and(|it| overlaps(&it.slots)) {
            self.on_claims(subject, epoch, slots);
        }
        if ends_grant && !overlaps(&self.cx.table.me().slots) {
            let update = Body::Update { config_epoch: epoch, node: subject, slots: slots.clone() };
            self.bus.send_to_all(&mut self.cx, |_| true, update, MessageFlags::empty());
        }
    }

    fn on_update(&mut self, subject: NodeId, config_epoch: ConfigEpoch, slots: &SlotSet) {
        if !roles::accept_update(&mut self.cx, subject, config_epoch) {
            return;
        }
        self.on_claims(subject, config_epoch, slots);
        if self.cx.table.me().primary == Some(subject) {
            self.candidacy.retry_at(self.cx.now); // the voters refused the old epoch
        }
    }

    fn on_header(&mut self, sender: NodeId, header: &Header) {
        receive::apply_header(&mut self.cx, sender, header);
        slot_map::record_epochs(&mut self.cx, sender, header);
        if header.message_flags.contains(MessageFlags::PAUSED) {
            self.manual.on_primary_paused(&self.cx, sender, header.offset);
        }
    }

    /// Compares the sender's claims with the slot map. Applies the claims that win, and sends an
    /// UPDATE for those that are stale.
    fn update_claims(&mut self, sender: NodeId, header: &Header) {
        self.log.record_slot_log_flag(&self.cx, sender, header);
        self.log.confirm_acquired(&mut self.cx, sender, header);
        let Some(node) = self.cx.table.get(sender) else { return };
        // A header from before a promotion has the slots of the old primary, and claims none.
        if node.is_primary() && header.primary.is_none() {
            self.on_claims(sender, header.config_epoch, &header.slots);
        } else if by_epoch::agrees_on_primary(&self.cx, node, header) {
            return;
        }
        by_epoch::correct_stale_claim(&mut self.cx, &mut self.bus, sender, header);
    }

    fn on_claims(&mut self, subject: NodeId, epoch: ConfigEpoch, claims: &SlotSet) {
        if self.by_epoch.apply_claims(&mut self.cx, &self.jobs, subject, epoch, claims) {
            self.become_replica_of(subject);
            open_slots::close_settled_slots(&mut self.cx, &self.jobs);
        }
    }

    /// Updates the sender's role from its header.
    fn update_role(&mut self, sender: NodeId, header: &Header) {
        let Some(node) = self.cx.table.get(sender) else { return };
        let Some(primary) = header.primary else {
            if !node.is_primary() {
                roles::becomes_primary(&mut self.cx, sender);
            }
            return;
        };
        if roles::predates_promotion(&self.cx, node, primary, header) {
            return;
        }
        if !node.is_replica() {
            if let Some(slots) = roles::slots_of_successor(&self.cx, sender, primary, header) {
                self.on_update(primary, header.config_epoch, &slots);
            }
            roles::becomes_replica(&mut self.cx, sender, primary);
        }
        roles::record_primary(&mut self.cx, sender, primary);
        if self.cx.table.me().primary == Some(sender) {
            self.avoid_chained_replication(sender);
        }
    }

    /// Avoids chained replication: if this node's primary has become a replica, this node
    /// replicates from that replica's primary instead.
    fn avoid_chained_replication(&mut self, primary: NodeId) {
        let grand = self.cx.table.get(primary).and_then(|node| node.primary);
        if let Some(grand) = grand.filter(|grand| *grand != self.cx.my_id()) {
            self.become_replica_of(grand);
        }
    }

    /// Handles MFSTART from a primary.
    fn handover_requested(&mut self, sender: NodeId) {
        if self.primary_to_relieve() == Some(sender) {
            info!(primary = %sender, "the primary is shutting down and asks for a failover");
            self.begin_failover(sender, false);
        }
    }
}
