//! A gateway connection: moves bytes between the client's socket, its [`Router`], its session on
//! this node (the home session) and its links to other nodes.
//!
//! It wraps an ordinary [`Connection`], which keeps the socket, the home session and the output
//! limits. A gateway connection never moves to another worker.

mod budget;
mod dial;
mod home;
mod links;
mod output;
mod shared;
mod stalling;
mod timing;

use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::task::Context;
use std::time::Duration;

use self::links::{LinkEvents, Transport};
pub(in crate::server) use self::shared::Gateways;
use self::timing::Timings;
use super::event_loop::Responder;
use super::flow::{Reason, Work, Writing};
use super::time::Sleep;
use super::{Connection, LARGE_OUTPUT, READ_AHEAD_MAX, task, yield_to_others};
use crate::base::Millis;
use crate::engine::{Progress, parsed_max, unix_time};
use crate::gateway::{self, Closure, Next, Router};
use crate::resp::{OutputQueue, Parser};
use crate::server::net::Stream;
use crate::server::ticks::EACH_TICK;
use crate::state::{ClientFlags, Mail};
use crate::types::compact::prefetch_value;

/// The most passes that a connection makes before it yields to the worker's other connections.
const PASSES_MAX: usize = 16;
/// Prefetching more links would cost more than the miss on the one that a request uses.
const LINKS_PREFETCHED: usize = 4;
/// The longest wait for a client to close its side, after a close between its requests.
const LINGER_MAX: Duration = Duration::from_secs(5);

struct Gateway {
    home: Connection,
    router: Router<Transport>,
    link_events: LinkEvents,
    /// The home session's output that the router has not taken yet; never empty.
    home_output: Option<Box<OutputQueue>>,
    /// Wakes the task at the router's deadline. Without one, it ends the wait of replies for
    /// others.
    timer: Option<(Option<Millis>, Pin<Box<Sleep>>)>,
    /// The time of the current event, or of the end of the home session's turn.
    now: Millis,
    /// The router may get further without another event.
    is_due: bool,
    /// The router's measured request is queued for its grant.
    awaits_grant: bool,
    /// The connection counts in `gateway_waiting_clients`.
    is_waiting: bool,
    /// The worker's count of the stalls that do not concern this connection.
    stalls_before: u32,
    /// The requests that are being timed; never empty.
    timings: Option<Box<Timings>>,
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
    // The box keeps the task's future small: every idle connection pays for its size.
    let parts = Box::new((home, router));
    tokio::task::spawn_local(async move {
        let gateway = task::serve(|reader, waker| {
            context.gateways.register(id, waker.clone());
            let (home, router) = *parts;
            Gateway {
                home,
                router,
                link_events: LinkEvents::new(reader, waker),
                home_output: None,
                timer: None,
                now: Millis::ZERO,
                is_due: false,
                awaits_grant: false,
                is_waiting: false,
                stalls_before: context.gateways.stalls.get(),
                timings: None,
            }
        });
        let closing = gateway.await.end();
        context.gateways.unregister(id);
        if let Some(closing) = closing {
            closing.await;
        }
    });
}

impl Responder for Gateway {
    const RELAYS: bool = true;

    #[inline]
    fn connection(&mut self) -> &mut Connection {
        &mut self.home
    }

    #[inline]
    fn input(&mut self) -> (&mut Connection, Option<&mut Parser>) {
        (&mut self.home, Some(&mut self.router.parser))
    }

    #[inline]
    fn begin(&mut self, cx: &mut Context<'_>) {
        if self.home.writing != Writing::Postponed {
            self.home.prefetch();
            prefetch_value(&self.router);
            self.router.links.iter().take(LINKS_PREFETCHED).for_each(prefetch_value);
        }
        self.follow_account(cx);
        self.read_clock();
        // A wake-up does not tell which of these waits has ended.
        self.is_due |= self.router.is_busy()
            || self.timer.is_some()
            || self.home_output.is_some()
            || self.home.runnable
            || self.home.progress != Progress::NeedsInput
            || self.link_events.are_pending()
            || self.home.context.gateways.is_exiting()
            || self.home.context.gateways.has_newer_layout(self.router.layout());
    }

    #[inline]
    fn note_mail(&mut self) {
        if self.home.session.client.shared.is_redirect_target.load(Ordering::Relaxed) {
            self.router.become_redirect_target();
        }
        self.is_due = true;
    }

    #[inline]
    fn work(&mut self) -> Work {
        let has_output = !self.router.out.is_empty()
            || self.home.backlog.is_some()
            || self.home.unsent.is_some();
        if self.home.context.gateways.is_isolated() {
            Work::Aborted(Reason::Isolated)
        } else if self.home.context.gateways.has_stalled(self.now) && self.must_drop_requests() {
            Work::Aborted(Reason::LeftDuringStall)
        } else if self.home.has_backpressure() {
            Work::Paused
        } else if self.is_due {
            Work::Ready
        } else if has_output || self.router.is_busy() {
            Work::InProgress
        } else {
            Work::Idle
        }
    }

    #[inline]
    fn work_left(&mut self, _: &mut Context<'_>) -> Work {
        match self.router.next(self.home.peer.has_left()) {
            Next::Idle if !self.is_due => Work::Idle,
            Next::Finish => {
                // The client may read its last replies only once it has sent its whole pipeline.
                self.router.parser.drop_unparsed();
                Work::Finished(self.reason_to_close())
            }
            Next::Close => Work::Aborted(self.reason_to_close()),
            Next::Cancel if self.home.peer.has_left() && self.is_home_blocked() => {
                Work::Aborted(Reason::ClientLeft)
            }
            Next::Cancel => {
                self.cancel_home();
                self.abandon_links();
                Work::InProgress
            }
            Next::Idle | Next::Continue => Work::InProgress,
        }
    }

    #[inline]
    fn has_enough_input(&mut self) -> bool {
        self.router.parser.buffered() > READ_AHEAD_MAX
            && self.router.is_busy()
            && !(self.home.has_backpressure() || self.home.is_stalled())
    }

    /// Advances the links, the home session and the router in turn.
    fn run(&mut self, cx: &mut Context<'_>) -> bool {
        self.router.out.borrow(&mut self.home.context.buffers.borrow_mut());
        self.follow_cluster();
        self.follow_users();
        let is_exiting = self.home.context.gateways.is_exiting();
        if is_exiting {
            self.router.stop();
        }
        let mut has_moved = true;
        for _ in 0..PASSES_MAX {
            self.is_due = false;
            self.read_links();
            let is_out_of_time = self.run_home(cx);
            if self.home.suspended.is_some() || self.home.session.is_killed() {
                return false;
            }
            self.repeat_if_granted();
            self.is_due |= self.with_router(Router::advance);
            if self.router.has_steps() || self.home.session.client.defers_kill {
                self.defer_kill_for_rename();
            }
            self.is_due |= self.write_home();
            // After any progress, the router may want a link that it has left unread.
            let had_moved = std::mem::replace(&mut has_moved, self.is_due);
            self.is_due |= had_moved && self.link_events.are_pending();
            let has_enough = self.router.out.len() >= LARGE_OUTPUT.min(self.portion());
            if !self.is_due || is_out_of_time || has_enough || self.router.has_steps() {
                break;
            }
        }
        if is_exiting {
            self.end_paused_home();
        }
        // Large output must be counted at once.
        self.has_small_output() && !self.router.is_busy() && self.home_output.is_none()
    }

    #[inline]
    fn send(&mut self, cx: &mut Context<'_>) -> Result<(), Reason> {
        if self.home.session.is_killed() {
            return Err(Reason::Killed);
        }
        self.write_links();
        self.write_client(cx).map_err(|_| Reason::PeerGaveUp)?;
        if self.timings.is_some() {
            self.update_timings();
        }
        Ok(())
    }

    fn start_timing(&mut self, weight: u32) {
        self.time_next_batch(weight);
    }

    #[inline]
    fn may_read(&mut self) -> bool {
        self.has_room_for_input()
    }

    #[inline]
    fn note_input(&mut self) {
        self.note_activity();
        self.is_due |= !self.router.is_busy();
    }

    #[inline]
    fn rest(&mut self) {
        if self.router.parser.buffered() > 0 && !self.router.is_busy() {
            self.home.wait_for_rest(Some(&mut self.router.parser));
            self.publish_sizes();
        }
    }

    #[inline]
    fn settle(&mut self, cx: &mut Context<'_>) {
        if self.home.suspended.is_some() {
            return;
        }
        self.settle_budget(cx);
        self.follow_stalls();
        if !self.home.context.gateways.outages.borrow().is_empty() {
            self.home.context.ticks().request(EACH_TICK);
        }
        if self.is_due && !self.home.has_backpressure() {
            let _ = yield_to_others(cx);
        }
    }
}

impl Gateway {
    #[inline]
    fn read_clock(&mut self) {
        self.now = self.home.context.worker.borrow().clock.monotonic_now();
    }

    /// Records that requests or replies have moved, so that the client is not idle.
    #[inline]
    fn note_activity(&self) {
        self.home.session.client.shared.last_active.store(self.now.0, Ordering::Relaxed);
    }

    /// Runs a step of the router that needs the server's state.
    #[inline]
    fn with_router<R>(
        &mut self,
        step: impl FnOnce(&mut Router<Transport>, &mut gateway::Context<'_>) -> R,
    ) -> R {
        let context = &self.home.context;
        let (client, requests) = self.home.session.client_and_requests();
        let mut worker = context.worker.borrow_mut();
        let table = worker.table;
        let (server, settings, rng) = worker.parts();
        let cx = &mut gateway::Context {
            server,
            settings,
            table,
            client,
            pass_home: &mut |request, client, buffers| {
                requests.adopt(request, parsed_max(client, server, settings), buffers)
            },
            buffers: &mut context.buffers.borrow_mut(),
            rounds: &mut context.gateways.rounds.borrow_mut(),
            scripts: &context.gateways.scripts,
            rng,
            now: self.now,
            read_unix_clock: unix_time,
        };
        step(&mut self.router, cx)
    }

    /// Whether the client may have given up its requests during the node's stall. It may have
    /// written newer values through another node since. A request in steps that has changed data
    /// still runs to its end, and is the last.
    #[cold]
    fn must_drop_requests(&mut self) -> bool {
        let has_left = self.home.peer.has_left()
            || self.home.endpoint.socket().is_some_and(Stream::has_peer_hung_up);
        let must_finish = has_left && self.router.has_unfinished_change();
        if must_finish {
            self.router.stop();
        }
        has_left && !must_finish
    }

    /// Lets a RENAME in steps store the value that it has taken, before a kill ends the connection.
    #[cold]
    fn defer_kill_for_rename(&mut self) {
        let client = &mut self.home.session.client;
        let was_deferred = std::mem::replace(&mut client.defers_kill, self.router.carries_value());
        if was_deferred && client.shared.is_killed() {
            self.router.stop();
            if !client.defers_kill {
                client.shared.post(Mail::Kill);
            }
        }
    }

    /// The reason why the router ends the connection.
    #[cold]
    fn reason_to_close(&self) -> Reason {
        match self.router.closure() {
            None => Reason::ClientLeft,
            Some(Closure::Ordinary) if self.home.context.gateways.is_exiting() => Reason::Exiting,
            Some(Closure::Ordinary) => Reason::Protocol,
            Some(Closure::SteppedAside) => Reason::SteppedAside,
            // A node closes the link of a blocked client that has left.
            Some(Closure::LostLink) if self.home.peer.has_left() => Reason::ClientLeft,
            Some(
                Closure::LostLink
                | Closure::PrimaryChanged
                | Closure::MissedMessages
                | Closure::CutOff,
            ) => Reason::ShardLost,
        }
    }

    #[inline]
    fn count_waiting(&mut self, is_waiting: bool) {
        if std::mem::replace(&mut self.is_waiting, is_waiting) != is_waiting {
            let waiting = &self.home.context.worker.borrow().server.stats.gateway.waiting;
            match is_waiting {
                true => waiting.fetch_add(1, Ordering::Relaxed),
                false => waiting.fetch_sub(1, Ordering::Relaxed),
            };
        }
    }

    /// See [`Connection::end`].
    fn end(mut self) -> Option<Pin<Box<dyn Future<Output = ()>>>> {
        self.count_waiting(false);
        self.close_links();
        let context = Rc::clone(&self.home.context);
        let server = &context.worker.borrow().server;
        let stats = &server.stats.gateway;
        let counter = match self.router.closure() {
            _ if context.gateways.is_isolated() => Some(&stats.closed_isolated),
            _ if self.home.peer.has_left() => None,
            Some(Closure::LostLink) => Some(&stats.closed_lost_link),
            Some(Closure::PrimaryChanged | Closure::MissedMessages) => {
                Some(&stats.closed_primary_changed)
            }
            Some(Closure::CutOff) => Some(&stats.closed_isolated),
            Some(Closure::SteppedAside) => Some(&stats.closed_stalling),
            Some(Closure::Ordinary) | None => None,
        };
        if let Some(counter) = counter {
            counter.fetch_add(1, Ordering::Relaxed);
        }
        if counter.is_some() || context.gateways.is_exiting() {
            server.tracking.lose_target(&self.home.session.client.shared);
        }
        self.home.progress = Progress::Closing;
        if !matches!(self.router.closure(), Some(Closure::SteppedAside | Closure::MissedMessages)) {
            return self.home.end();
        }
        let lingering = self.home.finish(true)?;
        Some(Box::pin(async { drop(tokio::time::timeout(LINGER_MAX, lingering).await) }))
    }
}
