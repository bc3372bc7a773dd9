//! Attempts: the choice of a node for each unsent part, and the end of waiting for a node.
//!
//! All parts of an attempt use one layout, so the parts of a slot share a link. They stay in order
//! because a node that refuses one part also refuses all later ones, until PEER RESUME.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::Ordering;

use super::outcomes::Incident;
use super::{Closure, HOME, Router, Transport};
use crate::base::{Millis, NodeId};
use crate::cluster::view::ViewNode;
use crate::gateway::context::Context;
use crate::gateway::effect::Effect;
use crate::gateway::link::{Hints, Link};
use crate::gateway::outcome::{Class, Event};
use crate::gateway::part::{Target, least};
use crate::gateway::retry::{Cause, Decision, Redirect, Refusal, Retry, Situation};
use crate::gateway::round::Basis;
use crate::gateway::round::{Run, State};
use crate::script::Sha;

/// The longest wait for an optional part.
const OPTIONAL_WAIT: Millis = Millis(500);

/// The scripts that an attempt has sent, each with the index of its link.
type Supplied = BTreeSet<(usize, Sha)>;

impl<T: Transport> Router<T> {
    /// Sends up to `count` unsent parts from a range. The redirect applies to the first.
    pub(super) fn dispatch(
        &mut self,
        cx: &mut Context<'_>,
        mut range: Range<usize>,
        count: usize,
        mut redirect: Option<Redirect>,
    ) {
        self.attempt_version = self.layout.slots_version;
        let mut supplied = Supplied::new();
        let mut previous = None;
        for _ in 0..count {
            let Some(index) = self.round.next_unsent(range.clone()) else { return };
            range.start = index + 1;
            let target = self.target_of(index);
            // No halted session keeps the order between parts that have moved and those that
            // cannot.
            if !self.round.passed_over.is_empty() && *previous.get_or_insert(target) != target {
                return;
            }
            if self.round.basis == Basis::RefusedWatch {
                return self.wait_for_move(index);
            }
            let redirect =
                redirect.take().filter(|_| matches!(target, Target::Slot(_) | Target::First));
            let node = self.node_of(redirect.map_or(target, |it| Target::Node(it.node)));
            match node.filter(|node| !node.is_suspected).map(|node| node.id) {
                Some(node) if self.is_skipped(target, node) => {
                    self.round.set(index, State::Skipped);
                }
                Some(node) => {
                    let is_asking = redirect.is_some_and(|it| it.is_ask);
                    self.send(cx, (index, node), is_asking, &mut supplied);
                }
                None => {
                    let refusal = unavailable(node, redirect.is_some());
                    self.refuse(index, || refusal);
                }
            }
            if self.closure.is_some() {
                return;
            }
        }
    }

    /// The age of the longest outage for which the oldest request waits, or zero.
    pub fn outage_age(&self, now: Millis) -> Millis {
        let open = self.round.oldest_parts().filter(|&index| !self.round.is_finished(index));
        let nodes = open.map(|index| self.node_of(self.target_of(index)).map(|it| it.id));
        nodes.map(|node| self.outages.borrow().age(node, now)).max().unwrap_or_default()
    }

    /// The node that a target means now.
    #[inline(always)]
    fn node_of(&self, target: Target) -> Option<&ViewNode> {
        let layout = &self.layout;
        match target {
            Target::Home => Some(layout.view.node(layout.view.me)),
            Target::First => layout.first(),
            Target::Any => self.any_node(),
            Target::Shard(id, _) if layout.is_primary(id) => layout.node(id),
            Target::Slot(slot) | Target::Shard(_, slot) => layout.owner(slot),
            Target::Node(id) | Target::Optional(id) => layout.node(id),
        }
    }

    #[inline]
    fn is_skipped(&self, target: Target, node: NodeId) -> bool {
        let is_for_node = |target| matches!(target, Target::Shard(id, _) if id == node);
        match target {
            // The target now means another primary, which has its own part of the same request.
            Target::Shard(id, _) if id != node => {
                self.round.parts.iter().any(|part| is_for_node(part.target))
            }
            Target::Optional(_) => self.links.iter().any(|it| it.node == node && it.is_late()),
            _ => false,
        }
    }

    /// The index of the link to a node, which is added if there is none.
    #[inline(always)]
    pub(super) fn link_to(&mut self, node: NodeId, now: Millis) -> usize {
        self.links.position(node).unwrap_or_else(|| self.add_link(node, now))
    }

    #[cold]
    #[inline(never)]
    fn add_link(&mut self, node: NodeId, now: Millis) -> usize {
        let mut link = Link::new(node, now);
        self.lost_trunks.get(&node).into_iter().for_each(|trunks| link.revoke(trunks));
        // The link's first request may block.
        if self.redirect_target.is_some() {
            link.probe();
        }
        self.links.push(link)
    }

    #[inline]
    fn send(
        &mut self,
        cx: &mut Context<'_>,
        (index, node): (usize, NodeId),
        is_asking: bool,
        supplied: &mut Supplied,
    ) {
        let at = self.link_to(node, cx.now);
        if self.links[at].is_silent {
            let refusal = self.note_silence(cx, node);
            return self.refuse(index, || refusal);
        }
        self.links[at].out.borrow(cx.buffers);
        self.update_state(at, cx.client);
        let target = self.round.parts[index].target;
        if self.modes.tracking.is_some()
            && self.closure.is_none()
            && !matches!(target, Target::Home | Target::Any | Target::Optional(_))
        {
            self.track(at);
            if self.closure.is_some() {
                return;
            }
        }
        let link = &mut self.links[at];
        let part = &self.round.parts[index];
        if at != HOME {
            for script in part.payload.scripts() {
                if supplied.insert((at, script.sha)) {
                    link.supply(script);
                }
            }
        }
        if part.traits.may_write {
            link.before_write(cx.settings.min_replicas_to_ack, at == HOME);
        }
        // Only a request that has waited for a primary may run on a node that is none.
        let reports_wait = (self.retry.is_some() && self.round.is_full())
            || (matches!(target, Target::Any) && at == HOME && !self.layout.is_primary(node));
        let hints = Hints {
            is_asking,
            is_caching: part.traits.is_caching,
            unwatches: link.watches && !self.modes.watches_on(node),
            adopts_watches: part.traits.adopts_watches,
            waited: if reports_wait {
                cx.now.since(self.round.began).max(Millis(1))
            } else {
                Millis::ZERO
            },
        };
        let requests = (&self.batch, self.parser.input());
        link.send((index, &part.payload), hints, requests, |request| {
            at == HOME && (cx.pass_home)(request, cx.client, cx.buffers)
        });
        self.round.set(index, State::Sent);
    }

    /// Records that a part has not run.
    #[cold]
    pub(super) fn refuse(&mut self, index: usize, refusal: impl FnOnce() -> Refusal) {
        match (self.round.parts[index].target, self.round.effect) {
            (Target::Node(_), Some(Effect::WatchedExec))
                if self.modes.refuse_watch(&self.layout) =>
            {
                self.round.basis = Basis::RefusedWatch;
                return self.wait_for_move(index);
            }
            (Target::Optional(_), _) | (Target::Node(_), Some(Effect::WatchedExec)) => {
                return self.round.set(index, State::Skipped);
            }
            // This node can no longer count the replicas of its writes. WAIT still runs on
            // another primary, which provides the reply's format and blocks as WAIT would.
            (Target::Node(node), Some(Effect::Wait)) => {
                let acks = self.link_of(Some(node)).and_then(|link| link.remote.acks_after_close());
                self.round.limit_wait(least(acks, self.modes.wait_limit.acks()).unwrap_or(0));
                self.round.parts[index].target = Target::Any;
            }
            // This node holds the client's subscriptions, so no other node can run the request.
            (Target::Node(node), Some(Effect::Subscription(_)))
                if self.restores_subscriptions() =>
            {
                return self.confirm(index, Some(node));
            }
            (Target::Node(_), _) => self.close(Closure::PrimaryChanged),
            _ => {}
        }
        self.send_later(index, refusal);
    }

    fn send_later(&mut self, index: usize, refusal: impl FnOnce() -> Refusal) {
        self.round.set(index, State::Unsent);
        let began = self.round.began;
        self.retry.get_or_insert_with(|| Box::new(Retry::new(began))).record(index, refusal);
    }

    /// Lets an EXEC wait until its watches have moved or stayed. Their old node has ended them.
    fn wait_for_move(&mut self, index: usize) {
        self.send_later(index, || Refusal::new("its database is moving".to_owned(), Cause::Change));
    }

    /// Makes the next attempt for a stalled round, unless it must pause. Returns whether it acted.
    ///
    /// While later requests are in flight, only the oldest one is retried. It cannot wait for them,
    /// because their links may not be read before it is answered. It does not overtake them either,
    /// and those of its slot are behind the halt.
    #[cold]
    pub(super) fn retry(&mut self, cx: &mut Context<'_>) -> bool {
        if self.round.basis != Basis::Nothing && self.is_plan_outdated() {
            // The later parts are behind the same halt, so their refusals follow at once.
            if self.round.in_flight() > 0 {
                return false;
            }
            if self.may_rewind() {
                self.rewind();
                return true;
            }
        }
        let mut range = self.round.oldest_parts();
        if self.round.take_new_phase() || self.round.release_pushes(&mut self.out) {
            self.dispatch(cx, range, usize::MAX, None);
            return true;
        }
        let began = self.round.began;
        range.start = range.start.max(self.retry.as_ref().map_or(0, |retry| retry.unsent_from));
        let first_unsent = self.round.next_unsent(range.clone()).expect("the round is stalled");
        range.start = first_unsent;
        if self.round.in_flight() == 0 && self.round.run == Run::First {
            range.end = self.round.parts.len();
        }
        let now = cx.now;
        let has_moved = !self.round.passed_over.is_empty()
            && self.round.parts[first_unsent].target == Target::Any;
        let timeout = cx.settings.gateway_timeout;
        let is_blocking = self.is_blocked();
        // After slots have moved, the part may have another node than the one that is out.
        let is_current = self.attempt_version == self.layout.slots_version;
        let wait = self.outage_wait(cx, first_unsent);
        let is_too_old = |node| is_current && self.outages.borrow().age(node, now) >= wait;
        let retry = self.retry.get_or_insert_with(|| Box::new(Retry::new(began)));
        retry.unsent_from = first_unsent;
        let stats = &cx.server.stats.gateway;
        let situation = Situation { now, first_unsent, timeout, has_moved, is_blocking };
        match retry.decide(&situation, is_too_old) {
            Decision::Pause => return false,
            Decision::Send(count, redirect) => {
                stats.retries.fetch_add(1, Ordering::Relaxed);
                self.dispatch(cx, range, count, redirect);
            }
            Decision::TimeOut(refusal) if refusal.cause == Cause::Gathering => {
                self.give_up_gathering(cx, first_unsent)
            }
            Decision::TimeOut(refusal) => self.time_out(cx, first_unsent, &refusal),
        }
        true
    }

    /// Ends the wait of a part, and of the other unsent parts that wait for the same node.
    fn time_out(&mut self, cx: &Context<'_>, first: usize, refusal: &Refusal) {
        let node_of = |index: usize| self.node_of(self.target_of(index)).map(|it| it.id);
        let node = if refusal.is_outage() { refusal.node } else { node_of(first) };
        let next = |index: &usize| self.round.next_unsent(index + 1..self.round.parts.len());
        let unsent = std::iter::successors(Some(first), next);
        let wait = self.outage_wait(cx, first);
        let ends_too = |index| node_of(index) == node && self.outage_wait(cx, index) <= wait;
        let parts: Vec<_> = unsent.filter(|&it| it == first || ends_too(it)).collect();
        self.settle(cx, &Incident { event: Event::Unavailable, parts: &parts, node, refusal });
        let has_failed = refusal.is_outage() && parts.iter().any(|&it| self.round.is_finished(it));
        if let Some(node) = node.filter(|&node| has_failed && self.layout.is_serving(node)) {
            self.note_failure(cx, node);
        }
    }

    /// Closes the connection once its requests for a primary have failed for `gateway-timeout`. The
    /// primary is not marked FAIL, so another node's gateway may reach it.
    fn note_failure(&mut self, cx: &Context<'_>, node: NodeId) {
        let since = *self.failing_since.entry(node).or_insert(cx.now);
        if cx.now.since(since) >= cx.settings.gateway_timeout {
            self.close(Closure::CutOff);
        }
    }

    /// When the round's optional parts are skipped, if it has any.
    pub(super) fn optional_deadline(&self) -> Option<Millis> {
        self.round.has_optional.then(|| self.round.optional_since + OPTIONAL_WAIT)
    }

    /// Skips the optional parts that other nodes have not answered in time. Returns whether that
    /// time has just ended.
    #[cold]
    pub(super) fn skip_late_parts(&mut self, now: Millis) -> bool {
        if now < self.round.optional_since + OPTIONAL_WAIT {
            return false;
        }
        self.round.has_optional = false;
        for link in self.links.iter_mut().skip(HOME + 1) {
            let is_optional =
                |index: usize| self.round.parts[index].traits.class == Class::Optional;
            let skipped: Vec<_> = link.parts().filter(|&index| is_optional(index)).collect();
            link.give_up(|index| is_optional(index).then_some(Class::Optional));
            skipped.into_iter().for_each(|index| self.round.set(index, State::Skipped));
        }
        self.round.write_replies(&mut self.out);
        true
    }
}

/// The refusal of a part whose node is suspected or unknown.
#[cold]
fn unavailable(node: Option<&ViewNode>, is_redirected: bool) -> Refusal {
    let Some(node) = node else {
        // A redirect can name a node that has just joined.
        let cause = if is_redirected { Cause::Change } else { Cause::Outage(None) };
        return Refusal::new("no known node serves the slot".to_owned(), cause);
    };
    let mark = if node.failed { "FAIL" } else { "PFAIL" };
    let reason = format!("{}:{} is marked {mark}", node.ip, node.client_port(false));
    Refusal::new(reason, Cause::Outage(Some(node.id)))
}
