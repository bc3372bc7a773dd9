//! The majorities that let one side of a partition replace a cache's primaries.

use std::cmp::Reverse;

use super::inventory::{Inventory, Member, Shard};
use super::status::{Entry, Status};
use super::verdict::Shortage;
use crate::base::Slot;
use crate::cluster::survival::{Count, Quorum};

/// The majorities that the live nodes have.
#[derive(Clone, Copy, Default)]
pub(super) struct Majority {
    /// The live primaries are a majority, and pass the node majority rule if they apply it. So they
    /// can elect a replica.
    pub of_primaries: bool,
    /// The same holds if each displaced node and its replacement count as one live node.
    pub with_namesakes: bool,
    /// More than half of all nodes are live, and one of them is a primary. The other primaries are
    /// dead and apply the node majority rule, so they cannot have a lease.
    pub of_nodes: bool,
}

impl Majority {
    pub fn of(inventory: &Inventory<'_>) -> Majority {
        let Some(sender) = sender(inventory) else { return Majority::default() };
        let knows_all_owners = sender.owned_slot_count() == Slot::COUNT;
        if !knows_all_owners && !inventory.has_enough_live_nodes() {
            return Majority::default();
        }
        let primaries = inventory.shards().map(|shard| shard.primary);
        let primaries: Vec<_> = primaries.filter(|it| is_owner(it, sender)).collect();
        let (live_nodes, all_nodes) = count_nodes(inventory);
        let count = |counts: fn(&Member<'_>) -> bool| Count {
            primaries: primaries.iter().filter(|it| counts(it)).count(),
            nodes: live_nodes,
        };
        let live = count(|it| it.is_live());
        let named = count(|it| it.is_live() || it.is_displaced);
        let all = Count { primaries: primaries.len(), nodes: all_nodes };
        let displaced = inventory.members.iter().filter(|it| it.is_displaced).count();
        let all_names = Count { nodes: all.nodes - displaced, ..all };
        // The other side of a partition can replace the live primaries if these apply the node
        // majority rule.
        let has_node_majority = inventory.live_owners().all(|node| node.local.has_node_majority);
        let applies_rule = inventory.has_node_majority()
            && primaries.iter().all(|it| it.is_live() || announces_node_majority(inventory, it));
        let is_decided = primaries.iter().all(|it| it.is_live() || it.is_dead());
        Majority {
            of_primaries: Quorum::to_serve(all, has_node_majority).is_met_by(live),
            with_namesakes: Quorum::to_serve(all_names, has_node_majority).is_met_by(named),
            of_nodes: applies_rule && is_decided && Quorum::to_take_over(all).is_met_by(live),
        }
    }

    /// Whether a dead primary's own shard may replace it without a further wait.
    pub fn may_promote(self) -> bool {
        self.of_primaries || self.of_nodes
    }
}

/// Whether the latest frame that a live node has from a primary announced the node majority rule.
/// If all their frames are from before their restarts, the order is unknown, so none may deny it.
fn announces_node_majority(inventory: &Inventory<'_>, primary: &Member<'_>) -> bool {
    let entries = || inventory.entries_of(primary.entry.id);
    match entries().filter(|it| it.silent_for.is_some()).min_by_key(|it| it.silent_for) {
        Some(latest) => latest.has_node_majority,
        None => {
            entries().any(|it| it.has_node_majority) && !entries().any(|it| it.lacks_node_majority)
        }
    }
}

/// The numbers of live nodes and of all nodes. The tables differ while a node joins or is
/// forgotten. So the largest counts, and a node is live only if all live primaries know it.
fn count_nodes(inventory: &Inventory<'_>) -> (usize, usize) {
    let is_known = |node: &&Status| inventory.live_owners().all(|it| it.knows(node.me.id));
    let counts = inventory.live().map(|node| node.counted_nodes);
    (inventory.live().filter(is_known).count(), counts.fold(inventory.members.len(), usize::max))
}

/// The counts for a verdict, if a cache lacks a primary and has too few nodes for a takeover.
pub(super) fn shortage(inventory: &Inventory<'_>) -> Option<Shortage> {
    let (live, all) = count_nodes(inventory);
    let is_down = inventory.owners().any(Shard::is_down);
    let quorum = Quorum::to_take_over(Count { primaries: inventory.owners().count(), nodes: all });
    let is_short = inventory.has_node_majority() && is_down && !quorum.has_enough_nodes(live);
    is_short.then_some(Shortage { live, all })
}

/// A new node has not heard of the slots of primaries that were lost before it joined. So the
/// owners in the table of `sender` count too.
fn is_owner(member: &Member<'_>, sender: &Status) -> bool {
    member.entry.has_slots()
        || (!member.is_live() && sender.entry(member.entry.id).is_some_and(Entry::has_slots))
}

/// The node that acts for the live ones: of those that know the most owners and have the fewest
/// broken links, the one with the lowest slot. That is usually the coordinator, if it is live. A
/// node that has missed a dead owner comes last, because it cannot plan for that owner's shard.
pub(super) fn sender<'a>(inventory: &Inventory<'a>) -> Option<&'a Status> {
    let entries = inventory.live().flat_map(Status::entries);
    let dead: Vec<_> = entries.filter(|it| it.is_failing && it.has_slots()).collect();
    inventory.live().min_by_key(|node| {
        let has_missed_owner = dead.iter().any(|it| node.has_missed(it));
        let first = node.me.slots.first().map_or(u16::MAX, |range| range.0);
        let broken = node.others.iter().filter(|it| it.is_failing && !inventory.poll.is_dead(it));
        (has_missed_owner, Reverse(node.owned_slot_count()), broken.count(), first, node.me.id)
    })
}
