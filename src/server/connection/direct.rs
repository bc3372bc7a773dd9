//! A connection whose session answers its requests: a client of the node's own port, or a link.

use std::task::Context;

use super::event_loop::Responder;
use super::flow::{Publishing, Reason, Work};
use super::{Connection, LARGE_OUTPUT, READ_AHEAD_MAX};
use crate::engine::Progress;
use crate::resp::Parser;

impl Responder for Connection {
    const RELAYS: bool = false;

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
    fn note_mail(&mut self) {}

    #[inline]
    fn work(&mut self) -> Work {
        if !self.runnable {
            let has_output =
                !self.session.out().is_empty() || self.backlog.is_some() || self.unsent.is_some();
            let is_idle = !has_output
                && self.progress == Progress::NeedsInput
                && self.publishing != Publishing::HeldUp;
            return if is_idle { Work::Idle } else { Work::InProgress };
        }
        // A gateway that has given up a delayed request may have sent newer writes since.
        if self.waits_for_room() && self.endpoint.is_closed_link() {
            Work::Aborted(Reason::PeerGaveUp)
        } else if self.is_paused() {
            Work::Paused
        } else if self.is_held_up() {
            Work::Delayed
        } else {
            Work::Ready
        }
    }

    #[inline]
    fn work_left(&mut self, cx: &mut Context<'_>) -> Work {
        if self.runnable && self.waits_for_room() && self.session.wanted_reply_bytes() > 0 {
            return Work::Delayed;
        }
        let progress = self.progress;
        match progress {
            Progress::Closing => Work::Finished(Reason::Protocol),
            Progress::BecomesReplica => Work::Finished(Reason::BecomesReplica),
            _ if self.publishing == Publishing::HeldUp => Work::Delayed,
            Progress::NeedsInput if self.peer.has_ended() && self.session.expects_reply() => {
                Work::InProgress
            }
            Progress::NeedsInput => Work::Idle,
            Progress::Waiting if !self.has_timed_out(cx) => self.waiting_work(),
            Progress::Waiting | Progress::Yielded => {
                self.runnable = true;
                Work::Yielded
            }
        }
    }

    #[inline]
    fn has_enough_input(&mut self) -> bool {
        match self.progress {
            Progress::NeedsInput | Progress::Yielded => false,
            Progress::Waiting => self.session.parser().buffered() > READ_AHEAD_MAX,
            Progress::Closing | Progress::BecomesReplica => true,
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
    fn send(&mut self, cx: &mut Context<'_>) -> Result<(), Reason> {
        if self.session.is_killed() {
            return Err(Reason::Killed);
        }
        self.flush(cx, None).map_err(|_| Reason::PeerGaveUp)?;
        if self.pending() >= LARGE_OUTPUT || self.unsent.is_some() {
            self.publish_sizes();
        }
        Ok(())
    }

    fn start_timing(&mut self, weight: u32) {
        self.time_next_reply(weight);
    }

    #[inline]
    fn may_read(&mut self) -> bool {
        self.has_room_for_input()
    }

    #[inline]
    fn note_input(&mut self) {
        self.runnable |= self.progress != Progress::Waiting && !self.peer.has_ended();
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
        if self.settle_before_sleep(cx, &|_| None).is_some() {
            self.refuse_in_session(cx);
        }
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

    /// See [`Session::cancel_wait`](crate::engine::Session::cancel_wait).
    #[cold]
    pub(super) fn cancel_wait(&mut self) -> bool {
        self.session.cancel_wait(&self.context.worker.borrow().server)
    }

    /// The state of a session whose next request waits.
    fn waiting_work(&mut self) -> Work {
        if self.endpoint.is_abandoned() && self.cancel_wait() {
            Work::Aborted(Reason::ClientLeft)
        } else if self.session.expects_reply() {
            Work::InProgress
        } else {
            Work::Blocked
        }
    }
}
