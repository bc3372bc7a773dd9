//! The link to a gateway connection's home session, which runs in the connection's own task.

use std::task::Context;

use super::Gateway;
use crate::engine::Progress;
use crate::gateway::{HOME, LinkFailure};
use crate::server::connection::LARGE_OUTPUT;
use crate::server::connection::flow::Publishing;
use crate::state::ClientFlags;

/// The most of the home session's output that the router gets at once.
const PIECE_MAX: usize = 128 * 1024;

impl Gateway {
    /// Passes the router's encoded requests to the home session. Returns whether it has new
    /// requests.
    #[inline]
    pub(super) fn write_home(&mut self) -> bool {
        let requests = &mut self.router.links.unmarked(HOME).out;
        let home = &mut self.home;
        let has_parsed = home.session.has_parsed_requests()
            && home.progress == Progress::NeedsInput
            && !home.runnable;
        if requests.is_empty() && !has_parsed {
            return false;
        }
        let parser = home.session.parser();
        let buffers = &mut home.context.buffers.borrow_mut();
        parser.borrow(buffers);
        requests.drain(|bytes| parser.feed(bytes));
        home.runnable = true;
        true
    }

    /// The router checks permissions with the session's user, which is reloaded only on a run.
    #[inline]
    pub(super) fn follow_users(&mut self) {
        let home = &mut self.home;
        home.runnable |=
            home.context.worker.borrow().server.acl.version() != home.session.client.user_version;
    }

    /// Runs the home session if it can run, and passes its output to the router. Returns whether it
    /// has run for as long as a turn may take.
    #[inline]
    pub(super) fn run_home(&mut self, cx: &mut Context<'_>) -> bool {
        let is_idle = !self.home.runnable && self.home.progress == Progress::NeedsInput;
        !(is_idle && self.home_output.is_none()) && self.run_busy_home(cx)
    }

    fn run_busy_home(&mut self, cx: &mut Context<'_>) -> bool {
        let home = &mut self.home;
        let mut is_out_of_time = false;
        // A wait must be able to end, because other clients may be queued behind it.
        let mut may_run = self.home_output.is_none() || home.progress == Progress::Waiting;
        let wants_to_run = home.runnable && may_run && !home.is_held_up();
        may_run &= !wants_to_run || home.may_run();
        if wants_to_run && may_run {
            if home.progress != Progress::Waiting {
                home.session.client.set(ClientFlags::BLOCKED, false);
            }
            home.run_session();
            if home.suspended.is_some() {
                return true;
            }
            is_out_of_time = home.session.is_out_of_time();
            if is_out_of_time {
                self.read_clock();
            }
        }
        let home = &mut self.home;
        let has_timed_out = home.progress == Progress::Waiting && home.has_timed_out(cx);
        if has_timed_out
            || (home.progress == Progress::Yielded && home.publishing != Publishing::HeldUp)
        {
            home.runnable = true;
            self.is_due |= may_run;
        }
        let is_readable = self.read_home();
        let is_closed = self.home.progress == Progress::Closing && self.home_output.is_none();
        if is_closed || !is_readable {
            self.with_router(|router, cx| router.fail(HOME, &LinkFailure::Ended, cx));
        }
        is_out_of_time
    }

    /// Passes on as much of the session's output as the router wants. Returns false if the router
    /// cannot read it.
    fn read_home(&mut self) -> bool {
        let session = &mut self.home.session;
        let has_output =
            !(session.out().is_empty() || session.holds_output() || session.is_killed());
        if !has_output && self.home_output.is_none() {
            return true;
        }
        let now = self.now;
        if has_output {
            self.note_activity();
        }
        let mut is_readable = true;
        let piece_max = self.portion().min(PIECE_MAX);
        let is_wanted = self.takes(HOME, true);
        let Gateway { home, router, home_output, .. } = self;
        if has_output {
            let out = home.session.out();
            if home_output.is_none() && out.len() <= piece_max && is_wanted {
                out.drain(|bytes| is_readable &= router.receive(HOME, bytes, now).is_ok());
            } else {
                home_output.get_or_insert_default().take_from(out);
            }
            out.give_back(&mut home.context.buffers.borrow_mut());
        }
        while self.home_output.is_some() && self.takes(HOME, true) {
            let Gateway { router, home_output, is_due, .. } = self;
            let Some(queue) = home_output else { break };
            let len = queue.first().len().min(piece_max);
            is_readable &= router.receive(HOME, &queue.first()[..len], now).is_ok();
            queue.advance(len);
            home_output.take_if(|queue| queue.is_empty());
            *is_due = true;
            if router.out.len() >= LARGE_OUTPUT.min(piece_max) {
                break;
            }
        }
        self.count_home_output();
        is_readable
    }

    /// Ends the home session if its request is blocked or paused. The router then loses that link.
    #[cold]
    pub(super) fn cancel_home(&mut self) {
        if self.router.links[HOME].has_parts() && self.home.cancel_wait() {
            self.home.runnable = true;
            self.is_due = true;
        }
    }

    /// Ends the home session if it waits for the end of the pause with which its node shuts down.
    #[cold]
    pub(super) fn end_paused_home(&mut self) {
        if self.home.session.is_paused() && self.home_output.is_none() {
            self.with_router(|router, cx| router.leave_home(cx));
            self.home.runnable |= self.home.cancel_wait();
            self.is_due = true;
        }
    }

    /// Whether the home session waits in a blocking command or in WAIT.
    pub(super) fn is_home_blocked(&self) -> bool {
        self.home.session.client.flags.contains(ClientFlags::UNBLOCKABLE)
    }
}
