//! The replies of CLUSTER NODES, REPLICAS, SLOTS and SHARDS.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use bytes::Bytes;

use super::{NodeReport, Report};
use crate::base::Slot;
use crate::cluster::error::AdminError;
use crate::cluster::frame::NodeFlags;
use crate::cluster::topology::announcement::{Audience, EndpointType, Network};
use crate::cluster::topology::node::Address;
use crate::cluster::topology::nodes_conf::push_ranges;
use crate::resp::Value;

impl Report {
    pub(super) fn nodes_reply(&self, audience: Audience) -> Value {
        let mut text = String::new();
        for (node, ranges) in self.nodes.iter().zip(self.ranges_by_node()) {
            self.push_line(&mut text, node, &ranges, audience);
            text.push('\n');
        }
        Value::Verbatim { format: *b"txt", text: Bytes::from(text) }
    }

    /// The reply to CLUSTER REPLICAS.
    ///
    /// # Errors
    /// If `name` is not the ID of a known primary.
    pub fn replicas_reply(&self, name: &str, audience: Audience) -> Result<Value, AdminError> {
        let primary = name.parse().ok().and_then(|id| self.node(id));
        let primary = primary.ok_or_else(|| AdminError::UnknownNode(name.to_owned()))?;
        if primary.has(NodeFlags::REPLICA) {
            return Err(AdminError::NotPrimary);
        }
        let nodes = self.nodes.iter().zip(self.ranges_by_node());
        let replicas = nodes.filter(|(node, _)| node.status.primary == Some(primary.id));
        let lines = replicas.map(|(node, ranges)| {
            let mut line = String::new();
            self.push_line(&mut line, node, &ranges, audience);
            bulk(line)
        });
        Ok(Value::Array(lines.collect()))
    }

    /// Appends a node's line of CLUSTER NODES, without a line end.
    fn push_line(
        &self,
        out: &mut String,
        node: &NodeReport,
        ranges: &[(Slot, Slot)],
        audience: Audience,
    ) {
        let address = node.address_in(audience.network);
        let Address { ip, bus_port, .. } = &address;
        let _ = write!(out, "{} {ip}:{}@{bus_port}", node.id, address.client_port(audience.tls));
        if !node.hostname.is_empty() {
            let _ = write!(out, ",{}", node.hostname);
        }
        let _ = write!(out, " {}", node.status);
        push_ranges(out, ranges);
        if node.id == self.me {
            out.push_str(&self.open_slots);
        }
    }

    /// Each node's ranges of slots, in the order of `nodes`.
    fn ranges_by_node(&self) -> Vec<Vec<(Slot, Slot)>> {
        let mut ranges = vec![Vec::new(); self.nodes.len()];
        for &(first, last, owner) in &self.ranges {
            if let Some(at) = self.position(owner) {
                ranges[at].push((first, last));
            }
        }
        ranges
    }

    pub(super) fn slots_reply(&self, audience: Audience) -> Value {
        // Each node's own entry, followed by those of its replicas.
        let mut entries: Vec<Vec<Value>> =
            self.nodes.iter().map(|node| vec![self.slots_node(node, audience)]).collect();
        for node in &self.nodes {
            if let Some(at) = node.listed_under().and_then(|primary| self.position(primary)) {
                entries[at].push(self.slots_node(node, audience));
            }
        }
        let ranges = self.ranges.iter().filter_map(|&(first, last, owner)| {
            let nodes = entries[self.position(owner)?].iter().cloned();
            Some(Value::Array([first, last].map(slot_value).into_iter().chain(nodes).collect()))
        });
        Value::Array(ranges.collect())
    }

    pub(super) fn shards_reply(&self, network: Network) -> Value {
        let heads = self.heads();
        let mut members = vec![Vec::new(); self.nodes.len()];
        let is_joined = |at: &usize| !self.nodes[*at].has(NodeFlags::HANDSHAKE);
        let joined = || (0..self.nodes.len()).filter(is_joined);
        for at in joined().filter(|at| heads[*at] != *at) {
            members[heads[at]].push(at);
        }
        let ranges = self.ranges_by_node();
        let shard = |head: usize| {
            let slots = ranges[head].iter().flat_map(|&(first, last)| [first, last]);
            let nodes = std::iter::once(head).chain(members[head].iter().copied());
            let nodes = nodes.map(|at| self.shards_node(&self.nodes[at], network));
            Value::Map(vec![
                (key("slots"), Value::Array(slots.map(slot_value).collect())),
                (key("nodes"), Value::Array(nodes.collect())),
            ])
        };
        Value::Array(joined().filter(|at| heads[*at] == *at).map(shard).collect())
    }

    /// For each node, the position of the node that represents its shard: its primary, or the node
    /// that has replaced that primary.
    fn heads(&self) -> Vec<usize> {
        // Of the primaries with one shard ID, the first that has slots wins, or else the first.
        let mut best = BTreeMap::new();
        for (at, node) in self.nodes.iter().enumerate() {
            let is_primary = node.has(NodeFlags::PRIMARY) && !node.has(NodeFlags::HANDSHAKE);
            if let Some(shard) = node.shard.filter(|_| is_primary) {
                let rank = (node.slot_count > 0, Reverse(at));
                let known = best.entry(shard.to_text()).or_insert(rank);
                *known = rank.max(*known);
            }
        }
        let head = |(at, node): (usize, &NodeReport)| {
            let at = node.status.primary.and_then(|id| self.position(id)).unwrap_or(at);
            let shard = self.nodes[at].shard.filter(|_| self.nodes[at].slot_count == 0);
            shard.and_then(|shard| best.get(&shard.to_text())).map_or(at, |(_, head)| head.0)
        };
        self.nodes.iter().enumerate().map(head).collect()
    }

    /// A node's entry in CLUSTER SLOTS: endpoint, port, ID, and a map of its other addresses.
    fn slots_node(&self, node: &NodeReport, audience: Audience) -> Value {
        let preferred = self.endpoint_type;
        let address = node.address_in(audience.network);
        let mut rest = Vec::new();
        if preferred != EndpointType::Ip {
            rest.push((key("ip"), bulk(address.ip.clone())));
        }
        if preferred != EndpointType::Hostname && !node.hostname.is_empty() {
            rest.push((key("hostname"), bulk(node.hostname.clone())));
        }
        rest.extend(zone(node));
        Value::Array(vec![
            match self.endpoint_type {
                EndpointType::Unknown => Value::Null,
                _ => self.endpoint_value(node, &address),
            },
            Value::Int(i64::from(address.client_port(audience.tls))),
            Value::bulk(&node.id.to_text()),
            Value::Map(rest),
        ])
    }

    fn endpoint_value(&self, node: &NodeReport, address: &Address) -> Value {
        bulk(self.endpoint_type.choose(address.ip.clone(), &node.hostname))
    }

    fn shards_node(&self, node: &NodeReport, network: Network) -> Value {
        let address = &node.address_in(network);
        let mut pairs = vec![(key("id"), Value::bulk(&node.id.to_text()))];
        for (name, port) in [("port", address.port), ("tls-port", address.tls_port)] {
            if port != 0 {
                pairs.push((key(name), Value::Int(i64::from(port))));
            }
        }
        pairs.push((key("ip"), bulk(address.ip.clone())));
        pairs.push((key("endpoint"), self.endpoint_value(node, address)));
        if !node.hostname.is_empty() {
            pairs.push((key("hostname"), bulk(node.hostname.clone())));
        }
        let offset = i64::try_from(node.replication_offset).unwrap_or(i64::MAX);
        let is_replica = node.has(NodeFlags::REPLICA);
        let health = if node.has(NodeFlags::FAIL) {
            "fail"
        } else if is_replica && offset == 0 {
            "loading"
        } else {
            "online"
        };
        pairs.push((key("role"), key(if is_replica { "replica" } else { "master" })));
        pairs.push((key("replication-offset"), Value::Int(offset)));
        pairs.push((key("health"), key(health)));
        pairs.extend(zone(node));
        Value::Map(pairs)
    }
}

fn zone(node: &NodeReport) -> Option<(Value, Value)> {
    let zone = &node.announcement.zone;
    (!zone.is_empty()).then(|| (key("availability-zone"), bulk(zone.clone())))
}

fn key(name: &'static str) -> Value {
    Value::Bulk(Bytes::from_static(name.as_bytes()))
}

fn bulk(text: String) -> Value {
    Value::Bulk(Bytes::from(text))
}

fn slot_value(slot: Slot) -> Value {
    Value::Int(i64::from(slot.number()))
}
