//! The rounds of a request that runs in [steps](crate::gateway::steps).
//!
//! The call that ends one step's round also begins the next, and a pause is a round without parts.
//! So the router is busy until the request has its reply, and plans none of the later requests.

use super::{Closure, Router, Transport};
use crate::gateway::context::Context;
use crate::gateway::plan::Planner;
use crate::gateway::steps::{Action, Steps};

impl<T: Transport> Router<T> {
    /// Whether a request runs in steps. Each [`Router::advance`] may then run a script for a
    /// millisecond.
    #[inline]
    pub fn has_steps(&self) -> bool {
        self.modes.steps.is_some()
    }

    /// The part of [`Router::held_bytes`] that the earlier pages of a listing take. `None` unless a
    /// listing is in progress.
    #[inline]
    pub fn listed_bytes(&self) -> Option<usize> {
        self.modes.steps.as_ref()?.listed_bytes()
    }

    /// Whether the next [`Router::advance`] passes a step's reply on.
    pub(super) fn has_reply_of_step(&self) -> bool {
        self.has_steps() && self.round.is_done() && self.stream.is_none()
    }

    /// Whether a request in steps has changed data, or has sent a step that may. It then runs to
    /// its end, even if its client has left.
    #[cold]
    pub fn has_unfinished_change(&self) -> bool {
        let Some(steps) = &self.modes.steps else { return false };
        let has_sent_write = |index: usize| {
            self.round.parts[index].traits.class.has_effect()
                && self.round.next_unsent(index..index + 1).is_none()
        };
        steps.has_effect() || (0..self.round.parts.len()).any(has_sent_write)
    }

    /// Whether a RENAME has taken its value from the source, or has sent the step that does.
    #[cold]
    pub fn carries_value(&self) -> bool {
        matches!(self.modes.steps.as_deref(), Some(Steps::Rename(_)))
            && self.has_unfinished_change()
    }

    /// Closes the connection, and starts not even a step that [must
    /// continue](crate::gateway::steps::Steps::must_continue).
    #[cold]
    pub(super) fn close_without_steps(&mut self, closure: Closure) {
        self.modes.steps = None;
        self.close(closure);
    }

    /// Ends the round of a finished step, and starts the next step or writes the request's reply.
    /// Returns whether another [`Router::advance`] may get further without new input.
    #[cold]
    pub(super) fn continue_steps(&mut self, cx: &mut Context<'_>) -> bool {
        let reply = self.round.take_kept_reply();
        self.end_round(cx);
        self.restore_if_due(cx);
        let Some(mut steps) = self.modes.steps.take() else { return true };
        let mut step = match steps.resume(reply, cx) {
            Action::Reply(reply) => {
                if !self.modes.replies.are_suppressed() {
                    self.out.raw_owned(reply);
                }
                return true;
            }
            Action::PlanAgain(verdict) => {
                self.modes.verdict = Some(verdict);
                self.plan_again();
                return true;
            }
            Action::Run(_) if self.closure.is_some() && !steps.must_continue() => return false,
            Action::Run(step) => step,
        };
        let Router { layout, modes, round, .. } = self;
        round.begin(cx.now, cx.client.db, cx.rounds);
        // No step depends on the client's state on a node.
        let nodes_with = &|_| Vec::new();
        let may_read_locally = false;
        Planner { cx, layout, nodes_with, modes, round, latest: None, may_read_locally }
            .plan_step(&mut step);
        drop(step);
        self.round.request_bytes += steps.heap_bytes();
        self.modes.steps = Some(steps);
        self.first_attempt(cx);
        self.round.write_replies(&mut self.out);
        self.round.in_flight() == 0 || self.retry.is_some()
    }
}
