//! The closing of a gateway's connections after each stall, while its node steps aside.
//!
//! A library sends its whole pipeline again if the connection closes before the last reply. So a
//! connection closes between two pipelines, where no write can run twice, and not within a
//! transaction. A blocked request is cancelled. A connection that many callers share may never
//! pause. It closes between two rounds instead, where each request has either its reply or no
//! effect.

use std::cell::Cell;

use super::Gateway;
use crate::base::Millis;
use crate::state::Server;

/// The number of stalls after which a connection closes even if its client has not paused.
const STALLS_MAX: u32 = 3;

/// A worker's count of the stalls after which its connections had to close.
#[derive(Default)]
pub(super) struct StallCount {
    count: Cell<u32>,
    latest: Cell<Millis>,
}

impl StallCount {
    #[inline]
    pub(super) fn get(&self) -> u32 {
        self.count.get()
    }

    /// Counts the latest stall if the node steps aside. Returns whether that stall is new.
    pub(super) fn update(&self, server: &Server) -> bool {
        let stall = server.stats.stalls.latest().filter(|_| server.autopilot.steps_aside());
        let is_new = stall.is_some_and(|stall| self.latest.replace(stall) != stall);
        self.count.update(|count| count.wrapping_add(u32::from(is_new)));
        is_new
    }
}

impl Gateway {
    /// Called after each event. Makes the router close the connection, if that is due and safe.
    #[inline]
    pub(super) fn follow_stalls(&mut self) {
        if self.home.context.gateways.stalls.get() != self.stalls_before {
            self.step_aside();
        }
    }

    #[cold]
    fn step_aside(&mut self) {
        let stalls = self.home.context.gateways.stalls.get();
        let has_paused =
            self.home.awaits_input && (self.router.is_at_rest() || self.router.is_only_blocked());
        if has_paused || stalls.wrapping_sub(self.stalls_before) >= STALLS_MAX {
            self.stalls_before = stalls;
            self.router.step_aside();
            self.is_due = true;
        }
    }
}
