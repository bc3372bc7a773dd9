//! Readiness: whether clients should be sent to this node.

use std::sync::atomic::Ordering;

use crate::state::Server;
use crate::state::conditions::Condition;

/// The conditions under which a node does not serve, with the texts that `/readyz` shows.
const CONDITIONS: &[(Condition, &str)] = &[
    (Condition::SHUTTING_DOWN, SHUTTING_DOWN),
    (Condition::LOADING, "loading the dataset"),
    (Condition::LEADERLESS, "waiting for the shard's election"),
    (Condition::CLUSTER_DOWN, "the cluster is down"),
    (Condition::LEASE_EXPIRED, "no contact with a majority of the primaries"),
];
const SHUTTING_DOWN: &str = "shutting down";

/// The reason why the node is not ready, or `None` if it is ready.
pub(super) fn obstacle(server: &Server) -> Option<&'static str> {
    if server.shutdown_at.load(Ordering::Relaxed) > 0 {
        return Some(SHUTTING_DOWN);
    }
    let conditions = server.conditions.load();
    if let Some(&(_, reason)) = CONDITIONS.iter().find(|it| conditions.intersects(it.0)) {
        return Some(reason);
    }
    if !server.replication.is_replica() {
        return None;
    }
    let is_linked = server.replication.lock().is_linked();
    if !is_linked {
        return Some("not in sync with the primary");
    }
    let shard = server.member().and_then(|member| member.report());
    shard.filter(|shard| !shard.is_intact).map(|_| "recovering the shard's acknowledged writes")
}
