//! A connection under a container's memory limit: it applies the rules of
//! [the account](crate::state::account) to its reads, turns and writes, and charges its buffers.

mod admission;
mod portions;
mod review;
mod turns;

use std::io::{self, IoSlice};
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use self::turns::WriteTurn;
use super::Connection;
use super::endpoint::Endpoint;
use crate::resp::Parser;
use crate::server::net::SocketBuffers;
use crate::state::account::{
    ACCOUNT, Admission, Charge, DELAYED_REVIEW_EVERY, Holding, PORTION_MIN, Unfilled,
};
use crate::state::growth::GROWTH;

/// Input up to this size is worth copying, to free the rest of its buffer.
const SHRUNK_MAX: usize = 128 * 1024;
/// A connection writes one portion before it yields to the others, but at least this much.
const TURN_BYTES_MIN: usize = 16 * 1024;

/// A connection's state in the account.
#[derive(Default)]
pub(super) struct Budget {
    charge: Charge,
    unfilled: Unfilled,
    admission: Admission<'static>,
    socket: SocketBuffers,
    /// The memory that a gateway connection has outside its session.
    pub relayed: Holding,
    /// The bytes of the copies that it will make of them.
    pub relayed_copies: usize,
    /// It needs reviews even if it holds little here.
    pub wants_reviews: bool,
    /// The bytes that have been read since the backlog was last empty.
    read_ahead: usize,
    /// The account's portion when the task was last woken.
    pub portion: usize,
    turn: WriteTurn,
    /// At most this much of the unsent output consists of pushes.
    pushed: usize,
    largest_push: usize,
    /// The size of the latest push, until the connection has tried to send it.
    latest_push: Option<usize>,
    /// The number of the latest review, and the bytes that the client had taken and sent by then.
    review: u64,
    moved: (u64, u64),
    /// The number of reviews for which the latest large request has waited here. TCP backs off
    /// meanwhile, so the client's next bytes may take as long.
    waited_reviews: u32,
    /// For this many more reviews, the link's gateway is known to delay it.
    delayed_reviews: u32,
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
            Some(stream) => {
                // Pushes that pile up extend the turn, because their publisher does not wait.
                let piled_up = self.pushed.saturating_sub(self.largest_push);
                ready!(self.turn.poll(cx, self.portion.max(TURN_BYTES_MIN) + piled_up));
                ready!(self.socket.poll_room(stream, cx, (wanted, self.portion)))
            }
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
        self.turn.note_written(count);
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

impl Connection {
    /// Called whenever the task is woken. Without a limit, this is one load.
    #[inline(always)]
    pub(super) fn follow_account(&mut self, cx: &mut Context<'_>) {
        if self.budget.is_some() != ACCOUNT.is_on() {
            self.toggle_budget();
        }
        let Some(budget) = &mut self.budget else { return };
        budget.portion = ACCOUNT.balance().portion();
        let review = ACCOUNT.reviews.load(Relaxed);
        let elapsed = review - std::mem::replace(&mut budget.review, review);
        if elapsed > 0 {
            self.review(elapsed.min(DELAYED_REVIEW_EVERY) as u32);
        }
        if let Some(budget) = &mut self.budget {
            budget.turn.begin(cx);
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

    #[inline(always)]
    fn holding(&self, budget: &Budget) -> Holding {
        let session = self.session.holding();
        let backlog = self.backlog.as_ref().map_or(0, |backlog| backlog.owned_bytes());
        // A client that sends without reading makes the node collect its replies too.
        let unread = if budget.is_stalled && self.is_backed_up() { backlog } else { 0 };
        Holding {
            total: session.total + budget.relayed.total + backlog,
            collected: session.collected + budget.relayed.collected + unread,
            value: session.value + budget.relayed.value,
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
        let reserved = budget.admission.follow(held, self.session.needs_admission())
            + budget.relayed_copies
            + budget.socket.reserved();
        budget.unfilled.set(reserved);
        let in_socket = budget.socket.unsent + budget.socket.unread;
        let bytes = held.total + reserved + in_socket;
        // The `budget` thread skips the reviews while nothing is charged.
        budget.charge.set(bytes.max(usize::from(budget.wants_reviews)));
        let needs_review = in_socket > 0
            || budget.wants_reviews
            || self.backlog.is_some()
            || budget.admission.has_work()
            || (budget.portion == PORTION_MIN && bytes > 2 * PORTION_MIN);
        let shared = &self.session.client.shared;
        let had_reviews = shared.charged.load(Relaxed) > 0;
        shared.charged.store(if needs_review { bytes.max(1) as u64 } else { 0 }, Relaxed);
        if needs_review && !had_reviews {
            ACCOUNT.report();
            GROWTH.wake();
        }
        let awaits_trunk = self.backlog.is_some()
            && matches!(&self.endpoint, Endpoint::Link(link) if link.has_credit());
        let is_queued = budget.admission.is_waiting() || budget.turn.is_queued() || awaits_trunk;
        if needs_review && !is_queued && budget.delayed_reviews == 0 {
            shared.is_delayed.store(false, Relaxed);
        }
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
        if self.has_large_work() {
            self.settle();
        }
    }

    #[inline]
    pub(super) fn shrink_input(&mut self) {
        let is_waiting = self.waits_for_room();
        shrink_if_needed(self.session.parser(), is_waiting);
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
