//! The warning that compressed slots will not fit a target without `value-compression`.

use std::collections::BTreeMap;

use super::balance::{Move, by_pair};
use super::{Session, show};
use crate::base::NodeId;
use crate::tools::client::{Info, Member, Topology};

/// Warns of each such target. The estimate assumes that a source's slots have equal sizes, so it
/// refuses nothing. A node that does not answer is left out.
pub(super) fn warn(session: &Session, topology: &Topology, moves: &[Move]) {
    let member = |id: NodeId| topology.member(id);
    let memory = |it: &Member| Info::section(&mut session.link(&it.address).ok()?, "memory").ok();
    let mut arriving: BTreeMap<NodeId, u64> = BTreeMap::new();
    for (from, to, slots) in by_pair(moves) {
        let Some((source, info)) = member(from).and_then(|it| Some((it, memory(it)?))) else {
            continue;
        };
        let stored = info.number("compressed_stored_bytes");
        let saved = info.number("compressed_original_bytes").saturating_sub(stored);
        if saved > 0 {
            let plain = info.number("used_memory_dataset").saturating_add(saved);
            let bytes =
                (plain / source.slots.len().max(1) as u64).saturating_mul(slots.len() as u64);
            let sum = arriving.entry(to).or_default();
            *sum = sum.saturating_add(bytes);
        }
    }
    for (target, bytes) in arriving.into_iter().filter_map(|it| Some((member(it.0)?, it.1))) {
        let Some(info) = memory(target) else { continue };
        let limit = info.number("maxmemory");
        let free = limit.saturating_sub(info.number("used_memory"));
        let setting = || session.link(&target.address).ok()?.setting("value-compression").ok();
        if limit > 0 && bytes > free && setting().is_some_and(|it| it != "yes") {
            show::notice(&show::warning(&format!(
                "{} lacks `value-compression yes`, so its new slots need about {} there, and {} \
                 are free below its maxmemory",
                target.address,
                show::bytes(bytes),
                show::bytes(free)
            )));
        }
    }
}
