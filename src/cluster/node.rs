//! One entry of the node table: what this node knows about a node, itself included.

use std::collections::BTreeMap;

use super::bus_link::LinkId;
use super::flags::NodeFlags;
use super::pledge::Pledge;
use crate::base::{ConfigEpoch, Millis, NodeId, ReplId, SlotSet};

/// Pings noted for a node that does not answer: the oldest are the ones that count.
pub(super) const UNANSWERED_MAX: usize = 8;

/// Where a node is reached. Ports are 0 when unknown; the ip is empty when unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Address {
    pub ip: String,
    /// Client port without TLS.
    pub port: u16,
    /// Client port with TLS.
    pub tls_port: u16,
    pub bus_port: u16,
}

impl Address {
    /// From the two client ports as the bus and `nodes.conf` order them: first the one of the
    /// transport that the bus uses.
    #[must_use]
    pub fn from_wire(ip: String, first: u16, second: u16, bus_port: u16, tls: bool) -> Address {
        let (port, tls_port) = if tls { (second, first) } else { (first, second) };
        Address { ip, port, tls_port, bus_port }
    }

    /// The two client ports in the order of [`Address::from_wire`].
    #[must_use]
    pub fn wire_ports(&self, tls: bool) -> (u16, u16) {
        if tls { (self.tls_port, self.port) } else { (self.port, self.tls_port) }
    }

    /// The port for a client that does or does not speak TLS; the other one if that is unknown.
    #[must_use]
    pub fn client_port(&self, tls: bool) -> u16 {
        match self.wire_ports(tls) {
            (0, other) => other,
            (wanted, _) => wanted,
        }
    }
}

/// What is known about a node. What gossip and the cron read of every node comes first, in three
/// lines of memory.
#[derive(Clone, Debug)]
#[repr(C)]
pub struct Node {
    pub id: NodeId,
    pub flags: NodeFlags,
    /// Set on a replica whose primary is known.
    pub primary: Option<NodeId>,
    pub pong_received: Millis,
    pub slot_count: usize,
    /// The link opened by this node.
    pub outbound: Option<LinkId>,
    /// The oldest PING that was not answered yet.
    pub ping_sent: Option<Millis>,
    /// When this node, told by an operator, greeted it last, as long as it has not opened a link of
    /// its own: it may not have taken us in.
    pub met_at: Option<Millis>,
    /// When the ping was sent that it has answered last: so much later it still took us for alive.
    pub vouched_at: Millis,
    /// Primaries that hold it for failing, and when they last said so.
    pub failure_reports: BTreeMap<NodeId, Millis>,
    pub address: Address,
    /// Empty when not announced.
    pub hostname: String,
    /// Empty when not announced; for people.
    pub nodename: String,
    /// Unknown for nodes older than 7.2.
    pub shard: Option<ReplId>,
    /// Version of its slot claims. 0 for a replica.
    pub config_epoch: ConfigEpoch,
    /// The slots it owns; kept by [`super::node_table::NodeTable`] in step with the owners.
    pub slots: SlotSet,
    /// When the entry was made; a handshake is given up some time after.
    pub created: Millis,
    /// When the pings were sent that it has not answered on the link that this node opened.
    /// Zero for those of a replica, which vouch for nothing.
    pub unanswered: Vec<Millis>,
    /// When the last valid frame came, of whatever type.
    pub data_received: Millis,
    /// Who may take writes to its slots by this node's word.
    pub pledge: Option<Pledge>,
    /// Its latest frame has claimed slots for itself, rightly or not.
    pub claims_slots: bool,
    /// When it last said that it serves, unless it has said since that it does not.
    pub well_at: Option<Millis>,
    /// When [`NodeFlags::FAIL`] was set.
    pub failed_at: Millis,
    /// When it last said itself that it had failed: it came back without its data.
    pub confessed_at: Option<Millis>,
    /// When this node last voted for a replica of it, and for which.
    pub voted_at: Option<Millis>,
    pub voted_for: Option<NodeId>,
    pub replication_offset: u64,
    /// Since when it serves slots without a working replica.
    pub orphaned_since: Option<Millis>,
    /// The link opened by the peer.
    pub inbound: Option<LinkId>,
    /// A connection attempt of ours is under way.
    pub connecting: bool,
}

impl Node {
    #[must_use]
    pub fn new(id: NodeId, flags: NodeFlags, now: Millis) -> Node {
        Node {
            id,
            flags,
            primary: None,
            address: Address::default(),
            hostname: String::new(),
            nodename: String::new(),
            shard: None,
            config_epoch: ConfigEpoch(0),
            slots: SlotSet::empty(),
            slot_count: 0,
            created: now,
            ping_sent: None,
            pong_received: Millis::ZERO,
            unanswered: Vec::new(),
            vouched_at: Millis::ZERO,
            data_received: Millis::ZERO,
            pledge: None,
            claims_slots: false,
            well_at: None,
            failed_at: Millis::ZERO,
            confessed_at: None,
            voted_at: None,
            voted_for: None,
            replication_offset: 0,
            orphaned_since: None,
            failure_reports: BTreeMap::new(),
            outbound: None,
            inbound: None,
            met_at: None,
            connecting: false,
        }
    }

    #[must_use]
    pub fn has(&self, flag: NodeFlags) -> bool {
        self.flags.intersects(flag)
    }

    #[must_use]
    pub fn is_me(&self) -> bool {
        self.has(NodeFlags::MYSELF)
    }

    #[must_use]
    pub fn is_primary(&self) -> bool {
        self.has(NodeFlags::PRIMARY)
    }

    #[must_use]
    pub fn is_replica(&self) -> bool {
        self.has(NodeFlags::REPLICA)
    }

    #[must_use]
    pub fn is_handshake(&self) -> bool {
        self.has(NodeFlags::HANDSHAKE)
    }

    /// Forgets who held it for failing longer ago than `life`.
    pub fn drop_old_reports(&mut self, now: Millis, life: Millis) {
        self.failure_reports.retain(|_, at| now.since(*at) <= life);
    }

    /// Whether its vote and its suspicions count: a primary that serves slots.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.is_primary() && self.slot_count > 0
    }
}
