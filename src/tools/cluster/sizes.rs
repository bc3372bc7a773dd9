//! The sizes of slots: by count, keys, bytes or load.

use std::collections::BTreeMap;

use clap::ValueEnum;

use super::balance::Owned;
use super::{Session, databases};
use crate::base::Slot;
use crate::tools::client::{Link, Member, ToolError, Topology, reply, split_args};

/// What is balanced, or ranked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Measure {
    /// Each slot counts the same.
    Slots,
    /// Keys in the slot.
    Keys,
    /// Memory that the slot's keys take; Redis 8 and redpoll report it.
    Bytes,
    /// Processor time that the slot's commands took since the node started or statistics were
    /// reset.
    Load,
}

impl Measure {
    /// The field of CLUSTER SLOT-STATS that reports this measure.
    fn field(self) -> &'static str {
        match self {
            Measure::Slots | Measure::Keys => "key-count",
            Measure::Bytes => "memory-bytes",
            Measure::Load => "cpu-usec",
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Measure::Slots => "slots",
            Measure::Keys => "keys",
            Measure::Bytes => "bytes",
            Measure::Load => "microseconds",
        }
    }
}

/// Every slot that has an owner, and its size.
///
/// # Errors
/// If a primary does not answer, or does not report the measure.
pub(super) fn measure(
    session: &Session,
    topology: &Topology,
    measure: Measure,
) -> Result<Vec<Owned>, ToolError> {
    let owners = topology.owners();
    let mut sizes: BTreeMap<Slot, u64> = BTreeMap::new();
    if measure != Measure::Slots {
        for primary in topology.primaries().filter(|primary| !primary.slots.is_empty()) {
            let mut link = session.link(&primary.address)?;
            sizes.extend(match measure {
                Measure::Keys => count_keys(&mut link, primary)?,
                _ => ask(&mut link, measure)?,
            });
        }
    }
    let size = |slot: &Slot| match measure {
        Measure::Slots => 1,
        _ => sizes.get(slot).copied().unwrap_or(0),
    };
    let owned = Slot::all()
        .filter_map(|slot| Some(Owned { slot, owner: owners[slot.index()]?, size: size(&slot) }));
    Ok(owned.collect())
}

fn count_keys(link: &mut Link, primary: &Member) -> Result<Vec<(Slot, u64)>, ToolError> {
    let slots: Vec<Slot> = primary.slots.iter().collect();
    let counts = databases::count_keys(link, &slots)?;
    Ok(slots.into_iter().zip(counts).collect())
}

fn ask(link: &mut Link, measure: Measure) -> Result<Vec<(Slot, u64)>, ToolError> {
    const COMMAND: &str = "CLUSTER SLOT-STATS SLOTSRANGE 0 16383";
    let reply = link.call(&split_args(COMMAND))?;
    let unknown = || {
        let node = link.address();
        let what = measure.name();
        ToolError::Usage(format!(
            "{node} does not count {what} per slot: `--by keys` works everywhere (Redis 8 and \
             Valkey count load with `cluster-slot-stats-enabled yes`)"
        ))
    };
    let lines = reply.items().ok_or_else(unknown)?;
    let mut sizes = Vec::with_capacity(lines.len());
    for line in lines {
        let [slot, fields] = line.items().unwrap_or_default() else { return Err(unknown()) };
        let slot = slot.as_int().and_then(|slot| Slot::new(u16::try_from(slot).ok()?));
        let size = reply::number(fields, measure.field()).ok_or_else(unknown)?;
        sizes.extend(slot.map(|slot| (slot, size)));
    }
    Ok(sizes)
}

/// Leaves slot 0 out of a plan by slot counts if it has whole databases, which would move with it.
pub(super) fn spare_home(session: &Session, topology: &Topology, slots: &mut Vec<Owned>) {
    if super::place::newest(session, topology).placement().is_in_use() {
        slots.retain(|owned| owned.slot != Slot::HOME);
    }
}
