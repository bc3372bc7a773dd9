//! The admission of a connection's large requests and replies. A gateway's connection with
//! [precedence](crate::state::account::Precedence) is admitted at once.

use std::task::Context;

use super::{Connection, Endpoint};
use crate::engine::Progress;
use crate::state::account::{ACCOUNT, Holding, Need, Pace, Purpose};

impl Connection {
    #[inline]
    pub(in crate::server::connection) fn has_large_work(&self) -> bool {
        self.budget.as_ref().is_some_and(|budget| budget.admission.has_work())
    }

    #[inline]
    pub(in crate::server::connection) fn waits_for_room(&self) -> bool {
        self.budget.as_ref().is_some_and(|budget| budget.admission.is_waiting())
    }

    /// Whether the connection may read from its client. If not, the task is woken when it may.
    #[inline]
    pub(in crate::server::connection) fn may_read(&mut self, cx: &Context<'_>) -> bool {
        self.budget.is_none()
            || ((!self.is_backed_up() || self.is_stalled()) && self.may_collect(cx, false))
    }

    /// Whether the connection may add to [`Holding::collected`]. A slot migration never waits.
    #[inline]
    pub(in crate::server::connection) fn may_collect(
        &mut self,
        cx: &Context<'_>,
        has_precedence: bool,
    ) -> bool {
        let Some(budget) = &self.budget else { return true };
        budget.admission.covers(self.holding(budget))
            || self.session.client.carries_dataset()
            || self.reserve(cx, has_precedence)
    }

    #[cold]
    fn reserve(&mut self, cx: &Context<'_>, has_precedence: bool) -> bool {
        let held = self.ask_for_admission(cx, Purpose::Collect, has_precedence);
        if let (Some(held), Some(budget)) = (held, &mut self.budget) {
            budget.admission.reserve(held);
        }
        self.settle();
        held.is_some()
    }

    /// Whether the session may run. If so, sets the limits of its turn.
    #[inline]
    pub(in crate::server::connection) fn may_run(
        &mut self,
        cx: &Context<'_>,
        has_precedence: bool,
    ) -> bool {
        if self.budget.is_none() {
            return true;
        }
        self.settle_large_work();
        // A wait must be able to end, because other clients may be queued behind it.
        let asks = self.session.needs_admission() && self.progress != Progress::Waiting;
        if asks && self.ask_for_admission(cx, Purpose::Run, has_precedence).is_none() {
            return false;
        }
        let client = &mut self.session.client;
        client.pace = (!client.carries_dataset()).then(|| Pace::new(ACCOUNT.balance(), asks));
        true
    }

    /// Returns what the connection holds if it is admitted.
    #[cold]
    fn ask_for_admission(
        &mut self,
        cx: &Context<'_>,
        purpose: Purpose,
        has_precedence: bool,
    ) -> Option<Holding> {
        let held = self.holding(self.budget.as_ref()?);
        let budget = self.budget.as_mut()?;
        let ticket = (self.context.worker.borrow().clock.time().0, self.session.client.shared.id);
        let is_awaited = matches!(&self.endpoint, Endpoint::Link(link) if link.is_awaited());
        let is_uncertain = self.session.client.pace.is_some_and(|pace| pace.is_uncertain);
        budget.admission.select_queue(match self.backlog {
            None if is_awaited => Need::Awaited,
            None if is_uncertain && held.is_small() => Need::Uncertain,
            _ => Need::Large,
        });
        let mut balance = ACCOUNT.balance();
        if has_precedence {
            balance.capacity = usize::MAX;
        }
        if budget.admission.ask(purpose, held, balance, ticket, cx.waker()) {
            return Some(held);
        }
        if let Some(stream) = self.endpoint.socket() {
            budget.socket.measure_unread(stream);
        }
        None
    }
}
