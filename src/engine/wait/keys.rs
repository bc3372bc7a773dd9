//! Blocking on keys, for BLPOP and related commands.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{DeferredReplies, Reason, Replies};
use crate::base::Millis;
use crate::commands::gateway::refusals::is_retryable;
use crate::commands::{BlockRequest, Ctx, Registered, Reply};
use crate::replication::WritePosition;
use crate::resp::{Encoder, Mark, OwnedRequest, RawRequest};
use crate::spec::Flags;
use crate::state::Server;
use crate::state::clients::client::Peer;
use crate::state::clients::waiters::{Call, Retry, WaitQueue, Waiter};
use crate::state::conditions::Condition;
use crate::state::replication::durability::Tenure;
use crate::types::Kind;

/// A connection's wait for any of a blocking command's keys.
#[derive(Debug)]
pub(in crate::engine) struct KeyWait {
    pub waiter: Arc<Waiter>,
    pub deadline: Option<Millis>,
    /// The reply on timeout.
    pub otherwise: Reply,
    /// For a gateway: the request with the arguments that the command has resolved, such as `$`.
    resolved: Option<Box<OwnedRequest>>,
    tenure: Tenure,
    /// The command may write, as BLPOP does and XREAD does not.
    may_write: bool,
    /// The command blocked on a primary with `linearizable-reads`.
    is_linearizable: bool,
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
            (_, Some(group)) => WaitQueue::ConsumerGroup(group),
            (Kind::Stream, None) => WaitQueue::Reader,
            (kind, None) => WaitQueue::Elements(kind),
        };
        let resolved = wanted.request.as_ref().filter(|_| cx.out.serves_gateway());
        let resolved = resolved.cloned().map(Box::new);
        let waited = match cx.client.peer.as_deref() {
            Some(Peer::Retrying(waited)) => *waited,
            _ => Millis::ZERO,
        };
        let call = Call {
            request: wanted.request.unwrap_or_else(|| OwnedRequest::from(request)),
            command: command.index,
            db: cx.client.db,
            proto: cx.client.proto,
            kind: wanted.kind,
            needs_key: matches!(line, WaitQueue::ConsumerGroup(_)),
            user: cx.client.user.clone().map(|user| (user, cx.client.user_version)),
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
        KeyWait {
            waiter,
            deadline: wanted.deadline.map(|deadline| deadline.since(waited)),
            resolved,
            otherwise: wanted.timeout_reply,
            tenure: cx.server.durability.tenure(),
            may_write: command.flags.contains(Flags::WRITE),
            is_linearizable: cx.settings.linearizable_reads
                && !cx.conditions.contains(Condition::REPLICA),
        }
    }

    /// Writes the reply of the served command. A gateway gets a refusal instead of a redirect. No
    /// halt is needed, because the gateway pipelines nothing after a blocking command.
    pub fn write_reply(&self, reply: Bytes, out: &mut Encoder) {
        match reply.strip_prefix(b"-").filter(|it| out.serves_gateway() && is_retryable(it)) {
            Some(error) => {
                let retry = self.resolved.as_ref().map(|request| request.as_raw());
                out.refusal(error.trim_ascii_end(), b"", retry);
            }
            None => out.raw_shared(reply),
        }
    }

    /// The reason for deferring the reply of the served command. `is_logged` is whether the batch
    /// that served it has appended to the log.
    pub fn reason_when_served(&self, reply: &[u8], is_logged: bool) -> Option<Reason> {
        match (self.may_write, is_logged) {
            // These errors come from the cluster view, and say nothing about the keys.
            _ if reply.starts_with(b"-MOVED ") || reply.starts_with(b"-CLUSTERDOWN ") => None,
            _ if reply.starts_with(b"-REDIRECT ") => None,
            _ if reply.starts_with(b"-ASK ") => Some(Reason::Redirect),
            (false, _) if self.is_linearizable => Some(Reason::LinearizableRead),
            (_, true) => Some(Reason::Changed),
            (true, false) => Some(Reason::Unchanged),
            (false, false) => None,
        }
    }

    /// The reason for deferring the reply to a timeout, which is a read.
    pub fn reason_on_timeout(&self) -> Option<Reason> {
        self.is_linearizable.then_some(Reason::Timeout)
    }

    /// Defers the command's reply, which is in `out` from `at` on.
    pub fn defer(
        &self,
        reason: Reason,
        position: Option<WritePosition>,
        (out, at): (&Encoder, Mark),
    ) -> DeferredReplies {
        let replies = Replies::one(at, reason, out);
        DeferredReplies { position, tenure: self.tenure, is_local: false, replies }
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
