//! Reconciliation: the coordinator's rules, in the order of their priority.

use super::inventory::Inventory;
use super::step::{Plan, Step};
use super::{cleanup, damage, moves, placement, primaries, readiness};

/// A step, or a reason to take none of the later steps. `None` if the rule does not apply.
type Rule = fn(&Inventory<'_>) -> Option<Plan>;

const RULES: [Rule; 12] = [
    // Repairs, which continue while other nodes are down.
    primaries::replace_unwritable,
    cleanup::forget_lost_node,
    cleanup::reset_broken_shard,
    placement::add_replica,
    placement::reattach_replica,
    damage::report,
    readiness::await_agreement,
    // From here on, all nodes that are not lost answer and agree.
    placement::move_replica,
    readiness::await_healthy_shards,
    // From here on, the shards have their nodes, and the replicas are in sync.
    take_slots,
    primaries::replace_surplus,
    moves::plan,
];

/// The plan of the first rule that applies.
pub(super) fn plan(inventory: &Inventory<'_>) -> Plan {
    let plan = RULES.iter().find_map(|rule| rule(inventory));
    plan.unwrap_or_else(|| readiness::result(inventory).into())
}

/// The founder's shard takes all slots, and migrations then spread them. So no two commands can
/// give a slot to different shards.
fn take_slots(inventory: &Inventory<'_>) -> Option<Plan> {
    if !inventory.is_forming() {
        return None;
    }
    debug_assert!(inventory.incomplete().next().is_none(), "all shards have their replicas");
    Some(Plan::step(inventory.me, Step::TakeSlots, "assigning the slots".to_owned()))
}
