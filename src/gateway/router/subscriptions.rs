//! The placement of a client's subscriptions on the nodes.
//!
//! Channels and patterns are on one node, the *holder*, and shard channels on their owners. A
//! subscription that can match keyspace events is also on all other primaries. Nodes report only
//! the number of a link's subscriptions, so a link with a wrong number gets all of its own again.

use std::collections::BTreeMap;

use super::restore::Remainder;
use super::{Closure, Router, Transport};
use crate::base::{Millis, NodeId, Slot};
use crate::gateway::context::Context;
use crate::gateway::gap::Placement;
use crate::gateway::remote::Remote;
use crate::gateway::round::{Round, State};
use crate::gateway::subscriptions::{Wanted, is_for_events};
use crate::state::ClientFlags;
use crate::state::clients::pubsub::SubscriptionKind::{Channel, Pattern, ShardChannel};

/// The most names in one request of a restoration.
const NAMES_MAX: usize = 1024;

/// The number of subscriptions that a node must have.
#[derive(Clone, Copy, Debug, Default)]
struct Share {
    channels: usize,
    shard_channels: usize,
}

impl<T: Transport> Router<T> {
    pub(in crate::gateway) fn restores_subscriptions(&self) -> bool {
        self.modes.restores_subscriptions(self.contains_outages, self.out.proto())
    }

    /// Whether the client gets this link's messages for its channels and patterns.
    #[inline]
    pub(super) fn is_holder(&self, at: usize) -> bool {
        self.modes.subscriptions.as_ref().is_some_and(|it| it.holder == Some(self.links[at].node))
    }

    /// Records that a node has made its part of the round's change.
    pub(super) fn on_changed(&mut self, at: usize, index: usize) {
        self.successes += 1;
        let has_channels =
            self.round.change().is_some_and(|it| it.begins && it.kind != ShardChannel);
        if let Some(wanted) =
            self.modes.subscriptions.as_mut().filter(|_| has_channels && index == 0)
        {
            wanted.holder = Some(self.links[at].node);
        }
    }

    /// Counts a part of the round's change as made, although its node has not confirmed it.
    pub(super) fn confirm(&mut self, index: usize, node: Option<NodeId>) {
        self.successes += 1;
        self.round.set(index, State::Skipped);
        if let Some(link) = self.links.find_mut(node) {
            link.remote.is_outdated = true;
        }
    }

    /// Applies a finished round's change of subscriptions, unless the nodes have rejected it.
    pub(super) fn change_subscriptions(&mut self, round: &Round, cx: &mut Context<'_>) {
        let Some((change, wanted)) = round.change().zip(self.modes.subscriptions.as_mut()) else {
            return;
        };
        match std::mem::take(&mut self.successes) {
            0 => {}
            successes if successes == round.parts.len() => {
                let request = self.batch.request(self.parser.input(), change.request);
                wanted.apply(change, request.args().skip(1), &mut self.out);
            }
            // The client would get pushes from only a part of the cluster.
            _ => return self.close(Closure::LostLink),
        }
        self.out.raw(&self.deferred.take().unwrap_or_default());
        cx.client.set(ClientFlags::SUBSCRIBED, !wanted.is_empty());
        if wanted.is_empty() && std::mem::take(&mut self.modes.translates_pushes) {
            self.state_version += 1;
        }
        self.restoration.request();
    }

    /// Sends its subscriptions to each node that has other ones, or else closes the connection.
    #[cold]
    pub(super) fn restore_subscriptions(&mut self, cx: &mut Context<'_>) -> Remainder {
        // The end of a round that changes subscriptions requests another restoration.
        let wanted = self.modes.subscriptions.as_ref().filter(|_| self.round.change().is_none());
        let Some(wanted) = wanted else { return Remainder::Nothing };
        // The home session has changed this flag if it has restored its own subscriptions.
        cx.client.set(ClientFlags::SUBSCRIBED, !wanted.is_empty());
        if wanted.gap.deadline().is_some() {
            return Remainder::Nothing;
        }
        let holder = self.next_holder(cx).filter(|_| wanted.channels() > 0);
        let new_holder = holder.filter(|_| holder != wanted.holder);
        let mut differing = self.differing_nodes(wanted, holder, cx);
        differing.extend(new_holder.filter(|_| !differing.contains(&new_holder)).map(Some));
        if !(differing.is_empty() || self.contains_outages) {
            self.close_after_effects(Closure::PrimaryChanged);
            return Remainder::Nothing;
        }
        let is_stand_in = holder.is_some_and(|node| !self.layout.is_first(node));
        let mut remainder = if is_stand_in { Remainder::AwaitsNode } else { Remainder::Nothing };
        let mut placement = self.placement(wanted, &differing, cx);
        for node in differing {
            remainder = remainder.max(self.resubscribe(cx, node, holder));
        }
        if remainder == Remainder::AwaitsRound && self.is_blocked() {
            placement = Placement::Blocked;
        }
        let wanted = self.modes.subscriptions.as_mut().expect("the client has subscribed");
        wanted.gap.follow(placement, cx.settings.gateway_timeout, cx.now);
        remainder
    }

    fn placement(
        &self,
        wanted: &Wanted,
        differing: &[Option<NodeId>],
        cx: &Context<'_>,
    ) -> Placement {
        let lacks_events = wanted.events() > 0
            && !cx.settings.cluster_single_shard
            && self.layout.live.len() < self.layout.primaries.len();
        if differing.iter().flatten().any(|&node| self.layout.is_serving(node)) {
            Placement::Incomplete
        } else if lacks_events || !differing.is_empty() {
            Placement::AwaitsFailover
        } else {
            Placement::Complete
        }
    }

    /// Records that a node has taken subscriptions that it lacked, or has ended some to do so.
    #[cold]
    pub(super) fn on_resubscribed(&mut self, now: Millis) {
        if !self.restores_subscriptions() {
            return self.close_after_effects(Closure::PrimaryChanged);
        }
        self.modes.subscriptions.iter_mut().for_each(|wanted| wanted.gap.end(now));
        self.restoration.request();
    }

    #[cfg(test)]
    pub(in crate::gateway) fn forget_gap(&mut self) {
        self.modes.subscriptions.iter_mut().for_each(|wanted| wanted.gap = Default::default());
    }

    /// Closes the connection after a gap: at the client's next pause, or else between two rounds.
    pub(super) fn report_gap(&mut self, now: Millis) -> Remainder {
        let deadline = self.modes.subscriptions.as_ref().and_then(|it| it.gap.deadline());
        let Some(deadline) = deadline else { return Remainder::Nothing };
        let has_paused = self.is_at_rest() && !self.has_steps();
        if has_paused || (now >= deadline && self.is_blocked()) {
            self.close(Closure::MissedMessages);
        } else if now >= deadline {
            self.closure_after_round = Some(Closure::MissedMessages);
        }
        Remainder::AwaitsRound
    }

    /// The first primary or, during its outage, the next one that is available, as for PUBLISH. If
    /// all have outages, it is the one that has not failed for the longest time.
    fn next_holder(&self, cx: &Context<'_>) -> Option<NodeId> {
        let outages = self.outages.borrow();
        let failed_at = |&node: &NodeId| match self.link_of(Some(node)) {
            _ if !self.contains_outages => None,
            Some(link) if link.is_silent => Some(Millis::MAX),
            Some(link) if link.remote.channels > 0 => None,
            _ if outages.time_left(Some(node), cx.settings, cx.now) == Millis::ZERO => {
                outages.confirmed_at(node)
            }
            _ => None,
        };
        self.layout.live.iter().map(|primary| primary.0).min_by_key(failed_at)
    }

    /// The nodes that lack subscriptions, or have too many. `None` stands for slots without an
    /// owner.
    fn differing_nodes(
        &self,
        wanted: &Wanted,
        holder: Option<NodeId>,
        cx: &Context<'_>,
    ) -> Vec<Option<NodeId>> {
        let nodes = self.links.iter().map(|link| (Some(link.node), Share::default()));
        let mut shares: BTreeMap<_, _> = nodes.collect();
        if wanted.channels() > 0 {
            for &(node, _) in self.layout.live.iter().filter(|_| !cx.settings.cluster_single_shard)
            {
                shares.entry(Some(node)).or_default().channels = wanted.events();
            }
            shares.entry(holder).or_default().channels = wanted.channels();
        }
        // A redirect may have placed a shard channel better than the layout would, so the layout
        // decides only if some are missing.
        let placed: usize = self.links.iter().map(|it| it.remote.shard_channels as usize).sum();
        let has_gap = placed != wanted.shard_channels()
            || self.links.iter().any(|link| link.remote.is_outdated || link.is_silent);
        for name in wanted.names(ShardChannel).take_while(|_| has_gap) {
            shares.entry(self.owner_of(name)).or_default().shard_channels += 1;
        }
        let differs = |(node, share): &(Option<NodeId>, Share)| {
            let remote = self.link_of(*node).map_or_else(Remote::default, |link| link.remote);
            remote.is_outdated
                || remote.channels as usize != share.channels
                || (has_gap && remote.shard_channels as usize != share.shard_channels)
        };
        shares.into_iter().filter(differs).map(|it| it.0).collect()
    }

    fn owner_of(&self, shard_channel: &[u8]) -> Option<NodeId> {
        self.layout.owner(Slot::of(shard_channel)).map(|node| node.id)
    }

    /// Replaces a node's subscriptions, if its link can take requests.
    fn resubscribe(
        &mut self,
        cx: &Context<'_>,
        node: Option<NodeId>,
        holder: Option<NodeId>,
    ) -> Remainder {
        let Some(node) = node.filter(|&node| self.layout.reachable(node).is_some()) else {
            return Remainder::AwaitsNode;
        };
        let at = self.link_to(node, cx.now);
        let link = &self.links[at];
        if link.has_parts() {
            return Remainder::AwaitsRound;
        }
        // The link's numbers are exact only once it has all its replies.
        if link.is_silent || link.is_late() || link.is_resubscribing() {
            return Remainder::AwaitsNode;
        }
        self.update_state(at, cx.client);
        let mut wanted = self.modes.subscriptions.take().expect("the client has subscribed");
        let is_holder = holder == Some(node);
        let has_events = self.layout.is_live(node) && !cx.settings.cluster_single_shard;
        let own = wanted.names(ShardChannel).filter(|name| self.owner_of(name) == Some(node));
        let shard_channels: Vec<_> = own.collect();
        let link = &mut self.links[at];
        link.unsubscribe_all();
        for (kind, command) in [(Channel, "SUBSCRIBE"), (Pattern, "PSUBSCRIBE")] {
            let is_own = |name: &&[u8]| is_holder || (has_events && is_for_events(kind, name));
            let names: Vec<_> = wanted.names(kind).filter(is_own).collect();
            names.chunks(NAMES_MAX).for_each(|names| link.resubscribe(command, names));
        }
        shard_channels.chunks(1).for_each(|name| link.resubscribe("SSUBSCRIBE", name));
        if is_holder {
            wanted.holder = holder;
        }
        self.modes.subscriptions = Some(wanted);
        Remainder::AwaitsNode
    }
}
