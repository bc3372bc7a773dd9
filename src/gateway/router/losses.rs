//! The router's handling of failed links and of changes in the cluster.
//!
//! The router never repeats a request that may have run, and never lets a subscription or tracking
//! end silently. In both cases it closes the connection, as a server that restarts would.

use std::rc::Rc;

use super::{Closure, HOME, Router};
use crate::base::Millis;
use crate::gateway::Layout;
use crate::gateway::retry::{Cause, Refusal};
use crate::gateway::round::{Kind, State, Target};

/// The way in which a link has failed.
#[derive(Debug)]
pub(crate) enum LinkFailure {
    /// It could not be opened, for this reason. No request has run.
    Unreachable(String),
    /// The node has rejected the user, with this encoded error. No request has run.
    Denied(Vec<u8>),
    /// It has closed, or this node marks its node as PFAIL or FAIL.
    Lost,
    /// The node has ended the client's session, for example because of CLIENT KILL.
    Ended,
}

impl<T: Default> Router<T> {
    /// Removes the link at this index, and decides what happens to its parts.
    #[cold]
    pub fn fail(&mut self, at: usize, failure: &LinkFailure, now: Millis) {
        self.behind_stream(|router| router.fail_link(at, failure, now));
    }

    fn fail_link(&mut self, at: usize, failure: &LinkFailure, now: Millis) {
        let node = self.links[at].node;
        let created = self.links[at].created;
        match failure {
            LinkFailure::Ended => self.close(Closure::Ordinary),
            LinkFailure::Unreachable(_) => {
                self.outages.borrow_mut().confirm(Some(node), created, now);
            }
            LinkFailure::Denied(_) | LinkFailure::Lost => {}
        }
        for index in self.links[at].take_parts() {
            let is_optional = matches!(self.round.parts[index].target, Target::Optional(_));
            match failure {
                LinkFailure::Unreachable(reason) => {
                    self.refuse(index, || Refusal::new(reason.clone(), Cause::Outage(Some(node))));
                }
                LinkFailure::Denied(error) => self.round.answer(index, error, &mut self.out),
                LinkFailure::Lost if is_optional => self.round.set(index, State::Skipped),
                LinkFailure::Lost | LinkFailure::Ended => {
                    self.round.set(index, State::Lost);
                    self.close(Closure::LostLink);
                }
            }
        }
        self.round.write_replies(&mut self.out);
        self.break_stream(at, Closure::LostLink);
        self.drop_link(at, Closure::LostLink);
    }

    /// Removes a link, except the home session's, and forgets the client's state on its node.
    /// Closes the connection if that state included subscriptions or tracking.
    pub(super) fn drop_link(&mut self, at: usize, closure: Closure) {
        let remote = std::mem::take(&mut self.links[at].remote);
        self.modes.lose_watch(self.links[at].node);
        self.modes.wait_limit.note_closed_link(remote.acks_after_close());
        if remote.is_subscribed() || remote.tracks {
            self.close(closure);
        }
        if at != HOME {
            self.break_stream(at, closure);
            if let Some(streaming) = self.stream.as_mut().and_then(|it| it.link.as_mut()) {
                *streaming -= usize::from(*streaming > at);
            }
            self.partial_bytes -= self.links.remove(at).framer.buffered();
        }
    }

    /// Drops each idle link whose node is a replica, is unknown, or has rejected the client's
    /// state. A former primary can then shut down without losing a request.
    pub(super) fn drop_unusable_links(&mut self) {
        for at in (0..self.links.len()).rev() {
            let link = &self.links[at];
            let is_replica = !self.layout.is_primary(link.node)
                && self.layout.node(link.node).is_none_or(|node| node.is_replica);
            if (is_replica || link.is_rejected()) && !link.has_parts() {
                self.drop_link(at, Closure::PrimaryChanged);
            }
        }
    }

    /// Adopts a newer layout for the following attempts, and gives up the links to the nodes that
    /// it suspects. `is_open` tells whether a link's requests may have reached its node.
    #[cold]
    pub fn adopt(&mut self, layout: Rc<Layout>, now: Millis, is_open: impl Fn(&T) -> bool) {
        self.behind_stream(|router| router.change_layout(layout, now, is_open));
    }

    fn change_layout(&mut self, layout: Rc<Layout>, now: Millis, is_open: impl Fn(&T) -> bool) {
        for at in (HOME + 1..self.links.len()).rev() {
            if layout.reachable(self.links[at].node).is_none() {
                let failure = match is_open(&self.links[at].transport) {
                    true => LinkFailure::Lost,
                    false => LinkFailure::Unreachable("the node is marked as failing".to_owned()),
                };
                self.fail_link(at, &failure, now);
            }
        }
        let old = std::mem::replace(&mut self.layout, layout);
        self.links[HOME].node = self.layout.view.my_id();
        // Ignore a round whose only part is not in flight: it can still go to the new primary.
        let has_begun = self.round.in_flight() > 0 || self.round.parts.len() > 1;
        let kind = self.round.kind.filter(|_| has_begun);
        let has_channels = self.links.iter().any(|link| link.remote.channels > 0)
            || matches!(kind, Some(Kind::Subscribe | Kind::Unsubscribe));
        if (has_channels && !self.layout.has_first_of(&old))
            || (self.modes.wants_events && !self.layout.has_live_primaries_of(&old))
        {
            self.close(Closure::PrimaryChanged);
        }
        self.follow_slots(&old);
        self.failing_since.retain(|&node, _| self.layout.is_serving(node));
        self.drop_unusable_links();
    }
}
