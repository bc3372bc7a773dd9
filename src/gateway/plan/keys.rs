//! The slot of a request's keys, and the splitting of a request by slot.

use std::collections::BTreeMap;

use super::{Call, Planned, Planner};
use crate::base::Slot;
use crate::commands::admission;
use crate::commands::gateway::CROSS_SLOT;
use crate::gateway::round::{Kind, Payload, Reply, Target};
use crate::resp::encode_command;
use crate::spec::{CmdError, CmdResult, Merge};

impl Planner<'_, '_> {
    /// The common slot of a request's keys or shard channels. `None` if it has none, or if
    /// `cluster-single-shard` is set.
    ///
    /// # Errors
    /// CROSSSLOT.
    #[inline]
    pub(super) fn slot_of(&self, call: &Call<'_>) -> CmdResult<Option<Slot>> {
        let (mut first, mut is_one) = (None, true);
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
        let Call { command, request, .. } = *call;
        let step = usize::from(command.key_range.ok_or(CROSS_SLOT)?.2);
        if !(request.len() - 1).is_multiple_of(step) {
            return Err(CmdError::WrongArity { command: command.spec.name });
        }
        let (mut indexes, mut parts, mut order) = (BTreeMap::new(), Vec::new(), Vec::new());
        for at in (1..request.len()).step_by(step) {
            let slot = Slot::of(request.arg(at));
            let index = *indexes.entry(slot).or_insert_with(|| {
                parts.push((slot, vec![request.arg(0)]));
                parts.len() - 1
            });
            parts[index].1.extend(request.part(at..at + step).args());
            order.push(index);
        }
        let reply =
            if merge == Merge::Elements { Reply::ByKey(order) } else { Reply::Merged(merge) };
        let parts = parts
            .iter()
            .map(|(slot, args)| (Target::Slot(*slot), Payload::Encoded(encode_command(args), 1)));
        Ok(self.add((Kind::Slots, command.flags), reply, parts))
    }
}

/// Combines a transaction's slot so far with the slot of its next request.
///
/// # Errors
/// CROSSSLOT.
pub(super) fn join(known: Option<Slot>, next: Option<Slot>) -> CmdResult<Option<Slot>> {
    match (known, next) {
        (Some(known), Some(next)) if known != next => Err(CROSS_SLOT),
        _ => Ok(known.or(next)),
    }
}
