//! The slot of a request's keys, and the splitting of a request by slot.

use hashbrown::HashMap;
use smallvec::SmallVec;

use super::{Call, Planned, Planner, is_read, stores_payload};
use crate::base::Slot;
use crate::commands::admission;
use crate::commands::gateway::CROSS_SLOT;
use crate::gateway::intersection::Intersection;
use crate::gateway::part::{Narrowed, Payload, Target};
use crate::gateway::reply::Reply;
use crate::gateway::round::Kind;
use crate::resp::{RawRequest, encode_command};
use crate::spec::{CmdError, CmdResult, Merge};

impl Planner<'_, '_> {
    /// The common slot of a request's keys or shard channels. `None` if it has none, or if
    /// `cluster-single-shard` is set.
    ///
    /// # Errors
    /// CROSSSLOT.
    #[inline]
    pub(super) fn slot_of(&self, call: &Call<'_>) -> CmdResult<Option<Slot>> {
        let mut first = None;
        let mut is_one = true;
        if self.is_sharded() {
            admission::each_routed_key(call.command, call.request, |key| {
                let slot = Slot::of(key);
                is_one &= *first.get_or_insert(slot) == slot;
            });
        }
        if is_one { Ok(first) } else { Err(CROSS_SLOT) }
    }

    /// Plans one part for each slot of a request whose arguments are keys, or keys with values.
    pub(super) fn split(&mut self, call: &Call<'_>, merge: Merge) -> CmdResult<Planned> {
        let Pieces { by_slot, reply } = Pieces::of(call, merge)?;
        if merge == Merge::Intersection {
            return Ok(self.intersect(call, &by_slot));
        }
        if stores_payload(call.command) {
            self.round.payloads.add(None);
        }
        self.round.has_bulk_read |= match &reply {
            Reply::ByKey(keys) => keys.len() >= 2 * by_slot.len(),
            _ => merge == Merge::Union,
        };
        let parts = by_slot
            .iter()
            .map(|(slot, args)| (Target::Slot(*slot), Payload::Encoded(encode_command(args))));
        Ok(self.add((Kind::Slots, call.nature()), reply, parts))
    }

    fn intersect(&mut self, call: &Call<'_>, by_slot: &[(Slot, Arguments<'_>)]) -> Planned {
        self.round.has_bulk_read = true;
        self.round.has_phases = true;
        let reply = Reply::Intersection(Intersection::new(self.cx.settings));
        let parts = by_slot
            .iter()
            .map(|(slot, args)| (Target::Slot(*slot), Narrowed::first(encode_command(args))));
        self.add((Kind::Slots, call.nature()), reply, parts)
    }

    /// Whether a request may join the round. A later phase of an intersection would see its write.
    #[cold]
    pub fn may_follow(&self, request: RawRequest<'_>) -> bool {
        !self.round.has_phases
            || admission::look_up(self.cx.table, request, self.latest)
                .is_ok_and(|command| is_read(command.flags))
    }
}

/// The arguments of one slot's request. Most have a single key.
type Arguments<'r> = SmallVec<&'r [u8], 4>;

/// A request that is split into one request for each slot.
pub(super) struct Pieces<'r> {
    /// The slots in the order of their first keys, each with the arguments of its request.
    pub by_slot: Vec<(Slot, Arguments<'r>)>,
    pub reply: Reply,
}

impl<'r> Pieces<'r> {
    pub fn of(call: &Call<'r>, merge: Merge) -> CmdResult<Pieces<'r>> {
        let Call { command, request, .. } = *call;
        let (_, last_key, step) = command.key_range.ok_or(CROSS_SLOT)?;
        // Each piece gets the arguments after the keys, such as the path of JSON.MGET.
        let step = usize::from(step);
        let end = request.len() + 1 - usize::from(last_key.unsigned_abs());
        if !(end - 1).is_multiple_of(step) {
            return Err(CmdError::WrongArity { command: command.spec.name });
        }
        let keys = (end - 1) / step;
        let mut indexes = HashMap::with_capacity(keys.min(Slot::COUNT));
        let mut by_slot: Vec<(Slot, Arguments<'r>)> = Vec::with_capacity(keys.min(Slot::COUNT));
        let mut order = Vec::with_capacity(keys);
        for at in (1..end).step_by(step) {
            let slot = Slot::of(request.arg(at));
            let index = *indexes.entry(slot.number()).or_insert_with(|| {
                by_slot.push((slot, SmallVec::from([request.arg(0)])));
                by_slot.len() - 1
            });
            by_slot[index].1.extend(request.part(at..at + step).args());
            order.push(index);
        }
        let after_keys = request.part(end..request.len());
        for (_, args) in &mut by_slot {
            args.extend(after_keys.args());
        }
        let reply =
            if merge == Merge::Elements { Reply::ByKey(order) } else { Reply::Merged(merge) };
        Ok(Pieces { by_slot, reply })
    }
}
