//! The repair plan: a pure function of the topology and of where keys are.
//!
//! Only `--delete-stray-keys` deletes a key. Of two owners, the one with the higher config epoch
//! wins. A slot without an owner goes to the node that has most of its keys, and the other keys are
//! moved there. No more primaries get slots than the cluster is declared to have shards.

use std::collections::BTreeMap;

use crate::base::{NodeId, Slot, SlotSet};
use crate::tools::client::Topology;
use crate::tools::cluster::balance::Move;

/// For each primary, the number of its keys in each slot that it does not own.
pub(super) type Strays = BTreeMap<NodeId, BTreeMap<Slot, u64>>;

/// One action on many slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Repair {
    pub kind: Kind,
    /// The node that performs it.
    pub node: NodeId,
    pub slots: SlotSet,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// Take slots that have no owner.
    Claim,
    /// Give up an outdated claim in favour of this owner.
    Yield(NodeId),
    /// Learn that this node is the owner.
    Learn(NodeId),
    /// Cancel the atomic migrations to this lost node.
    TakeBack(NodeId),
    /// Clear a stale migrating or importing state.
    Close,
    /// Move keys to this owner of their slots.
    Bring(NodeId),
    /// Delete the keys in this owner's slots.
    Delete(NodeId),
}

/// The slots that are IMPORTING on a node, but not MIGRATING on their owner. A node enters that
/// state when it loads keys of another node's slot.
pub(super) fn one_sided_imports(topology: &Topology) -> SlotSet {
    let migrating = topology.primaries().flat_map(|owner| {
        owner.open.iter().map(|open| open.slot).filter(|slot| owner.slots.contains(*slot))
    });
    let unfinished: SlotSet = topology.unfinished_moves().iter().map(|one| one.slot).collect();
    unfinished.without(&migrating.collect())
}

/// The repairs in order of execution. Migrations that can be resumed are not included, unless their
/// slots are `abandoned`. `shards` is the declared number of shards, if there is one.
pub(super) fn plan(
    topology: &Topology,
    strays: &Strays,
    abandoned: &SlotSet,
    shards: Option<usize>,
) -> Vec<Repair> {
    let mut repairs: Vec<Repair> = Vec::new();
    let mut add = |kind: Kind, node: NodeId, slot: Slot| match repairs
        .iter_mut()
        .find(|repair| repair.kind == kind && repair.node == node)
    {
        Some(repair) => repair.slots.insert(slot),
        None => repairs.push(Repair { kind, node, slots: SlotSet::from_iter([slot]) }),
    };
    let mut owners = topology.owners();
    give_away(topology, strays, shards, &mut owners, &mut add);
    let unfinished: SlotSet = topology.unfinished_moves().iter().map(|one| one.slot).collect();
    let unfinished = unfinished.without(abandoned);
    for node in topology.nodes.iter().filter(|node| node.me.is_primary()) {
        let id = node.me.id;
        let mut seen: Vec<Option<NodeId>> = vec![None; Slot::COUNT];
        for (owner, slots) in node.claims() {
            slots.iter().for_each(|slot| seen[slot.index()] = Some(owner));
        }
        for slot in Slot::all() {
            let Some(owner) = owners[slot.index()].filter(|owner| *owner != id) else { continue };
            if node.me.slots.contains(slot) {
                add(Kind::Yield(owner), id, slot);
            } else if seen[slot.index()] != Some(owner) {
                add(Kind::Learn(owner), id, slot);
            }
        }
        // Check the replicas too: a slot stays open on a replica if its primary replicated a
        // SETSLOT and then refused it.
        let open = topology.replicas(id).chain([&node.me]).flat_map(|member| &member.open);
        let stale = open.filter(|open| !unfinished.contains(open.slot));
        stale.for_each(|open| add(Kind::Close, id, open.slot));
        for slot in strays.get(&id).into_iter().flat_map(BTreeMap::keys) {
            let owner = owners[slot.index()].filter(|owner| *owner != id);
            if let Some(owner) = owner.filter(|_| !unfinished.contains(*slot)) {
                add(Kind::Bring(owner), id, *slot);
            }
        }
    }
    // The order of `Kind` puts ownership changes before the repairs that depend on them.
    repairs.sort_by_key(|repair| (repair.kind, repair.node));
    repairs
}

/// Replaces the moves to lost nodes, which `topology` no longer lists, with repairs that cancel
/// them. These follow the claims, because a source takes slots back only while it reaches a
/// majority of the primaries with slots.
pub(super) fn take_back(topology: &Topology, moves: &mut Vec<Move>, repairs: &mut Vec<Repair>) {
    let is_lost = |one: &Move| topology.member(one.to).is_none();
    let mut lost: BTreeMap<(NodeId, NodeId), SlotSet> = BTreeMap::new();
    for one in moves.iter().filter(|one| is_lost(one)) {
        lost.entry((one.from, one.to)).or_insert_with(SlotSet::empty).insert(one.slot);
    }
    moves.retain(|one| !is_lost(one));
    for ((node, target), slots) in lost {
        repairs.push(Repair { kind: Kind::TakeBack(target), node, slots });
    }
    repairs.sort_by_key(|repair| (repair.kind, repair.node));
}

/// Assigns each ownerless slot to the node with most of its keys, else with the fewest slots.
fn give_away(
    topology: &Topology,
    strays: &Strays,
    shards: Option<usize>,
    owners: &mut [Option<NodeId>],
    add: &mut impl FnMut(Kind, NodeId, Slot),
) {
    let mut counts: BTreeMap<NodeId, usize> =
        topology.primaries().map(|primary| (primary.id, primary.slots.len())).collect();
    let has_replica = |id: NodeId| topology.replicas(id).next().is_some();
    if let Some(shards) = shards {
        let keys = |id| strays.get(id).map_or(0, |own| own.values().sum::<u64>());
        let mut ranked: Vec<_> =
            counts.iter().map(|(id, count)| (*count, keys(id), has_replica(*id), *id)).collect();
        ranked.sort_by(|one, other| other.cmp(one));
        counts = ranked.into_iter().take(shards).map(|(count, .., id)| (id, count)).collect();
    }
    // In a cluster with replicas, a node without slots or replicas is a spare. As an owner it would
    // have the only copy, or with `min-replicas-to-ack` accept no writes.
    let has_replicas = counts.keys().any(|id| has_replica(*id));
    let is_spare = |id: &NodeId| has_replicas && counts[id] == 0 && !has_replica(*id);
    let spares: Vec<NodeId> = counts.keys().copied().filter(is_spare).collect();
    let mut latest = None;
    for slot in topology.uncovered().iter() {
        let keys =
            |id: &NodeId| strays.get(id).and_then(|own| own.get(&slot)).copied().unwrap_or(0);
        let most = counts.keys().copied().max_by_key(|id| (keys(id), std::cmp::Reverse(*id)));
        let owner = most.filter(|id| keys(id) > 0).or_else(|| {
            // Ranges stay contiguous unless another node has far fewer slots.
            let shards = counts.iter().filter(|(id, _)| !spares.contains(id));
            let (fewest, least) = shards.min_by_key(|(_, count)| **count)?;
            let near = latest.filter(|id| counts.get(id).is_some_and(|own| *own < least + 1024));
            Some(near.unwrap_or(*fewest))
        });
        let Some(owner) = owner else { return };
        *counts.entry(owner).or_default() += 1;
        latest = Some(owner);
        owners[slot.index()] = Some(owner);
        add(Kind::Claim, owner, slot);
    }
}
