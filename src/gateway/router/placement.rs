//! The router's handling of databases that move: the node of a part, the requests that wait for a
//! gathering, and the plans that a move has outdated.

use super::{Router, Transport};
use crate::base::Slot;
use crate::commands::gateway::gathering::{self, GATHERING_TEXT};
use crate::gateway::context::Context;
use crate::gateway::effect::Effect;
use crate::gateway::part::{Payload, Target};
use crate::gateway::round::Basis;
use crate::resp::encode_command;

/// The start of the error of a request that is not repeated after the gathering.
const OVERTAKEN: &str = "CROSSSLOT The request needs keys of several slots, and a later \
    request of its \
                         pipeline has run";

impl<T: Transport> Router<T> {
    /// The target of a part by the present placement. A shard channel and a scope keep their slots.
    #[inline]
    pub(super) fn target_of(&self, index: usize) -> Target {
        let part = &self.round.parts[index];
        if !self.layout.view.placement.whole.contains(self.round.db) {
            return part.target;
        }
        let is_of_keys = part.traits.uses_data
            || matches!(self.round.effect, Some(Effect::Watch | Effect::WatchedExec));
        match (part.target, &part.payload) {
            (_, Payload::Scoped(_)) => part.target,
            (Target::Slot(_), _) if is_of_keys => Target::Slot(Slot::HOME),
            (target, _) => target,
        }
    }

    /// Whether a request waits for the gathering of its database. It must not run once its client
    /// has left, because the client's retry would run it twice.
    pub(super) fn is_held(&self) -> bool {
        self.round.effect == Some(Effect::Gather)
            || self.retry.as_ref().is_some_and(|retry| retry.awaits_gathering())
    }

    /// Handles the refusal of a request that needs its database whole. If a later request has
    /// overtaken it, it is not repeated. It then gets an error once the database is gathered.
    pub(super) fn on_gathering(&mut self, at: usize, index: usize) {
        let behind = Vec::from_iter(self.links[at].parts());
        let is_behind = |later: usize| {
            behind.binary_search(&later).is_ok()
                || self.round.next_unsent(later..later + 1).is_some()
        };
        if !(index + 1..self.round.parts.len()).all(is_behind) {
            let wait = gathering::WAIT.0.to_string();
            let request = encode_command(&["PEER", "GATHER", "pipeline", &wait, OVERTAKEN]);
            self.round.parts[index].payload = Payload::Encoded(request);
        }
    }

    /// Replies to a part whose database was not gathered in time.
    pub(super) fn give_up_gathering(&mut self, cx: &Context<'_>, index: usize) {
        self.reply_error(cx, &[index], GATHERING_TEXT);
    }

    /// Whether the placement no longer is what the round's plan assumes.
    pub(super) fn is_plan_outdated(&self) -> bool {
        let placement = &self.layout.view.placement;
        match self.round.basis {
            Basis::Nothing => false,
            Basis::Undivided => !placement.is_undivided(self.round.db),
            Basis::Version(version) => placement.chosen.version != version,
            Basis::RefusedWatch => !placement.is_moving(self.round.db),
        }
    }

    /// Whether the unanswered requests may be planned again. The parts of a request for all slots
    /// may run twice.
    pub(super) fn may_rewind(&self) -> bool {
        let first = self.round.oldest_parts().start;
        matches!(self.round.parts[first].payload, Payload::Scoped(_))
            || self.round.is_unsent_from(first)
    }

    /// Ends the round before its oldest unanswered request, which then begins the next.
    pub(super) fn rewind(&mut self) {
        self.planned -= self.round.len() - self.round.oldest();
        self.modes.rewind(&self.round);
        self.round.drop_unanswered(&mut self.out);
    }
}
