//! Requests that need no particular shard. They prefer the first primary, so that clients normally
//! see one node's subscribers, clock and clients. They move only if they have not run.

use super::{HOME, Router, Transport};
use crate::base::{Millis, NodeId};
use crate::cluster::view::ViewNode;
use crate::gateway::context::Context;
use crate::gateway::part::Target;

impl<T: Transport> Router<T> {
    /// The nodes that the round has not passed over: the live primaries, then the gateway's own.
    fn candidates(&self) -> impl Iterator<Item = NodeId> {
        let primaries = self.layout.live.iter().map(|primary| primary.0);
        primaries.chain([self.links[HOME].node]).filter(|id| !self.round.passed_over.contains(id))
    }

    /// The node that [`Target::Any`] means now.
    pub(super) fn any_node(&self) -> Option<&ViewNode> {
        let first = self.layout.first().filter(|_| self.round.passed_over.is_empty());
        first.or_else(|| self.layout.node(self.candidates().next()?))
    }

    /// Moves the round's parts away from a node, where they may. Returns false if no other node is
    /// left.
    pub(super) fn pass_over(&mut self, node: NodeId) -> bool {
        let has_other = self.candidates().any(|id| id != node);
        if has_other && !self.round.passed_over.contains(&node) {
            self.round.passed_over.push(node);
        }
        has_other
    }

    /// Makes the round's first attempt, unless it must wait for a probe. Returns whether it
    /// did.
    #[inline]
    pub(super) fn first_attempt(&mut self, cx: &mut Context<'_>) -> bool {
        if self.round.parts.iter().all(|part| part.target == Target::Any) {
            self.round.probe_end = self.probe(cx);
            if self.round.probe_end.is_some() {
                return false;
            }
        }
        self.dispatch(cx, 0..self.round.parts.len(), usize::MAX, None);
        true
    }

    /// Makes a node answer before it gets requests that could move: once a hung node has
    /// them, they no longer can. Returns the end of that wait, after which the round passes the
    /// node over.
    fn probe(&mut self, cx: &Context<'_>) -> Option<Millis> {
        let node = self.any_node().filter(|_| !self.round.parts.is_empty())?.id;
        let link = self.links.remote().iter().find(|link| link.node == node && !link.is_silent)?;
        let end = link.transport.probe(cx.now)? + cx.settings.outage_timeout();
        (cx.now < end || !self.pass_over(node)).then_some(end)
    }
}
