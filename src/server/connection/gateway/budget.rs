//! A gateway connection's part in [the memory account](crate::state::memory::account).
//!
//! Large replies and messages pass through in portions, and their rest waits on their nodes. Only
//! requests, and replies that must be merged, are collected here. The pages of a KEYS count as one
//! such reply, whose grant grows with them.

use std::task::Context;

use super::Gateway;
use super::links::Transport;
use crate::base::Millis;
use crate::gateway::Router;
use crate::server::connection::WorkerContext;
use crate::server::connection::budget::{COPIES, is_last_value, shrink_if_needed};
use crate::state::memory::account::{
    Activity, Demand, FREE_MAX, Holding, Part, Quota, SMALL_MAX, Side,
};

/// From this portion on, the router buffers whole frames, which is faster.
const PLENTY: usize = 4 << 20;
/// The largest portion otherwise. A reply's node sees the client's progress only in portions, and
/// would take a slow client for stalled.
const PORTION_MAX: usize = 256 * 1024;

impl Gateway {
    #[inline]
    pub(super) fn follow_account(&mut self, cx: &mut Context<'_>) {
        self.home.follow_account(cx);
        let mut portion = usize::MAX;
        if let Some(budget) = &mut self.home.budget {
            budget.side = Side::Forwarding;
            if budget.portion < PLENTY {
                budget.portion = budget.portion.min(PORTION_MAX);
            }
            if budget.portion < PLENTY || self.router.held_bytes() >= PLENTY {
                portion = budget.portion;
            }
        }
        self.router.set_portion(portion);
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
        let input = router.input_bytes() - parser.capacity() + parser.resident();
        let held = router.held_bytes();
        let is_merging = match router.measured() {
            Some(_) => self.awaits_grant || router.listed_bytes().is_some(),
            None => held >= budget.portion || router.is_repeating(),
        };
        budget.merged = (!is_merging).then(|| router.out.len());
        budget.relayed = Holding {
            total: input + held + router.out.heap_bytes(),
            collected: router.collected_bytes(),
            missing: parser.missing(),
        };
    }

    /// Reports the home session's output that the router has not taken.
    #[inline]
    pub(super) fn count_home_output(&mut self) {
        if let Some(budget) = &mut self.home.budget {
            budget.home_output = self.home_output.as_ref().map_or(0, |queue| queue.owned_bytes());
        }
    }

    /// Whether the connection may read from its client. Behind a round, it reads only a little.
    #[inline]
    pub(super) fn has_room_for_input(&mut self) -> bool {
        if self.home.budget.is_none() {
            return true;
        }
        let size = self.router.parser.collected().saturating_add(self.router.parser.missing());
        if self.router.is_busy() && (!self.home.is_stalled() || self.home.prefers_replies()) {
            return size < (self.portion() / COPIES).max(FREE_MAX);
        }
        // Since the last count, only a read can have added anything. A transaction may have queued
        // that already, because a connection can read and run several times before it sleeps.
        if size.saturating_add(self.router.queued_bytes()) > FREE_MAX {
            self.count_relayed();
        }
        self.home.takes_input()
            && (self.home.is_input_covered() || {
                let is_queueing = self.router.queued_bytes() > 0;
                self.home.ask_for_input(!is_queueing && is_last_value(&self.router.parser))
            })
    }

    /// Whether the connection takes output from the link at this index now. Without bytes, the link
    /// may still have to report its end.
    #[inline]
    pub(super) fn takes(&mut self, at: usize, has_bytes: bool) -> bool {
        if !self.router.wants(at) {
            return false;
        }
        let has_room = self.home.budget.is_none() || self.has_room_for(at, has_bytes);
        if !has_room {
            self.router.leave_unread(at, self.now);
        }
        has_room
    }

    /// Whether the client must read before the connection takes further replies.
    #[inline]
    pub(super) fn has_full_socket(&self) -> bool {
        self.home.pending() >= self.portion() || self.home.is_backed_up()
    }

    fn has_room_for(&mut self, at: usize, has_bytes: bool) -> bool {
        if self.has_full_socket() && !self.home.prefers_replies() {
            return false;
        }
        !self.router.would_hold(at) || !has_bytes || self.hold_more()
    }

    /// Extends the grant for the replies that the router holds, or else has it measure them.
    /// Returns false if they cannot be repeated, so that their rest must wait on the nodes.
    #[cold]
    fn hold_more(&mut self) -> bool {
        self.count_relayed();
        let held = self.router.held_bytes();
        // The small replies of a pipeline stay small, however many of them wait.
        let is_small = held - self.router.bytes_behind_oldest() <= SMALL_MAX;
        let quota = if is_small { Quota::Growing } else { Quota::Large };
        let demand = Demand { quota, bytes: COPIES * held };
        let Some(grant) = self.home.forwarding_grant() else { return true };
        if grant.ask(Part::Reply, demand) {
            return true;
        }
        let is_measuring = self.router.measure();
        if is_measuring {
            // Only the latest page of a listing is discarded.
            grant.set(Part::Reply, Demand::new(self.router.listed_bytes().unwrap_or(0), 1, false));
            self.is_due = true;
        }
        is_measuring
    }

    /// The size of a measured reply for which the connection may ask. The client must first take
    /// the previous one, whose grant would otherwise be used again and again.
    #[inline]
    fn next_measured(&self) -> Option<usize> {
        let size = self.router.measured()?;
        self.may_ask_for_measured().then_some(size)
    }

    #[cold]
    fn may_ask_for_measured(&self) -> bool {
        self.awaits_grant
            || self.router.listed_bytes().is_some_and(|bytes| bytes > 0)
            || self.home.prefers_replies()
            || self.home.budget.as_ref().is_none_or(|budget| budget.reply_bytes() == 0)
    }

    /// Asks for the memory of a measured read, and repeats the read once that is granted.
    #[inline]
    pub(super) fn repeat_if_granted(&mut self) {
        let Some(size) = self.next_measured() else { return };
        let listed = self.router.listed_bytes();
        let demand = Demand::new(size + listed.unwrap_or(0), COPIES, listed.is_none());
        let grant = self.home.forwarding_grant().filter(|_| size > 0);
        self.awaits_grant = grant.is_some_and(|grant| !grant.ask(Part::Reply, demand));
        if !self.awaits_grant {
            self.router.repeat();
        }
        self.count_relayed();
    }

    /// Ends the router's wait for memory that will never be free.
    #[cold]
    fn refuse_in_router(&mut self, cx: &Context<'_>) {
        let error = self.home.too_large_error();
        let is_refused = match self.home.refusable_part(Side::Forwarding) {
            Some(Part::Input) => self.router.refuse_input(&error),
            Some(Part::Reply) => self.with_router(|router, cx| router.refuse_read(cx, &error)),
            None => false,
        };
        self.awaits_grant &= !is_refused;
        self.is_due |= is_refused;
        self.home.end_wait(cx, Side::Forwarding, is_refused);
    }

    /// Called before the task sleeps.
    #[inline]
    pub(super) fn settle_budget(&mut self, cx: &mut Context<'_>) {
        if self.home.budget.is_some() {
            shrink_if_needed(&mut self.router.parser, self.home.waits_for_room());
            self.count_relayed();
            match self.home.settle_before_sleep(cx, &|context| activity(&self.router, context)) {
                Some(Side::Executing) => self.home.refuse_in_session(cx),
                Some(Side::Forwarding) => self.refuse_in_router(cx),
                None => {}
            }
            self.is_due |= self.next_measured().is_some() && !self.awaits_grant;
        }
    }
}

/// The state of the requests in progress, if there are any.
fn activity(router: &Router<Transport>, context: &WorkerContext) -> Option<Activity> {
    let busy = router.links.remote().iter().filter(|link| link.has_parts());
    let silence = busy.map(|link| context.gateways.trunks.silence(link.node)).max();
    let silence = Millis(silence.unwrap_or_default().as_millis() as u64);
    let outage = router.outage_age(context.worker.borrow().clock.monotonic_now());
    router.is_busy().then_some(match silence.max(outage) {
        Millis::ZERO if router.is_blocked() => Activity::Moving,
        Millis::ZERO => Activity::Delayed,
        silence => Activity::ShardSilent(silence),
    })
}
