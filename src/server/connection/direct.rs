//! A connection whose session answers its requests: a client of the node's own port, or a link.

use std::task::{Context, Poll};

use super::event_loop::{Responder, Work};
use super::{Connection, LARGE_OUTPUT, READ_AHEAD_MAX, yield_to_others};
use crate::engine::Progress;
use crate::resp::Parser;
use crate::state::ClientFlags;

impl Responder for Connection {
    #[inline]
    fn connection(&mut self) -> &mut Connection {
        self
    }

    #[inline]
    fn input(&mut self) -> (&mut Connection, Option<&mut Parser>) {
        (self, None)
    }

    #[inline]
    fn begin(&mut self, cx: &mut Context<'_>) {
        if !self.is_in_own_task {
            self.prefetch();
        }
        self.follow_account(cx);
    }

    #[inline]
    fn work(&mut self) -> Work {
        if !self.runnable {
            let has_output =
                !self.session.out().is_empty() || self.backlog.is_some() || self.unsent.is_some();
            let is_idle = !has_output && self.progress == Progress::NeedsInput;
            return if is_idle { Work::Idle } else { Work::Waiting };
        }
        // A gateway that has given up a delayed request may have sent newer writes since.
        if self.waits_for_room() && self.endpoint.is_closed_link() {
            Work::Over
        } else if self.is_paused() {
            Work::Paused
        } else if self.is_held_up() {
            Work::Waiting
        } else {
            Work::Ready
        }
    }

    #[inline]
    fn run(&mut self, _: &mut Context<'_>) -> bool {
        if !self.may_run() {
            return false;
        }
        self.run_session();
        if self.session.out().len() >= LARGE_OUTPUT {
            self.exempt_output();
        }
        !(self.session.out().is_empty() || self.session.holds_output())
    }

    #[inline]
    fn send(&mut self, cx: &mut Context<'_>) -> Option<()> {
        if self.session.is_killed()
            || self.flush(cx, None).is_err()
            || self.is_over_output_limit()
            || self.outgrows_account()
        {
            return None;
        }
        if self.pending() >= LARGE_OUTPUT || self.unsent.is_some() {
            self.publish_sizes();
            return (!self.outgrows_allowance()).then_some(());
        }
        Some(())
    }

    #[inline]
    fn outcome(&mut self, cx: &mut Context<'_>) -> Option<Poll<()>> {
        if self.runnable && self.waits_for_room() && self.session.wanted_reply_bytes() > 0 {
            return Some(Poll::Pending);
        }
        let progress = self.progress;
        match progress {
            Progress::Closing | Progress::BecomesReplica if self.backlog.is_none() => {
                Some(Poll::Ready(()))
            }
            Progress::Closing | Progress::BecomesReplica => Some(Poll::Pending),
            _ if self.held_up => Some(Poll::Pending),
            Progress::NeedsInput => self.ended.then(|| self.after_input()),
            Progress::Waiting if !self.has_timed_out(cx) => self.while_waiting(),
            Progress::Waiting | Progress::Yielded => {
                self.runnable = true;
                Some(yield_to_others(cx))
            }
        }
    }

    #[inline]
    fn may_read(&mut self) -> bool {
        self.has_room_for_input()
    }

    #[inline]
    fn note_input(&mut self) {
        self.runnable |= self.progress != Progress::Waiting && !self.ended;
    }

    #[inline]
    fn rest(&mut self) {
        if self.session.parser().buffered() > 0 {
            self.shrink_input();
            self.wait_for_rest(None);
        }
        self.publish_sizes();
    }

    #[inline]
    fn settle(&mut self, cx: &mut Context<'_>) {
        self.settle_before_sleep(cx, &|_| None);
    }
}

impl Connection {
    /// Whether the connection must not run requests until its client has read more.
    #[inline]
    fn is_paused(&mut self) -> bool {
        let is_running = matches!(self.progress, Progress::NeedsInput | Progress::Yielded);
        self.has_backpressure()
            || (is_running && self.must_drain() && !self.session.expects_reply())
    }

    fn while_waiting(&mut self) -> Option<Poll<()>> {
        if self.waits_for_nobody() {
            return Some(Poll::Ready(()));
        }
        if self.ended {
            return Some(self.after_input());
        }
        (self.session.parser().buffered() > READ_AHEAD_MAX).then_some(Poll::Pending)
    }

    /// Whether the session is blocked although its client has left. The request is then dropped
    /// with all behind it: a late pop would lose an element.
    fn waits_for_nobody(&self) -> bool {
        let is_blocked = self.session.client.flags.contains(ClientFlags::UNBLOCKABLE);
        (self.is_gone && !self.session.expects_reply())
            || (is_blocked && self.endpoint.is_abandoned())
    }

    /// Once its input has ended, a connection stays only for a reply that this node completes by
    /// itself, or for output that the socket might have taken but for the memory account.
    fn after_input(&self) -> Poll<()> {
        let withholds_output = self.budget.is_some() && self.backlog.is_some();
        if self.session.expects_reply() || withholds_output {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    }
}
