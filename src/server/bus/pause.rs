//! The primary's pause of writes for a manual failover, during which it hands
//! [the shard's counters](crate::state::metrics::shard) to the replica.

use std::io;
use std::time::Duration;

use tokio::sync::oneshot;

use super::{Bus, Event};
use crate::cluster::Input;
use crate::cluster::view::ViewNode;
use crate::resp::encode_command;
use crate::server::net::Dialer;
use crate::server::peer::{LOGIN_REPLY_MAX, call, prove_secret};
use crate::server::replication::Order;
use crate::state::Server;
use crate::state::metrics::shard::Counts;

/// The counters get this fraction of `cluster-manual-failover-timeout`, so that the failover still
/// succeeds if the replica's client port does not answer.
const TIMEOUT_DIVISOR: u32 = 10;

impl Bus {
    /// Pauses writes, hands the counters over, and then sends [`Input::WritesPaused`]. The replica
    /// waits for the offset in that input, so it has the counters before it is promoted.
    pub(super) fn pause_writes(&mut self) {
        self.cancel_pause_report();
        let (done, paused) = oneshot::channel();
        self.order(Order::PauseWrites { done });
        let successor = self.machine.successor();
        let replica = self.view.nodes.iter().find(|node| Some(node.id) == successor).cloned();
        // A cluster without a secret has no gateway.
        let server = self.server.clone().filter(|it| it.settings().peer_secret().is_some());
        let dialer = self.dialer.clone();
        let events = self.sender.clone();
        let task = tokio::task::spawn_local(async move {
            let Ok((offset, counts)) = paused.await else { return };
            if let Some((server, replica)) = server.zip(replica)
                && let Err(error) = send_counters(&server, &dialer, &replica, &counts).await
            {
                tracing::info!(
                    replica = %replica.id,
                    %error,
                    "manual failover: the replica has not taken over the shard's counters"
                );
            }
            // The send fails only if the process is shutting down.
            drop(events.send(Event::Input(Input::WritesPaused { offset })).await);
        });
        self.pause_report = Some(task.abort_handle());
    }

    pub(super) fn resume_writes(&mut self) {
        self.cancel_pause_report();
        self.order(Order::ResumeWrites);
    }

    /// Keeps a later failover from taking the offset of an earlier pause for its own.
    fn cancel_pause_report(&mut self) {
        if let Some(task) = self.pause_report.take() {
            task.abort();
        }
    }
}

async fn send_counters(
    server: &Server,
    dialer: &Dialer,
    replica: &ViewNode,
    counts: &Counts,
) -> io::Result<()> {
    let settings = server.settings();
    let timeout = Duration::from_millis(settings.cluster_manual_failover_timeout.into());
    let limit = timeout / TIMEOUT_DIVISOR;
    let is_tls = settings.tls_cluster || replica.port == 0;
    let request = encode_command(&["PEER", "COUNTERS", &serde_json::to_string(counts)?]);
    let exchange = async {
        let port = replica.client_port(is_tls);
        let mut stream = dialer.dial_link(&replica.ip, port, limit, is_tls).await?;
        prove_secret(server, Some(replica.id), &mut stream).await?;
        call(&mut stream, &request, LOGIN_REPLY_MAX).await
    };
    match tokio::time::timeout(limit, exchange).await??.error() {
        Some(text) => Err(io::Error::other(String::from_utf8_lossy(text))),
        None => Ok(()),
    }
}
