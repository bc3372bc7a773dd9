//! A gateway connection's part in [the memory account](crate::state::account).
//!
//! Large replies and messages pass through in portions, and their rest waits on their nodes. Only
//! requests, and replies that must be merged, are collected here.

use std::task::Context;

use super::Gateway;
use crate::gateway::HOME;
use crate::server::connection::budget::shrink_if_needed;
use crate::state::account::{Holding, SMALL_MAX};

/// What the gateway collects can exist this many times: as it has arrived, as parts by slot, and as
/// output. The copies are charged in advance.
const COPIES: usize = 3;
/// For admission, it counts this many times, because most requests are not split.
const USUAL_COPIES: usize = 2;
/// From this portion on, the router buffers whole frames, which is faster.
const PLENTY: usize = 4 << 20;

impl Gateway {
    /// Called whenever the task is woken.
    #[inline]
    pub(super) fn follow_account(&mut self, cx: &mut Context<'_>) {
        self.home.follow_account(cx);
        let portion = self.portion();
        self.router.set_portion(if portion < PLENTY { portion } else { usize::MAX });
    }

    /// The account's portion, or `usize::MAX` without a limit.
    #[inline]
    pub(super) fn portion(&self) -> usize {
        self.home.budget.as_ref().map_or(usize::MAX, |budget| budget.portion)
    }

    /// Reports the router's memory to the connection's budget.
    #[inline]
    fn count_relayed(&mut self) {
        let Some(budget) = &mut self.home.budget else { return };
        let router = &self.router;
        let parser = &router.parser;
        let collected = parser.collected() + router.queued_bytes() + router.held_bytes();
        let input = router.input_bytes() - parser.capacity() + parser.resident();
        let from_home = self.home_output.as_ref().map_or(0, |queue| queue.owned_bytes());
        let output = router.held_bytes() + router.out.heap_bytes() + from_home;
        budget.relayed_copies = (COPIES - 1) * collected;
        budget.relayed = Holding {
            total: input + output,
            collected: USUAL_COPIES * collected,
            value: USUAL_COPIES * parser.value_bytes(),
            missing: COPIES * parser.missing(),
        };
    }

    /// Whether the connection may read from its client. Behind a round, it reads only a little.
    #[inline]
    pub(super) fn may_read(&mut self, cx: &Context<'_>) -> bool {
        if self.home.budget.is_none() {
            return true;
        }
        if self.router.is_busy() && (!self.home.is_stalled() || self.home.prefers_replies()) {
            let parser = &self.router.parser;
            return parser.buffered() + parser.missing() < self.portion().max(SMALL_MAX);
        }
        // Since the last count, only a read can have added anything.
        if self.router.parser.collected() > SMALL_MAX / USUAL_COPIES
            || self.router.parser.missing() > 0
        {
            self.count_relayed();
        }
        self.home.may_read(cx)
    }

    /// Whether the connection takes output from the link at this index now.
    #[inline]
    pub(super) fn takes(&mut self, cx: &Context<'_>, at: usize) -> bool {
        if !self.router.wants(at) {
            return false;
        }
        let has_room = self.home.budget.is_none() || self.has_room_for(cx, at);
        if !has_room {
            self.router.leave_unread(at, self.now());
        }
        has_room
    }

    fn has_room_for(&mut self, cx: &Context<'_>, at: usize) -> bool {
        if self.home.pending() >= self.portion() && !self.home.prefers_replies() {
            return false;
        }
        if !self.router.would_hold(at) || self.is_empty_link(at) {
            return true;
        }
        self.count_relayed();
        !(at == HOME && self.postpones_home()) && self.home.may_collect(cx, self.has_precedence(at))
    }

    /// Whether the home session's large reply must follow those of other nodes. Otherwise this node
    /// could fill up with halves of replies, while another node is full of their other halves.
    pub(super) fn postpones_home(&self) -> bool {
        self.router.awaits_other_node()
    }

    /// Called before the task sleeps.
    #[inline]
    pub(super) fn settle(&mut self, cx: &Context<'_>) {
        if self.home.budget.is_none() {
            self.wait = None;
        } else if self.home.suspended.is_none() {
            shrink_if_needed(&mut self.router.parser, self.home.waits_for_room());
            self.count_relayed();
            self.follow_wait(cx);
            self.home.settle_before_sleep();
        }
    }
}
