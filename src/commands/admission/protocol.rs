//! The limits with which a client's requests are parsed, and the report of a protocol error.

use std::sync::atomic::Ordering;

use crate::config::Settings;
use crate::resp::{Encoder, Limits, ProtocolError};
use crate::state::{Client, Server};

#[inline]
#[must_use]
pub fn request_limits(settings: &Settings, client: &Client) -> Limits {
    if client.carries_dataset() {
        return Limits::OF_DATASET;
    }
    Limits {
        max_bulk_len: settings.proto_max_bulk_len as usize,
        max_query_buffer: settings.client_query_buffer_limit as usize,
        max_args: settings.proto_max_multibulk_len as usize,
        authenticated: client.is_authorized() || client.has_proved_secret(),
        unauthenticated_args: settings.unauthenticated_max_multibulk_len as usize,
        unauthenticated_bulk_len: settings.unauthenticated_max_bulk_len as usize,
        ..Limits::default()
    }
}

/// Counts and logs a protocol error, and writes its reply. The caller closes the connection.
#[cold]
pub fn report_protocol_error(
    server: &Server,
    client: &Client,
    error: ProtocolError,
    out: &mut Encoder,
) {
    let worker = client.shared.worker();
    let client = client.shared.id;
    let stats = &server.stats;
    match error.reply() {
        Some(reply) => {
            tracing::debug!(client, %error, "protocol error");
            stats.count_error(worker, "ERR");
            out.raw(&reply);
        }
        None => {
            tracing::warn!(client, %error, "client closed");
            stats.client_query_buffer_limit_disconnections.fetch_add(1, Ordering::Relaxed);
        }
    }
}
