//! Restoration: brings the links to the client's tracking options and subscriptions, after a
//! request, a lost link or a new layout has made them differ.

use super::{Router, Transport};
use crate::base::Millis;
use crate::gateway::context::Context;

/// The interval at which the router tries again, while a node is unavailable.
const INTERVAL: Millis = Millis(200);

/// What a restoration has left to do, in ascending order of urgency.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Remainder {
    #[default]
    Nothing,
    /// A node is unavailable, or has yet to answer.
    AwaitsNode,
    /// A link has parts in flight, whose halt must stay, or the connection waits for a pause.
    AwaitsRound,
}

/// The schedule of a connection's restorations.
#[derive(Debug, Default)]
pub(super) struct Restoration {
    due_at: Option<Millis>,
    remainder: Remainder,
}

impl Restoration {
    #[inline]
    pub fn due_at(&self) -> Option<Millis> {
        self.due_at
    }

    /// Makes the next [`Router::advance`] compare the links with the client's state.
    pub fn request(&mut self) {
        self.due_at = Some(Millis::ZERO);
    }

    #[inline]
    pub fn note_end_of_round(&mut self) {
        if self.remainder == Remainder::AwaitsRound {
            self.request();
        }
    }
}

impl<T: Transport> Router<T> {
    #[inline]
    pub(super) fn restore_if_due(&mut self, cx: &mut Context<'_>) {
        if self.restoration.due_at.is_some_and(|at| at <= cx.now) && self.closure.is_none() {
            let remainder = self.restore(cx);
            let due_at = (remainder != Remainder::Nothing).then(|| cx.now + INTERVAL);
            self.restoration = Restoration { due_at, remainder };
        }
    }

    #[cold]
    fn restore(&mut self, cx: &mut Context<'_>) -> Remainder {
        self.publish_broken_redirect(cx);
        let tracking = self.restore_tracking(cx).max(self.restore_redirect_target(cx));
        let subscriptions = self.restore_subscriptions(cx);
        tracking.max(subscriptions).max(self.report_gap(cx.now))
    }
}
