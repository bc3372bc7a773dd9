//! What a node does every 100 ms: connect, ping, suspect, give up.

use tracing::{debug, info, warn};

use super::exchange::Action;
use super::flags::NodeFlags;
use super::frame::HeartbeatKind;
use super::machine::Machine;
use super::node::Node;
use crate::base::{Millis, NodeId};

/// Every this many crons the node that answered longest ago, of a few drawn at random, is pinged.
const RANDOM_PING_EVERY: u64 = 10;
const RANDOM_PING_DRAWS: usize = 5;
/// Every this many crons replicas look for primaries that have none: they wait for seconds anyway.
const MIGRATE_EVERY: u64 = 5;

/// From so many nodes on a cluster is a large one.
const LARGE_NODES_MIN: usize = 64;
/// Of how many nodes one is picked to be pinged ahead of its time.
const AHEAD_DRAWS: usize = 64;

/// Whether there is a link to a node, and no ping on its way.
fn can_be_pinged(node: &Node) -> bool {
    !node.is_me() && !node.is_handshake() && node.outbound.is_some() && node.ping_sent.is_none()
}

impl Machine {
    pub(super) fn cron(&mut self) {
        self.cron_count += 1;
        self.blacklist.retain(|_, until| *until > self.now);
        for id in self.pick(Machine::has_link_to_tend) {
            self.tend_link(id);
            self.meet_again(id);
        }
        if self.cron_count.is_multiple_of(RANDOM_PING_EVERY) {
            self.ping_at_random();
        }
        self.ping_ahead();
        for id in self.pick(Machine::has_to_be_scanned) {
            self.scan(id);
        }
        self.suspects = self.suspects && self.table.iter().any(|node| node.has(NodeFlags::PFAIL));
        self.seek_successor();
        self.expire_manual_failover();
        self.run_candidate();
        if self.cron_count.is_multiple_of(MIGRATE_EVERY) {
            self.migrate_replica();
        }
        self.tend_lease();
        if !self.health.is_ok() {
            self.pending.state = true;
        }
    }

    pub(super) fn is_large(&self) -> bool {
        self.table.node_count() >= LARGE_NODES_MIN
    }

    /// The other nodes that need something. In a large cluster they are few, and to look at the
    /// whole table is most of what a cron does.
    fn pick(&self, needs: impl Fn(&Machine, &Node) -> bool) -> Vec<NodeId> {
        let others = self.table.iter().filter(|node| !node.is_me());
        others.filter(|node| needs(self, node)).map(|node| node.id).collect()
    }

    fn has_link_to_tend(&self, node: &Node) -> bool {
        let is_limited = self.settings.link_sendbuf_limit != 0;
        node.outbound.is_none() || node.is_handshake() || node.met_at.is_some() || is_limited
    }

    /// Whether [`Machine::scan`] may find something to do.
    fn has_to_be_scanned(&self, node: &Node) -> bool {
        let is_answered = node.ping_sent.is_none();
        let is_fresh = self.now.since(node.pong_received) <= self.ping_interval();
        !(is_answered && is_fresh) || self.manual.replica == Some(node.id)
    }

    /// Nobody goes without a ping for longer, unless others have heard of it.
    fn ping_interval(&self) -> Millis {
        match self.settings.ping_interval {
            Millis::ZERO => self.settings.half_timeout(),
            interval => interval,
        }
    }

    /// Expires handshakes, enforces the send buffer limit, connects.
    fn tend_link(&mut self, id: NodeId) {
        let Some(node) = self.table.get(id) else { return };
        if node.has(NodeFlags::NOADDR) {
            return;
        }
        let patience = self.handshake_patience();
        if node.is_handshake() && self.now.since(node.created) > patience {
            debug!(node = %id, "handshake timed out");
            self.remove_node(id);
            return;
        }
        let limit = self.settings.link_sendbuf_limit;
        for link in [node.outbound, node.inbound].into_iter().flatten() {
            let queued = self.links.get(&link).map_or(0, |link| link.buffers.send_allocated);
            if limit != 0 && queued > limit {
                warn!(node = %id, queued, limit, "link closed for its full send buffer");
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
        // From the first attempt on: a peer that never lets us in has to be suspected too.
        if !node.is_handshake() {
            node.ping_sent.get_or_insert(now);
        }
        let (ip, bus_port) = (node.address.ip.clone(), node.address.bus_port);
        self.outbox.push(Action::Connect { node: id, ip, bus_port });
    }

    /// Of a few nodes drawn at random, pings the one whose last answer is the oldest.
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

    /// Pings one node that is halfway to being due. Gossip spreads its answer, which saves all
    /// others their ping. Without that, what all have heard grows old everywhere in the same
    /// moment, and then everybody pings everybody.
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

    /// Renews a silent link, pings in time, suspects.
    fn scan(&mut self, id: NodeId) {
        let (now, half) = (self.now, self.settings.half_timeout());
        let timeout = self.settings.node_timeout;
        let Some(node) = self.table.get(id) else { return };
        if node.has(NodeFlags::NOADDR | NodeFlags::HANDSHAKE) {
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
            self.close_link(link); // perhaps it is the connection that is dead, not the node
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
            self.ping(id); // the replica waits to hear the offset at which writes stopped
            return;
        }
        let node = self.table.get_mut(id).expect("looked up above");
        let overdue = waiting_for.is_some_and(|waiting| waiting.min(silent_for) > timeout);
        if overdue && !node.has(NodeFlags::FAILING) {
            node.flags |= NodeFlags::PFAIL;
            self.suspects = true;
            info!(node = %id, "node suspected");
            self.pending.state = true;
            // Those who are to replace it count who suspects it: they need not wait for our pings.
            if self.table.me().is_voter() {
                self.send_pongs(|node| node.primary == Some(id));
            }
            self.try_fail(id, self.table.majority());
        }
    }
}
