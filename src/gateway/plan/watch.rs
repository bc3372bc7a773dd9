//! WATCH. The keys are watched on their node, so the transaction must run there or not at all.

use super::{Call, Modes, OK, Planned, Planner, owner_of};
use crate::base::{NodeId, Slot};
use crate::commands::gateway::CROSS_SLOT;
use crate::gateway::effect::Effect;
use crate::gateway::round::Target;
use crate::spec::{CmdError, CmdResult};

/// The client's watched keys.
#[derive(Clone, Copy, Debug)]
pub(in crate::gateway) struct Watch {
    pub(super) slot: Option<Slot>,
    /// The node that watches all of these keys. If there is none, EXEC replies nil.
    pub(super) node: Option<NodeId>,
}

impl Modes {
    /// Records that a node has run WATCH for this target.
    pub fn add_watch(&mut self, target: Target, node: NodeId) {
        let slot = if let Target::Slot(slot) = target { Some(slot) } else { None };
        let watch = self.watch.get_or_insert(Watch { slot, node: Some(node) });
        watch.node.take_if(|known| *known != node);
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
        match (self.modes.watch.and_then(|it| it.slot), self.slot_of(call)?) {
            (Some(known), Some(next)) if known != next => Err(CROSS_SLOT),
            (known, next) => Ok(self.relay_with(call, Effect::Watch, owner_of(known.or(next)))),
        }
    }

    /// Forgets the watched keys. Their node gets the UNWATCH together with its next request.
    pub(super) fn unwatch(&mut self) -> Planned {
        self.modes.watch = None;
        self.reply(OK)
    }
}
