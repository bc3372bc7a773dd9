//! A connection under a container's memory limit: it applies the rules of
//! [the account](crate::state::account) to its reads, turns and writes, and charges its buffers.

use std::io::{self, IoSlice};
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use super::Connection;
use super::endpoint::Endpoint;
use crate::engine::Progress;
use crate::resp::Parser;
use crate::server::net::SocketBuffers;
use crate::state::account::{
    ACCOUNT, Admission, Charge, Holding, PORTION_MIN, Pace, SMALL_MAX, Unfilled,
};
use crate::state::{ClientFlags, Mail};

/// Input up to this size is worth copying, to free the rest of its buffer.
const SHRUNK_MAX: usize = 128 * 1024;

/// A connection's state in the account.
#[derive(Debug, Default)]
pub(super) struct Budget {
    charge: Charge,
    unfilled: Unfilled,
    admission: Admission<'static>,
    socket: SocketBuffers,
    /// The memory that a gateway connection has outside its session.
    pub relayed: Holding,
    /// The bytes of the copies that it will make of them.
    pub relayed_copies: usize,
    /// The bytes that have been read since the backlog was last empty.
    read_ahead: usize,
    /// The account's portion when the task was last woken.
    pub portion: usize,
    /// At most this much of the unsent output consists of pushes.
    pushed: usize,
    /// The size of the latest push, until the connection has tried to send it.
    latest_push: Option<usize>,
    /// The number of the latest review, and the bytes that the client had taken and sent by then.
    review: u64,
    moved: (u64, u64),
    /// The number of reviews for which the latest large request has waited here. TCP backs off
    /// meanwhile, so the client's next bytes may take as long.
    waited_reviews: u32,
    /// The client has taken no output for a whole interval between reviews.
    is_stalled: bool,
}

impl Budget {
    /// Writes as much of `slices` as the portion allows. A link has its trunk's window instead.
    #[inline]
    pub fn poll_write(
        &mut self,
        endpoint: &mut Endpoint,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let wanted = slices.iter().map(|slice| slice.len()).sum();
        let mut room = match endpoint.socket() {
            Some(stream) => ready!(self.socket.poll_room(stream, cx, (wanted, self.portion))),
            None => wanted,
        };
        let count = ready!(match slices {
            [only] => endpoint.poll_write(cx, &only[..room]),
            _ => {
                let mut allowed = smallvec::SmallVec::<[_; super::output::SLICES_MAX]>::new();
                for slice in slices {
                    let len = slice.len().min(room);
                    allowed.extend((len > 0).then(|| IoSlice::new(&slice[..len])));
                    room -= len;
                }
                endpoint.poll_write_vectored(cx, &allowed)
            }
        })?;
        self.socket.note_written(count);
        self.is_stalled = false;
        Poll::Ready(Ok(count))
    }
}

/// Frees the unused part of a parser's buffers, unless the account has room to spare.
#[inline]
pub(super) fn shrink_if_needed(parser: &mut Parser, is_waiting: bool) {
    let is_filling = parser.missing() > 0 && !is_waiting;
    if (1..=SHRUNK_MAX).contains(&parser.buffered()) && !is_filling && !ACCOUNT.balance().is_ample()
    {
        parser.shrink();
    }
}

/// Charging.
impl Connection {
    /// Called whenever the task is woken. Without a limit, this is one load.
    #[inline]
    pub(super) fn follow_account(&mut self) {
        if self.budget.is_some() != ACCOUNT.is_on() {
            self.toggle_budget();
        }
        let Some(budget) = &mut self.budget else { return };
        budget.portion = ACCOUNT.balance().portion();
        let review = ACCOUNT.reviews.load(Relaxed);
        if std::mem::replace(&mut budget.review, review) != review {
            self.review();
        }
    }

    #[cold]
    fn toggle_budget(&mut self) {
        if self.budget.is_some() {
            return self.leave_account();
        }
        self.budget = Some(Box::default());
        self.note_read(0);
    }

    pub(super) fn leave_account(&mut self) {
        self.budget = None;
        self.session.client.pace = None;
        self.session.client.shared.charged.store(0, Relaxed);
    }

    #[inline]
    fn holding(&self, budget: &Budget) -> Holding {
        let session = self.session.holding();
        let backlog = self.backlog.as_ref().map_or(0, |backlog| backlog.owned_bytes());
        // A client that sends without reading makes the node collect its replies too.
        let unread = if budget.is_stalled && self.is_backed_up() { backlog } else { 0 };
        Holding {
            total: session.total + budget.relayed.total + backlog,
            collected: session.collected + budget.relayed.collected + unread,
            missing: session.missing + budget.relayed.missing,
        }
    }

    /// Charges what the connection holds now.
    #[inline]
    pub(super) fn settle(&mut self) {
        let Some(held) = self.budget.as_ref().map(|budget| self.holding(budget)) else { return };
        let Some(budget) = &mut self.budget else { return };
        if let Some(stream) = self.endpoint.socket() {
            budget.socket.after_writes(stream, budget.portion);
        }
        let reserved =
            budget.admission.follow(held, self.session.needs_admission()) + budget.relayed_copies;
        budget.unfilled.set(reserved);
        let in_socket = budget.socket.unsent + budget.socket.unread;
        let bytes = held.total + reserved + in_socket;
        budget.charge.set(bytes);
        let needs_review = in_socket > 0
            || self.backlog.is_some()
            || budget.admission.has_work()
            || (budget.portion == PORTION_MIN && bytes > 2 * PORTION_MIN);
        let shared = &self.session.client.shared;
        shared.charged.store(if needs_review { bytes.max(1) as u64 } else { 0 }, Relaxed);
    }

    /// Called before the task sleeps.
    #[inline]
    pub(super) fn settle_before_sleep(&mut self) {
        if self.budget.is_some() && self.suspended.is_none() {
            self.shrink_input();
            self.settle();
        }
    }

    /// Called around each turn, so that the admission notices the end of a large request.
    #[inline]
    pub(super) fn settle_large_work(&mut self) {
        if self.budget.as_ref().is_some_and(|budget| budget.admission.has_work()) {
            self.settle();
        }
    }

    #[inline]
    pub(super) fn shrink_input(&mut self) {
        let is_waiting = self.waits_for_room();
        shrink_if_needed(self.session.parser(), is_waiting);
    }

    /// Measures the socket, and finds out whether the client has stopped. No event reports either.
    #[cold]
    fn review(&mut self) {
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
        }
        let taken = shared.net_out_bytes.get().wrapping_sub(budget.socket.unsent as u64);
        let sent = shared.net_in_bytes.get();
        let before = std::mem::replace(&mut budget.moved, (taken, sent));
        let waits_for_trunk = self.backlog.is_some()
            && matches!(&self.endpoint, Endpoint::Link(link) if link.has_credit());
        budget.is_stalled = !waits_for_trunk
            && taken == before.0
            && (self.backlog.is_some() || budget.socket.unsent > 0);
        if sent == before.1 {
            budget.admission.cancel_reservation();
        }
        let has_input = budget.socket.unread + self.endpoint.unread() > 0;
        budget.waited_reviews = match is_waiting && has_input && !self.session.needs_admission() {
            true => budget.waited_reviews + 1,
            false => budget.waited_reviews.saturating_sub(1),
        };
        let waits_for_node = is_waiting
            || waits_for_trunk
            || has_input
            || self.progress != Progress::NeedsInput
            || self.session.client.flags.contains(ClientFlags::BLOCKED);
        let is_silent = budget.moved == before && budget.waited_reviews == 0;
        match is_silent && (budget.is_stalled || !waits_for_node) {
            true => drop(shared.stalled_reviews.fetch_add(1, Relaxed)),
            false => shared.stalled_reviews.store(0, Relaxed),
        }
    }

    #[inline]
    pub(super) fn note_read(&mut self, bytes: usize) {
        let Some(budget) = &mut self.budget else { return };
        budget.read_ahead = if self.backlog.is_some() { budget.read_ahead + bytes } else { 0 };
        if let Some(stream) = self.endpoint.socket() {
            budget.socket.note_read(stream, bytes, ACCOUNT.receive_buffer.load(Relaxed));
        }
    }

    /// Drops the output that a connection leaves in its socket when it is cut short. The kernel
    /// would keep it for as long as the client stays.
    pub(super) fn discard_unsent(&self) {
        let has_unsent = self.budget.as_ref().is_some_and(|budget| budget.socket.unsent > 0);
        let is_cut_short = self.backlog.is_some() || self.session.is_killed();
        let is_needed = has_unsent && is_cut_short && !ACCOUNT.balance().is_ample();
        if let Some(stream) = self.endpoint.socket().filter(|_| is_needed) {
            stream.discard_unsent();
        }
    }
}

/// Portions.
impl Connection {
    /// Whether a portion of replies waits for the client.
    #[inline]
    fn is_backed_up(&self) -> bool {
        self.budget.as_ref().is_some_and(|it| self.pending() >= it.portion + it.pushed)
    }

    /// Whether the client sends without reading, as many do until their whole pipeline is sent.
    #[inline]
    pub(super) fn is_stalled(&self) -> bool {
        self.budget.as_ref().is_some_and(|budget| budget.is_stalled)
    }

    /// Whether the connection must add no replies until its client has read more.
    #[inline]
    pub(super) fn must_drain(&self) -> bool {
        self.is_backed_up() && !self.prefers_replies()
    }

    /// Whether to run the pipeline of a stalled client, because its replies are not much larger
    /// than its requests. The parser's one buffer would need twice their size to grow.
    pub(super) fn prefers_replies(&self) -> bool {
        let read = self.budget.as_ref().map_or(0, |budget| budget.read_ahead);
        self.is_stalled() && read > SMALL_MAX && self.retained() < 2 * read
    }

    fn unsent(&mut self) -> usize {
        self.pending() + self.session.out().len() + self.relayed.output
    }

    /// Passes a message to the session. A push that will have to wait is not copied.
    pub(super) fn deliver_within_budget(&mut self, mail: Mail) {
        let before = self.unsent();
        let (Some(budget), Mail::Push(push)) = (&self.budget, &mail) else {
            return self.session.deliver(mail);
        };
        let is_long_line =
            matches!(&**push, crate::resp::Value::Simple(it) if it.len() > SMALL_MAX);
        match is_long_line || before >= budget.portion || !ACCOUNT.balance().is_ample() {
            true => self.session.deliver_shared(mail),
            false => self.session.deliver(mail),
        }
        let len = self.unsent() - before;
        if let Some(budget) = &mut self.budget {
            budget.pushed += len;
            budget.latest_push = Some(len);
        }
    }

    /// Whether the connection must be closed, because pushes keep arriving that its client does not
    /// take. Nothing else limits those. A single large message closes no connection.
    #[inline]
    pub(super) fn outgrows_account(&mut self) -> bool {
        let unsent = if self.budget.is_some() { self.unsent() } else { 0 };
        let Some(budget) = &mut self.budget else { return false };
        budget.pushed = budget.pushed.min(unsent);
        let Some(latest) = budget.latest_push.take() else { return false };
        let bytes = budget.pushed.saturating_sub(latest);
        let balance = ACCOUNT.balance();
        let copies = self.backlog.as_ref().map_or(0, |it| it.owned_bytes()) + budget.relayed.total;
        let is_overdrawn = balance.charged >= balance.capacity && copies > SMALL_MAX;
        let lacks_room = is_overdrawn || (balance.is_exhausted() && budget.is_stalled);
        let bytes_max = if lacks_room { SMALL_MAX } else { balance.capacity / 2 };
        let is_over =
            bytes > bytes_max && !self.session.client.flags.contains(ClientFlags::NO_EVICT);
        if is_over {
            let stats = &self.context.worker.borrow().server.stats;
            stats.budget.closed_clients.fetch_add(1, Relaxed);
            stats.evicted_clients.fetch_add(1, Relaxed);
            let client = self.session.client.shared.id;
            tracing::warn!(client, bytes, "memory budget: dropping a client with unread messages");
        }
        is_over
    }
}

/// Admission.
impl Connection {
    #[inline]
    pub(super) fn waits_for_room(&self) -> bool {
        self.budget.as_ref().is_some_and(|budget| budget.admission.is_waiting())
    }

    /// Whether the connection may read from its client. If not, the task is woken when it may.
    #[inline]
    pub(super) fn may_read(&mut self, cx: &Context<'_>) -> bool {
        self.budget.is_none()
            || ((!self.is_backed_up() || self.is_stalled()) && self.may_collect(cx))
    }

    /// Whether the connection may add to [`Holding::collected`]. A slot migration never waits.
    #[inline]
    pub(super) fn may_collect(&mut self, cx: &Context<'_>) -> bool {
        let Some(budget) = &self.budget else { return true };
        budget.admission.covers(self.holding(budget))
            || self.session.client.carries_dataset()
            || self.reserve(cx)
    }

    #[cold]
    fn reserve(&mut self, cx: &Context<'_>) -> bool {
        let held = self.ask_for_admission(cx);
        if let (Some(held), Some(budget)) = (held, &mut self.budget) {
            budget.admission.reserve(held);
        }
        self.settle();
        held.is_some()
    }

    /// Whether the session may run. If so, sets the limits of its turn.
    #[inline]
    pub(super) fn may_run(&mut self, cx: &Context<'_>) -> bool {
        if self.budget.is_none() {
            return true;
        }
        self.settle_large_work();
        // A wait must be able to end, because other clients may be queued behind it.
        let asks = self.session.needs_admission() && self.progress != Progress::Waiting;
        if asks && self.ask_for_admission(cx).is_none() {
            return false;
        }
        let client = &mut self.session.client;
        client.pace = (!client.carries_dataset()).then(|| Pace::new(ACCOUNT.balance(), asks));
        true
    }

    /// Returns what the connection holds if it is admitted.
    #[cold]
    fn ask_for_admission(&mut self, cx: &Context<'_>) -> Option<Holding> {
        let held = self.holding(self.budget.as_ref()?);
        let budget = self.budget.as_mut()?;
        let ticket = (self.context.worker.borrow().clock.time().0, self.session.client.shared.id);
        if budget.admission.ask(held, ACCOUNT.balance(), ticket, cx.waker()) {
            return Some(held);
        }
        if let Some(stream) = self.endpoint.socket() {
            budget.socket.measure_unread(stream);
        }
        None
    }
}
