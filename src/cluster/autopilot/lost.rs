//! `autopilot-give-up-lost`: a new primary for the slots of a shard that cannot elect one.
//!
//! The slots go to a replica with a valid copy, or else to another member, or else to a spare.
//! The lost shard may be the coordinator's. So every node runs this plan, and the one that the plan
//! names sends the step.

use super::inventory::{Inventory, Member, Shard};
use super::majority::{self, Majority};
use super::reason::Reason;
use super::status::{Entry, Status, ranges_of};
use super::step::{Plan, Step};
use super::verdict::State;
use crate::base::{Millis, NodeId, Slot, SlotSet};
use crate::cluster::succession::{Data, Floor, Occasion, may_lead};
use crate::cluster::topology::KnownFloor;

/// The live nodes, as one side of a possible partition.
#[derive(Clone, Copy)]
pub(super) struct Side {
    pub majority: Majority,
    /// For how long this side has had a majority of the primaries.
    pub could_elect_for: Millis,
    pub node_timeout: Millis,
}

/// The next step for a lost shard, or the reason to wait. `None` if no shard is lost, or if only an
/// operator can help.
pub(super) fn plan(inventory: &Inventory<'_>, side: Side) -> Option<Plan> {
    let has_majority = side.majority.with_namesakes || side.majority.may_promote();
    if !has_majority || !inventory.poll.all().all(allows_giving_up) {
        return None;
    }
    // An unconfirmed primary grants no lease, so two of them could wait for each other.
    if inventory.live_owners().any(|node| node.awaits_most_nodes) {
        return None;
    }
    let plans = inventory.shards().filter_map(|it| Outage::of(inventory, it, side)?.plan());
    let mut plan =
        plans.min_by_key(|plan| plan.order.is_none()).or_else(|| of_unowned(inventory, side))?;
    let sender = majority::sender(inventory)?;
    let is_sender = sender.me.id == inventory.me.me.id;
    // The sender may reach fewer nodes. This node must not report a step that never comes.
    if !is_sender && sender.local.verdict.state == State::Blocked {
        return None;
    }
    let is_informed = plan.order.as_ref().is_none_or(|it| knows_placement(inventory, it.to));
    if !is_sender || !is_settled(inventory) || !is_informed {
        plan.order = None;
    }
    Some(plan)
}

/// Whether a node has the latest placement. It would otherwise keep or delete the wrong keys.
fn knows_placement(inventory: &Inventory<'_>, id: NodeId) -> bool {
    let latest = inventory.poll.all().max_by_key(|node| node.placement_version);
    inventory.poll.get(id).zip(latest).is_some_and(|(node, latest)| match node.placement_version {
        None => !latest.uses_placement,
        version => version == latest.placement_version,
    })
}

fn allows_giving_up(node: &Status) -> bool {
    node.local.deployment().gives_up_shards() && !node.local.is_paused
}

/// Whether each node is either live or failing, and no slots are moving.
fn is_settled(inventory: &Inventory<'_>) -> bool {
    inventory.members.iter().all(|member| member.is_live() || member.entry.is_failing)
        && !inventory.live().any(Status::moves_slots)
}

/// A shard whose primary is dead.
struct Outage<'a> {
    inventory: &'a Inventory<'a>,
    shard: &'a Shard<'a>,
    side: Side,
    dead_for: Millis,
    /// The primary's slots that no answering node claims. Invariant: not empty.
    slots: SlotSet,
}

impl<'a> Outage<'a> {
    fn of(inventory: &'a Inventory<'a>, shard: &'a Shard<'a>, side: Side) -> Option<Self> {
        let dead_for = shard.primary.dead_for?;
        let entries = inventory.entries_of(shard.primary.entry.id);
        let listed: SlotSet = entries.flat_map(Entry::each_slot).collect();
        let claimants = inventory.poll.all().filter(|node| !node.has_missed(shard.primary.entry));
        let claimed = claimants.flat_map(|node| node.me.each_slot()).collect();
        let slots = listed.without(&claimed);
        (!slots.is_empty()).then_some(Outage { inventory, shard, side, dead_for, slots })
    }

    /// The shard's next step, which no node takes while the primary may still serve.
    fn plan(&self) -> Option<Plan> {
        let plan = self.choose_primary()?;
        Some(if !self.side.majority.may_promote() && !self.shard.primary.is_lost {
            self.await_nodes()
        } else if plan.order.is_some() && !self.has_lease_ended() {
            self.wait("waiting until its lease has ended")
        } else {
            plan
        })
    }

    fn choose_primary(&self) -> Option<Plan> {
        // A replica may name a successor that has failed before the other nodes heard of it.
        let has_dead_primary =
            |it: &&Status| it.shard_primary().is_some_and(|it| self.inventory.poll.is_dead(it));
        let mut orphans = self.replicas().chain(self.shard.replicas().filter(has_dead_primary));
        if let Some(node) = orphans.find(|it| it.local.has_keys && self.is_outdated(it)) {
            let doing = format!("deleting the outdated keys of {}", node.me.name());
            return Some(Plan::step(node, Step::DropKeys, doing));
        }
        if let Some(node) = self.best_copy() {
            return Some(self.promote(node));
        }
        if may_have_keys(self.inventory, &self.slots) {
            return None;
        }
        let lost = format!("the lost shard of {}", self.shard.name());
        if let Some(node) = self.successor().or(self.predecessor()).or(self.empty_member()) {
            return Some(give_up(node, &lost, &self.slots));
        }
        if !self.side.majority.with_namesakes {
            return None;
        }
        if self.shard.members.iter().any(Member::is_awaited) {
            return Some(self.await_nodes());
        }
        Some(give_to_spare(self.inventory, Some(self.shard), &lost, &self.slots))
    }

    /// The answering nodes that replicate from the dead primary.
    fn replicas(&self) -> impl Iterator<Item = &'a Status> {
        self.inventory.poll.all().filter(|it| it.me.primary == Some(self.shard.primary.entry.id))
    }

    /// Whether a replica's data may not lead. Its age counts up to when another node last heard
    /// from the primary. Without such a witness, the primary may have taken writes until now.
    fn is_outdated(&self, replica: &Status) -> bool {
        let primary = replica.me.primary.unwrap_or(self.shard.primary.entry.id);
        let witnesses = self.inventory.poll.all().filter(|node| node.me.id != replica.me.id);
        let silences = witnesses.filter_map(|it| it.entry(primary)?.silent_for);
        let is_too_old = replica.too_old_for > silences.min().unwrap_or(0);
        let data = Data { replid: replica.replid, offset: replica.offset, is_too_old };
        may_lead(data, Occasion::Failure(self.floor_of(primary).as_ref())).is_err()
    }

    /// The latest floor of a primary that an answering node knows.
    fn floor_of(&self, primary: NodeId) -> Option<Floor> {
        let entries = self.inventory.poll.all().filter_map(|it| it.entry(primary));
        let floors = entries.filter_map(|entry| entry.floor.clone());
        let known =
            floors.map(|(floor, age)| KnownFloor { floor, at: Millis::MAX.since(Millis(age)) });
        known.reduce(KnownFloor::or_later).map(|known| known.floor)
    }

    /// The most up-to-date of the replicas that have a valid copy and may fail over.
    fn best_copy(&self) -> Option<&'a Status> {
        let copies = self.replicas().filter(|node| {
            (node.local.has_keys || node.has_synced) && node.may_lead() && !self.is_outdated(node)
        });
        copies.max_by_key(|node| (node.offset, node.me.id))
    }

    /// An election goes first if one is possible. So replicas are promoted only until the primaries
    /// have a majority.
    fn promote(&self, node: &Status) -> Plan {
        let waited = self.dead_for.min(self.side.could_elect_for);
        if self.side.majority.of_primaries && waited.0 / 2 < self.side.node_timeout.0 {
            return self.wait("waiting for an election");
        }
        let doing =
            format!("promoting {} in place of the lost {}", node.me.name(), self.shard.name());
        Plan::step(node, Step::TakeOver, doing)
    }

    /// The member that has replaced the primary, but had not learned of its latest slots.
    fn successor(&self) -> Option<&'a Status> {
        let id = self.shard.primary.entry.id;
        let shard = self.inventory.entries_of(id).find_map(|entry| entry.shard.as_ref())?;
        self.inventory.live_owners().find(|node| node.me.shard.as_ref() == Some(shard))
    }

    /// The former owner of the slots, if it has returned and still claims them.
    fn predecessor(&self) -> Option<&'a Status> {
        self.inventory.live_owners().find(|node| node.has_missed(self.shard.primary.entry))
    }

    /// A replica that can take the slots without keys, if possible with its queues. There is none
    /// while only other nodes reach a member, because that member may have the keys.
    fn empty_member(&self) -> Option<&'a Status> {
        if !self.shard.members.iter().all(|member| member.is_live() || member.is_dead()) {
            return None;
        }
        let able = self.shard.replicas().filter(|it| it.may_lead() && !it.local.has_keys);
        able.min_by_key(|it| it.local.kept_bytes == 0)
    }

    /// Whether no live primary has heard from the dead one for a node timeout, and so granted it a
    /// lease. With the node majority rule, the same must hold for all live nodes. A node without an
    /// address counts as failing at once, so its timeout has yet to pass.
    fn has_lease_ended(&self) -> bool {
        let has_timed_out = self.dead_for >= self.side.node_timeout;
        let grants = |node: &&Status| node.me.has_slots() || self.side.majority.of_nodes;
        let grantors = self.inventory.live().filter(grants);
        let mut entries = grantors.filter_map(|it| it.entry(self.shard.primary.entry.id));
        entries.all(|entry| entry.is_failing && (has_timed_out || !entry.ip.is_empty()))
    }

    fn await_nodes(&self) -> Plan {
        let verdict = State::Waiting.because(Reason::AwaitedShard { primary: self.shard.name() });
        verdict.with_shortage(majority::shortage(self.inventory)).into()
    }

    fn wait(&self, what: &str) -> Plan {
        let wait = format!("{} is down: {what}", self.shard.name());
        State::Waiting.because(Reason::Activity(wait)).into()
    }
}

/// Gives up the slots that no node knows an owner of, because all nodes that knew it are lost too.
fn of_unowned(inventory: &Inventory<'_>, side: Side) -> Option<Plan> {
    let lacks_owner =
        inventory.owners().count() < inventory.shape.shards.into() && !inventory.is_forming();
    if !lacks_owner || !side.majority.with_namesakes || !inventory.has_enough_live_nodes() {
        return None;
    }
    let entries = inventory.poll.all().flat_map(Status::entries);
    let owned: SlotSet = entries.flat_map(Entry::each_slot).collect();
    let slots = Slot::all().collect::<SlotSet>().without(&owned);
    if slots.is_empty() || may_have_keys(inventory, &slots) {
        return None;
    }
    Some(give_to_spare(inventory, None, "a lost shard", &slots))
}

/// Whether an answering node has keys that may be of `slots`.
fn may_have_keys(inventory: &Inventory<'_>, slots: &SlotSet) -> bool {
    inventory.poll.all().any(|node| node.may_have_keys() && !serves_other_slots(node, slots))
}

/// Whether a node's shard has slots, but none of `slots`.
fn serves_other_slots(node: &Status, slots: &SlotSet) -> bool {
    let Some(primary) = node.shard_primary() else { return false };
    primary.has_slots() && !primary.each_slot().any(|slot| slots.contains(slot))
}

fn give_up(heir: &Status, lost: &str, slots: &SlotSet) -> Plan {
    let doing = format!("giving up the keys of {lost}: {} takes its slots", heir.me.name());
    Plan::step(heir, Step::GiveUp { slots: ranges_of(slots) }, doing)
}

/// Gives the slots to an empty node, or else to a replica that its own shard does not need.
fn give_to_spare<'a>(
    inventory: &Inventory<'a>,
    shard: Option<&Shard<'a>>,
    lost: &str,
    slots: &SlotSet,
) -> Plan {
    match empty_node(inventory, shard).or(inventory.owners().find_map(|it| extra(inventory, it))) {
        Some(node) if node.me.is_replica => {
            let doing = format!("detaching {}, to replace {lost}", node.me.name());
            Plan::step(node, Step::Leave, doing)
        }
        Some(node) => give_up(node, lost, slots),
        None => State::Waiting.because(Reason::NoHeir { lost: lost.to_owned() }).into(),
    }
}

/// The best empty node: a kept primary that has a lost member's name, in a zone with few primaries.
fn empty_node<'a>(inventory: &Inventory<'a>, lost: Option<&Shard<'a>>) -> Option<&'a Status> {
    let shards = inventory.shards().filter(|shard| shard.is_unused()).chain(lost);
    shards.flat_map(Shard::live).filter(|node| !node.may_have_keys()).min_by_key(|node| {
        let is_namesake = lost.is_some_and(|shard| shard.has_displaced_namesake(node));
        let in_zone = inventory.live_owners().filter(|it| it.me.zone == node.me.zone).count();
        (node.me.is_replica, !inventory.is_kept(node.me.id), !is_namesake, in_zone, node.me.id)
    })
}

/// A replica that a healthy shard has beyond those of the shape.
fn extra<'a>(inventory: &Inventory<'a>, shard: &Shard<'a>) -> Option<&'a Status> {
    if shard.is_down() || shard.weakness().is_some() {
        return None;
    }
    shard.replicas().nth(inventory.shape.replicas.into())
}
