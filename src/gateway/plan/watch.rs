//! WATCH. The keys are watched on their node, so the transaction must run there or not at all.

use super::{Call, Modes, OK, Planned, Planner, owner_of};
use crate::base::{NodeId, Slot};
use crate::commands::gateway::CROSS_SLOT;
use crate::commands::gateway::gathering::{GATHERING, WATCH_LOST};
use crate::gateway::effect::Effect;
use crate::gateway::layout::Layout;
use crate::gateway::part::Target;
use crate::gateway::reply::aborted_exec;
use crate::gateway::round::Kind;
use crate::gateway::round::{Basis, Part};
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
    /// The database of the keys, and its number of moves when they were watched. `None` if they are
    /// in several databases.
    origin: Option<(u8, u32)>,
    /// Its node has refused an EXEC, and so has ended it.
    is_refused: bool,
}

/// Where the client's watches are now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Location {
    /// On the node that has run WATCH, if they still exist.
    Node(Option<NodeId>),
    /// They have moved with their database, to the owner of this slot.
    Moved(Slot),
    /// A move has made it impossible to tell whether a key has changed.
    Unknown,
}

impl Watch {
    pub(super) fn location(self, layout: &Layout) -> Location {
        let placement = &layout.view.placement;
        let node = self.node.filter(|_| !self.is_refused);
        let Some((db, moves)) = self.origin else { return Location::Node(node) };
        let slot = self.slot.unwrap_or(Slot::HOME);
        let owner = layout.owner(placement.routing_slot(db, slot)).map(|owner| owner.id);
        match placement.chosen.moves_of(db).wrapping_sub(moves) {
            0 => Location::Node(node),
            1 if node.is_some() && node == owner => Location::Node(node),
            1 if self.node.is_some() => Location::Moved(slot),
            _ => Location::Unknown,
        }
    }
}

/// The reason why a WATCH has not run. A library may ignore its error, or have sent the transaction
/// already, which must then not run unwatched.
#[derive(Clone, Copy, Debug)]
pub(super) enum FailedWatch {
    /// Its keys are in several slots, so no retry would succeed.
    Refused,
    Unavailable,
    /// The earlier watches were lost in a move of their database.
    Moved,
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

    /// Records that a node has run a WATCH in the database `db`.
    pub fn add_watch(&mut self, part: &Part, node: NodeId, db: u8, layout: &Layout) {
        let slot = if let Target::Slot(slot) = part.target { Some(slot) } else { None };
        let origin = Some((db, layout.view.placement.chosen.moves_of(db)));
        self.watch.take_if(|_| part.traits.adopts_watches);
        let watch =
            self.watch.get_or_insert(Watch { slot, node: Some(node), origin, is_refused: false });
        watch.origin.take_if(|(known, _)| *known != db);
        watch.origin = watch.origin.and(origin);
        watch.node.take_if(|known| *known != node);
    }

    pub(super) fn watched_keys(&self) -> KeySpan {
        self.watch.and(self.watched.as_deref()).cloned().unwrap_or_default()
    }

    /// Records that the node of the watches has refused an EXEC. Returns whether a move of their
    /// database may be the reason.
    pub fn refuse_watch(&mut self, layout: &Layout) -> bool {
        let Some(watch) = &mut self.watch else { return false };
        watch.is_refused = true;
        let placement = &layout.view.placement;
        watch.origin.is_some_and(|(db, moves)| {
            placement.is_moving(db) || placement.chosen.moves_of(db) != moves
        })
    }

    /// Records that a node no longer watches keys for the client.
    pub fn lose_watch(&mut self, node: NodeId) {
        if let Some(watch) = &mut self.watch {
            watch.node.take_if(|known| *known == node);
        }
    }

    /// Whether this node has the client's watched keys.
    pub fn watches_on(&self, node: NodeId) -> bool {
        self.watch.is_some_and(|watch| watch.node == Some(node) && !watch.is_refused)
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
        if keys.spans_slots() && !self.round.is_undivided && (self.is_sharded() || !is_recorded) {
            let conflict = Conflict::new(Reason::SeveralSlots, "watch", keys.clone());
            if self.is_sharded() {
                return self.gather(conflict, CROSS_SLOT).inspect_err(|error| {
                    let failed =
                        if *error == GATHERING { FailedWatch::Moved } else { FailedWatch::Refused };
                    self.modes.failed_watch = Some(failed);
                });
            }
            self.cx.record_refusal(conflict);
        }
        let location = self.modes.watch.map(|watch| watch.location(self.layout));
        if location == Some(Location::Unknown) {
            self.modes.failed_watch.get_or_insert(FailedWatch::Moved);
        }
        let slot = keys.first_slot().filter(|_| self.is_sharded());
        self.modes.watched = Some(Box::new(keys));
        let planned = self.relay_with(call, Effect::Watch, owner_of(slot));
        self.assume(planned, Basis::Version(self.layout.view.placement.chosen.version));
        if matches!(location, Some(Location::Moved(_))) {
            self.round.adopt_watches();
        }
        Ok(planned)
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
            FailedWatch::Moved => self.fail(&WATCH_LOST),
            FailedWatch::Unavailable => self.reply(aborted_exec(self.cx.client.proto)),
        }
    }
}
