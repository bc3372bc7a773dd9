//! The limit on a connection's replies while they are built.
//!
//! The connection enforces `client-output-buffer-limit` and `maxmemory-clients` exactly, on the
//! output that the socket has not taken. A single command can build gigabytes before that check, so
//! the encoder gets a limit as well.

use std::sync::atomic::Ordering;

use crate::config::Settings;
use crate::engine::session::Session;
use crate::engine::worker::Worker;
use crate::state::{Client, ClientFlags, Server};

/// More than a socket takes in one write. With this margin the encoder's limit closes only clients
/// that the connection would close, too.
const SOCKET_BYTES: u64 = 8 << 20;

/// The most bytes that the replies of a connection may take before any of them is sent.
#[inline]
pub(in crate::engine) fn bytes_max(server: &Server, settings: &Settings, client: &Client) -> usize {
    let configured = hard_limit(settings, client).min(share_of_clients(settings, client));
    configured.saturating_add(SOCKET_BYTES).min(server.memory.reply_bytes_max()) as usize
}

#[inline]
fn hard_limit(settings: &Settings, client: &Client) -> u64 {
    let limits = &settings.client_output_buffer_limit;
    let is_subscribed = client.flags.contains(ClientFlags::SUBSCRIBED);
    match if is_subscribed { limits.pubsub.hard } else { limits.normal.hard } {
        0 => u64::MAX,
        hard => hard,
    }
}

#[inline]
fn share_of_clients(settings: &Settings, client: &Client) -> u64 {
    let limit = settings.maxmemory_clients.limit(settings.maxmemory);
    limit.filter(|_| !client.flags.contains(ClientFlags::NO_EVICT)).unwrap_or(u64::MAX)
}

/// Closes a connection whose replies went over the limit. None of them is sent.
#[cold]
pub(in crate::engine) fn close(session: &mut Session, worker: &mut Worker) {
    let (_, lent) = worker.lend();
    let (client, stats) = (&session.client, &lent.server.stats);
    let counter = match share_of_clients(lent.settings, client) < hard_limit(lent.settings, client)
    {
        true => &stats.evicted_clients,
        false => &stats.client_output_buffer_limit_disconnections,
    };
    counter.fetch_add(1, Ordering::Relaxed);
    let limit = bytes_max(lent.server, lent.settings, client);
    tracing::warn!(
        client = client.shared.id,
        limit,
        "client closed: reply exceeds the output limit"
    );
    session.killed = true;
}
