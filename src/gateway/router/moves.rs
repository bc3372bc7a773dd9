//! Requests that need no particular shard. They prefer the first primary, so that clients normally
//! see one node's subscribers, clock and clients. They move only if they have not run.

use super::{HOME, Router};
use crate::base::{Millis, NodeId};
use crate::cluster::view::ViewNode;
use crate::gateway::Context;
use crate::gateway::round::Target;

/// After this time without an answer, the first primary must answer a probe before it gets requests
/// that could move. Once a hung node has them, they no longer can.
const SILENCE_MAX: Millis = Millis(200);

impl<T: Default> Router<T> {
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

    /// Makes the round's first attempt, unless it must wait for a probe. Returns whether it did.
    #[inline]
    pub(super) fn first_attempt(&mut self, cx: &mut Context<'_>) -> bool {
        if self.may_move_round() {
            self.round.probe_end = self.probe(cx);
            if self.round.probe_end.is_some() {
                return false;
            }
        }
        self.dispatch(cx, 0..self.round.parts.len(), usize::MAX, None);
        true
    }

    #[inline]
    fn may_move_round(&self) -> bool {
        let parts = &self.round.parts;
        !parts.is_empty() && parts.iter().all(|part| part.target == Target::Any)
    }

    /// Probes the first primary if it has been silent, and passes it over if it stays so. Returns
    /// the end of the wait for its answer. The trunk does the same for a new link.
    fn probe(&mut self, cx: &Context<'_>) -> Option<Millis> {
        let node = self.any_node()?.id;
        let link =
            self.links[HOME + 1..].iter_mut().find(|link| link.node == node && !link.is_silent)?;
        if !link.is_late() {
            let silence = cx.now.since(self.outages.borrow().first_heard_at);
            if silence < SILENCE_MAX || self.round.probe_end.is_some() {
                return None;
            }
            link.probe(cx.now);
        }
        // The clock may have been set back.
        link.silent_since = link.silent_since.min(cx.now);
        let end = link.silent_since + cx.settings.outage_timeout();
        (cx.now < end || !self.pass_over(node)).then_some(end)
    }

    /// Spares the worker's next rounds a probe, if the first primary has answered this one.
    #[inline]
    pub(super) fn note_answer_of_first(&self) {
        if self.may_move_round() && self.round.passed_over.is_empty() {
            self.outages.borrow_mut().first_heard_at = self.round.began;
        }
    }
}
