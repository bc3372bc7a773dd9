//! The plans that depend on a database's placement: a request in a whole database, the wait for a
//! gathering, and the return to a request whose plan a move has outdated.

use super::replies::Replies;
use super::{Call, Modes, Nature, Planned, Planner};
use crate::base::Slot;
use crate::cluster::placement::Gathering;
use crate::commands::gateway::gathering::{self, GATHERING};
use crate::gateway::effect::Effect;
use crate::gateway::outcome::Class;
use crate::gateway::part::{Payload, Target};
use crate::gateway::reply::Reply;
use crate::gateway::round::{Basis, Kind, Round};
use crate::gateway::steps::Verdict;
use crate::resp::encode_command;
use crate::spec::{CmdError, CmdResult, Flags, Group};
use crate::state::metrics::incompatible::Conflict;

impl Planner<'_, '_> {
    /// Plans a request with keys, or a script, for the home shard. Returns `None` for one that is
    /// planned as in a spread database.
    #[inline(never)]
    pub(super) fn route_in_whole(&mut self, call: &Call<'_>) -> Option<Planned> {
        let is_blocking = call.flags().contains(Flags::BLOCKING);
        // A blocking request of one slot keeps its plan, because a node may have changed its IDs.
        if call.command.flags.contains(Flags::SHARD_CHANNELS)
            || (is_blocking && self.slot_of(call).is_ok())
            || gathering::is_probe(call.command, call.request)
        {
            return None;
        }
        let kind = if is_blocking { Kind::Blocking } else { Kind::Slots };
        let target = Target::Slot(Slot::HOME);
        let planned = match call.command.spec.group {
            Group::Scripting => self.call_script(call, kind, target),
            _ => self.relay(call, kind, target),
        };
        self.assume(planned, Basis::Undivided);
        Some(planned)
    }

    /// Records what the plan of a request assumes.
    pub(super) fn assume(&mut self, planned: Planned, basis: Basis) {
        if planned == Planned::Added {
            self.round.basis = basis;
        }
    }

    /// What happens about the database of a request that sharding refuses.
    pub(super) fn gathering_for(&self, conflict: &Conflict) -> Gathering {
        match conflict.is_served_whole && self.is_divided() {
            true => self.layout.view.placement.gathering(self.round.db),
            false => Gathering::Off,
        }
    }

    /// Lets a request that sharding refuses wait for the gathering of its database.
    ///
    /// # Errors
    /// `error` with its reason, if the database is not gathered. TRYAGAIN after too long a wait.
    #[cold]
    pub(super) fn gather(&mut self, conflict: Conflict, error: CmdError) -> CmdResult<Planned> {
        let gathering = self.gathering_for(&conflict);
        if gathering != Gathering::Waits {
            self.cx.record_refusal(conflict);
            return Err(gathering::explain(error, self.round.db, &gathering));
        }
        let now = self.cx.now;
        if self.modes.held_until.is_some_and(|end| end <= now) {
            return Err(GATHERING);
        }
        if !self.round.admits(Kind::Alone) {
            return Ok(Planned::Later);
        }
        self.round.effect = Some(Effect::Gather);
        let wait = self.modes.held_until.get_or_insert(now + gathering::WAIT).since(now).0;
        let request = encode_command(&["PEER", "GATHER", conflict.command, &wait.to_string()]);
        let nature = Nature { flags: Flags::empty(), class: Class::Session };
        let part = (Target::Home, Payload::Encoded(request));
        Ok(self.add((Kind::Alone, nature), Reply::Replaced(Vec::new()), [part]))
    }
}

impl Modes {
    /// Forgets the wait of a request that has now been planned.
    pub fn end_hold(&mut self) {
        self.held_until = None;
        self.verdict.take_if(|verdict| *verdict == Verdict::NotEvictable);
    }

    /// Drops what was kept to plan a round's requests again.
    pub fn end_round(&mut self) {
        self.sent_transactions = Vec::new();
    }

    /// Returns to the state before the oldest unanswered request of a round.
    pub fn rewind(&mut self, round: &Round) {
        let oldest = round.oldest();
        let sent = std::mem::take(&mut self.sent_transactions);
        self.transaction = sent.into_iter().find(|(index, _)| *index == oldest).map(|(_, it)| it);
        // Only the last request of a round has steps, which are an epilogue of its transaction.
        self.steps = None;
        self.is_caching = round.parts[round.oldest_parts().start].traits.is_caching;
        // No CLIENT REPLY follows a request that may be planned again.
        if self.replies != Replies::Off {
            self.replies =
                if round.is_oldest_suppressed() { Replies::SkipsNext } else { Replies::On };
        }
    }
}
