//! `autopilot-give-up-lost`: a new primary for the slots of a shard that cannot elect one.
//!
//! The lost shard may be the coordinator's. So every node runs this plan, and the one that the plan
//! names sends the step.

use std::cmp::Reverse;

use super::inventory::{Inventory, Member, Shard};
use super::status::{Entry, Status, ranges_of};
use super::step::{Plan, State, Step};
use crate::base::{Millis, Slot, SlotSet};

/// The next step for a lost shard, or the reason to wait. `None` if no shard is lost, or if only an
/// operator can help.
pub(super) fn plan(inventory: &Inventory<'_>, node_timeout: Millis) -> Option<Plan> {
    let is_allowed = |node: &Status| node.local.gives_up_lost && !node.local.is_paused;
    let sender = sender(inventory)?;
    if !inventory.poll.all().all(is_allowed) || !has_majority(inventory, sender) {
        return None;
    }
    let plans = inventory.shards().filter_map(|shard| of_shard(inventory, shard, node_timeout));
    let plan = plans.min_by_key(|it| it.order.is_none()).or_else(|| of_unowned(inventory))?;
    // A source that awaits a lost target takes its slots back once that target is forgotten. That
    // happens only after this step.
    let moves_slots = |it: &Status| it.is_migrating && !it.awaits_target && !it.me.is_replica;
    let is_settled = inventory.members.iter().all(|it| it.live.is_some() || it.entry.is_failing)
        && !inventory.live().any(moves_slots);
    let is_sender = sender.me.id == inventory.me.me.id;
    // The sender may reach fewer nodes. This node must not report a step that never comes.
    if !is_sender && sender.local.verdict.state == State::Blocked {
        return None;
    }
    Some(Plan { order: plan.order.filter(|_| is_settled && is_sender), ..plan })
}

/// Whether this node is on the side of a majority of the primaries. A primary whose name another
/// node has taken counts for that node's side.
///
/// A new node has not heard of the slots of primaries that were lost before it joined. So the
/// owners in the table of `sender` count too.
fn has_majority(inventory: &Inventory<'_>, sender: &Status) -> bool {
    let has_slots = |entry: &Entry| !entry.slots.is_empty();
    let is_owner = |member: &&Member<'_>| {
        has_slots(member.entry)
            || (member.live.is_none() && sender.entry(member.entry.id).is_some_and(has_slots))
    };
    let owners = || inventory.members.iter().filter(is_owner);
    let present = owners().filter(|member| member.live.is_some() || member.is_displaced).count();
    let knows_all = sender.owned_slot_count() == Slot::COUNT;
    2 * present > owners().count() && (knows_all || has_all_nodes(inventory))
}

fn has_all_nodes(inventory: &Inventory<'_>) -> bool {
    inventory.live().count() >= inventory.shape.nodes()
}

/// Of the nodes that know the most owners, the one with the lowest slot. That is usually the
/// coordinator, if it is live.
fn sender<'a>(inventory: &Inventory<'a>) -> Option<&'a Status> {
    inventory.live().min_by_key(|node| {
        let first = node.me.slots.first().map_or(u16::MAX, |range| range.0);
        (Reverse(node.owned_slot_count()), first, node.me.id)
    })
}

fn of_shard(inventory: &Inventory<'_>, shard: &Shard<'_>, node_timeout: Millis) -> Option<Plan> {
    let primary = shard.primary;
    let name = shard.name();
    let dead_for = primary.dead_for?;
    let listed = || inventory.live().filter_map(|node| node.entry(primary.entry.id));
    let slots = unclaimed(inventory, listed().flat_map(Entry::each_slot));
    if slots.is_empty() {
        return None;
    }
    let holders: Vec<_> = inventory.poll.all().filter(|it| may_have_keys(it, &slots)).collect();
    let successor = successor(shard, &holders);
    if !holders.is_empty() && successor.is_none() {
        return None;
    }
    let wait = |what: &str| Some(State::Waiting.because(format!("{name} is down: {what}")).into());
    let is_absent = |member: &Member<'_>| member.live.is_none() && !member.is_lost;
    if is_absent(&primary) || (successor.is_none() && shard.members.iter().any(is_absent)) {
        return wait("start its shard's nodes, or wait for autopilot-replace-after");
    }
    if !has_lease_ended(inventory, primary, node_timeout) {
        return wait("waiting until its lease has ended");
    }
    match successor {
        Some(_) if dead_for.0 / 2 < node_timeout.0 => wait("waiting for an election"),
        Some(node) => {
            let doing = format!("promoting {} in place of the lost {name}", node.me.name());
            Some(Plan::step(node, Step::TakeOver, doing))
        }
        None => Some(give_up(inventory, Some(shard), &slots)),
    }
}

/// Gives up the slots that no node knows an owner of, because all nodes that knew it are lost too.
fn of_unowned(inventory: &Inventory<'_>) -> Option<Plan> {
    let owners = inventory.shards().filter(|shard| shard.slots > 0).count();
    let lacks_shard = owners < inventory.shape.shards.into() && !inventory.is_forming();
    if !lacks_shard || !has_all_nodes(inventory) {
        return None;
    }
    let entries = inventory.poll.all().flat_map(Status::entries);
    let owned: SlotSet = entries.flat_map(Entry::each_slot).collect();
    let slots = Slot::all().collect::<SlotSet>().without(&owned);
    let is_lost = !slots.is_empty() && !inventory.poll.all().any(|it| may_have_keys(it, &slots));
    is_lost.then(|| give_up(inventory, None, &slots))
}

/// Those of `slots` that no answering node claims.
fn unclaimed(inventory: &Inventory<'_>, slots: impl Iterator<Item = Slot>) -> SlotSet {
    let claimed = inventory.poll.all().flat_map(|node| node.me.each_slot()).collect();
    slots.collect::<SlotSet>().without(&claimed)
}

/// Whether a node has keys that may be of `slots`: its own shard has some of them, or none at all.
fn may_have_keys(node: &Status, slots: &SlotSet) -> bool {
    let primary = node.entry(node.me.primary.unwrap_or(node.me.id));
    let is_elsewhere =
        |it: &Entry| !it.slots.is_empty() && !it.each_slot().any(|slot| slots.contains(slot));
    (node.local.has_keys || node.local.is_loading) && !primary.is_some_and(is_elsewhere)
}

/// The most up-to-date of the shard's replicas that have keys and may fail over.
fn successor<'a>(shard: &Shard<'_>, holders: &[&'a Status]) -> Option<&'a Status> {
    let is_able = |node: &&Status| {
        node.me.primary == Some(shard.primary.entry.id)
            && !node.refuses_failover
            && !node.local.is_loading
    };
    holders.iter().copied().filter(is_able).max_by_key(|node| (node.offset, node.me.id))
}

/// Whether no live primary has heard from a dead one for a node timeout, and so granted it a lease.
/// A node without an address counts as failing at once, so its timeout has yet to pass.
fn has_lease_ended(inventory: &Inventory<'_>, primary: Member<'_>, node_timeout: Millis) -> bool {
    let has_timed_out = primary.dead_for >= Some(node_timeout);
    let voters = inventory.live().filter(|node| !node.me.slots.is_empty());
    let mut entries = voters.filter_map(|node| node.entry(primary.entry.id));
    entries.all(|entry| entry.is_failing && (has_timed_out || !entry.ip.is_empty()))
}

fn give_up(inventory: &Inventory<'_>, shard: Option<&Shard<'_>>, slots: &SlotSet) -> Plan {
    let lost = match shard {
        Some(shard) => format!("the lost shard of {}", shard.name()),
        None => "a lost shard".to_owned(),
    };
    let Some(heir) = heir(inventory, shard) else {
        let reason = format!("no empty node can take the slots of {lost}: start one");
        return State::Waiting.because(reason).into();
    };
    let name = heir.me.name();
    if heir.me.is_replica {
        return Plan::step(heir, Step::Leave, format!("detaching {name}, to replace {lost}"));
    }
    let doing = format!("giving up the keys of {lost}: {name} takes its slots");
    Plan::step(heir, Step::GiveUp { slots: ranges_of(slots) }, doing)
}

/// The node that is to take the slots of a lost shard: an empty one, or else a replica that its own
/// shard does not need.
fn heir<'a>(inventory: &Inventory<'a>, lost: Option<&Shard<'a>>) -> Option<&'a Status> {
    let unused = inventory.shards().filter(|shard| shard.is_unused());
    let members = unused.chain(lost).flat_map(|shard| &shard.members);
    let empty = members.filter_map(|member| Some((member.is_kept, member.live?)));
    let empty = empty.filter(|(_, node)| !node.local.has_keys && !node.local.is_loading);
    let best = empty.min_by_key(|&(is_kept, node)| {
        let is_namesake = lost.is_some_and(|shard| shard.has_displaced_namesake(&node.me));
        let primaries = inventory.live().filter(|it| !it.me.slots.is_empty());
        let in_zone = primaries.filter(|it| it.me.zone == node.me.zone).count();
        (node.me.is_replica, !is_kept, !is_namesake, in_zone, node.me.id)
    });
    best.map(|(_, node)| node).or_else(|| extra_replica(inventory))
}

fn extra_replica<'a>(inventory: &Inventory<'a>) -> Option<&'a Status> {
    let shards = inventory.shards().filter(|it| it.slots > 0 && it.primary.live.is_some());
    shards.filter(|it| it.weakness().is_none()).find_map(|shard| {
        let live = shard.members.iter().filter_map(|member| member.live);
        live.filter(|node| node.me.is_replica).nth(inventory.shape.replicas.into())
    })
}
