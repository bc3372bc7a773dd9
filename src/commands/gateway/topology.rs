//! The topology that a gateway shows to cluster clients: one primary with all slots.

use crate::base::Slot;
use crate::cluster::report::Topic;
use crate::commands::Ctx;
use crate::config::table::split_endpoint;
use crate::resp::Value;

/// The node ID that clients see. It is the same on all gateways, because a load balancer makes them
/// look like one node.
const ID: &str = "0000000000000000000000000000000000000001";
const LAST_SLOT: i64 = Slot::COUNT as i64 - 1;
const INFO: &str = "cluster_state:ok\r\ncluster_slots_assigned:16384\r\ncluster_slots_ok:16384\r\n\
    cluster_slots_pfail:0\r\ncluster_slots_fail:0\r\ncluster_known_nodes:1\r\ncluster_size:1\r\n\
    cluster_current_epoch:1\r\ncluster_my_epoch:1\r\n";

pub(in crate::commands) fn reply(cx: &Ctx<'_>, topic: Topic) -> Value {
    let client = &cx.client.shared;
    let endpoint = cx.settings.gateway_announce.as_deref().unwrap_or(client.local.as_bytes());
    let (host, port) = split_endpoint(endpoint).unwrap_or_default();
    let text = |text: &str| Value::bulk(text.as_bytes());
    let lines = |text: String| Value::Verbatim { format: *b"txt", text: text.into() };
    let map = |pairs: Vec<(&str, Value)>| {
        Value::Map(pairs.into_iter().map(|(name, value)| (text(name), value)).collect())
    };
    let first = Value::Int(0);
    let last = Value::Int(LAST_SLOT);
    let number = Value::Int(port.into());
    match topic {
        Topic::MyId | Topic::MyShardId => text(ID),
        Topic::Info => lines(INFO.to_owned()),
        Topic::Nodes => {
            lines(format!("{ID} {host}:{port}@0 myself,master - 0 0 1 connected 0-{LAST_SLOT}\n"))
        }
        Topic::Slots => {
            let node = Value::Array(vec![text(host), number, text(ID), map(Vec::new())]);
            Value::Array(vec![Value::Array(vec![first, last, node])])
        }
        Topic::Shards => {
            let node = map(vec![
                ("id", text(ID)),
                (if client.tls { "tls-port" } else { "port" }, number),
                ("ip", text(host)),
                ("endpoint", text(host)),
                ("role", text("master")),
                ("replication-offset", Value::Int(0)),
                ("health", text("online")),
            ]);
            let slots = Value::Array(vec![first, last]);
            let nodes = Value::Array(vec![node]);
            Value::Array(vec![map(vec![("slots", slots), ("nodes", nodes)])])
        }
    }
}
