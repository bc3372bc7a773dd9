//! A gateway connection that holds memory, here or on other nodes, while it waits for a reply.
//!
//! It tells the nodes whose replies it delays that its client has not stalled, and it asks for
//! [`Precedence`], so that such waits form no cycle.

use std::sync::atomic::Ordering::Relaxed;
use std::task::Context;

use super::Gateway;
use super::links::{Transport, Wire};
use crate::base::Millis;
use crate::server::connection::trunk::TrunkLink;
use crate::state::account::{ACCOUNT, Precedence};

/// The state of a connection that holds memory while it waits.
pub(super) struct Wait {
    /// The number of the latest review.
    review: u64,
    stage: Stage,
}

enum Stage {
    /// Most waits end by themselves before the next review.
    Unqueued,
    Queued(Precedence),
    /// `held` is the size of the replies that have been collected for `request`.
    Granted {
        precedence: Precedence,
        request: (Millis, usize),
        held: usize,
    },
}

impl Gateway {
    /// Whether the next reply from the link at this index needs no admission on this node.
    #[inline]
    pub(super) fn has_precedence(&self, at: usize) -> bool {
        let Some(Wait { stage: Stage::Granted { request, .. }, .. }) = self.wait.as_deref() else {
            return false;
        };
        self.router.oldest_request() == Some(*request) && self.router.awaits(at)
    }

    /// Called before the task sleeps.
    #[inline]
    pub(super) fn follow_wait(&mut self, cx: &Context<'_>) {
        let may_hold = self.turn.has_skipped_input
            || self.home.backlog.is_some()
            || self.home.has_large_work();
        if may_hold || self.wait.is_some() {
            self.update_wait(cx);
        }
    }

    #[cold]
    fn update_wait(&mut self, cx: &Context<'_>) {
        let review = ACCOUNT.reviews.load(Relaxed);
        let wait = self.wait.take().map_or(Wait { review, stage: Stage::Unqueued }, |wait| *wait);
        let is_reviewed = wait.review != review;
        if is_reviewed && !self.home.is_stalled() {
            self.trunk_links().for_each(|(_, link)| link.report_delay());
        }
        let stage = self.next_stage(cx, wait.stage, is_reviewed);
        let is_waiting = self.holds_memory() || matches!(stage, Stage::Granted { .. });
        self.wait = is_waiting.then(|| Box::new(Wait { review, stage }));
        if let Some(budget) = &mut self.home.budget {
            budget.wants_reviews = is_waiting;
        }
        let awaited = self.trunk_links().filter(|&(at, _)| self.has_precedence(at));
        awaited.for_each(|(_, link)| link.await_reply());
    }

    fn next_stage(&mut self, cx: &Context<'_>, stage: Stage, is_reviewed: bool) -> Stage {
        let oldest = self.router.oldest_request();
        let held = self.router.held_bytes();
        let waits_for_client = self.home.pending() >= self.portion();
        let waits_for_node = !waits_for_client && self.router.streaming_link().is_none();
        match (stage, oldest.filter(|_| waits_for_node && self.holds_memory())) {
            // The precedence lasts until the client has taken the reply, which frees its memory.
            (Stage::Granted { precedence, request, held: before }, _) => {
                let is_held = match oldest == Some(request) {
                    true if held > before => precedence.ask(cx.waker()),
                    true => precedence.is_held(),
                    false => waits_for_client && precedence.is_held(),
                };
                if is_held { Stage::Granted { precedence, request, held } } else { Stage::Unqueued }
            }
            (Stage::Unqueued, Some(_)) if is_reviewed => {
                let ticket = (self.now(), self.home.session.client.shared.id);
                self.next_stage(cx, Stage::Queued(Precedence::new(ticket)), false)
            }
            (Stage::Queued(precedence), Some(request)) if precedence.ask(cx.waker()) => {
                cx.waker().wake_by_ref();
                Stage::Granted { precedence, request, held }
            }
            (stage, Some(_)) => stage,
            (_, None) => Stage::Unqueued,
        }
    }

    /// Whether the connection leaves a reply unread, or has taken memory that others wait for.
    fn holds_memory(&self) -> bool {
        let has_taken = self.home.has_large_work()
            && (!self.home.waits_for_room() || self.router.held_bytes() > 0);
        self.unread_bytes() > 0
            || self.home_output.is_some()
            || (has_taken && ACCOUNT.balance().is_short())
    }

    fn trunk_links(&self) -> impl Iterator<Item = (usize, &TrunkLink)> {
        self.router.links.iter().enumerate().filter_map(|(at, link)| match &link.transport {
            Transport::Open(Wire::Trunk(link), _) => Some((at, link)),
            _ => None,
        })
    }
}
