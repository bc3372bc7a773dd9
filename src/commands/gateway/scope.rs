//! Scopes: the slots for which a node runs a gateway's DBSIZE, KEYS, RANDOMKEY or flush.
//!
//! The gateway gives each slot to exactly one scope, and routes a scope like a key in its first
//! slot. The node serves the scope's slots that it owns, and returns the others as new scopes. So a
//! slot that moves meanwhile is neither missed nor counted twice.
//!
//! If the node serves the whole scope, its reply is the command's. Otherwise the reply is a pair:
//! an array with the served scope and the remaining ones, and the command's reply.

use super::gathering::PLACEMENT_CHANGED;
use super::refusals;
use crate::base::{NodeId, Slot, SlotSet};
use crate::cluster::ClusterView;
use crate::commands::admission::routing;
use crate::commands::{Ctx, Reply};
use crate::resp::Encoder;
use crate::spec::{CmdError, CmdResult, Flags};
use crate::state::clients::client::Narrowing;

/// The length of a node's ID as text.
const ID_LEN: usize = 40;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scope {
    /// Never empty.
    slots: SlotSet,
    /// This node has run the request while it was migrating these slots key by key, so their
    /// targets must run it too.
    source: Option<NodeId>,
    /// The version of the gateway's placement. The parts of a request must all meet the same one,
    /// or a database could move between two of them.
    placement: u64,
}

/// What a request does with a slot that migrates key by key, and so has keys on two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenSlots {
    /// It waits for the end of the migration, because it would see a moving key twice.
    Wait,
    /// It runs on the source and then on the target, which misses no key.
    SourceFirst,
}

/// A node's relation to a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Owned,
    Migrating,
    ImportingFrom(NodeId),
    /// Another node owns it, or may own it already.
    Elsewhere,
}

/// The reason why a node cannot serve the first slot of a scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The node has run the request already, and the slot's target must run it now.
    AskTarget,
    Moving,
}

/// A node's share of a scope.
#[derive(Debug)]
pub struct Division {
    /// The slots on which the node runs the request.
    pub served: Scope,
    rest: Vec<Scope>,
}

impl Scope {
    /// `None` without slots.
    #[must_use]
    pub fn new(slots: SlotSet, placement: u64) -> Option<Scope> {
        (!slots.is_empty()).then_some(Scope { slots, source: None, placement })
    }

    fn after(&self, source: Option<NodeId>, slots: SlotSet) -> Option<Scope> {
        Scope::new(slots, self.placement).map(|scope| Scope { source, ..scope })
    }

    #[must_use]
    pub fn placement(&self) -> u64 {
        self.placement
    }

    #[must_use]
    pub fn slots(&self) -> &SlotSet {
        &self.slots
    }

    #[must_use]
    pub fn first_slot(&self) -> Slot {
        self.slots.iter().next().expect("a scope has a slot")
    }

    /// The length of the source's ID in one byte, that ID, the placement's version in eight bytes,
    /// and the first and last slot of each range in two bytes each.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![if self.source.is_some() { ID_LEN as u8 } else { 0 }];
        bytes.extend(self.source.iter().flat_map(|id| id.to_text()));
        bytes.extend(self.placement.to_be_bytes());
        let ends = self.slots.ranges().flat_map(|range| [range.start, range.end - 1]);
        bytes.extend(ends.flat_map(|slot| (slot as u16).to_be_bytes()));
        bytes
    }

    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Scope> {
        let (&id_len, rest) = bytes.split_first()?;
        let (id, ranges) = rest.split_at_checked(id_len.into())?;
        let source = if id.is_empty() { None } else { Some(NodeId::from_text(id).ok()?) };
        let (placement, ranges) = ranges.split_first_chunk()?;
        let (ranges, []) = ranges.as_chunks::<4>() else { return None };
        let slot = |bytes| Slot::new(u16::from_be_bytes(bytes));
        let ranges = ranges.iter().map(|&[a, b, c, d]| slot([a, b]).zip(slot([c, d])));
        let slots = SlotSet::from_ranges(ranges.collect::<Option<Vec<_>>>()?);
        Scope::new(slots, u64::from_be_bytes(*placement)).map(|scope| Scope { source, ..scope })
    }

    /// Divides the scope on the node `me`.
    ///
    /// # Errors
    /// Unless the node serves the first slot. Each reply therefore brings the request closer to
    /// its end, and the gateway's retries wait for a slot that is between two nodes.
    pub fn divide(
        &self,
        me: NodeId,
        open_slots: OpenSlots,
        standing: impl Fn(Slot) -> Standing,
    ) -> Result<Division, Obstacle> {
        if self.source == Some(me) && standing(self.first_slot()) == Standing::Migrating {
            return Err(Obstacle::AskTarget);
        }
        let mut others = SlotSet::empty();
        let mut migrating = SlotSet::empty();
        for slot in self.slots.iter() {
            match standing(slot) {
                Standing::Owned => {}
                Standing::ImportingFrom(source) if self.source == Some(source) => {}
                Standing::Migrating if open_slots == OpenSlots::SourceFirst => {
                    migrating.insert(slot);
                }
                _ => others.insert(slot),
            }
        }
        if others.contains(self.first_slot()) {
            return Err(Obstacle::Moving);
        }
        let served = Scope { slots: self.slots.without(&others), ..*self };
        let rest = [self.after(self.source, others), self.after(Some(me), migrating)];
        Ok(Division { served, rest: rest.into_iter().flatten().collect() })
    }
}

impl Division {
    /// Writes what precedes the command's reply.
    pub fn write_head(&self, out: &mut Encoder) {
        if !self.rest.is_empty() {
            out.array(2);
            out.array(1 + self.rest.len());
            [&self.served].into_iter().chain(&self.rest).for_each(|it| out.bulk(&it.encode()));
        }
    }
}

/// Runs a command on all keys. For a gateway's request with a scope, `run` gets the slots that it
/// may show, and the node refuses the request while the scope's first slot is elsewhere.
pub(in crate::commands) fn serve<'c>(
    cx: &mut Ctx<'c>,
    open_slots: OpenSlots,
    run: impl FnOnce(&mut Ctx<'c>, Option<&SlotSet>) -> CmdResult<Reply>,
) -> CmdResult<Reply> {
    serve_in(cx, Some(cx.client.db), open_slots, run)
}

/// As [`serve`], for a command on one database or on all.
pub(in crate::commands) fn serve_in<'c>(
    cx: &mut Ctx<'c>,
    db: Option<u8>,
    open_slots: OpenSlots,
    run: impl FnOnce(&mut Ctx<'c>, Option<&SlotSet>) -> CmdResult<Reply>,
) -> CmdResult<Reply> {
    let Some(Narrowing::Scope(encoded)) = cx.client.narrowing.as_deref() else {
        return run(cx, None);
    };
    let scope = Scope::decode(encoded).ok_or(CmdError::Syntax)?;
    let (division, version) = match divide_now(cx, db, &scope, open_slots) {
        Ok(divided) => divided,
        Err(error) => return refuse(cx, error),
    };
    let mark = cx.out.mark();
    division.write_head(cx.out);
    let reply = run(cx, Some(&division.served.slots))?;
    // Without the exclusive lock, keys may have left while the command ran.
    let latest = cx.server.cluster.as_ref().map(|view| view.load().version);
    if cx.effects.retry.is_some() || (latest != Some(version) && cx.retries_exclusively()) {
        cx.out.rewind(mark);
        return Ok(Reply::Written);
    }
    Ok(reply)
}

fn refuse(cx: &mut Ctx<'_>, error: CmdError) -> CmdResult<Reply> {
    if !refusals::is_retryable(&error.wire()) {
        return Err(error);
    }
    refusals::refuse(cx, &error);
    Ok(Reply::Written)
}

/// Divides a scope by the latest view, and returns that view's version too.
fn divide_now(
    cx: &Ctx<'_>,
    db: Option<u8>,
    scope: &Scope,
    open_slots: OpenSlots,
) -> CmdResult<(Division, u64)> {
    let first = scope.first_slot();
    routing::check_slot(cx, Flags::READONLY, first)?;
    // The node publishes a granted slot's new owner before it ends the slot's pause.
    let granted = &cx.server.paused_slots.load().all;
    let view = cx.server.cluster.as_ref().ok_or(CmdError::ClusterDisabled)?.load();
    if view.placement.chosen.version != scope.placement {
        return Err(PLACEMENT_CHANGED);
    }
    let standing = |slot| {
        let slot = db.map_or(slot, |db| view.placement.routing_slot(db, slot));
        match granted.contains(slot) || view.arriving.contains(slot) {
            true => Standing::Elsewhere,
            false => standing_in(&view, slot),
        }
    };
    match scope.divide(view.my_id(), open_slots, standing) {
        Ok(division) => Ok((division, view.version)),
        Err(Obstacle::AskTarget) => Err(CmdError::owned(format!("ASK {first} its target"))),
        Err(Obstacle::Moving) => Err(refusals::MIGRATING),
    }
}

fn standing_in(view: &ClusterView, slot: Slot) -> Standing {
    if view.is_mine(slot) {
        return view.migrating_to(slot).map_or(Standing::Owned, |_| Standing::Migrating);
    }
    let source = view.importing_from(slot).map(|source| view.node(source).id);
    source.map_or(Standing::Elsewhere, Standing::ImportingFrom)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    fn slots(numbers: &[u16]) -> SlotSet {
        numbers.iter().map(|&number| Slot::new(number).unwrap()).collect()
    }

    fn ids() -> [NodeId; 2] {
        let rng = &mut Rng::from_seed(1);
        [(); 2].map(|()| NodeId::random(rng))
    }

    #[test]
    fn scope_survives_its_encoding_and_bad_bytes_are_none() {
        for source in [None, Some(ids()[0])] {
            let scope = Scope::new(slots(&[0]), 3)
                .unwrap()
                .after(source, slots(&[0, 1, 7, 16_383]))
                .unwrap();
            assert_eq!(Scope::decode(&scope.encode()), Some(scope));
        }
        let bad: [&[u8]; 6] =
            [b"", b"\0", b"\0\0\0\0", b"\0\0\0\x40\0", b"\0\0\x02\0\x01", b"\x28\0\0\0\0"];
        bad.iter().for_each(|bytes| assert_eq!(Scope::decode(bytes), None, "{bytes:?}"));
    }

    #[test]
    fn open_slot_waits_or_goes_to_its_source_and_then_to_its_target() {
        let [source, target] = ids();
        let on_source =
            |slot: Slot| [Standing::Owned, Standing::Migrating, Standing::Elsewhere][slot.index()];
        let scope = Scope::new(slots(&[0, 1, 2]), 7).unwrap();
        let counted = scope.divide(source, OpenSlots::Wait, on_source).unwrap();
        assert_eq!(counted.served.slots, slots(&[0]));
        assert_eq!(counted.rest, [Scope::new(slots(&[1, 2]), 7).unwrap()]);
        let again = counted.rest[0].divide(source, OpenSlots::Wait, on_source);
        assert_eq!(again.err(), Some(Obstacle::Moving));

        let flush = |scope: &Scope, me, standing| {
            scope.divide(me, OpenSlots::SourceFirst, |_| standing).map(|it| it.rest)
        };
        let flushed = scope.divide(source, OpenSlots::SourceFirst, on_source).unwrap();
        assert_eq!(flushed.served.slots, slots(&[0, 1]));
        let [elsewhere, open] = &flushed.rest[..] else { panic!("{flushed:?}") };
        assert_eq!((&elsewhere.slots, &open.slots), (&slots(&[2]), &slots(&[1])));
        assert_eq!(flush(open, source, Standing::Migrating), Err(Obstacle::AskTarget));
        assert_eq!(flush(open, target, Standing::ImportingFrom(source)), Ok(Vec::new()));
        let too_early = flush(elsewhere, target, Standing::ImportingFrom(source));
        assert_eq!(too_early, Err(Obstacle::Moving));
    }
}
