//! One attempt: the choice of a node for each unsent part.
//!
//! All parts of an attempt use one layout, so the parts of a slot share a link. They stay in order
//! because a node that refuses one part also refuses all later ones, until PEER RESUME.

use super::{Closure, HOME, Router};
use crate::base::{Millis, NodeId};
use crate::gateway::Context;
use crate::gateway::link::{Hints, Link};
use crate::gateway::retry::{Redirect, Refusal};
use crate::gateway::round::{Kind, State, Target, Tracking};

impl<T: Default> Router<T> {
    /// Sends up to `count` parts. The redirect applies to the first.
    pub(super) fn dispatch(
        &mut self,
        cx: &mut Context<'_>,
        count: usize,
        mut redirect: Option<Redirect>,
    ) {
        debug_assert_eq!(self.round.in_flight(), 0, "an attempt waits for the previous one");
        let mut from = 0;
        for _ in 0..count {
            let Some(index) = self.round.next_unsent(from) else { return };
            from = index + 1;
            let target = self.round.parts[index].target;
            let redirect =
                redirect.take().filter(|_| matches!(target, Target::Slot(_) | Target::First));
            match self.resolve(redirect.map_or(target, |it| Target::Node(it.node))) {
                Ok(node) if self.is_covered(target, node) => self.round.set(index, State::Skipped),
                Ok(node) => self.send(cx, index, node, redirect.is_some_and(|it| it.is_ask)),
                Err(reason) => self.refuse(index, || Refusal::local(reason)),
            }
            if self.closure.is_some() {
                return;
            }
        }
    }

    /// The node of a target, or the reason why none is available.
    #[inline]
    fn resolve(&self, target: Target) -> Result<NodeId, String> {
        let layout = &self.layout;
        let node = match target {
            Target::Home => return Ok(self.links[HOME].node),
            Target::First => layout.first(),
            Target::Shard(id, _) if layout.is_primary(id) => layout.node(id),
            Target::Slot(slot) | Target::Shard(_, slot) => layout.owner(slot),
            Target::Node(id) => layout.node(id),
        };
        match node {
            Some(node) if !node.failed => Ok(node.id),
            Some(node) => Err(format!("{}:{} is marked FAIL", node.ip, node.client_port(false))),
            None => Err("no known node serves the slot".to_owned()),
        }
    }

    /// Whether a shard's part can be skipped, because its target now resolves to another primary,
    /// which already has its own part of the same request.
    #[inline]
    fn is_covered(&self, target: Target, node: NodeId) -> bool {
        let has_part = |target| matches!(target, Target::Shard(id, _) if id == node);
        matches!(target, Target::Shard(id, _) if id != node)
            && self.round.parts.iter().any(|part| has_part(part.target))
    }

    #[inline]
    fn send(&mut self, cx: &mut Context<'_>, index: usize, node: NodeId, is_asking: bool) {
        let at = self.links.iter().position(|link| link.node == node).unwrap_or_else(|| {
            self.links.reserve_exact(1);
            self.links.push(Link::new(node));
            self.links.len() - 1
        });
        let (link, part) = (&mut self.links[at], &self.round.parts[index]);
        let needs_tracking = self.modes.tracking != Tracking::Off && part.target != Target::Home;
        if needs_tracking && !link.remote.tracks && !matches!(part.target, Target::Shard(..)) {
            return self.close(Closure::PrimaryChanged);
        }
        link.out.borrow(cx.buffers);
        if at != HOME {
            link.update_state(cx.client, self.state_version);
        }
        let reports_wait = self.retry.is_some() && self.round.is_full();
        let hints = Hints {
            is_asking,
            is_caching: part.traits.is_caching,
            unwatches: link.watches && !self.modes.watches_on(node),
            waited: if reports_wait {
                cx.now.since(self.round.began).max(Millis(1))
            } else {
                Millis::ZERO
            },
        };
        link.send((index, &part.payload), hints, (&self.batch, self.parser.input()));
        self.round.set(index, State::Sent);
    }

    /// Records that a part has not run.
    #[cold]
    pub(super) fn refuse(&mut self, index: usize, refusal: impl FnOnce() -> Refusal) {
        match (self.round.parts[index].target, self.round.kind) {
            (Target::Node(_), Some(Kind::Info | Kind::WatchedExec)) => {
                return self.round.set(index, State::Skipped);
            }
            // The writes on this node cannot be confirmed, so WAIT reports zero. It still runs on
            // the first primary, which provides the reply's format and blocks as WAIT would.
            (Target::Node(_), Some(Kind::Wait)) => {
                self.round.lose_writes();
                self.round.parts[index].target = Target::First;
            }
            // This node holds the client's subscriptions, so no other node can run the request.
            (Target::Node(_), _) => self.close(Closure::PrimaryChanged),
            _ => {}
        }
        self.round.set(index, State::Unsent);
        self.retry.get_or_insert_default().record(index, refusal);
    }
}
