//! The router: the state machine of one gateway connection.
//!
//! Its driver feeds it the client's bytes, the nodes' bytes and new layouts, calls
//! [`Router::advance`], and sends what is in [`Router::out`] and in each changed link's output.

mod closing;
mod dispatch;
mod failover_wait;
mod local_reads;
mod losses;
mod measure;
mod moves;
mod outcomes;
mod placement;
mod receive;
mod redirects;
mod restore;
mod steps;
mod stream;
mod subscriptions;
mod too_large;
mod tracking;
mod visibility;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

pub(crate) use self::closing::{CANCEL_WAIT, Closure, Next};
pub(crate) use self::losses::LinkFailure;
use self::redirects::RedirectTarget;
use self::restore::Restoration;
use self::stream::{Stream, UNLIMITED};
use super::context::Context;
use super::effect::Effect;
use super::layout::Layout;
use super::link::Link;
use super::links::Links;
use super::outages::Outages;
use super::part::{Target, least};
use super::plan::{Modes, Planned, Planner};
use super::remote::Remote;
use super::retry::Retry;
use super::round::Basis;
use super::round::{Kind, Round, Run};
use crate::base::{Millis, NodeId};
use crate::commands::admission;
use crate::resp::{Batch, Encoder, Parser, Proto};
use crate::state::{Client, ClientFlags};

/// The index of the link to the home session: the client's session on the gateway's own node.
pub(crate) const HOME: usize = 0;
/// A round ends with this many requests, or once they have this many bytes.
const ROUND_REQUESTS_MAX: usize = 1024;
const ROUND_BYTES_MAX: u64 = 1 << 20;
/// Once a round holds this many bytes that it cannot send yet, it takes only the replies that its
/// oldest request needs. The others wait on their nodes.
pub(super) const HELD_MAX: usize = 64 * 1024;

/// The driver's state for a link.
pub(crate) trait Transport: Default {
    /// The failure with which the link ends if its node is given up. `None` if its requests cannot
    /// have reached the node.
    fn loss(&self) -> Option<LinkFailure>;

    /// `None` if the node may get a request that could move. Otherwise asks it for an answer, and
    /// returns since when that is awaited. The driver calls [`Router::advance`] once it arrives.
    fn probe(&self, now: Millis) -> Option<Millis>;
}

/// The state of one gateway connection.
pub(crate) struct Router<T> {
    pub parser: Parser,
    /// The output for the client.
    pub out: Encoder,
    pub links: Links<T>,
    layout: Rc<Layout>,
    /// The `slots_version` of the layout that the latest attempt has used.
    attempt_version: u64,
    /// The outages, which all connections of a worker share.
    outages: Rc<RefCell<Outages>>,
    /// The parsed requests. They stay until their round ends, for retries.
    batch: Batch,
    parsed_batches: u64,
    /// The number of requests in `batch` that have been planned.
    planned: usize,
    round: Round,
    /// The bytes of incomplete frames, on all links.
    partial_bytes: usize,
    /// See [`Router::set_portion`].
    portion: usize,
    stream: Option<Box<Stream>>,
    retry: Option<Box<Retry>>,
    modes: Modes,
    /// The pushes that must follow the confirmations of the round's subscriptions.
    deferred: Option<Vec<u8>>,
    restoration: Restoration,
    /// The names of the lost trunks on which each node may still have writes of this client. The
    /// next link to the node revokes them.
    lost_trunks: BTreeMap<NodeId, Vec<i64>>,
    /// Since when the requests for each primary have failed.
    failing_since: BTreeMap<NodeId, Millis>,
    /// The number of successful parts, in a round that changes subscriptions.
    successes: usize,
    /// The ID of the user as which the links have logged in.
    user: Option<u64>,
    /// Increases when the client's database, protocol, names or options may have changed.
    state_version: u64,
    /// Slots have moved during this round, so the client must drop its cache again afterwards.
    is_cache_stale: bool,
    /// CLIENT LIST shows an open transaction.
    shows_transaction: bool,
    /// Whether `gateway-outage-timeout` is not zero, as of the latest [`Router::advance`].
    contains_outages: bool,
    /// A request of the *burst* has had an effect, or may have had one. The burst is all input
    /// since the connection was last idle, so it includes the client's current pipeline.
    burst_has_effect: bool,
    /// The connection closes for this reason instead of planning further requests.
    closure_after_round: Option<Closure>,
    /// Once this is set, no further request is sent, except the last step of a RENAME.
    closure: Option<Closure>,
    /// The end of the wait for the cancellation of a blocking request.
    cancel_end: Option<Millis>,
    /// Set once another connection has redirected its invalidations to this one.
    redirect_target: Option<Box<RedirectTarget>>,
}

impl<T: Transport> Router<T> {
    pub fn new(layout: Rc<Layout>, outages: Rc<RefCell<Outages>>, client: &Client) -> Router<T> {
        Router {
            parser: Parser::new(),
            out: Encoder::default(),
            links: Links::new(Link::new(layout.view.my_id(), Millis::ZERO)),
            attempt_version: layout.slots_version,
            layout,
            outages,
            batch: Batch::new(),
            parsed_batches: 0,
            planned: 0,
            round: Round::default(),
            partial_bytes: 0,
            portion: UNLIMITED,
            stream: None,
            retry: None,
            modes: Modes::default(),
            deferred: None,
            restoration: Restoration::default(),
            lost_trunks: BTreeMap::new(),
            failing_since: BTreeMap::new(),
            successes: 0,
            user: user_of(client),
            state_version: 0,
            is_cache_stale: false,
            shows_transaction: false,
            contains_outages: false,
            burst_has_effect: false,
            closure_after_round: None,
            closure: None,
            cancel_end: None,
            redirect_target: None,
        }
    }

    pub fn layout(&self) -> &Rc<Layout> {
        &self.layout
    }

    /// Whether a round is in progress.
    pub fn is_busy(&self) -> bool {
        !self.round.is_empty()
    }

    /// Whether the client has the replies to all that it has sent, and no open transaction or
    /// watched key.
    pub fn is_at_rest(&self) -> bool {
        !(self.is_busy() || self.has_unplanned_input() || self.modes.is_in_transaction())
    }

    /// The number of batches of requests that the router has parsed. It parses the next batch when
    /// it has answered the previous one.
    pub fn parsed_batches(&self) -> u64 {
        self.parsed_batches
    }

    /// The number of batches whose requests all have their replies.
    pub fn answered_batches(&self) -> u64 {
        let is_answering = self.is_busy() || self.planned < self.batch.len();
        self.parsed_batches.saturating_sub(u64::from(is_answering))
    }

    /// Whether a request waits for its shard to become available.
    pub fn is_waiting(&self) -> bool {
        let waiting = self.retry.as_ref().and_then(|retry| retry.waiting_part());
        waiting.is_some_and(|part| !self.round.is_finished(part))
            && !(self.is_blocked() && self.round.in_flight() > 0)
    }

    /// Whether a blocking request is in progress, which may wait until the client's own timeout.
    pub fn is_blocked(&self) -> bool {
        self.round.kind == Some(Kind::Blocking)
    }

    /// Whether more replies are about to follow. The driver then delays its write to the client, to
    /// send them together.
    pub fn expects_replies(&self) -> bool {
        self.round.kind == Some(Kind::Slots)
            && self.round.is_half_written()
            && self.retry.is_none()
            && self.stream.is_none()
            && self.restoration.due_at().is_none()
    }

    /// When [`Router::advance`] must be called even if nothing arrives.
    pub fn deadline(&self) -> Option<Millis> {
        if self.is_cancelling() {
            return Some(self.cancel_end.unwrap_or(Millis::ZERO));
        }
        if self.streaming_link().is_some() {
            return None;
        }
        let pause = self.retry.as_ref().and_then(|retry| retry.pause_end());
        let attempt = least(pause.or(self.round.probe_end), self.restoration.due_at());
        least(attempt.filter(|_| self.closure.is_none()), self.optional_deadline())
    }

    /// Whether the connection will close before the oldest request is answered.
    #[inline]
    fn discards_replies(&self) -> bool {
        self.closure.is_some()
            && (self.round.is_stalled() || self.stream.as_ref().is_some_and(|it| it.link.is_none()))
    }

    #[inline]
    fn held_max(&self) -> usize {
        HELD_MAX.min(self.portion)
    }

    /// Whether the driver should read the link at this index now.
    #[inline]
    pub fn wants(&self, at: usize) -> bool {
        if let Some(streaming) = self.streaming_link() {
            return at == streaming;
        }
        self.round.kind != Some(Kind::Slots)
            || self.round.held() + self.partial_bytes < self.held_max()
            || self.round.is_done()
            || self.discards_replies()
            || self.round.is_measuring()
            || self.awaits(at)
    }

    /// Whether the driver must watch the node of the link at this index for silence.
    #[inline]
    pub fn awaits_prompt_reply(&self, at: usize) -> bool {
        let link = &self.links[at];
        self.contains_outages && !link.is_idle() && !(self.is_blocked() && link.has_parts())
    }

    /// Whether the oldest request waits for a reply from the link at this index.
    #[inline]
    fn awaits(&self, at: usize) -> bool {
        self.links[at].has_oldest(&self.round.oldest_parts())
    }

    /// The bytes of requests that the router keeps.
    pub fn input_bytes(&self) -> usize {
        let subscribed = self.modes.subscriptions.as_ref().map_or(0, |it| it.bytes());
        let kept = self.modes.queued_bytes() + self.round.request_bytes + subscribed;
        self.parser.capacity() + kept + self.links.unsent_bytes()
    }

    /// The bytes that the client has sent of its unanswered requests, without the copies.
    #[inline]
    pub fn collected_bytes(&self) -> usize {
        let parsed = self.parser.collected() + self.batch.big_bytes();
        parsed.max(self.round.request_bytes) + self.queued_bytes()
    }

    /// The part of [`Router::input_bytes`] that the open transaction has queued.
    pub fn queued_bytes(&self) -> usize {
        self.modes.queued_bytes()
    }

    /// The bytes of replies and pushes that cannot be sent to the client yet.
    #[inline]
    pub fn held_bytes(&self) -> usize {
        let behind = self.stream.as_ref().map_or(0, |stream| stream.behind.len());
        let kept = self.deferred.as_ref().map_or(0, Vec::len) + self.listed_bytes().unwrap_or(0);
        self.partial_bytes + self.round.held() + kept + behind
    }

    /// The part of [`Router::held_bytes`] that waits for the reply of an earlier request.
    pub fn bytes_behind_oldest(&self) -> usize {
        self.round.held_behind_oldest()
    }

    /// Ends the round, retries it or starts the next one, as far as possible. Returns whether
    /// another call may get further without new input.
    pub fn advance(&mut self, cx: &mut Context<'_>) -> bool {
        self.contains_outages = cx.settings.contains_outages();
        if self.is_cancelling() {
            self.limit_cancellation(cx);
        }
        if self.stream.is_some() {
            // After a broken frame, the connection only waits for the requests in flight.
            return self.streaming_link().is_none()
                && self.round.has_optional
                && self.behind_stream(|router| router.skip_late_parts(cx.now));
        }
        self.restore_if_due(cx);
        if self.round.has_optional && self.skip_late_parts(cx.now) {
            return true;
        }
        let is_local = self.round.kind == Some(Kind::Local);
        if self.round.in_flight() > 0 && (is_local || !self.round.is_stalled()) {
            return false;
        }
        if self.is_busy() && self.round.is_done() {
            if self.has_steps() {
                return self.continue_steps(cx);
            }
            self.end_round(cx);
            self.restore_if_due(cx);
        }
        let has_acted = self.closure.is_none()
            && match (self.is_busy(), self.round.probe_end) {
                (false, _) => self.begin_round(cx),
                (true, _) if is_local => self.forward_refused_reads(cx),
                (true, Some(_)) => self.first_attempt(cx),
                (true, None) if self.round.run == Run::First => self.retry(cx),
                (true, None) => self.continue_repetition(cx),
            };
        self.round.write_replies(&mut self.out);
        has_acted && (self.round.in_flight() == 0 || self.retry.is_some())
    }

    fn begin_round(&mut self, cx: &mut Context<'_>) -> bool {
        if let Some(closure) = self.closure_after_round {
            self.close(closure);
            return false;
        }
        if let Some(options) = self.modes.next_tracking.take().filter(|it| it.accepted_by.is_some())
        {
            self.spread_tracking(cx, options);
            return true;
        }
        if self.planned == self.batch.len() && !self.parse(cx) {
            self.burst_has_effect &= self.parser.buffered() > 0;
            return false;
        }
        let plans_again = self.modes.plans_again();
        let first = self.planned + usize::from(plans_again);
        let may_read_locally = self.may_read_locally(cx);
        let Router { links, batch, parser, layout, modes, round, .. } = self;
        round.begin(cx.now, cx.client.db, cx.rounds);
        round.is_undivided =
            layout.view.placement.is_undivided(round.db) && !cx.settings.cluster_single_shard;
        let nodes_with = &|has: fn(Remote) -> bool| {
            links
                .iter()
                .filter(|link| has(link.remote))
                .map(|link| Target::Node(link.node))
                .collect()
        };
        let mut planner =
            Planner { cx, layout, nodes_with, modes, round, latest: None, may_read_locally };
        let mut bytes = 0;
        let mut last = Planned::Added;
        while self.planned < batch.len() && bytes < ROUND_BYTES_MAX && !planner.round.is_full() {
            last = planner.plan(batch.request(parser.input(), self.planned), self.planned);
            if last != Planned::Added {
                break;
            }
            planner.apply_reply_mode();
            bytes += batch.wire_len(self.planned);
            self.planned += 1;
            if planner.round.has_bulk_read {
                let next = (self.planned < batch.len())
                    .then(|| batch.request(parser.input(), self.planned));
                // A write behind that read would keep it from being measured.
                if self.portion != UNLIMITED || !next.is_some_and(|it| planner.may_follow(it)) {
                    break;
                }
            }
        }
        if let Some(index) = planner.latest.map(|latest| latest.command.index) {
            cx.client.shared.record_command(index);
        }
        if plans_again && self.round.effect != Some(Effect::Gather) {
            self.modes.end_hold();
        }
        cx.client.shared.routed_commands.add(self.planned.saturating_sub(first) as u64);
        if cx.server.gateway_monitors.count() > 0 {
            self.show_to_monitors(cx, first..self.planned);
        }
        if self.is_blocked() || self.shows_transaction || self.modes.queued().is_some() {
            self.publish_state(cx.client);
        }
        self.round.request_bytes += bytes as usize;
        // This round may change the links' protocol.
        if self.modes.translates_pushes && self.round.subscribes() {
            self.state_version += 1;
            self.deferred = Some(Vec::new());
        }
        self.first_attempt(cx);
        if last == Planned::Fatal {
            let client = cx.client.shared.id;
            tracing::warn!(client, "client closed: an HTTP request, or too large a transaction");
            self.close(Closure::Ordinary);
        }
        true
    }

    /// Makes the latest request the next one again, because the planner now knows how it must run.
    fn plan_again(&mut self) {
        self.planned -= 1;
        self.modes.replies.rewind();
    }

    /// Replaces the planned requests with the next ones. Returns whether there are any.
    fn parse(&mut self, cx: &mut Context<'_>) -> bool {
        self.parser.consume(&mut self.batch);
        self.planned = 0;
        if self.parser.buffered() > 0 || self.parser.has_failed() {
            let limits = admission::request_limits(cx.settings, cx.client);
            // Before authentication, parse one request at a time: a login changes the limits for
            // the next request.
            let max = if limits.authenticated { ROUND_REQUESTS_MAX } else { 1 };
            self.batch.borrow(cx.buffers);
            if let Err(error) = self.parser.parse(&limits, max, &mut self.batch) {
                admission::report_protocol_error(cx.server, cx.client, error, &mut self.out);
                self.close(Closure::Ordinary);
            }
        }
        self.batch.give_back(cx.buffers);
        if self.batch.is_empty() {
            return false;
        }
        self.parsed_batches += 1;
        true
    }

    fn end_round(&mut self, cx: &mut Context<'_>) {
        let round = std::mem::take(&mut self.round);
        if round.is_full() {
            self.apply_effects(&round, cx);
            self.publish_state(cx.client);
        }
        (0..round.own_noacks).for_each(|_| cx.count_error("NOACK "));
        if round.basis != Basis::Nothing || round.effect.is_some() {
            self.modes.end_round();
        }
        round.recycle(cx.rounds);
        if std::mem::take(&mut self.is_cache_stale) {
            self.invalidate_all();
        }
        self.retry = None;
        self.restoration.note_end_of_round();
        for at in self.links.take_used() {
            self.links.unmarked(at).end_round();
            self.drop_if_unusable(at);
        }
    }

    /// Applies what a finished request has changed in the connection's state.
    fn apply_effects(&mut self, round: &Round, cx: &mut Context<'_>) {
        // No round waits for changes of state, so they could pile up for a node that does not read.
        let is_backlogged = |link: &Link<T>| link.out.len() as u64 > ROUND_BYTES_MAX;
        if self.links.iter().any(|link| link.remote.will_track && is_backlogged(link)) {
            return self.close(Closure::LostLink);
        }
        self.change_subscriptions(round, cx);
        let client = &mut *cx.client;
        match round.effect {
            Some(Effect::Spread) => self.restoration.request(),
            Some(Effect::Monitor) => {
                self.modes.is_monitor = true;
                self.check_monitor();
            }
            Some(Effect::Wait) => self.modes.wait_limit.note_wait(),
            // The client has sent requests for another database without waiting for the error. None
            // of them may run in the current database. If it has none, the planner refuses them.
            Some(Effect::Select(database))
                if database != i64::from(client.db)
                    && !client.selection.lacks_database()
                    && self.has_unplanned_input() =>
            {
                self.close(Closure::Ordinary);
            }
            Some(Effect::WatchedExec) => self.modes.watch = None,
            Some(Effect::Close) => self.close(Closure::Ordinary),
            Some(Effect::Search | Effect::Gather) => self.plan_again(),
            Some(Effect::Session | Effect::Select(_)) => self.follow_session(client),
            Some(Effect::Reset) => {
                self.modes.reset();
                for link in self.links.iter_mut() {
                    let Remote { has_written, acks, .. } = link.remote;
                    link.remote = Remote { has_written, acks, ..Remote::default() };
                }
                client.set(ClientFlags::SUBSCRIBED, false);
                self.user = None;
                self.follow_session(client);
            }
            _ => {}
        }
    }

    #[cfg(test)]
    pub(super) fn forget_reply_mode(&mut self) {
        self.modes.replies = Default::default();
    }

    fn has_unplanned_input(&self) -> bool {
        self.planned < self.batch.len() || self.parser.has_unparsed()
    }

    fn link_of(&self, node: Option<NodeId>) -> Option<&Link<T>> {
        self.links.iter().find(|link| Some(link.node) == node)
    }

    /// Passes the state of the home session on to the links. If the user has changed, the links to
    /// other nodes are dropped instead, because a link cannot change its user.
    fn follow_session(&mut self, client: &Client) {
        self.out.set_proto(client.proto);
        if std::mem::replace(&mut self.user, user_of(client)) != self.user {
            while self.links.len() > 1 {
                self.drop_link(self.links.len() - 1, Closure::Ordinary);
            }
        }
        self.state_version += 1;
        for at in HOME + 1..self.links.len() {
            // A session that tracks needs the protocol for its invalidations.
            if self.links[at].is_idle() || self.links[at].remote.will_track {
                self.update_state(at, client);
            }
        }
    }

    /// Sends the client's state to another node's session, unless it has the latest.
    #[inline]
    fn update_state(&mut self, at: usize, client: &Client) {
        if at != HOME {
            let proto = if self.modes.translates_pushes { Proto::Resp3 } else { client.proto };
            self.links[at].update_state(client, self.state_version, proto);
        }
    }
}

fn user_of(client: &Client) -> Option<u64> {
    client.user.as_ref().map(|user| user.id)
}
