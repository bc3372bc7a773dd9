//! The cluster report: an immutable copy of what CLUSTER SLOTS, SHARDS, NODES, REPLICAS and INFO
//! show, from which the workers answer without the control loop.
//!
//! Every view comes with a report taken at the same moment. Between views, the driver replaces the
//! report before it acknowledges a command or acts on a change, and at every tick. Only the values
//! that every heartbeat changes (times, offsets, counters) can therefore be old, by at most one
//! tick.
//!
//! The first client that requests a reply encodes it, and later clients get the same bytes.

mod info;
mod render;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

pub use self::info::{LinkCounts, Stats};
use super::announcement::{Announcement, Audience, EndpointType, Network};
use super::node::{Address, Node};
use super::node_table::NodeTable;
use super::nodes_conf::{NodeStatus, push_open_slots};
use crate::base::{NodeId, ReplId, Slot};
use crate::cluster::frame::NodeFlags;
use crate::resp::{Encoder, Proto, Value};

/// A subcommand that the report answers, and that has no arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    Slots,
    Shards,
    Nodes,
    Info,
    MyId,
    MyShardId,
}

const TOPICS: usize = Topic::MyShardId as usize + 1;

/// The encoded forms of one reply, by network, protocol version and whether the client uses TLS.
type Encodings = [[[OnceLock<Bytes>; 2]; 2]; Network::COUNT];

/// One node's entry in a report.
#[derive(Debug)]
struct NodeReport {
    id: NodeId,
    address: Address,
    hostname: String,
    announcement: Announcement,
    shard: Option<ReplId>,
    status: NodeStatus,
    slot_count: usize,
    replication_offset: u64,
}

impl NodeReport {
    fn of(table: &NodeTable, node: &Node) -> NodeReport {
        NodeReport {
            id: node.id,
            address: node.gossip.address.clone(),
            hostname: node.gossip.hostname.clone(),
            announcement: node.gossip.announcement.clone(),
            shard: node.shard,
            status: NodeStatus::of(table, node),
            slot_count: node.slot_count,
            replication_offset: node.gossip.replication_offset,
        }
    }

    fn address_in(&self, network: Network) -> Address {
        self.announcement.address(&self.address, network)
    }

    fn has(&self, flag: NodeFlags) -> bool {
        self.status.flags.intersects(flag)
    }

    /// The primary under which CLUSTER SLOTS lists this node, if it is a replica that serves reads.
    fn listed_under(&self) -> Option<NodeId> {
        self.status.primary.filter(|_| !self.has(NodeFlags::FAIL) && self.replication_offset > 0)
    }

    /// The fields that CLUSTER SLOTS depends on.
    fn in_slots(&self) -> (NodeId, &Address, &str, &Announcement, Option<NodeId>) {
        (self.id, &self.address, &self.hostname, &self.announcement, self.listed_under())
    }
}

/// A copy of the node table and the counters, with the replies that were encoded from it.
#[derive(Debug)]
pub struct Report {
    me: NodeId,
    /// All nodes, in the order of their IDs.
    nodes: Vec<NodeReport>,
    /// The maximal ranges of slots with one owner, in ascending order.
    ranges: Vec<(Slot, Slot, NodeId)>,
    /// This node's MIGRATING and IMPORTING slots, as CLUSTER NODES shows them.
    open_slots: String,
    endpoint_type: EndpointType,
    /// The text of CLUSTER INFO.
    info: Bytes,
    /// CLUSTER SLOTS does not change with each heartbeat, so later reports share its encodings.
    encoded_slots: Arc<Encodings>,
    /// The encodings of the other topics.
    encoded: [Encodings; TOPICS],
}

impl Report {
    /// Builds a report from the node table. O(nodes + ranges of slots).
    pub(in crate::cluster) fn new(
        table: &NodeTable,
        endpoint_type: EndpointType,
        info: String,
    ) -> Report {
        let slot = |index: usize| u16::try_from(index).ok().and_then(Slot::new);
        let mut end = 0;
        let ranges = table.shares().filter_map(|(count, owner)| {
            end += count;
            Some((slot(end - count)?, slot(end - 1)?, owner?))
        });
        let mut open_slots = String::new();
        push_open_slots(&mut open_slots, table);
        Report {
            me: table.my_id(),
            nodes: table.iter().map(|node| NodeReport::of(table, node)).collect(),
            ranges: ranges.collect(),
            open_slots,
            endpoint_type,
            info: Bytes::from(info),
            encoded_slots: Arc::default(),
            encoded: Default::default(),
        }
    }

    /// Takes over the encodings of `earlier` that are still valid.
    #[must_use]
    pub fn reusing(mut self, earlier: &Report) -> Report {
        let nodes = self.nodes.iter().map(NodeReport::in_slots);
        if (self.endpoint_type, &self.ranges) == (earlier.endpoint_type, &earlier.ranges)
            && nodes.eq(earlier.nodes.iter().map(NodeReport::in_slots))
        {
            self.encoded_slots = Arc::clone(&earlier.encoded_slots);
        }
        self
    }

    /// The reply with the addresses for `audience`.
    #[must_use]
    pub fn reply(&self, topic: Topic, audience: Audience) -> Value {
        match topic {
            Topic::Slots => self.slots_reply(audience),
            Topic::Shards => self.shards_reply(audience.network),
            Topic::Nodes => self.nodes_reply(audience),
            Topic::Info => Value::Verbatim { format: *b"txt", text: self.info.clone() },
            Topic::MyId => Value::bulk(&self.me.to_text()),
            Topic::MyShardId => {
                let shard = self.node(self.me).and_then(|me| me.shard);
                shard.map_or(Value::Null, |shard| Value::bulk(&shard.to_text()))
            }
        }
    }

    /// [`Report::reply`] in the given protocol version.
    #[must_use]
    pub fn encoded(&self, topic: Topic, proto: Proto, audience: Audience) -> &Bytes {
        let encodings = match topic {
            Topic::Slots => &*self.encoded_slots,
            _ => &self.encoded[topic as usize],
        };
        let encodings = &encodings[audience.network as usize];
        encodings[usize::from(proto == Proto::Resp3)][usize::from(audience.tls)].get_or_init(|| {
            let mut out = Encoder::new(proto);
            out.value(&self.reply(topic, audience));
            Bytes::from(out.into_bytes())
        })
    }

    /// A node's position in `nodes`.
    fn position(&self, id: NodeId) -> Option<usize> {
        self.nodes.binary_search_by_key(&id, |node| node.id).ok()
    }

    fn node(&self, id: NodeId) -> Option<&NodeReport> {
        self.position(id).map(|at| &self.nodes[at])
    }
}
