//! Blocking on keys, for BLPOP and related commands.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::base::Millis;
use crate::commands::{BlockRequest, Ctx, Registered, Reply};
use crate::resp::{OwnedRequest, RawRequest};
use crate::state::Server;
use crate::state::clients::waiters::{Call, Retry, WaitQueue, Waiter};
use crate::types::Kind;

/// A connection's wait for one of some keys.
#[derive(Debug)]
pub(in crate::engine) struct KeyWait {
    pub waiter: Arc<Waiter>,
    pub deadline: Option<Millis>,
    /// The reply on timeout.
    pub otherwise: Reply,
}

impl KeyWait {
    /// Registers a connection whose command found nothing. Call it while the keys are locked.
    pub fn begin(
        cx: &mut Ctx<'_>,
        wanted: BlockRequest,
        command: &'static Registered,
        request: RawRequest<'_>,
    ) -> KeyWait {
        *cx.tickets += 1;
        let line = match (wanted.kind, wanted.group) {
            (_, Some(group)) => WaitQueue::Group(group),
            (Kind::Stream, None) => WaitQueue::Reader,
            (kind, None) => WaitQueue::Elements(kind),
        };
        let call = Call {
            request: wanted.request.unwrap_or_else(|| OwnedRequest::from(request)),
            command: command.index,
            db: cx.client.db,
            proto: cx.client.proto,
            kind: wanted.kind,
            if_gone: wanted.if_gone,
        };
        let waiter = Arc::new(Waiter {
            client: Arc::clone(&cx.client.shared),
            ticket: *cx.tickets,
            names: wanted.names,
            place: cx.server.waiters.place_in(line),
            call: Mutex::new(Some(call)),
            retry: wanted.retry_at.map(Retry::at),
            awaits_reservation: false.into(),
        });
        cx.server.waiters.enter(&waiter);
        KeyWait { waiter, deadline: wanted.deadline, otherwise: wanted.timeout_reply }
    }

    /// The earlier of the deadline and the next retry.
    pub fn alarm(&self) -> Option<Millis> {
        self.deadline.into_iter().chain(self.waiter.retry.as_ref().and_then(Retry::time)).min()
    }

    /// Cancels the wait. Returns false if another thread has already taken the call to serve it.
    pub fn give_up(&self, server: &Server) -> bool {
        let given_up = self.waiter.call.lock().take().is_some();
        if given_up {
            server.waiters.leave(&self.waiter);
        }
        given_up
    }
}
