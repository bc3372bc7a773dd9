//! The cancellation of a gateway's request that waits, and has had no effect yet.

use super::Session;
use crate::engine::wait::Wait;
use crate::state::{ClientFlags, Server};

impl Session {
    /// Whether the next request waits for the end of a pause, and all earlier replies are taken.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        matches!(self.wait, Some(Wait::Pause)) && self.out.is_empty() && !self.holds_output()
    }

    /// Ends the session without a reply, if its request is blocked or paused. Returns false if the
    /// request gets a reply instead, as when another thread has just popped an element for it.
    pub fn cancel_wait(&mut self, server: &Server) -> bool {
        let is_cancelled = match &self.wait {
            Some(Wait::Keys(wait)) => wait.give_up(server),
            Some(wait @ Wait::Durability(durability)) if !durability.holds_output() => {
                wait.abandon(&self.client, server);
                true
            }
            _ => self.is_paused(),
        };
        if is_cancelled {
            self.stop_waiting();
            self.client.set(ClientFlags::CLOSE_AFTER_REPLY, true);
        }
        is_cancelled
    }
}
