//! One entry of the node table: what this node knows about a node, itself included.

use std::collections::BTreeMap;

use super::announcement::Announcement;
use crate::base::{ConfigEpoch, Epoch, Millis, NodeId, Release, ReplId, SlotSet};
use crate::cluster::frame::{Contents, NodeFlags};
use crate::cluster::link::LinkId;
use crate::cluster::succession::Floor;

/// The most unanswered pings recorded per node. Further pings are not recorded, because each PONG
/// is matched with the oldest ping.
pub const UNANSWERED_MAX: usize = 8;

/// A node's network address. Unknown ports are 0, and an unknown IP is empty.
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
    /// Builds an address from the two client ports in the order of the bus: `first` is the TLS port
    /// on a TLS link, otherwise the plain port.
    #[must_use]
    pub fn from_wire(ip: String, first: u16, second: u16, bus_port: u16, tls: bool) -> Address {
        let (port, tls_port) = if tls { (second, first) } else { (first, second) };
        Address { ip, port, tls_port, bus_port }
    }

    /// Whether both addresses have the same IP and bus port.
    pub(in crate::cluster) fn is_same_bus(&self, other: &Address) -> bool {
        (&self.ip, self.bus_port) == (&other.ip, other.bus_port)
    }

    /// The two client ports in the order of [`Address::from_wire`].
    #[must_use]
    pub fn wire_ports(&self, tls: bool) -> (u16, u16) {
        if tls { (self.tls_port, self.port) } else { (self.port, self.tls_port) }
    }

    /// The TLS or the plain client port, as requested. Falls back to the other one if it is
    /// unknown.
    #[must_use]
    pub fn client_port(&self, tls: bool) -> u16 {
        match self.wire_ports(tls) {
            (0, other) => other,
            (wanted, _) => wanted,
        }
    }
}

/// The flags that the node table maintains. Gossip maintains the others.
pub(super) const TABLE_FLAGS: NodeFlags = NodeFlags::MYSELF
    .union(NodeFlags::PRIMARY)
    .union(NodeFlags::REPLICA)
    .union(NodeFlags::MIGRATE_TO);

/// This node's knowledge of one node. Every component may read it. Only gossip may write `gossip`,
/// only failover may write `failover`, and the other fields change through the table's methods.
///
/// The fields that gossip and the cron read for every node come first, and fit into three cache
/// lines.
#[derive(Clone, Debug, Default)]
#[repr(C)]
pub struct Node {
    pub id: NodeId,
    /// The flags among [`TABLE_FLAGS`].
    pub role: NodeFlags,
    /// Set on a replica whose primary is known.
    pub primary: Option<NodeId>,
    pub slot_count: usize,
    pub gossip: GossipState,
    pub failover: FailoverState,
    /// The shard ID. Unknown for nodes older than Redis 7.2.
    pub shard: Option<ReplId>,
    /// The version of its slot claims. A replica announces its primary's instead.
    pub config_epoch: ConfigEpoch,
    /// The slots it owns. [`super::node_table::NodeTable`] keeps this consistent with the slot map.
    pub slots: SlotSet,
    /// When the entry was created. The handshake timeout counts from here.
    pub created: Millis,
    /// When this node learned that the peer had become a primary.
    pub promoted_at: Millis,
}

/// A node's addresses, links and health, and what its latest frames said.
#[derive(Clone, Debug, Default)]
#[repr(C)]
pub struct GossipState {
    /// The flags other than [`TABLE_FLAGS`].
    pub flags: NodeFlags,
    pub pong_received: Millis,
    /// The link opened by this node.
    pub outbound: Option<LinkId>,
    /// When the oldest unanswered PING was sent.
    pub ping_sent: Option<Millis>,
    /// When this node last sent the peer a MEET after CLUSTER MEET. Cleared by the second frame on
    /// the peer's own link; until then the peer may not have added this node to its table.
    pub met_at: Option<Millis>,
    /// When this node sent the latest ping or vote request for which the peer granted a lease.
    pub lease_granted_at: Millis,
    /// The primaries that report it as PFAIL or FAIL, and the time of each one's latest report.
    pub failure_reports: BTreeMap<NodeId, Millis>,
    pub address: Address,
    /// Empty when not announced.
    pub hostname: String,
    /// The human-readable node name. Empty when not announced.
    pub nodename: String,
    pub announcement: Announcement,
    /// The peer may be sent this node's `Announcement`. Cleared with the outbound link, because the
    /// peer may restart as a different server, such as Redis.
    pub reads_announcements: bool,
    /// Send times of the unanswered pings on the outbound link, oldest first. Zero for pings that
    /// this node sent as a replica, because their answers grant no lease.
    pub unanswered: Vec<Millis>,
    /// When its last valid frame of any type arrived.
    pub data_received: Millis,
    /// A heartbeat has arrived since this node started, so the local flags are known.
    pub has_sent_heartbeat: bool,
    /// `None` until the peer has announced its release, or has answered a ping without one.
    pub release: Option<Release>,
    /// The version of the placement in its latest header.
    pub placement_version: u64,
    /// The latest lease that this node granted for that node's slots.
    pub lease_grant: Option<LeaseGrant>,
    /// Its latest frame claimed slots as a primary, whether or not the claim is valid.
    pub claims_slots: bool,
    /// Whether its latest frame announced the node majority rule. A cache saves this for
    /// the primaries, so the frame may be from before this node's start.
    pub has_node_majority: Option<bool>,
    /// When the node last reported that it is applying a long command.
    pub busy_at: Option<Millis>,
    /// When the node last reported the progress of its full sync.
    pub syncing_at: Option<Millis>,
    /// The number of nodes that this node has forgotten, and that the peer may still know.
    pub pending_removals: usize,
    /// When it last reported cluster state ok. `None` if its latest frame reported state fail.
    pub healthy_at: Option<Millis>,
    /// When [`NodeFlags::FAIL`] was set.
    pub failed_at: Millis,
    /// When it last announced its own FAIL, which a restarted primary does to be replaced.
    pub own_fail_at: Option<Millis>,
    /// On a primary's entry: the least data with which a replica may replace it.
    pub floor: Option<Box<KnownFloor>>,
    /// On a replica's entry: the history of its `replication_offset`.
    pub replid: ReportedReplid,
    pub replication_offset: u64,
    pub contents: Contents,
    /// The link opened by the peer.
    pub inbound: Option<LinkId>,
    /// An outbound connection attempt is in progress.
    pub connecting: bool,
}

/// What this node has done, or may do, about a primary's failure.
#[derive(Clone, Debug, Default)]
pub struct FailoverState {
    /// When this node last voted for one of the peer's replicas. `voted_for` is that replica, with
    /// the vote's epoch.
    pub voted_at: Option<Millis>,
    pub voted_for: Option<(NodeId, Epoch)>,
    /// Since when it has served slots without a working replica.
    pub orphaned_since: Option<Millis>,
}

impl GossipState {
    /// Drops the failure reports that are older than `validity`.
    pub fn drop_old_reports(&mut self, now: Millis, validity: Millis) {
        self.failure_reports.retain(|_, at| now.since(*at) <= validity);
    }

    #[must_use]
    pub fn is_handshake(&self) -> bool {
        self.flags.contains(NodeFlags::HANDSHAKE)
    }
}

impl Node {
    #[must_use]
    pub fn new(id: NodeId, flags: NodeFlags, now: Millis) -> Node {
        let gossip = GossipState { flags: flags - TABLE_FLAGS, ..GossipState::default() };
        Node { id, role: flags & TABLE_FLAGS, gossip, created: now, ..Node::default() }
    }

    #[must_use]
    pub fn flags(&self) -> NodeFlags {
        self.role | self.gossip.flags
    }

    #[must_use]
    pub fn has(&self, flag: NodeFlags) -> bool {
        self.flags().intersects(flag)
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
        self.gossip.is_handshake()
    }

    /// Clamps the timestamps to `now`, after a backward clock jump.
    pub(super) fn rewind(&mut self, now: Millis) {
        let times = [
            &mut self.created,
            &mut self.gossip.pong_received,
            &mut self.gossip.data_received,
            &mut self.gossip.lease_granted_at,
            &mut self.gossip.failed_at,
        ];
        let optional = [
            &mut self.gossip.ping_sent,
            &mut self.gossip.healthy_at,
            &mut self.failover.voted_at,
            &mut self.failover.orphaned_since,
            &mut self.gossip.met_at,
        ];
        let times = times.into_iter().chain(optional.into_iter().flatten());
        let times = times.chain(&mut self.gossip.unanswered);
        let times = times.chain(self.gossip.floor.as_mut().map(|known| &mut known.at));
        let times = times.chain(self.gossip.lease_grant.as_mut().map(|grant| &mut grant.at));
        times
            .chain(self.gossip.failure_reports.values_mut())
            .for_each(|time| *time = (*time).min(now));
    }

    /// Whether it is known to run Redis, Valkey or a release without placements.
    #[must_use]
    pub fn lacks_placements(&self) -> bool {
        self.gossip.release == Some(Release::V0_7)
    }

    /// Whether it is a primary with slots. Only such nodes' votes and failure reports count.
    #[must_use]
    pub fn is_voter(&self) -> bool {
        self.is_primary() && self.slot_count > 0
    }
}

/// A lease that this node granted for a primary's slots: the recipient and the time of the grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseGrant {
    pub to: NodeId,
    pub at: Millis,
}

/// A primary's floor, and the latest time at which it is known to have been in force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownFloor {
    pub floor: Floor,
    pub at: Millis,
}

impl KnownFloor {
    /// The later of two floors of one primary. The times include the delays of the network, so the
    /// offsets decide where they can.
    #[must_use]
    pub fn or_later(self, other: KnownFloor) -> KnownFloor {
        let at = self.at.max(other.at);
        let is_later = match self.floor.is_comparable_to(&other.floor) {
            true => other.floor.offset >= self.floor.offset,
            false => other.at >= self.at,
        };
        KnownFloor { floor: if is_later { other.floor } else { self.floor }, at }
    }
}

/// What a replica has said about its replication ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReportedReplid {
    /// It has not answered yet, or is loading its files.
    #[default]
    Awaited,
    /// It runs Redis or Valkey.
    Never,
    Is(ReplId),
}

impl ReportedReplid {
    #[must_use]
    pub fn of(replid: Option<ReplId>) -> ReportedReplid {
        replid.map_or(ReportedReplid::Awaited, ReportedReplid::Is)
    }

    #[must_use]
    pub fn known(self) -> Option<ReplId> {
        match self {
            ReportedReplid::Is(replid) => Some(replid),
            ReportedReplid::Awaited | ReportedReplid::Never => None,
        }
    }
}
