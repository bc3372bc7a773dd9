//! The rules that remove what protects no data: lost nodes, and broken shards without slots.

use super::inventory::{Inventory, Member, Shard};
use super::status::{Membership, Status};
use super::step::{Plan, Step};
use crate::base::NodeId;
use crate::cluster::survival::majority_of;

/// Forgets a lost node once nothing depends on it.
pub(super) fn forget_lost_node(inventory: &Inventory<'_>) -> Option<Plan> {
    if has_unknown_member_list(inventory) {
        return None;
    }
    let (on, id) = lost_nodes(inventory).into_iter().find(|(_, id)| !is_needed(inventory, *id))?;
    debug_assert!(!inventory.poll.reaches(id), "no answering node reaches a lost node");
    let doing = format!("making {} forget the lost node {id}", on.me.name());
    Some(Plan::step(on, Step::Forget(id), doing))
}

/// Whether dead surplus nodes without slots are lost at once. In a cache they would otherwise count
/// against the majority of the nodes. Every primary must answer, because one behind a partition
/// would still count them.
pub(super) fn gives_up_surplus(me: &Status, members: &[Member<'_>]) -> bool {
    me.local.deployment().forgets_dead_surplus()
        && members.iter().all(|member| member.is_live() || !member.entry.has_slots())
}

/// The member list of a shard without a live node is unknown, and may name any lost node.
fn has_unknown_member_list(inventory: &Inventory<'_>) -> bool {
    inventory.live().any(Status::has_guarantee)
        && inventory.owners().any(|shard| shard.live().next().is_none())
}

/// The lost nodes, each after the node that is to forget it. That is its primary if possible.
fn lost_nodes<'a>(inventory: &Inventory<'a>) -> Vec<(&'a Status, NodeId)> {
    let mut lost = Vec::new();
    for shard in inventory.shards() {
        for id in shard.lost() {
            let primary = shard.primary.live.filter(|primary| primary.knows(id));
            lost.push((primary.unwrap_or(inventory.me), id));
        }
    }
    // A node that was down may still list nodes that the others forgot meanwhile.
    for node in inventory.live() {
        for entry in &node.others {
            if inventory.poll.is_dead(entry) && !inventory.me.knows(entry.id) {
                lost.push((node, entry.id));
            }
        }
    }
    lost
}

fn is_needed(inventory: &Inventory<'_>, id: NodeId) -> bool {
    let has_slots = inventory.entries_of(id).any(|entry| entry.has_slots());
    let has_replica =
        inventory.members.iter().any(|it| !it.is_lost && it.entry.primary == Some(id));
    has_slots || has_replica || inventory.shards().any(|shard| depends_on(inventory, shard, id))
}

/// Whether a shard's data depends on a lost node: the node may have the last copy, or a member list
/// still counts on it.
fn depends_on(inventory: &Inventory<'_>, shard: &Shard<'_>, id: NodeId) -> bool {
    let may_have_last_copy = shard.is_down() && shard.has_lost(id);
    let mut lists = shard.live().flat_map(|node| &node.membership);
    let is_counted = lists.any(|list| list.listed.contains(&id) && !is_complete(inventory, list));
    may_have_last_copy || (is_counted && !shard.is_unused())
}

/// Whether a member list has enough live members without its lost ones. A list never shrinks by
/// itself below 2 * `min-replicas-to-ack` + 1 nodes, even if the shape has smaller shards.
fn is_complete(inventory: &Inventory<'_>, list: &Membership) -> bool {
    let live = inventory.live().filter(|node| list.members.contains(&node.me.id));
    list.problem.is_none()
        && list.listed == list.members
        && live.count() >= inventory.shape.shard_size().max(majority_of(list.members.len()))
}

/// Takes a broken shard without data apart, instead of repairing its group. Its nodes become empty
/// primaries. The replicas go first, so that none is left to follow a primary outside its group.
pub(super) fn reset_broken_shard(inventory: &Inventory<'_>) -> Option<Plan> {
    for shard in inventory.shards().filter(|shard| shard.is_disposable() && shard.is_unused()) {
        let primary = shard.primary.live.filter(|primary| primary.lacks_quorum());
        for node in shard.replicas().chain(primary) {
            if !inventory.is_listed_by_owner(node) {
                let doing = format!("resetting {}, whose shard has no data", node.me.name());
                return Some(Plan::step(node, Step::Reset, doing));
            }
        }
    }
    None
}
