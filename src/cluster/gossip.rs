//! Gossip about third nodes: node discovery, failure reports, PONG times and address changes.

use tracing::{debug, info};

use super::flags::NodeFlags;
use super::frame::GossipEntry;
use super::handshake::NODES_MAX;
use super::machine::Machine;
use super::node::{Address, Node};
use crate::base::{Millis, NodeId};

/// How far in the future a gossiped time may be. It is in whole seconds, and from another clock.
const CLOCK_TOLERANCE: Millis = Millis(500);

impl Machine {
    /// `tls` is the kind of the link that carried the entries.
    pub(super) fn apply_gossip(&mut self, sender: NodeId, gossip: &[GossipEntry], tls: bool) {
        let me = self.my_id();
        let is_voter = self.table.get(sender).is_some_and(Node::is_voter);
        let is_failing = |entry: &GossipEntry| entry.flags.intersects(NodeFlags::FAILING);
        let counts = self.suspects && is_voter && gossip.iter().any(is_failing);
        let majority = counts.then(|| self.table.majority());
        for entry in gossip.iter().filter(|entry| entry.node != me) {
            if !is_failing(entry) {
                self.apply_healthy_entry(sender, is_voter, entry, tls);
            } else if self.table.get(entry.node).is_none() {
                self.add_gossiped_node(entry, tls);
            } else if is_voter && sender != entry.node {
                self.report_failure(entry.node, sender);
                if let Some(majority) = majority {
                    self.try_fail(entry.node, majority);
                }
            }
        }
    }

    /// Handles a gossip entry that reports a node as healthy. This is most of a node's work in a
    /// large cluster (a tenth of the table per heartbeat), so it looks the node up only once.
    fn apply_healthy_entry(
        &mut self,
        sender: NodeId,
        is_voter: bool,
        entry: &GossipEntry,
        tls: bool,
    ) {
        let (now, validity) = (self.now, self.settings.twice_timeout());
        let Some(node) = self.table.get_mut(entry.node) else {
            return self.add_gossiped_node(entry, tls);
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
        if node.outbound.is_none() || node.has(NodeFlags::FAILING | NodeFlags::NOADDR) {
            self.probe_gossiped_address(entry, tls);
        }
    }

    /// Probes the gossiped address of an unreachable node if it differs: the node may have moved.
    fn probe_gossiped_address(&mut self, entry: &GossipEntry, tls: bool) {
        let Some(node) = self.table.get(entry.node) else { return };
        if node.is_handshake() || !has_address(entry) {
            return;
        }
        let address = address_in(entry, tls);
        if (&node.address.ip, node.address.bus_port) != (&address.ip, address.bus_port) {
            self.probe_address(entry.node, address);
        }
    }

    /// Adds an unknown node from a gossip entry. It is trusted because a cluster member reports it.
    fn add_gossiped_node(&mut self, entry: &GossipEntry, tls: bool) {
        if !has_address(entry) || self.blacklist.contains_key(&entry.node) {
            debug!(node = %entry.node, "gossiped node not added");
            return;
        }
        if self.table.node_count() >= NODES_MAX {
            return;
        }
        // Ignore gossiped failure flags: this node's own pings will detect a failure. A replica's
        // own frames will name its primary.
        let mut flags = entry.flags & (NodeFlags::NOFAILOVER | NodeFlags::MIGRATE_TO);
        flags |= if entry.flags.contains(NodeFlags::REPLICA) {
            NodeFlags::REPLICA
        } else {
            NodeFlags::PRIMARY
        };
        let mut node = Node::new(entry.node, flags, self.now);
        node.address = address_in(entry, tls);
        info!(node = %node.id, ip = node.address.ip, "node discovered through gossip");
        self.table.insert(node);
        self.save();
        self.pending.state = true;
    }
}

fn address_in(entry: &GossipEntry, tls: bool) -> Address {
    Address::from_wire(entry.ip.clone(), entry.port, entry.other_port, entry.bus_port, tls)
}

fn has_address(entry: &GossipEntry) -> bool {
    !entry.flags.contains(NodeFlags::NOADDR) && !entry.ip.is_empty() && entry.bus_port != 0
}
