//! Control requests that concern replication: REPLICAOF, FAILOVER and related commands.

use std::sync::Arc;

use super::{Order, Replicator};
use crate::config::Settings;
use crate::config::kind::PrimaryAddress;
use crate::state::Server;
use crate::state::control::{ReplicationRequest, ReplyHandle};

/// Serves one request on the control loop. The replication thread sends the reply.
pub(in crate::server) fn serve(
    server: &Server,
    replicator: &Replicator,
    request: ReplicationRequest,
    waiting: Option<ReplyHandle>,
) {
    match request {
        ReplicationRequest::ReplicaOf(primary) => {
            record_primary(server, primary.as_ref());
            replicator.order(match primary {
                Some((host, port)) => Order::ReplicateFrom { host, port, waiting },
                None => Order::Promote { is_failover: true, done: None, waiting },
            });
        }
        // In a cluster, the cluster state records the primary.
        ReplicationRequest::PrimaryChanged(_) if server.cluster.is_some() => {}
        ReplicationRequest::PrimaryChanged(primary) => record_primary(server, primary.as_ref()),
        ReplicationRequest::Failover(command) => {
            replicator.order(Order::Failover { command, waiting });
        }
        ReplicationRequest::ChangeReplId => replicator.order(Order::ChangeReplId { waiting }),
    }
}

/// The host and port of this node's primary, if it is a replica.
pub(super) fn primary_address(server: &Server) -> Option<(String, u16)> {
    let role = server.replication.lock();
    role.upstream.as_ref().map(|upstream| (upstream.host.clone(), upstream.port))
}

/// Updates the `replicaof` setting, for CONFIG GET and CONFIG REWRITE.
fn record_primary(server: &Server, primary: Option<&(String, u16)>) {
    let mut settings = Settings::clone(&server.settings.load());
    settings.replicaof =
        primary.map(|(host, port)| PrimaryAddress { host: host.clone().into_bytes(), port: *port });
    server.apply_settings(Arc::new(settings));
}
