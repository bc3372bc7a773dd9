//! The router's handling of silent nodes, failed links and changes in the cluster.
//!
//! The router never repeats a write that may have run, and never lets one run behind the client's
//! later writes. Where it cannot ensure that, it closes the connection, as a server that restarts
//! would.

use std::rc::Rc;

use super::outcomes::Incident;
use super::{Closure, HOME, Router, Transport};
use crate::base::NodeId;
use crate::gateway::context::Context;
use crate::gateway::effect::Effect;
use crate::gateway::layout::Layout;
use crate::gateway::outcome::{Class, Event};
use crate::gateway::retry::{Cause, Refusal};

/// The most lost trunks to one node that a connection remembers. Each new link revokes them, so
/// only a node that keeps losing links before their first reply reaches this number.
const LOST_TRUNKS_MAX: usize = 16;

/// The way in which a link has failed.
#[derive(Debug)]
pub(crate) enum LinkFailure {
    /// It could not be opened, for this reason. No request has run.
    Unreachable(String),
    /// The node has rejected the user, with this encoded error. No request has run.
    Denied(Vec<u8>),
    /// Its trunk, which has this name, is lost, but the node may still run its requests.
    Lost { trunk: i64 },
    /// The node has closed it, for example because of an output limit.
    Closed,
    /// The node has ended the client's session, for example because of CLIENT KILL.
    Ended,
}

impl<T: Transport> Router<T> {
    /// Records whether the node of the link at this index is silent. The link stays, so that once
    /// the node answers, no new request overtakes one that the router has given up.
    #[cold]
    pub fn set_silent(&mut self, at: usize, is_silent: bool, cx: &Context<'_>) {
        self.links[at].is_silent = is_silent;
        self.restoration.request();
        if !is_silent {
            return;
        }
        let node = self.links[at].node;
        let refusal = &self.note_silence(cx, node);
        let event = if self.streaming_link() == Some(at) { Event::Closed } else { Event::Silent };
        let parts = &self.links[at].parts().collect::<Vec<_>>();
        let incident = Incident { event, parts, node: Some(node), refusal };
        let waiting = self.behind_stream(|router| {
            router.invalidate_for_silence(at);
            router.settle(cx, &incident)
        });
        let link = &mut self.links[at];
        link.give_up(|it| (!waiting.contains(&it)).then_some(self.round.parts[it].traits.class));
        // The next request undoes a WATCH that runs late.
        link.watches |= self.round.effect == Some(Effect::Watch) && !parts.is_empty();
        self.break_stream(at, Closure::LostLink);
    }

    /// Records the outage of a silent node, and returns the refusal of its parts.
    #[cold]
    pub(super) fn note_silence(&self, cx: &Context<'_>, node: NodeId) -> Refusal {
        let since = cx.now.since(cx.settings.outage_timeout());
        self.outages.borrow_mut().confirm(Some(node), since, cx.now);
        Refusal::new(format!("{} is silent", self.address_of(node)), Cause::Outage(Some(node)))
    }

    fn address_of(&self, node: NodeId) -> String {
        let known = self.layout.node(node);
        known.map_or_else(|| node.to_string(), |it| format!("{}:{}", it.ip, it.client_port(false)))
    }

    /// Removes the link at this index, and decides what happens to its parts.
    #[cold]
    pub fn fail(&mut self, at: usize, failure: &LinkFailure, cx: &Context<'_>) {
        self.behind_stream(|router| router.fail_link(at, failure, cx));
    }

    fn fail_link(&mut self, at: usize, failure: &LinkFailure, cx: &Context<'_>) {
        let node = self.links[at].node;
        let parts: Vec<_> = self.links[at].parts().collect();
        match failure {
            LinkFailure::Unreachable(reason) => {
                self.outages.borrow_mut().confirm(Some(node), self.links[at].created, cx.now);
                for index in parts {
                    self.refuse(index, || Refusal::new(reason.clone(), Cause::Outage(Some(node))));
                }
            }
            LinkFailure::Denied(error) => {
                parts.into_iter().for_each(|index| self.round.answer(index, error, &mut self.out));
            }
            LinkFailure::Lost { trunk } => {
                let is_safe = self.keep_lost_trunk(at, *trunk) && self.streaming_link() != Some(at);
                self.lose_parts(cx, at, if is_safe { Event::Lost } else { Event::Closed });
            }
            LinkFailure::Closed => {
                if self.links[at].remote.is_subscribed() {
                    self.close(Closure::LostLink);
                }
                self.lose_parts(cx, at, Event::Closed);
            }
            LinkFailure::Ended => {
                self.close_without_steps(Closure::Ordinary);
                self.lose_parts(cx, at, Event::Closed);
            }
        }
        self.links[at].end();
        self.round.write_replies(&mut self.out);
        self.break_stream(at, Closure::LostLink);
        self.drop_link(at, Closure::LostLink);
    }

    fn lose_parts(&mut self, cx: &Context<'_>, at: usize, event: Event) {
        let node = self.links[at].node;
        let parts = &self.links[at].parts().collect::<Vec<_>>();
        let reason = format!("the link to {} was lost", self.address_of(node));
        let refusal = &Refusal::new(reason, Cause::Change);
        self.settle(cx, &Incident { event, parts, node: Some(node), refusal });
    }

    /// Ensures that no write on a lost link runs behind the client's later ones: the next link
    /// revokes the trunk. Returns false if the connection must close instead.
    fn keep_lost_trunk(&mut self, at: usize, trunk: i64) -> bool {
        let link = &self.links[at];
        let is_write = |index: usize| self.round.parts[index].traits.class == Class::Write;
        if !(link.has_late_write() || link.parts().any(is_write)) {
            return true;
        }
        let lost = self.lost_trunks.entry(link.node).or_default();
        if lost.len() >= LOST_TRUNKS_MAX {
            self.close_without_steps(Closure::LostLink);
            return false;
        }
        lost.push(trunk);
        true
    }

    /// Removes a link, except the home session's, and forgets the client's state on its node.
    /// Closes the connection if the client cannot do without that state.
    pub(super) fn drop_link(&mut self, at: usize, closure: Closure) {
        self.report_to_target(at);
        if self.has_target_on(self.links[at].node) {
            self.lose_redirect_target();
        }
        let link = self.links.unmarked(at);
        let remote = std::mem::take(&mut link.remote);
        // The home session keeps its subscriptions until a restoration ends them.
        link.remote.channels = remote.channels;
        link.remote.shard_channels = remote.shard_channels;
        self.modes.lose_watch(link.node);
        self.modes.wait_limit.note_closed_link(remote.acks_after_close());
        if link.has_late_write() {
            self.close_without_steps(closure);
        } else if remote.monitors || (remote.is_subscribed() && !self.restores_subscriptions()) {
            match closure {
                Closure::PrimaryChanged => self.close_after_effects(closure),
                _ => self.close(closure),
            }
        }
        if let Some(wanted) = self.modes.subscriptions.as_mut().filter(|_| remote.is_subscribed()) {
            wanted.gap.open();
            self.restoration.request();
        }
        if remote.tracks {
            self.drop_cache(closure);
        }
        if at != HOME {
            self.break_stream(at, closure);
            if let Some(streaming) = self.stream.as_mut().and_then(|it| it.link.as_mut()) {
                *streaming -= usize::from(*streaming > at);
            }
            self.partial_bytes -= self.links.remove(at).framer.buffered();
        }
    }

    /// Drops an idle link whose node is a replica, is unknown, or has rejected the client's state.
    /// A former primary can then shut down without losing a request.
    #[inline]
    pub(super) fn drop_if_unusable(&mut self, at: usize) {
        let link = &self.links[at];
        let is_replica = !self.layout.is_primary(link.node)
            && self.layout.node(link.node).is_none_or(|node| node.is_replica);
        let is_needed = || link.remote.monitors || self.has_target_on(link.node);
        let is_useless = (is_replica && !is_needed()) || link.is_rejected();
        if is_useless && !(link.has_parts() || link.has_late_write()) {
            self.drop_link(at, Closure::PrimaryChanged);
        }
    }

    /// Adopts a newer layout for the following attempts, and gives up the links to the nodes that
    /// it suspects. The driver must have given up their trunks.
    #[cold]
    pub fn adopt(&mut self, layout: Rc<Layout>, cx: &Context<'_>) {
        self.behind_stream(|router| router.change_layout(layout, cx));
    }

    fn change_layout(&mut self, layout: Rc<Layout>, cx: &Context<'_>) {
        for at in (HOME + 1..self.links.len()).rev() {
            if layout.reachable(self.links[at].node).is_none() {
                let failure = self.links[at].transport.loss().unwrap_or_else(|| {
                    LinkFailure::Unreachable("the node is marked as failing".to_owned())
                });
                self.fail_link(at, &failure, cx);
            }
        }
        let old = std::mem::replace(&mut self.layout, layout);
        self.links[HOME].node = self.layout.view.my_id();
        self.follow_slots(&old);
        self.check_monitor();
        self.restoration.request();
        self.failing_since.retain(|&node, _| self.layout.is_serving(node));
        self.lost_trunks.retain(|&node, _| self.layout.node(node).is_some());
        self.links.mark_all();
        (0..self.links.len()).rev().for_each(|at| self.drop_if_unusable(at));
    }
}
