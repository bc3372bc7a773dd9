//! The review of a connection, which the `budget` thread asks for ten times a second.

use std::sync::atomic::Ordering::Relaxed;

use super::{Connection, Endpoint};
use crate::engine::Progress;
use crate::state::ClientFlags;
use crate::state::account::ACCOUNT;

/// A gateway's reminder is valid for this many reviews. It sends at least one a second.
const REMINDER_REVIEWS: u32 = 30;

impl Connection {
    /// Measures the socket, and finds out whether the client has stopped. No event reports either.
    /// `elapsed` counts this review and those that the connection has skipped.
    #[cold]
    pub(super) fn review(&mut self, elapsed: u32) {
        let is_waiting = self.waits_for_room();
        if is_waiting {
            self.record_activity(); // the wait must not count toward `timeout`
        }
        let shared = &self.session.client.shared;
        let Some(budget) = self.budget.as_mut().filter(|_| shared.charged.load(Relaxed) > 0) else {
            return shared.stalled_reviews.store(0, Relaxed);
        };
        if let Some(stream) = self.endpoint.socket() {
            budget.socket.measure_unsent(stream, budget.portion);
            budget.socket.measure_unread(stream);
            budget.socket.make_room_for_retransmissions(stream, ACCOUNT.balance().unqueued_max());
        }
        let taken = shared.net_out_bytes.get().wrapping_sub(budget.socket.unsent as u64);
        let sent = shared.net_in_bytes.get();
        let before = std::mem::replace(&mut budget.moved, (taken, sent));
        budget.delayed_reviews = match &self.endpoint {
            Endpoint::Link(link) if link.take_reminder() => REMINDER_REVIEWS,
            _ => budget.delayed_reviews.saturating_sub(elapsed),
        };
        let has_credit = matches!(&self.endpoint, Endpoint::Link(link) if link.has_credit());
        let is_held_back = budget.delayed_reviews > 0 || budget.turn.is_queued();
        let waits_to_write = self.backlog.is_some() && (has_credit || is_held_back);
        budget.is_stalled = !waits_to_write
            && taken == before.0
            && (self.backlog.is_some() || budget.socket.unsent > 0);
        let is_delayed = if self.backlog.is_some() { waits_to_write } else { is_waiting };
        shared.is_delayed.store(is_delayed && !budget.is_stalled, Relaxed);
        if sent == before.1 {
            budget.admission.cancel_reservation();
        }
        let has_input = budget.socket.unread + self.endpoint.unread() > 0;
        budget.waited_reviews = match is_waiting && has_input && !self.session.needs_admission() {
            true => budget.waited_reviews + elapsed,
            false => budget.waited_reviews.saturating_sub(elapsed),
        };
        let waits_for_node = is_waiting
            || waits_to_write
            || has_input
            || self.progress != Progress::NeedsInput
            || self.session.client.flags.contains(ClientFlags::BLOCKED);
        let is_silent = budget.moved == before && budget.waited_reviews == 0;
        match is_silent && (budget.is_stalled || !waits_for_node) {
            true => drop(shared.stalled_reviews.fetch_add(1, Relaxed)),
            false => shared.stalled_reviews.store(0, Relaxed),
        }
    }
}
