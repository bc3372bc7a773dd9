//! The steps that form a cluster from running nodes. No step repeats a command that a node refuses.

use crate::{TestServer, eventually, expect_ok, nodes_seen_by, shards};

/// The role of a node in a new cluster.
#[derive(Clone, Copy)]
pub enum Role {
    /// A primary, with its first and last slot.
    Primary(usize, usize),
    /// A replica of the node with this index.
    ReplicaOf(usize),
}

/// Gives new nodes their roles and ascending config epochs. They meet only the first node, and may
/// not yet know each other when this returns.
///
/// # Panics
/// If a node refuses, or the number of roles is wrong.
#[track_caller]
pub fn form<'a>(nodes: impl IntoIterator<Item = &'a TestServer>, roles: &[Role]) {
    let nodes = Vec::from_iter(nodes);
    assert_eq!(nodes.len(), roles.len());
    for (index, node) in nodes.iter().enumerate() {
        if let Role::Primary(first, last) = roles[index] {
            expect_ok(node, &format!("CLUSTER ADDSLOTSRANGE {first} {last}"));
        }
        expect_ok(node, &format!("CLUSTER SET-CONFIG-EPOCH {}", index + 1));
    }
    nodes[1..].iter().for_each(|node| meet(node, nodes[0]));
    for (node, role) in nodes.iter().zip(roles) {
        if let Role::ReplicaOf(primary) = *role {
            replicate(node, nodes[primary]);
        }
    }
}

/// Makes `node` start a handshake with `other`, whose bus must have the default port.
#[track_caller]
pub fn meet(node: &TestServer, other: &TestServer) {
    expect_ok(node, &format!("CLUSTER MEET {} {}", other.address().ip(), other.port()));
}

/// Sends CLUSTER REPLICATE as soon as the replica knows the primary.
#[track_caller]
pub fn replicate(replica: &TestServer, primary: &TestServer) {
    let id = primary.id();
    eventually("the replica knows its primary", || {
        nodes_seen_by(replica).iter().any(|view| view.id == id)
    });
    expect_ok(replica, &format!("CLUSTER REPLICATE {id}"));
}

/// Adds a new node to a primary's cluster as its replica. It does not wait for the full sync.
#[track_caller]
pub fn add_replica(replica: &TestServer, primary: &TestServer) {
    meet(replica, primary);
    replicate(replica, primary);
}

/// Waits until both ends of a primary's only replication link report the end of the full sync.
#[track_caller]
pub fn wait_for_full_sync(replica: &TestServer, primary: &TestServer) {
    eventually("the replica is online", || {
        shards::field(replica, "master_link_status") == "up"
            && shards::field(primary, "slave0").contains("state=online")
    });
}

/// Waits until each of these nodes knows `count` replicas, and has a link to each. Without that
/// link, Redis records its vote for a replica but does not send it.
#[track_caller]
pub fn wait_until_replicas_known<'a>(
    count: usize,
    nodes: impl IntoIterator<Item = &'a TestServer>,
) {
    for node in nodes {
        eventually("the node knows every replica", || {
            let mut replicas = nodes_seen_by(node);
            replicas.retain(|view| view.has_flag("slave"));
            replicas.len() == count && replicas.iter().all(|view| view.connected)
        });
    }
}
