//! Client-side caching: every node that serves the client's keys must track them.
//!
//! A link gets the options before its first request with keys. With BCAST, the client also relies
//! on nodes to which it sends nothing. A primary that lacks the options leaves a *gap*, after which
//! the client must drop its cache.

use super::restore::Remainder;
use super::{Closure, HOME, Router, Transport};
use crate::base::{Millis, NodeId};
use crate::gateway::context::Context;
use crate::gateway::effect::Effect;
use crate::gateway::layout::Layout;
use crate::gateway::link::TrackingRequest;
use crate::gateway::part::{Payload, Target};
use crate::gateway::plan::OK;
use crate::gateway::pushes::{self, INVALIDATE_ALL};
use crate::gateway::reply::Reply;
use crate::gateway::round::Traits;
use crate::gateway::tracking::{Mode, Options, Recipient};
use crate::resp::Proto;

impl<T: Transport> Router<T> {
    /// Records that a session has accepted the client's CLIENT TRACKING.
    #[cold]
    pub(super) fn on_tracking_accepted(&mut self, at: usize) {
        let Some(options) = &mut self.modes.next_tracking else { return };
        let link = &mut self.links[at];
        options.accepted_by = Some(link.node);
        let is_on = options.mode != Mode::Off;
        if !is_on || options.recipient == Recipient::OnFirst {
            link.remote.tracks = is_on;
            link.remote.will_track = is_on;
        }
    }

    /// Begins the round that sends accepted options to the other sessions, and replies OK.
    #[cold]
    pub(super) fn spread_tracking(&mut self, cx: &mut Context<'_>, mut options: Box<Options>) {
        let Options { mode, recipient, accepted_by, .. } = *options;
        let is_on = mode != Mode::Off;
        let request = options.request(false);
        let purpose = if is_on { TrackingRequest::Change } else { TrackingRequest::Stop };
        for (at, link) in self.links.iter_mut().enumerate() {
            let is_concerned = if at == HOME { !is_on } else { link.may_track() };
            if is_concerned && Some(link.node) != accepted_by {
                link.track(&request, purpose);
            }
        }
        let search = match recipient {
            Recipient::Other(node) if is_on => Some((node, options.search_request())),
            _ => None,
        };
        if let Some(earlier) = self.modes.tracking.take() {
            options.inherit(*earlier);
        }
        self.modes.tracking = is_on.then_some(options);
        self.modes.gap_since.take_if(|_| !is_on);
        self.round.begin(cx.now, cx.client.db, cx.rounds);
        self.round.admits_effect(Effect::Spread);
        if is_on && recipient != Recipient::OnFirst {
            self.track_primaries(cx);
        }
        if let Some(at) = search.as_ref().map(|search| self.link_to(search.0, cx.now))
            && at != HOME
        {
            self.update_state(at, cx.client);
            self.track(at);
        }
        // The reply must follow the start of a broadcast, and the last invalidation.
        let awaited = self.links.remote().iter().filter(|link| match mode {
            Mode::Off => link.remote.tracks,
            Mode::Broadcast => link.remote.will_track,
            Mode::On | Mode::OptIn | Mode::OptOut => false,
        });
        let probes = awaited.map(|link| (link.node, Payload::probe()));
        let search = search.map(|(node, request)| (node, Payload::Encoded(request)));
        let parts = probes.chain(search).map(|(node, payload)| (Target::Optional(node), payload));
        let reply = if self.modes.replies.are_suppressed() { b"" } else { OK };
        self.round.add(Reply::Ready(reply.into()), Traits::default(), parts);
        self.first_attempt(cx);
    }

    /// The primaries that do not track for the client.
    fn untracked(&self) -> Vec<NodeId> {
        let tracks = |id| self.links.iter().any(|link| link.node == id && link.remote.tracks);
        self.layout.primaries.iter().map(|primary| primary.0).filter(|&id| !tracks(id)).collect()
    }

    /// Sends the options to each primary that lacks them and may be reachable.
    fn track_primaries(&mut self, cx: &Context<'_>) -> Remainder {
        let mut remainder = Remainder::AwaitsNode;
        for node in self.untracked() {
            if self.layout.reachable(node).is_some() {
                let at = self.link_to(node, cx.now);
                if self.links[at].has_parts() {
                    remainder = Remainder::AwaitsRound;
                } else {
                    self.update_state(at, cx.client);
                    self.track(at);
                }
            }
        }
        remainder
    }

    /// Makes a link's session track before its next request, or else closes the connection.
    #[inline]
    pub(super) fn track(&mut self, at: usize) {
        let link = &mut self.links[at];
        let Some(options) = self.modes.tracking.as_ref().filter(|_| !link.remote.will_track) else {
            return;
        };
        if options.recipient == Recipient::OnFirst {
            self.close(Closure::PrimaryChanged);
        } else if at == HOME {
            // The home session has the options already. From now on its invalidations count.
            link.remote.tracks = true;
            link.remote.will_track = true;
        } else {
            let ends_gap = options.mode == Mode::Broadcast
                && matches!(options.recipient, Recipient::Other(_))
                && self.round.effect != Some(Effect::Spread);
            let purpose = if ends_gap { TrackingRequest::Resume } else { TrackingRequest::Start };
            link.track(&options.request(ends_gap), purpose);
        }
    }

    /// Makes the client drop its cache, if a node has begun its broadcast after the client's OK.
    #[cold]
    pub(super) fn on_tracking_began(&mut self) {
        let is_in_time = self.round.effect == Some(Effect::Spread)
            && !self.round.is_done()
            && self.modes.gap_since.is_none();
        match self.modes.recipient() {
            _ if self.modes.tracking_mode() != Mode::Broadcast || is_in_time => {}
            // The end of the client's sessions makes that connection drop its cache.
            Recipient::Other(_) => self.close(Closure::PrimaryChanged),
            _ => self.drop_cache(Closure::PrimaryChanged),
        }
    }

    /// Tries the primaries that miss a broadcast.
    #[cold]
    pub(super) fn restore_tracking(&mut self, cx: &Context<'_>) -> Remainder {
        // The end of that round requests another restoration.
        if self.modes.tracking_mode() != Mode::Broadcast
            || self.round.effect == Some(Effect::Spread)
        {
            return Remainder::Nothing;
        }
        let untracked = self.untracked();
        self.modes.gap_since = self.follow_gap(self.modes.gap_since, &untracked, cx);
        if untracked.is_empty() { Remainder::Nothing } else { self.track_primaries(cx) }
    }

    /// Returns since when the client has missed the invalidations of these primaries. After
    /// `gateway-timeout`, it gives up on one that is not marked FAIL, because other gateways'
    /// clients may be writing there.
    pub(super) fn follow_gap(
        &mut self,
        since: Option<Millis>,
        missing: &[NodeId],
        cx: &Context<'_>,
    ) -> Option<Millis> {
        let has_writers = missing.iter().any(|&id| self.layout.is_serving(id));
        let since = since.filter(|_| has_writers).unwrap_or(cx.now);
        if has_writers && cx.now.since(since) >= cx.settings.gateway_timeout {
            self.close(Closure::CutOff);
        }
        (!missing.is_empty()).then_some(since)
    }

    /// Keeps the client's cache valid after a change from the layout `old`. A node that is cut off
    /// does not learn that its slots have moved, so it must assume that.
    pub(super) fn follow_slots(&mut self, old: &Layout) {
        if (old.slots_version, old.cut_offs) == (self.layout.slots_version, self.layout.cut_offs) {
            return;
        }
        if self.redirect_target.is_some() {
            self.invalidate_all();
        }
        match self.modes.tracking_mode() {
            _ if matches!(self.modes.recipient(), Recipient::Other(_)) => {}
            Mode::Off => {}
            Mode::Broadcast
                if self.layout.has_primary_unknown_to(old) || self.modes.gap_since.is_some() =>
            {
                self.drop_cache(Closure::PrimaryChanged);
            }
            // A slot's new owner does not know which of its keys the client has cached. With BCAST,
            // its invalidation may have overtaken a reply of the old owner.
            Mode::On | Mode::OptIn | Mode::OptOut | Mode::Broadcast => {
                self.invalidate_around_round()
            }
        }
    }

    /// Makes the client drop its cache, because the node of a link has fallen silent. That node may
    /// still take the writes of other gateways.
    pub(super) fn invalidate_for_silence(&mut self, at: usize) {
        self.report_to_target(at);
        if self.links[at].remote.tracks && !matches!(self.modes.recipient(), Recipient::Other(_)) {
            self.invalidate_around_round();
        }
    }

    /// Makes a client that may have missed invalidations drop its cache. A RESP2 client does so
    /// only if its connection closes. Another gateway client learns of [its
    /// gaps](super::redirects) by itself.
    pub(super) fn drop_cache(&mut self, closure: Closure) {
        match self.modes.recipient() {
            Recipient::Other(_) => {}
            Recipient::Direct | Recipient::Own if self.out.proto() == Proto::Resp3 => {
                self.invalidate_around_round();
            }
            _ => return self.close(closure),
        }
        self.restoration.request();
    }

    /// Invalidates everything now, and again behind the replies that the round holds or awaits.
    fn invalidate_around_round(&mut self) {
        self.is_cache_stale = self.is_busy();
        if self.out.proto() == Proto::Resp3 || !self.is_busy() {
            self.invalidate_all();
        }
    }

    pub(super) fn invalidate_all(&mut self) {
        if self.out.proto() == Proto::Resp3 {
            self.out.raw(INVALIDATE_ALL);
        } else if self.takes_invalidations() {
            self.out.raw(&pushes::to_resp2(INVALIDATE_ALL));
        }
    }

    /// Whether the client may get invalidations: as pushes, or in RESP2 as messages.
    pub(super) fn takes_invalidations(&self) -> bool {
        let is_subscribed = || self.modes.subscriptions.as_ref().is_some_and(|it| !it.is_empty());
        self.out.proto() == Proto::Resp3
            || self.modes.translates_pushes
            || (self.redirect_target.is_some() && is_subscribed())
    }
}
