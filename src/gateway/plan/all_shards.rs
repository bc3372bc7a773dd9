//! The plans of the requests for all shards, or for all slots.

use super::{Call, Planned, Planner, shards};
use crate::base::{Release, Slot, SlotSet};
use crate::commands::gateway::gathering::leaves_database;
use crate::commands::gateway::scope::Scope;
use crate::gateway::part::Scoped;
use crate::gateway::reply::Reply;
use crate::gateway::round::Basis;
use crate::gateway::round::Kind;
use crate::resp::encode_command;
use crate::spec::Merge;

impl Planner<'_, '_> {
    pub(super) fn ask_all_shards(&mut self, call: &Call<'_>, merge: Merge) -> Planned {
        if !self.admits_for_all(call) {
            return Planned::Later;
        }
        let mut shards = shards(&self.layout.primaries);
        self.start_anywhere(&mut shards);
        self.fan_out(call, Kind::Alone, Reply::Merged(merge), shards)
    }

    /// Plans a part for the slots of each primary.
    pub(super) fn cover_all_slots(&mut self, call: &Call<'_>, merge: Merge) -> Planned {
        let is_at_home = self.layout.view.placement.whole.contains(self.round.db)
            && !leaves_database(call.command);
        if self.layout.view.oldest_release <= Release::V0_7 {
            return self.ask_all_shards(call, merge);
        }
        if !self.admits_for_all(call) {
            return Planned::Later;
        }
        // The elements are the names for a pattern, whose hash tag leaves only one slot.
        let has_pattern = merge == Merge::Elements;
        let only_slot = has_pattern.then(|| Slot::of_pattern(call.request.arg(1))).flatten();
        let mut sets = match only_slot {
            _ if is_at_home => vec![Slot::all().collect()],
            Some(slot) => vec![SlotSet::from(slot)],
            None => self.layout.shares(),
        };
        self.start_anywhere(&mut sets);
        let request = encode_command(&Vec::from_iter(call.request.args()));
        let version = self.layout.view.placement.chosen.version;
        let scopes = sets.into_iter().filter_map(|slots| Scope::new(slots, version));
        let parts = scopes.map(|it| Scoped::part(&it, &request));
        self.round.basis = Basis::Version(version);
        let reply = Reply::Merged(if has_pattern { Merge::Concatenation } else { merge });
        self.add((Kind::Alone, call.nature()), reply, parts)
    }

    fn admits_for_all(&mut self, call: &Call<'_>) -> bool {
        let is_admitted = self.round.admits(Kind::Alone);
        self.round.changes_nodes = is_admitted && call.command.spec.changes_each_node();
        is_admitted
    }

    /// Starts at a random shard, because RANDOMKEY returns the first reply that is not nil.
    fn start_anywhere<T>(&mut self, shards: &mut [T]) {
        shards.rotate_left(self.cx.rng.index(shards.len()));
    }
}
