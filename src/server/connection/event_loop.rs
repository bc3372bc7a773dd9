//! The loop of every connection: a client of the node's own port, a link, or a gateway's client.
//!
//! The loop reads requests, has a [`Responder`] answer them, and writes the replies. It runs in the
//! connection's task, or in that of a trunk which has bytes for it ([`super::task`]).

use std::task::{Context, Poll, ready};

use super::input::LARGE_READS_MAX;
use super::{Connection, yield_to_others};
use crate::resp::Parser;

/// The state of a [`Responder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// It has nothing to run and nothing to send.
    Idle,
    /// It has nothing to run now.
    Waiting,
    Ready,
    /// It must not run until the client has read more.
    Paused,
    /// The connection must end.
    Over,
}

/// What answers a connection's requests: its session, or a gateway's router in front of that.
pub(super) trait Responder {
    fn connection(&mut self) -> &mut Connection;

    /// The connection, with the parser for its input unless that is the session's.
    fn input(&mut self) -> (&mut Connection, Option<&mut Parser>);

    /// Called first for each event.
    fn begin(&mut self, cx: &mut Context<'_>);

    fn work(&mut self) -> Work;

    /// Runs one turn. Returns whether its replies may wait for those of other connections.
    fn run(&mut self, cx: &mut Context<'_>) -> bool;

    /// Writes the output, and applies its limits. `None` ends the connection.
    fn send(&mut self, cx: &mut Context<'_>) -> Option<()>;

    /// The result of the event, or `None` if the loop should read.
    fn outcome(&mut self, cx: &mut Context<'_>) -> Option<Poll<()>>;

    /// Whether the memory account allows a read. If not, the task is woken when it does.
    fn may_read(&mut self) -> bool;

    /// Records that bytes have arrived, or the end of the input.
    fn note_input(&mut self);

    /// Called when no more input is available.
    fn rest(&mut self);

    /// Called last for each event.
    fn settle(&mut self, cx: &mut Context<'_>);

    /// Handles a wake-up of the connection's task. Ready when the connection is over.
    #[inline]
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let connection = self.connection();
        connection.is_in_own_task = true;
        connection.awaits_input = false;
        if connection.suspended.is_some() {
            ready!(connection.resume(cx));
        }
        self.begin(cx);
        self.handle(cx)
    }

    /// Does the work of an event, after [`Responder::begin`]. Ready when the connection is over.
    fn handle(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let outcome = serve(self, cx);
        self.settle(cx);
        outcome
    }
}

#[inline(always)]
fn serve(responder: &mut (impl Responder + ?Sized), cx: &mut Context<'_>) -> Poll<()> {
    let mut has_run = false;
    let mut budget = LARGE_READS_MAX;
    loop {
        responder.connection().read_mail(cx);
        let work = responder.work();
        if work == Work::Ready {
            // Yield, or a client that gets no replies, such as a migration's source, would
            // monopolize the worker.
            if std::mem::replace(&mut has_run, true) {
                return yield_to_others(cx);
            }
            let may_postpone = responder.run(cx);
            if responder.connection().suspended.is_some() {
                return responder.connection().await_resumption(cx);
            }
            if continues_large_argument(responder, cx, &mut budget) {
                has_run = false;
                continue;
            }
            if responder.connection().postpones_write(cx, may_postpone) {
                return Poll::Pending;
            }
        }
        if work == Work::Over || (work != Work::Idle && responder.send(cx).is_none()) {
            return Poll::Ready(());
        }
        if work != Work::Paused {
            if let Some(outcome) = responder.outcome(cx) {
                return outcome;
            }
        } else if responder.work() != Work::Paused {
            continue;
        } else if responder.connection().ended {
            return Poll::Pending;
        }
        // A paused connection reads too, because many clients send a whole pipeline before they do.
        if read(responder, cx).is_pending() {
            if work != Work::Paused {
                responder.rest();
            }
            return Poll::Pending;
        }
        let (connection, parser) = responder.input();
        if connection.is_new && connection.rejects_first_bytes(parser) {
            return Poll::Ready(());
        }
        if work != Work::Paused {
            connection.sample_request();
        }
    }
}

/// Reads once, and returns the number of bytes. Zero means that the input has ended.
#[inline]
fn read(responder: &mut (impl Responder + ?Sized), cx: &mut Context<'_>) -> Poll<usize> {
    if !responder.may_read() {
        return Poll::Pending;
    }
    let (connection, parser) = responder.input();
    let count = ready!(connection.read(cx, parser));
    responder.note_input();
    Poll::Ready(count)
}

/// Reads more of a large argument that is incomplete, and returns whether bytes arrived. Such an
/// argument takes up to three reads. Ending the turn after each would cost a poll of all sockets,
/// and a write for each reply of a pipeline.
#[inline]
fn continues_large_argument(
    responder: &mut (impl Responder + ?Sized),
    cx: &mut Context<'_>,
    budget: &mut usize,
) -> bool {
    let (connection, parser) = responder.input();
    if connection.awaits_large_argument(parser)
        && *budget > 0
        && let Poll::Ready(count @ 1..) = read(responder, cx)
    {
        *budget = budget.saturating_sub(count);
        return true;
    }
    false
}
