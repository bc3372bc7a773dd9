//! The task of a gateway connection: moves bytes between the client's socket, its [`Router`], its
//! session on this node (the home session) and its links to other nodes.
//!
//! It wraps an ordinary [`Connection`], which keeps the socket, the home session and the output
//! limits. A gateway connection never moves to another worker.

mod dial;
mod links;
mod shared;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::time::Sleep;

use self::links::Transport;
pub(in crate::server) use self::shared::Gateways;
use super::{Connection, LARGE_OUTPUT, READ_AHEAD_MAX, Relayed, clients_cron, yield_to_others};
use crate::commands::reply_limit;
use crate::engine::Progress;
use crate::gateway::{self, Closure, HOME, LinkFailure, Router};
use crate::server::net::{is_tls_hello, log_rejection};
use crate::state::ClientFlags;

/// The most rounds that a connection runs on its own node before it yields to the worker's other
/// connections.
const ROUNDS_MAX: usize = 16;
/// The longest time for which replies wait for those of slower shards, to share one write.
const COALESCE_MAX: Duration = Duration::from_millis(2);

struct Gateway {
    home: Connection,
    router: Router<Transport>,
    /// Wakes the task for a retry, or to send the replies that have waited for others.
    timer: Option<Pin<Box<Sleep>>>,
    /// The current turn has made progress, so another must follow.
    has_progressed: bool,
    is_write_postponed: bool,
    /// The connection counts in `gateway_waiting_clients`.
    is_waiting: bool,
}

/// Spawns the task for a connection that a gateway port has accepted.
pub(in crate::server) fn spawn(mut home: Connection) {
    let context = Rc::clone(&home.context);
    let Some(layout) = context.gateways.layout(&mut context.worker.borrow_mut()) else {
        unreachable!("the gateway's ports open only in cluster mode")
    };
    home.session.client.set(ClientFlags::GATEWAY, true);
    home.session.out().serve_gateway();
    let (id, router) = (home.session.client.shared.id, Router::new(layout, &home.session.client));
    let mut gateway = Box::new(Gateway {
        home,
        router,
        timer: None,
        has_progressed: false,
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
    /// Reads, runs and writes once. Ready when the connection is over.
    fn turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.home.suspended.is_some() {
            ready!(self.home.resume(cx));
        }
        self.has_progressed = false;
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
        // Postpone the write by one turn, as `Connection::postpones_write` does. The extra turn
        // also re-polls sockets that had data.
        self.is_write_postponed = self.has_progressed && !self.is_write_postponed;
        if self.is_write_postponed {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.write_links(cx);
        if self.write_client(cx).is_none() || self.is_over() {
            return Poll::Ready(());
        }
        match self.has_progressed || (is_paused && !self.home.has_backpressure()) {
            true => yield_to_others(cx),
            false => Poll::Pending,
        }
    }

    /// Reads from the client, even while requests are in progress, to notice a disconnection.
    /// Returns `None` if the connection must end.
    fn read_client(&mut self, cx: &mut Context<'_>) -> Option<()> {
        let has_enough = self.router.parser.buffered() > READ_AHEAD_MAX
            && (self.router.is_busy() || self.router.closure().is_some())
            && !self.home.has_backpressure();
        if self.home.ended || has_enough {
            return Some(());
        }
        let (home, parser) = (&mut self.home, &mut self.router.parser);
        parser.borrow(&mut home.context.buffers.borrow_mut());
        let read = pin!(home.stream.read_buf(&mut parser.spare())).poll(cx);
        let Poll::Ready(read) = read else { return Some(()) };
        let read = read.ok()?;
        if std::mem::take(&mut home.is_new) && is_tls_hello(parser.input()) {
            log_rejection(&home.session.client.shared.peer, "TLS handshake on the plain port");
            return None;
        }
        home.count_input(read);
        home.sample_request();
        (home.ended, self.has_progressed) = (read == 0, true);
        Some(())
    }

    /// Advances the router and the home session alternately. Pending while a script is suspended.
    fn run(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        for _ in 0..ROUNDS_MAX {
            ready!(self.run_home(cx));
            let can_continue = !self.home.session.is_killed() && self.advance();
            let (requests, home) = (&mut self.router.links[HOME].out, &mut self.home);
            if !requests.is_empty() {
                let (parser, buffers) =
                    (home.session.parser(), &mut home.context.buffers.borrow_mut());
                parser.borrow(buffers);
                requests.drain(|bytes| parser.feed(bytes));
                requests.give_back(buffers);
                home.runnable = true;
            } else if !can_continue {
                return Poll::Ready(());
            }
            if self.router.out.len() >= LARGE_OUTPUT {
                break;
            }
        }
        self.has_progressed = true;
        Poll::Ready(())
    }

    fn advance(&mut self) -> bool {
        let (context, client) = (&self.home.context, &mut self.home.session.client);
        let (mut worker, mut buffers) = (context.worker.borrow_mut(), context.buffers.borrow_mut());
        let (table, now) = (worker.table, worker.clock.time().0);
        if self.has_progressed {
            client.shared.last_active.store(now.0, Ordering::Relaxed);
        } else if !self.router.is_busy() && clients_cron::is_idle(&client.shared, now) {
            self.router.parser.give_back(&mut buffers);
            self.router.parser.shrink();
        }
        let (server, settings, rng) = worker.parts();
        let buffers = &mut buffers;
        self.router.advance(&mut gateway::Context {
            server,
            settings,
            table,
            client,
            buffers,
            rng,
            now,
        })
    }

    /// Runs the home session if it can run, and passes its output to the router.
    fn run_home(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let home = &mut self.home;
        // The router checks permissions with the session's user, which is reloaded only on a run.
        home.runnable |=
            home.context.worker.borrow().server.acl.version() != home.session.client.user_version;
        if home.runnable && !home.is_held_up() {
            if home.progress != Progress::Waiting {
                home.session.client.set(ClientFlags::BLOCKED, false);
            }
            home.run();
            if home.suspended.is_some() {
                return home.await_resumption(cx);
            }
        }
        let has_timed_out = home.progress == Progress::Waiting && home.has_timed_out(cx);
        if has_timed_out || (home.progress == Progress::Yielded && !home.held_up) {
            (home.runnable, self.has_progressed) = (true, true);
        }
        let mut has_ended = home.progress == Progress::Closing;
        if !(home.session.out().is_empty()
            || home.session.holds_output()
            || home.session.is_killed())
        {
            let out = home.session.out();
            out.drain(|bytes| has_ended |= self.router.receive(HOME, bytes).is_err());
            out.give_back(&mut home.context.buffers.borrow_mut());
            self.has_progressed = true;
        }
        if has_ended {
            self.router.fail(HOME, &LinkFailure::Ended);
        }
        Poll::Ready(())
    }

    /// Sends the router's output, and applies the limits. `None` ends the connection.
    fn write_client(&mut self, cx: &mut Context<'_>) -> Option<()> {
        let is_held = self.waits_for_timer(cx);
        let (home, router) = (&mut self.home, &mut self.router);
        let mut nothing = crate::resp::Encoder::default();
        home.flush(cx, Some(if is_held { &mut nothing } else { &mut router.out })).ok()?;
        let mut buffers = home.context.buffers.borrow_mut();
        router.out.give_back(&mut buffers);
        router.parser.give_back(&mut buffers);
        drop(buffers);
        let (input, output) = (router.parser.buffered(), router.held_bytes());
        home.relayed = Relayed { input, input_capacity: router.input_bytes(), output };
        // Flag a client with requests in progress as blocked, so that `timeout` does not close it.
        home.session.client.set(ClientFlags::BLOCKED, router.is_busy());
        home.publish_sizes();
        self.count_waiting(self.router.is_waiting());
        let has_output = output > 0 || self.home.pending() > 0;
        (!(self.home.is_over_output_limit() || (has_output && self.has_too_much_output())))
            .then_some(())
    }

    /// Arms the timer if it is needed. Returns whether the output waits for further replies.
    fn waits_for_timer(&mut self, cx: &mut Context<'_>) -> bool {
        let coalesces =
            self.router.expects_replies() && (1..LARGE_OUTPUT).contains(&self.router.out.len());
        let pause = self
            .router
            .deadline()
            .map(|end| end.since(self.home.context.worker.borrow().clock.time().0).to_duration());
        let Some(duration) = pause.or(coalesces.then_some(COALESCE_MAX)) else {
            self.timer = None;
            return false;
        };
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(duration)));
        if timer.as_mut().poll(cx).is_ready() {
            (self.timer, self.has_progressed) = (None, true);
            return false;
        }
        coalesces
    }

    /// Whether the output exceeds the limits that a session applies while it builds replies.
    #[cold]
    fn has_too_much_output(&mut self) -> bool {
        let mut worker = self.home.context.worker.borrow_mut();
        let (client, (server, settings, _)) = (&self.home.session.client, worker.parts());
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

    /// Whether the connection has nothing more to send. A client that has closed its side still
    /// gets its replies, unless they wait for data or for a shard.
    fn is_over(&self) -> bool {
        let router = &self.router;
        let has_left = self.home.ended && !self.has_progressed;
        let is_finished = router.closure().is_some() || (has_left && !router.is_busy());
        (is_finished && self.home.backlog.is_none())
            || (router.is_blocked() && (self.home.ended || is_finished))
            || (router.is_waiting() && self.home.ended)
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
        let context = Rc::clone(&self.home.context);
        let stats = &context.worker.borrow().server.stats.gateway;
        let counter = match self.router.closure() {
            _ if context.gateways.is_isolated() => Some(&stats.closed_isolated),
            Some(Closure::LostLink) => Some(&stats.closed_lost_link),
            Some(Closure::PrimaryChanged) => Some(&stats.closed_primary_changed),
            Some(Closure::Ordinary) | None => None,
        };
        if let Some(counter) = counter {
            counter.fetch_add(1, Ordering::Relaxed);
        }
        self.home.progress = Progress::Closing;
        drop(self.home.end());
    }
}
