//! The task of a gateway connection: moves bytes between the client's socket, its [`Router`], its
//! session on this node (the home session) and its links to other nodes.
//!
//! It wraps an ordinary [`Connection`], which keeps the socket, the home session and the output
//! limits. A gateway connection never moves to another worker.

mod budget;
pub(super) mod dial;
mod home;
mod links;
mod shared;

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::Sleep;

use self::links::Transport;
pub(in crate::server) use self::shared::Gateways;
use super::{Connection, LARGE_OUTPUT, READ_AHEAD_MAX, Relayed, clients_cron, yield_to_others};
use crate::base::Millis;
use crate::commands::reply_limit;
use crate::engine::Progress;
use crate::gateway::{self, Closure, Next, Router};
use crate::resp::OutputQueue;
use crate::server::net::{is_tls_hello, log_rejection};
use crate::server::ticks::EACH_TICK;
use crate::state::ClientFlags;
use crate::types::compact::prefetch_value;

/// The most rounds that a connection runs on its own node before it yields to the worker's other
/// connections.
const ROUNDS_MAX: usize = 16;
/// The longest time for which replies wait for those of slower shards, to share one write.
const COALESCE_MAX: Duration = Duration::from_millis(2);

struct Gateway {
    home: Connection,
    router: Router<Transport>,
    /// The home session's output that the router has not taken yet; never empty.
    home_output: Option<Box<OutputQueue>>,
    /// Wakes the task at the router's deadline. Without one, it ends the wait of replies for
    /// others.
    timer: Option<(Option<Millis>, Pin<Box<Sleep>>)>,
    /// The router's measured request is queued for its grant.
    awaits_grant: bool,
    turn: Turn,
    is_write_postponed: bool,
    /// The connection counts in `gateway_waiting_clients`.
    is_waiting: bool,
}

/// What has happened in the current turn.
#[derive(Clone, Copy, Default)]
struct Turn {
    /// Requests or replies have moved.
    is_active: bool,
    /// The client has sent bytes.
    has_read: bool,
    /// A source of input was not polled, so nothing wakes the task when it is wanted again.
    has_skipped_input: bool,
    /// Work is left that needs no further wake-up.
    must_repeat: bool,
    /// The home session has run for as long as a turn may take.
    is_out_of_time: bool,
}

impl Turn {
    fn needs_another(self) -> bool {
        self.must_repeat || (self.is_active && self.has_skipped_input)
    }
}

/// Spawns the task for a connection that a gateway port has accepted.
pub(in crate::server) fn spawn(mut home: Connection) {
    let context = Rc::clone(&home.context);
    let Some(layout) = context.gateways.layout(&mut context.worker.borrow_mut()) else {
        unreachable!("the gateway's ports open only in cluster mode")
    };
    home.session.client.set(ClientFlags::GATEWAY, true);
    home.session.out().serve_gateway();
    let id = home.session.client.shared.id;
    let router = Router::new(layout, Rc::clone(&context.gateways.outages), &home.session.client);
    let mut gateway = Box::new(Gateway {
        home,
        router,
        home_output: None,
        timer: None,
        awaits_grant: false,
        turn: Turn::default(),
        is_write_postponed: false,
        is_waiting: false,
    });
    tokio::task::spawn_local(async move {
        context.gateways.register(id, poll_fn(|cx| Poll::Ready(cx.waker().clone())).await);
        poll_fn(|cx| gateway.turn(cx)).await;
        context.gateways.unregister(id);
        gateway.end();
    });
}

impl Gateway {
    fn now(&self) -> Millis {
        self.home.context.worker.borrow().clock.time().0
    }

    /// Reads, runs and writes once. Ready when the connection is over.
    fn turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        // With hundreds of clients, this state has left the cache. Its misses should overlap.
        prefetch_value(self);
        prefetch_value(&*self.home.session.client.shared);
        prefetch_value(self.router.links.as_slice());
        if self.home.suspended.is_some() {
            ready!(self.home.resume(cx));
        }
        self.follow_account(cx);
        // The tick flushes the trunks, and follows the outages that this turn may find.
        self.home.context.ticks().request(EACH_TICK);
        let outcome = self.serve(cx);
        self.settle(cx);
        outcome
    }

    #[inline]
    fn serve(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.turn = Turn::default();
        let had_full_socket = self.has_full_socket();
        self.home.read_mail(cx);
        if self.home.context.gateways.is_isolated() || self.read_client(cx).is_none() {
            return Poll::Ready(());
        }
        let is_paused = self.home.has_backpressure();
        if !is_paused {
            self.router.out.borrow(&mut self.home.context.buffers.borrow_mut());
            self.follow_cluster();
            self.read_links(cx);
            ready!(self.run(cx));
        }
        if self.home.session.is_killed() {
            return Poll::Ready(());
        }
        self.write_links(cx);
        // Postpone the write by one turn, as `Connection::postpones_write` does. Replies from a
        // trunk need not wait, because they arrive together. Large output must be counted at once.
        let has_replies = self.turn.has_read && self.has_small_output();
        self.is_write_postponed =
            has_replies && self.home_output.is_none() && !self.is_write_postponed;
        if self.is_write_postponed {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if self.write_client(cx).is_none() || self.is_over() {
            return Poll::Ready(());
        }
        self.turn.must_repeat |= had_full_socket && !self.has_full_socket();
        match self.turn.needs_another() || (is_paused && !self.home.has_backpressure()) {
            true => yield_to_others(cx),
            false => Poll::Pending,
        }
    }

    /// Whether the router has output that may wait for more.
    #[inline]
    fn has_small_output(&self) -> bool {
        (1..LARGE_OUTPUT.min(self.portion() / 2)).contains(&self.router.out.len())
    }

    /// Reads from the client, even while requests are in progress, to notice a disconnection.
    /// Returns `None` if the connection must end.
    fn read_client(&mut self, cx: &mut Context<'_>) -> Option<()> {
        let has_enough = self.router.parser.buffered() > READ_AHEAD_MAX
            && (self.router.is_busy() || self.router.closure().is_some())
            && !(self.home.has_backpressure() || self.home.is_stalled());
        self.turn.has_skipped_input |= has_enough;
        if self.home.ended || has_enough {
            return Some(());
        }
        self.router.parser.borrow(&mut self.home.context.buffers.borrow_mut());
        // The second read usually finds without a system call that the socket is empty.
        for _ in 0..2 {
            if !self.may_read() {
                self.turn.has_skipped_input = true;
                return Some(());
            }
            let home = &mut self.home;
            let parser = &mut self.router.parser;
            let Poll::Ready(read) = home.endpoint.poll_read(cx, parser) else { return Some(()) };
            // After an error too, the requests that have arrived still run.
            let read = read.unwrap_or(0);
            if std::mem::take(&mut home.is_new) && is_tls_hello(parser.input()) {
                log_rejection(&home.session.client.shared.peer, "TLS handshake on the plain port");
                return None;
            }
            home.count_input(read);
            home.sample_request();
            self.turn.has_read = true;
            self.turn.is_active = true;
            if read == 0 {
                home.ended = true;
                return Some(());
            }
        }
        self.turn.must_repeat = true;
        Some(())
    }

    /// Advances the router and the home session alternately. Pending while a script is suspended.
    fn run(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        for _ in 0..ROUNDS_MAX {
            ready!(self.run_home(cx));
            self.repeat_if_granted();
            let can_continue = !self.home.session.is_killed() && self.advance();
            self.turn.is_active |= can_continue;
            if !self.write_home() && !can_continue {
                return Poll::Ready(());
            }
            if self.turn.is_out_of_time || self.router.out.len() >= LARGE_OUTPUT.min(self.portion())
            {
                break;
            }
        }
        self.turn.must_repeat = true;
        Poll::Ready(())
    }

    fn advance(&mut self) -> bool {
        let is_active = self.turn.is_active;
        self.with_router(|router, cx| {
            if is_active {
                cx.client.shared.last_active.store(cx.now.0, Ordering::Relaxed);
            } else if !router.is_busy() && clients_cron::is_idle(&cx.client.shared, cx.now) {
                router.parser.give_back(cx.buffers);
                router.parser.shrink();
            }
            router.advance(cx)
        })
    }

    /// Runs a step of the router that needs the server's state.
    #[inline]
    fn with_router<R>(
        &mut self,
        step: impl FnOnce(&mut Router<Transport>, &mut gateway::Context<'_>) -> R,
    ) -> R {
        let context = &self.home.context;
        let client = &mut self.home.session.client;
        let mut worker = context.worker.borrow_mut();
        let buffers = &mut context.buffers.borrow_mut();
        let table = worker.table;
        let now = worker.clock.time().0;
        let (server, settings, rng) = worker.parts();
        step(
            &mut self.router,
            &mut gateway::Context { server, settings, table, client, buffers, rng, now },
        )
    }

    /// Sends the router's output, and applies the limits. `None` ends the connection.
    fn write_client(&mut self, cx: &mut Context<'_>) -> Option<()> {
        let is_held = self.waits_for_timer(cx);
        // Links are read in each turn, unless the router or backpressure prevents it.
        let may_have_unread = self.turn.has_skipped_input || self.home.backlog.is_some();
        let unread = if may_have_unread { self.unread_bytes() } else { 0 };
        let untaken = unread + self.home_output.as_ref().map_or(0, |it| it.retained());
        let home = &mut self.home;
        let router = &mut self.router;
        let mut nothing = crate::resp::Encoder::default();
        home.flush(cx, Some(if is_held { &mut nothing } else { &mut router.out })).ok()?;
        let mut buffers = home.context.buffers.borrow_mut();
        router.out.give_back(&mut buffers);
        router.parser.give_back(&mut buffers);
        drop(buffers);
        let output = router.held_bytes() + untaken;
        let input_capacity = router.input_bytes();
        home.relayed = Relayed {
            input: router.parser.buffered(),
            input_capacity,
            input_growth: router.parser.next_growth(),
            output,
            behind: router.bytes_behind_oldest(),
        };
        // Flag a client with requests in progress as blocked, so that `timeout` does not close it.
        home.session.client.set(ClientFlags::BLOCKED, router.is_busy());
        home.publish_sizes();
        self.count_waiting(self.router.is_waiting());
        let has_output = output > 0 || self.home.pending() > 0;
        let is_over = self.home.is_over_output_limit()
            || self.home.outgrows_account()
            || (has_output && self.has_too_much_output());
        (!is_over).then_some(())
    }

    /// Arms the timer if it is needed. Returns whether the output waits for further replies.
    fn waits_for_timer(&mut self, cx: &mut Context<'_>) -> bool {
        let coalesces = self.router.expects_replies() && self.has_small_output();
        // Under backpressure the router does not advance, so its deadline would stay in the past.
        let deadline = self.router.deadline().filter(|_| !self.home.has_backpressure());
        self.timer.take_if(|timer| timer.0 != deadline || (deadline.is_none() && !coalesces));
        if self.timer.is_none() && (deadline.is_some() || coalesces) {
            let duration = deadline.map_or(COALESCE_MAX, |end| end.since(self.now()).to_duration());
            self.timer = Some((deadline, Box::pin(tokio::time::sleep(duration))));
        }
        if self.timer.take_if(|timer| timer.1.as_mut().poll(cx).is_ready()).is_some() {
            self.turn.must_repeat = true;
            return false;
        }
        coalesces
    }

    /// Whether the output exceeds the limits that a session applies while it builds replies.
    #[cold]
    fn has_too_much_output(&mut self) -> bool {
        let mut worker = self.home.context.worker.borrow_mut();
        let client = &self.home.session.client;
        let (server, settings, _) = worker.parts();
        let is_over = match client.is_authorized() {
            true => {
                self.home.relayed.output > reply_limit::bytes_max(server, settings, client.flags)
            }
            false => self.home.pending() as u64 > settings.unauthenticated_max_bulk_len,
        };
        if is_over {
            reply_limit::record_excess(server, &client.shared);
        }
        drop(worker);
        is_over || self.home.outgrows_allowance()
    }

    fn has_left(&self) -> bool {
        self.home.ended || self.home.is_gone
    }

    /// Whether the connection has nothing more to run or to send.
    fn is_over(&self) -> bool {
        match self.router.next(self.has_left()) {
            Next::Continue => false,
            Next::Idle => {
                self.home.ended && !self.turn.needs_another() && self.home.backlog.is_none()
            }
            Next::Finish => self.home.backlog.is_none(),
            Next::Close => true,
            Next::CloseIfBlocked => self.is_home_blocked() || !self.abandon_links(),
        }
    }

    fn count_waiting(&mut self, is_waiting: bool) {
        if std::mem::replace(&mut self.is_waiting, is_waiting) != is_waiting {
            let waiting = &self.home.context.worker.borrow().server.stats.gateway.waiting;
            match is_waiting {
                true => waiting.fetch_add(1, Ordering::Relaxed),
                false => waiting.fetch_sub(1, Ordering::Relaxed),
            };
        }
    }

    fn end(mut self: Box<Self>) {
        self.count_waiting(false);
        self.close_links();
        let context = Rc::clone(&self.home.context);
        let stats = &context.worker.borrow().server.stats.gateway;
        let counter = match self.router.closure() {
            _ if context.gateways.is_isolated() => Some(&stats.closed_isolated),
            _ if self.has_left() => None,
            Some(Closure::LostLink) => Some(&stats.closed_lost_link),
            Some(Closure::PrimaryChanged) => Some(&stats.closed_primary_changed),
            Some(Closure::CutOff) => Some(&stats.closed_isolated),
            Some(Closure::Ordinary) | None => None,
        };
        if let Some(counter) = counter {
            counter.fetch_add(1, Ordering::Relaxed);
        }
        self.home.progress = Progress::Closing;
        drop(self.home.end());
    }
}
