//! The rules of several shards that the gateway applies before it sends a request. A request that
//! breaks one is [recorded](crate::state::metrics::incompatible), and refused unless the cluster is
//! a single shard. [`crate::commands::gateway::sharding`] has the rules of the executing node.

use super::{Call, Planned, Planner};
use crate::commands::gateway::gathering;
use crate::commands::gateway::rename::NOT_EVICTABLE;
use crate::commands::gateway::sharding::{conflict_of, keys_of};
use crate::commands::scripting::UNKNOWN_SCRIPT;
use crate::gateway::round::Kind;
use crate::spec::{CmdError, CmdResult, Group, Properties, Route};
use crate::state::metrics::incompatible::{Conflict, KeySpan, Reason};

impl Call<'_> {
    pub(super) fn keys(&self) -> KeySpan {
        keys_of(self.command, self.request)
    }

    pub(super) fn conflict(&self, reason: Reason) -> Conflict {
        conflict_of(reason, self.command, self.request)
    }

    /// Whether its command is declared with exactly one key.
    #[inline]
    pub(super) fn has_one_key(&self) -> bool {
        matches!(self.command.key_range, Some((_, 0, _)))
    }
}

impl Planner<'_, '_> {
    /// On several shards, plans a request across slots that cannot be split.
    ///
    /// # Errors
    /// CROSSSLOT, unless the request runs in steps, waits for a gathering, or its script must be
    /// loaded first.
    #[cold]
    pub(super) fn plan_across_slots(
        &mut self,
        call: &Call<'_>,
        cross_slot: CmdError,
    ) -> CmdResult<Planned> {
        let error = match self.span_slots(call, cross_slot) {
            Err(error) if error != UNKNOWN_SCRIPT => error,
            planned => return planned,
        };
        let reason =
            if error == NOT_EVICTABLE { Reason::NotEvictable } else { Reason::SeveralSlots };
        let mut conflict = call.conflict(reason);
        if gathering::is_probe(call.command, call.request) && self.layout.view.placement.gathers {
            // Redisson works after this refusal, so no operator needs to hear of it.
            return Err(error);
        }
        conflict.is_served_whole &= !call.is_step();
        self.gather(conflict, error)
    }

    /// On a single shard, records a request that [`Planner::plan_across_slots`] would refuse. The
    /// primary records scripts and RENAME, because only it knows whether they could run in steps.
    #[inline(never)]
    pub(super) fn record_if_across_slots(&mut self, call: &Call<'_>, kind: Kind) {
        let spec = call.command.spec;
        let is_across = call.command.route == Route::Keys
            && spec.group != Group::Scripting
            && !spec.has(Properties::RENAMES)
            && call.keys().spans_slots();
        // A request that must wait for the next round is planned again.
        if is_across && self.round.admits(kind) {
            self.cx.record_refusal(call.conflict(Reason::SeveralSlots));
        }
    }
}
