//! The cluster cron, run every 100 ms: connections, pings, PFAIL detection and timeouts.

use tracing::{debug, info, warn};

use super::flags::NodeFlags;
use super::frame::HeartbeatKind;
use super::io::Action;
use super::machine::Machine;
use super::node::Node;
use crate::base::{Millis, NodeId};

/// Every this many cron runs, this node samples a few nodes and pings the one with the oldest PONG.
const RANDOM_PING_EVERY: u64 = 10;
const RANDOM_PING_DRAWS: usize = 5;
/// Replica migration is checked every this many cron runs. Its own delay is several seconds anyway.
const MIGRATE_EVERY: u64 = 5;

/// The number of nodes from which a cluster counts as large.
const LARGE_NODES_MIN: usize = 64;
/// The number of nodes sampled when looking for one to ping early.
const AHEAD_DRAWS: usize = 64;

/// Whether this node has a link to `node` and no unanswered ping.
fn can_be_pinged(node: &Node) -> bool {
    !node.is_me() && !node.is_handshake() && node.outbound.is_some() && node.ping_sent.is_none()
}

impl Machine {
    pub(super) fn cron(&mut self) {
        self.cron_count += 1;
        self.blacklist.retain(|_, until| *until > self.now);
        for id in self.pick(Machine::link_needs_work) {
            self.maintain_link(id);
            self.meet_again(id);
        }
        if self.cron_count.is_multiple_of(RANDOM_PING_EVERY) {
            self.ping_at_random();
            self.introduce_orphan();
        }
        self.ping_ahead();
        for id in self.pick(Machine::has_to_be_scanned) {
            self.scan(id);
        }
        self.suspects = self.suspects && self.table.iter().any(|node| node.has(NodeFlags::PFAIL));
        self.request_takeover();
        self.expire_manual_failover();
        self.run_candidate();
        self.review_move();
        self.announce_leadership();
        self.break_replication_cycle();
        if self.cron_count.is_multiple_of(MIGRATE_EVERY) {
            self.migrate_replica();
        }
        self.renew_lease();
        if !self.health.is_ok() {
            self.pending.state = true;
        }
    }

    pub(super) fn is_large(&self) -> bool {
        self.table.node_count() >= LARGE_NODES_MIN
    }

    /// The IDs of the other nodes that match `needs`. In a large cluster few match, and these table
    /// scans are most of the cron's cost.
    fn pick(&self, needs: impl Fn(&Machine, &Node) -> bool) -> Vec<NodeId> {
        let others = self.table.iter().filter(|node| !node.is_me());
        others.filter(|node| needs(self, node)).map(|node| node.id).collect()
    }

    fn link_needs_work(&self, node: &Node) -> bool {
        let is_limited = self.settings.link_sendbuf_limit != 0;
        node.outbound.is_none() || node.is_handshake() || node.met_at.is_some() || is_limited
    }

    /// Whether [`Machine::scan`] may have work to do for this node.
    fn has_to_be_scanned(&self, node: &Node) -> bool {
        let is_answered = node.ping_sent.is_none();
        let is_fresh = self.now.since(node.pong_received) <= self.ping_interval();
        !(is_answered && is_fresh) || self.manual.replica == Some(node.id)
    }

    /// The age of a node's last PONG, received directly or through gossip, at which it is pinged.
    fn ping_interval(&self) -> Millis {
        match self.settings.ping_interval {
            Millis::ZERO => self.settings.half_timeout(),
            interval => interval,
        }
    }

    /// Expires handshakes, enforces the send buffer limit, connects.
    fn maintain_link(&mut self, id: NodeId) {
        let (now, timeout) = (self.now, self.handshake_timeout());
        let Some(node) = self.table.get_mut(id) else { return };
        if node.has(NodeFlags::NOADDR) {
            // It cannot be pinged, so it times out like a node that does not answer.
            node.ping_sent.get_or_insert(now);
            self.fail_displaced_primary(id);
            return;
        }
        if node.is_handshake() && now.since(node.created) > timeout {
            debug!(node = %id, "handshake timed out");
            self.remove_node(id);
            return;
        }
        let limit = self.settings.link_sendbuf_limit;
        for link in [node.outbound, node.inbound].into_iter().flatten() {
            let queued = self.links.get(&link).map_or(0, |link| link.buffers.send_allocated);
            if limit != 0 && queued > limit {
                warn!(node = %id, queued, limit, "closing bus link: send buffer limit exceeded");
                self.stats.links_over_limit += 1;
                self.close_link(link);
            }
        }
        self.connect(id);
    }

    fn connect(&mut self, id: NodeId) {
        let now = self.now;
        let Some(node) = self.table.get_mut(id) else { return };
        if node.outbound.is_some() || node.connecting || node.address.ip.is_empty() {
            return;
        }
        node.connecting = true;
        // The timeout starts at the first attempt, so that a peer that never accepts the connection
        // is also marked PFAIL.
        if !node.is_handshake() {
            node.ping_sent.get_or_insert(now);
        }
        let (ip, bus_port) = (node.address.ip.clone(), node.address.bus_port);
        self.outbox.push(Action::Connect { node: id, ip, bus_port });
    }

    /// Samples a few random nodes and pings the one whose last PONG is oldest.
    fn ping_at_random(&mut self) {
        let mut oldest: Option<(Millis, NodeId)> = None;
        for _ in 0..RANDOM_PING_DRAWS {
            let node = self.table.at(self.rng.index(self.table.node_count()));
            if !can_be_pinged(node) {
                continue;
            }
            let drawn = (node.pong_received, node.id);
            oldest = Some(oldest.map_or(drawn, |oldest| oldest.min(drawn)));
        }
        if let Some((_, id)) = oldest {
            self.ping(id);
        }
    }

    /// In a large cluster, pings one node whose last PONG is older than half the ping interval.
    /// Gossip spreads the answer, which saves all other nodes that ping. Without this, the PONG
    /// times expire on all nodes at once, and every node then pings every other.
    fn ping_ahead(&mut self) {
        let (count, early) = (self.table.node_count(), Millis(self.ping_interval().0 / 2));
        if !self.is_large() {
            return;
        }
        let mut drawn = (0..AHEAD_DRAWS).map(|_| self.table.at(self.rng.index(count)));
        let found =
            drawn.find(|node| can_be_pinged(node) && self.now.since(node.pong_received) > early);
        if let Some(node) = found {
            self.ping(node.id);
        }
    }

    /// Pings a node on the link that this node opened, if there is one.
    pub(super) fn ping(&mut self, id: NodeId) {
        if let Some(link) = self.table.get(id).and_then(|node| node.outbound) {
            self.send_heartbeat(link, HeartbeatKind::Ping);
        }
    }

    /// Closes a silent link so that it is reopened, sends a due ping, or marks the node as PFAIL.
    fn scan(&mut self, id: NodeId) {
        let (now, half) = (self.now, self.settings.half_timeout());
        let timeout = self.settings.node_timeout;
        let Some(node) = self.table.get(id) else { return };
        if node.is_handshake() {
            return;
        }
        let silent_for = now.since(node.data_received);
        let waiting_for = node.ping_sent.map(|sent| now.since(sent));
        let link = node.outbound.and_then(|link| Some((link, self.links.get(&link)?.created)));
        if let Some((link, created)) = link
            && now.since(created) > timeout
            && waiting_for.is_some_and(|waiting| waiting > half)
            && silent_for > half
        {
            self.close_link(link); // the connection may be dead although the node is alive
        }
        let Some(node) = self.table.get(id) else { return };
        if node.outbound.is_some()
            && waiting_for.is_none()
            && now.since(node.pong_received) > self.ping_interval()
        {
            self.ping(id);
            return;
        }
        if self.manual.replica == Some(id) && self.table.me().is_primary() {
            self.ping(id); // the replica needs the offset at which writes were paused
            return;
        }
        let node = self.table.get_mut(id).expect("looked up above");
        let overdue = waiting_for.is_some_and(|waiting| waiting.min(silent_for) > timeout);
        if overdue && !node.has(NodeFlags::FAILING) {
            node.flags |= NodeFlags::PFAIL;
            self.suspects = true;
            let addr = self.table.addr(id);
            info!(node = %id, %addr, "marking node as possibly failing (PFAIL): ping timed out");
            self.pending.state = true;
            // Its replicas count failure reports, so send them this one now instead of with the
            // next ping.
            if self.table.me().is_voter() {
                self.send_pongs(|node| node.primary == Some(id));
            }
            self.try_fail(id, self.table.majority());
        }
    }
}
