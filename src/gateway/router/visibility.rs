//! What other clients see of a connection: its requests in MONITOR, and its state in CLIENT LIST.
//!
//! MONITOR shows a request where it enters, so a split or retried request appears once. A monitor
//! has a link to every node, and closes rather than miss the requests of one.

use std::ops::Range;
use std::sync::atomic::Ordering;

use super::{Closure, Router, Transport};
use crate::commands::admission;
use crate::commands::monitor::show_on_gateways;
use crate::gateway::context::Context;
use crate::gateway::effect::Effect;
use crate::resp::scanner;
use crate::state::clients::pubsub::SubscriptionKind;
use crate::state::{Client, ClientFlags};

impl<T: Transport> Router<T> {
    /// Sends these requests of the batch to the monitors, except those that the client may not run.
    #[cold]
    pub(super) fn show_to_monitors(&self, cx: &Context<'_>, requests: Range<usize>) {
        let unix_micros = (cx.read_unix_clock)().as_micros() as u64;
        for request in requests.map(|index| self.batch.request(self.parser.input(), index)) {
            if let Ok(command) = admission::look_up(cx.table, request, None)
                && admission::before_forwarding(command, request, cx.client).is_ok()
            {
                show_on_gateways((cx.server, cx.client), command, request, unix_micros);
            }
        }
    }

    /// Passes a line on, once the client has its OK.
    #[cold]
    pub(super) fn on_monitor_line(&mut self, frame: &[u8]) {
        let has_begun = self.round.effect == Some(Effect::Monitor) && self.round.is_done();
        // As on a node, the monitor does not see its own RESET.
        let has_ended = self.closure.is_some() || self.round.effect == Some(Effect::Reset);
        if !has_ended && (self.modes.is_monitor || (has_begun && self.monitors_all())) {
            let line = scanner::elements(frame).nth(1).map(scanner::text).unwrap_or_default();
            self.round.push(None, &[b"+", line, b"\r\n"], &mut self.out);
        }
    }

    /// Closes a monitor that misses a node, as after that node has joined or returned.
    pub(super) fn check_monitor(&mut self) {
        if self.modes.is_monitor && !self.monitors_all() {
            self.close_after_effects(Closure::PrimaryChanged);
        }
    }

    fn monitors_all(&self) -> bool {
        let mut nodes = self.layout.view.nodes.iter().filter(|node| !node.failed);
        nodes.all(|node| self.link_of(Some(node.id)).is_some_and(|link| link.remote.monitors))
    }

    /// Publishes the state that the router keeps instead of the home session.
    #[inline(never)]
    pub(super) fn publish_state(&mut self, client: &Client) {
        let shared = &client.shared;
        let queued = self.modes.queued();
        let mut flags = ClientFlags::empty();
        flags.set(ClientFlags::BLOCKED, self.is_blocked());
        flags.set(ClientFlags::MULTI, queued.is_some());
        flags.set(ClientFlags::TRACKING, self.modes.tracking.is_some());
        shared.routed_flags.store(flags.bits(), Ordering::Relaxed);
        if let Some(options) = &self.modes.tracking {
            shared.redirect_shown.store(options.redirect, Ordering::Relaxed);
        }
        shared.queued.store(queued.unwrap_or(0) as u64, Ordering::Relaxed);
        self.shows_transaction = queued.is_some();
        if let Some(wanted) = &self.modes.subscriptions {
            let kinds = [
                SubscriptionKind::Channel,
                SubscriptionKind::Pattern,
                SubscriptionKind::ShardChannel,
            ];
            shared.details.lock().subscriptions = kinds.map(|kind| wanted.len_of(kind));
        }
    }
}
