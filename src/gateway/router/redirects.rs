//! CLIENT TRACKING with REDIRECT to another client of any gateway.
//!
//! The *reader* tracks keys, and the *target* gets their invalidations. Each primary sends them
//! straight to the target's link, so the target needs a link to every primary. Each gap makes the
//! target drop its cache:
//!
//! - Its own router reports a lost link, a new link and a slot that has moved.
//! - A primary reports the end of the reader's session, and a broadcast that begins late.
//!
//! The reader also tracks on the node of the target's gateway, and so learns of the target's end.

use std::sync::atomic::Ordering;

use super::restore::Remainder;
use super::{Closure, HOME, Router, Transport};
use crate::base::{Millis, NodeId};
use crate::commands::gateway::peer::{TARGET_FOUND, TARGET_MISSING};
use crate::gateway::context::Context;
use crate::gateway::effect::Effect;
use crate::gateway::tracking::{Recipient, Search};

/// The state of a connection that is a target. Not even RESET ends it.
#[derive(Debug, Default)]
pub(super) struct RedirectTarget {
    /// Since when the connection has lacked a link to a primary.
    gap_since: Option<Millis>,
}

impl<T: Transport> Router<T> {
    /// Records that another client redirects its invalidations to this one.
    pub fn become_redirect_target(&mut self) {
        if self.redirect_target.is_none() {
            self.redirect_target = Some(Box::default());
            self.restoration.request();
        }
    }

    /// Records a link's first bytes. The link's node may have dropped invalidations until then.
    #[cold]
    pub(super) fn on_first_answer(&mut self, at: usize) {
        self.links[at].has_answered = true;
        self.report_to_target(at);
    }

    /// Makes a target drop its cache, because a link has begun or ceased to bring invalidations.
    pub(super) fn report_to_target(&mut self, at: usize) {
        let link = &self.links[at];
        let is_source = at != HOME && link.has_answered && self.layout.is_primary(link.node);
        if self.redirect_target.is_some() && is_source {
            self.invalidate_all();
            self.restoration.request();
        }
    }

    /// Opens a target's missing links.
    pub(super) fn restore_redirect_target(&mut self, cx: &Context<'_>) -> Remainder {
        let Some(mut target) = self.redirect_target.take() else { return Remainder::Nothing };
        let home = self.links[HOME].node;
        let has_link = |id| id == home || self.link_of(Some(id)).is_some_and(|it| it.has_answered);
        let primaries = self.layout.primaries.iter().map(|primary| primary.0);
        let missing: Vec<_> = primaries.filter(|&id| !has_link(id)).collect();
        target.gap_since = self.follow_gap(target.gap_since, &missing, cx);
        self.redirect_target = Some(target);
        for &node in &missing {
            if self.layout.reachable(node).is_some() && self.links.position(node).is_none() {
                let at = self.link_to(node, cx.now);
                self.update_state(at, cx.client);
            }
        }
        if missing.is_empty() { Remainder::Nothing } else { Remainder::AwaitsNode }
    }

    /// Takes a reply in a round that asks for the reader's target. The last round asks again,
    /// because the target may have closed before its node knew the reader.
    #[cold]
    pub(super) fn on_search_reply(&mut self, at: usize, reply: &[u8]) {
        match (self.round.effect, reply) {
            (Some(Effect::Search), TARGET_FOUND) => {
                self.modes.search = Some(Search::Found(self.links[at].node));
            }
            (Some(Effect::Spread), TARGET_MISSING) => self.lose_redirect_target(),
            _ => {}
        }
    }

    /// Whether the gateway of the reader's target is on this node.
    pub(super) fn has_target_on(&self, node: NodeId) -> bool {
        self.modes.recipient() == Recipient::Other(node)
    }

    /// Closes a reader whose target was lost. An application that only reconnects its target would
    /// otherwise keep tracking for an ID that no longer exists.
    pub(super) fn lose_redirect_target(&mut self) {
        self.closure_after_round.get_or_insert(Closure::MissedMessages);
    }

    /// Lets CLIENT TRACKINGINFO show that the reader's target has closed.
    pub(super) fn publish_broken_redirect(&self, cx: &Context<'_>) {
        if self.modes.tracking.as_ref().is_some_and(|options| options.is_redirect_broken) {
            cx.client.shared.redirect_broken.store(true, Ordering::Relaxed);
        }
    }
}
