//! Connections beyond `maxclients`, or against protected mode. Another node must reach this one all
//! the same, for example to replicate, or to revoke the user whose clients have filled it. So a few
//! such connections get a moment to prove `cluster-secret`.

use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use super::Connection;
use super::event_loop::Responder;
use crate::server::descriptors::RESERVED_MAX;
use crate::state::clients::client::Counting;

const TIME_LIMIT: Duration = Duration::from_secs(1);

/// The number of permits. It is a static because the descriptor limit is process-wide.
static TAKEN: AtomicUsize = AtomicUsize::new(0);

/// The permission for one connection beyond `maxclients` to try the proof.
pub(in crate::server) struct Permit(());

impl Permit {
    pub(in crate::server) fn take() -> Option<Permit> {
        let add = |taken| (taken < RESERVED_MAX).then_some(taken + 1);
        TAKEN.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok().map(|_| Permit(()))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        TAKEN.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Serves a connection if it proves the secret in time, and otherwise rejects it. Until then, its
/// session accepts only PEER commands.
pub(in crate::server) async fn serve(mut connection: Connection, permit: Permit) {
    let proof = poll_fn(|cx| match connection.poll(cx) {
        Poll::Ready(()) => Poll::Ready(true),
        Poll::Pending if connection.session.client.has_proved_secret() => Poll::Ready(false),
        Poll::Pending => Poll::Pending,
    });
    let is_over = tokio::time::timeout(TIME_LIMIT, proof).await;
    drop(permit);
    {
        let client = &connection.session.client;
        let worker = connection.context.worker.borrow();
        let counter = match client.has_proved_secret() || client.becomes_trunk() {
            true => &worker.server.stats.connections_received,
            false => &worker.server.stats.connections_rejected,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
    match is_over {
        Ok(true) => {}
        Ok(false) => poll_fn(|cx| connection.poll(cx)).await,
        Err(_) => {
            if let Counting::Reserved(refusal) = connection.session.client.shared.counting {
                connection.endpoint.write_last(refusal);
            }
        }
    }
    if let Some(feeding) = connection.end() {
        feeding.await;
    }
}
