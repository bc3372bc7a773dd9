//! The end of a connection.
//!
//! A connection closes only once nothing is in flight. A write could otherwise replace a newer
//! value that the client writes after it has reconnected, and a pop could lose its element.

use super::{HOME, LinkFailure, Router, Transport};
use crate::base::Millis;
use crate::gateway::context::Context;
use crate::gateway::effect::Effect;
use crate::gateway::merge::{BURST_NOTICE, NO_EFFECT};

/// The longest wait for a node to cancel a blocking request, or to deliver its reply.
pub(crate) const CANCEL_WAIT: Millis = Millis(5000);

/// The reason why the router closes its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Closure {
    /// A node would have closed it too, for example after QUIT or a protocol error.
    Ordinary,
    /// A link with unanswered requests, subscriptions or tracking was lost.
    LostLink,
    /// The subscriptions or the tracking no longer cover the right nodes.
    PrimaryChanged,
    /// The client may have missed messages or invalidations, and must now subscribe again.
    MissedMessages,
    /// For `gateway-timeout`, it could not use a primary that is not marked FAIL.
    CutOff,
    /// The gateway's node is stalling, so the client should use another one.
    SteppedAside,
}

/// What the driver must do with the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Continue,
    /// No request is in progress, so the connection is over if its client has sent its last one.
    Idle,
    /// Close it once its output is sent.
    Finish,
    /// Close it now.
    Close,
    /// Cancel its blocking request, because a later pop would lose an element. The request's node
    /// either replies with what the request has taken, or ends the link.
    Cancel,
}

impl<T: Transport> Router<T> {
    /// The reason to close the connection, once nothing is in flight.
    pub fn closure(&self) -> Option<Closure> {
        self.closure.filter(|_| {
            self.round.in_flight() == 0
                && self.streaming_link().is_none()
                && !self.has_reply_of_step()
        })
    }

    /// Whether the connection closes once nothing is in flight.
    #[cfg(test)]
    pub(in crate::gateway) fn is_closing(&self) -> bool {
        self.closure.or(self.closure_after_round).is_some()
    }

    #[cfg(test)]
    pub(in crate::gateway) fn close_now(&mut self) {
        self.close(Closure::Ordinary);
    }

    /// What the driver must do. `has_left` means that the client has closed at least its sending
    /// side. Its requests still run, unless they block or wait for a shard.
    pub fn next(&self, has_left: bool) -> Next {
        match self.closure() {
            Some(_) => Next::Finish,
            None if self.streaming_link().is_some() && !self.is_blocked() => Next::Continue,
            None if !self.is_busy() => Next::Idle,
            None if has_left
                && (self.is_waiting() || self.is_held())
                && !self.has_unfinished_change() =>
            {
                Next::Close
            }
            None if self.is_blocked() && (has_left || self.closure.is_some()) => Next::Cancel,
            None => Next::Continue,
        }
    }

    /// Ends the connection, because its node is about to exit.
    pub fn stop(&mut self) {
        self.close_after_effects(Closure::Ordinary);
    }

    /// Closes the connection after a planned change. A round in which a request may have had an
    /// effect runs to its end, because that request's reply may follow one that needs a retry.
    /// Otherwise the router sends no further request.
    pub(super) fn close_after_effects(&mut self, closure: Closure) {
        let has_reply_at_stake = !self.is_blocked() && self.round.started_effects() > 0;
        match has_reply_at_stake || self.has_unfinished_change() {
            true => _ = self.closure_after_round.get_or_insert(closure),
            false => self.close(closure),
        }
    }

    /// Gives up the requests that the home session will never run, because its node is about to
    /// exit. They get errors if the reply of another node's write may be behind them.
    #[cold]
    pub fn leave_home(&mut self, cx: &Context<'_>) {
        let has_effect = |&index: &usize| self.round.parts[index].traits.class.has_effect();
        if self.round.started_effects() > self.links[HOME].parts().filter(has_effect).count() {
            let error = format!("-{NO_EFFECT}{BURST_NOTICE}The node is shutting down\r\n");
            self.fail(HOME, &LinkFailure::Denied(error.into_bytes()), cx);
        }
    }

    /// Whether the client waits in a blocking request, and a library may safely send its pipeline
    /// again. A WAIT would then count no earlier write.
    pub fn is_only_blocked(&self) -> bool {
        self.waits_for_data() && !self.burst_has_effect && !self.modes.is_in_transaction()
    }

    fn waits_for_data(&self) -> bool {
        self.is_blocked() && self.round.effect != Some(Effect::Wait)
    }

    /// Closes the connection after the current round, or cancels a round that waits for data.
    pub fn step_aside(&mut self) {
        match self.waits_for_data() {
            true => self.close(Closure::SteppedAside),
            false => _ = self.closure_after_round.get_or_insert(Closure::SteppedAside),
        }
    }

    pub(super) fn close(&mut self, closure: Closure) {
        self.closure.get_or_insert(closure);
    }

    /// Whether the connection waits for a node to cancel a blocking request.
    #[inline]
    pub fn is_cancelling(&self) -> bool {
        self.closure.is_some() && self.is_blocked() && self.round.in_flight() > 0
    }

    /// Gives up the nodes that have not cancelled the blocking request in time.
    #[cold]
    pub(super) fn limit_cancellation(&mut self, cx: &Context<'_>) {
        if cx.now < *self.cancel_end.get_or_insert(cx.now + CANCEL_WAIT) {
            return;
        }
        for at in (0..self.links.len()).rev() {
            if self.links[at].has_parts() {
                self.fail(at, &LinkFailure::Closed, cx);
            }
        }
    }
}
