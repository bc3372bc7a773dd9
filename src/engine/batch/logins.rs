//! Limits for unauthenticated clients: requests must be small, and replies must be read.

use std::sync::atomic::Ordering;

use crate::config::Settings;
use crate::engine::session::Session;
use crate::engine::worker::Worker;
use crate::resp::{ProtocolError, RawRequest};
use crate::state::clients::client::Counting;
use crate::state::{ClientFlags, Mail};

/// Whether the next request of an unauthenticated connection may run. If not, the connection is
/// closed. The size is checked again here, because the request may have been parsed while the
/// connection was still authenticated.
#[cold]
pub(super) fn may_continue(session: &mut Session, worker: &mut Worker) -> bool {
    let Session { client, requests, out, .. } = session;
    let is_from_node = is_from_node(requests.first());
    if client.has_proved_secret() {
        // A replica that has found the node full continues like a new connection.
        if client.user.is_none() && !is_from_node {
            client.log_out(worker.server.acl.users().default_user());
        }
        return true;
    }
    if let Counting::Reserved(refusal) = client.shared.counting
        && !is_from_node
    {
        out.raw(refusal);
        client.set(ClientFlags::CLOSE_AFTER_REPLY, true);
        return false;
    }
    let (_, refs) = worker.lend();
    let settings = refs.settings;
    let stats = &refs.server.stats;
    let shared = &client.shared;
    let unread = shared.output_bytes.load(Ordering::Relaxed);
    if unread > settings.unauthenticated_max_bulk_len {
        tracing::warn!(client = shared.id, unread, "client closed: unread replies before AUTH");
        stats.client_output_buffer_limit_disconnections.fetch_add(1, Ordering::Relaxed);
        // Close at once, because the client would never read the pending output.
        shared.post(Mail::Kill);
    } else if let Err(error) = check(requests.first(), settings) {
        tracing::debug!(client = shared.id, %error, "protocol error");
        stats.count_error(refs.lane, "ERR");
        out.raw(&error.reply().unwrap_or_default());
    } else {
        return true;
    }
    client.set(ClientFlags::CLOSE_AFTER_REPLY, true);
    false
}

/// Whether a request is one that only nodes send.
fn is_from_node(request: RawRequest<'_>) -> bool {
    request.get(0).is_some_and(|name| name.eq_ignore_ascii_case(b"peer"))
}

/// Checks a request against the size limits for unauthenticated clients.
fn check(request: RawRequest<'_>, settings: &Settings) -> Result<(), ProtocolError> {
    if request.len() > settings.unauthenticated_max_multibulk_len as usize {
        return Err(ProtocolError::UnauthenticatedMultibulkLength);
    }
    let longest = settings.unauthenticated_max_bulk_len as usize;
    if request.args().any(|arg| arg.len() > longest) {
        return Err(ProtocolError::UnauthenticatedBulkLength);
    }
    Ok(())
}
