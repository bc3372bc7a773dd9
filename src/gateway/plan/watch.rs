//! WATCH. The keys are watched on their node, so the transaction must run there or not at all.

use super::{Call, Modes, OK, Planned, Planner, owner_of};
use crate::base::{NodeId, Slot};
use crate::commands::gateway::CROSS_SLOT;
use crate::gateway::effect::Effect;
use crate::gateway::part::Target;
use crate::gateway::reply::aborted_exec;
use crate::gateway::round::Kind;
use crate::spec::{CmdError, CmdResult};
use crate::state::metrics::incompatible::{Conflict, KeySpan, Reason};

const NOT_WATCHED: CmdError = CmdError::text(
    "EXECABORT Transaction discarded because of: CROSSSLOT The keys of its WATCH don't hash to the \
     same slot. Give them the same {hash tag}",
);

/// The client's watched keys.
#[derive(Clone, Copy, Debug)]
pub(in crate::gateway) struct Watch {
    pub(super) slot: Option<Slot>,
    /// The node that watches all of these keys. If there is none, EXEC replies nil.
    pub(super) node: Option<NodeId>,
}

/// The reason why a WATCH has not run. A library may ignore its error, or have sent the transaction
/// already, which must then not run unwatched.
#[derive(Clone, Copy, Debug)]
pub(super) enum FailedWatch {
    /// Its keys are in several slots, so no retry would succeed.
    Refused,
    Unavailable,
}

impl Modes {
    /// Records that a WATCH has not reached its node.
    pub fn fail_watch(&mut self) {
        self.failed_watch.get_or_insert(FailedWatch::Unavailable);
    }

    /// Forgets the watched keys, and a WATCH that has failed.
    pub(super) fn end_watch(&mut self) {
        self.watch = None;
        self.failed_watch = None;
    }

    /// Records that a node has run WATCH for this target.
    pub fn add_watch(&mut self, target: Target, node: NodeId) {
        let slot = if let Target::Slot(slot) = target { Some(slot) } else { None };
        let watch = self.watch.get_or_insert(Watch { slot, node: Some(node) });
        watch.node.take_if(|known| *known != node);
    }

    pub(super) fn watched_keys(&self) -> KeySpan {
        self.watch.and(self.watched.as_deref()).cloned().unwrap_or_default()
    }

    /// Records that a node no longer watches keys for the client.
    pub fn lose_watch(&mut self, node: NodeId) {
        if let Some(watch) = &mut self.watch {
            watch.node.take_if(|known| *known == node);
        }
    }

    /// Whether this node has the client's watched keys.
    pub fn watches_on(&self, node: NodeId) -> bool {
        self.watch.is_some_and(|watch| watch.node == Some(node))
    }
}

impl Planner<'_, '_> {
    pub(super) fn watch(&mut self, call: &Call<'_>) -> CmdResult<Planned> {
        if self.modes.transaction.is_some() {
            return Ok(self.fail(&CmdError::text("ERR WATCH inside MULTI is not allowed")));
        }
        // A request that must wait for the next round is planned again, and would count twice.
        if !self.round.admits(Kind::Alone) {
            return Ok(Planned::Later);
        }
        let mut keys = self.modes.watched_keys();
        let is_recorded = keys.spans_slots();
        keys.extend(&call.keys());
        if keys.spans_slots() && !is_recorded {
            let conflict = Conflict::new(Reason::SeveralSlots, "watch", keys.clone());
            let checked = self.refuse_if_sharded(conflict, CROSS_SLOT);
            checked.inspect_err(|_| self.modes.failed_watch = Some(FailedWatch::Refused))?;
        }
        let slot = keys.first_slot().filter(|_| self.is_sharded());
        self.modes.watched = Some(Box::new(keys));
        Ok(self.relay_with(call, Effect::Watch, owner_of(slot)))
    }

    /// Forgets the watched keys. Their node gets the UNWATCH together with its next request.
    pub(super) fn unwatch(&mut self) -> Planned {
        self.modes.end_watch();
        self.reply(OK)
    }

    /// Adds the reply to the EXEC that follows a failed WATCH.
    pub(super) fn abort_after(&mut self, failed: FailedWatch) -> Planned {
        self.modes.end_watch();
        match failed {
            FailedWatch::Refused => self.fail(&NOT_WATCHED),
            FailedWatch::Unavailable => self.reply(aborted_exec(self.cx.client.proto)),
        }
    }
}
