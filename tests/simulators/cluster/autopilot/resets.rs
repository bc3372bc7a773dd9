//! Scripted runs in which nodes without data start again, instead of blocking the cluster.

use protocols::base::Millis;
use protocols::cluster::autopilot::Step;

use super::script::{DURABLE, PERSISTENT, formed, started, taken, within};
use crate::cluster::world::fleet::{Fleet, Setup};
use crate::shared::files::Persistence;

/// The nodes of a shard that has started its guarantee and has no slots, with the primary last.
fn new_shard(fleet: &Fleet) -> Option<Vec<usize>> {
    let world = &fleet.world;
    let is_new = |node: &usize| {
        !fleet.owners().contains(node)
            && world.stored(*node).is_guaranteed()
            && world.replicas_of(*node).len() == 2
    };
    let primary = world.running().into_iter().find(is_new)?;
    Some([world.replicas_of(primary), vec![primary]].concat())
}

#[test]
fn new_shard_that_loses_its_quorum_is_built_again() {
    for (is_forming, survivor) in [(false, 0), (false, 2), (true, 0), (true, 2)] {
        let mut fleet = if is_forming { started(DURABLE, 2, 2) } else { formed(DURABLE, 1, 2) };
        fleet.shape.shards = 2;
        while fleet.roll().is_some() {}
        while fleet.present().len() < 6 {
            fleet.add();
        }
        within(&mut fleet, 30_000, "a new shard", |it| new_shard(it).is_some());
        let mut lost = new_shard(&fleet).expect("awaited above");
        lost.remove(survivor);
        lost.into_iter().for_each(|node| fleet.wipe(node, false));
        assert!(fleet.settle());
        fleet.check_rest();
    }
}

#[test]
fn founder_that_loses_its_disk_before_it_can_serve_is_replaced() {
    for (setup, shards, replicas) in [(DURABLE, 1, 2), (PERSISTENT, 3, 2)] {
        let mut fleet = started(setup, shards, replicas);
        within(&mut fleet, 30_000, "a first replica", |it| taken(it, "Replicate") > 0);
        fleet.wipe(fleet.owners()[0], false);
        assert!(fleet.settle());
        assert_eq!(taken(&fleet, "Found"), 2);
        fleet.check_rest();
    }
}

#[test]
fn founder_that_may_have_served_is_not_replaced() {
    let mut fleet = started(PERSISTENT, 3, 0);
    within(&mut fleet, 30_000, "it takes the slots", |it| taken(it, "TakeSlots") > 0);
    fleet.wipe(fleet.owners()[0], false);
    assert!(!fleet.settle());
}

#[test]
fn founding_shard_that_loses_its_quorum_starts_a_new_group() {
    let mut fleet = started(Setup { persistence: Persistence::Snapshots, ..DURABLE }, 2, 2);
    let has_group =
        |it: &Fleet| it.owners().iter().any(|node| it.world.stored(*node).is_guaranteed());
    within(&mut fleet, 30_000, "the founder has a group", has_group);
    fleet.present().into_iter().for_each(|node| fleet.world.crash(node));
    assert!(fleet.settle() && taken(&fleet, "ForceLead") > 0);
    fleet.check_rest();
}

#[test]
fn replica_that_has_missed_the_reset_of_its_shard_joins_again() {
    for (shards, replicas) in [(1, 5), (2, 2)] {
        let mut fleet = formed(Setup { replace_after: Millis(1000), ..DURABLE }, 2, 2);
        let reshape = |fleet: &mut Fleet, shards, replicas| {
            (fleet.shape.shards, fleet.shape.replicas) = (shards, replicas);
            while fleet.roll().is_some() {}
        };
        let owners = fleet.owners();
        reshape(&mut fleet, 1, 1);
        within(&mut fleet, 60_000, "a shard is drained", |it| it.owners().len() == 1);
        let primary = owners.into_iter().find(|it| !fleet.owners().contains(it)).expect("drained");
        let members = fleet.world.replicas_of(primary);
        members.iter().for_each(|node| fleet.world.crash(*node));
        fleet.run(Millis(3000));
        fleet.take_step(primary, &Step::Reset).expect("it has no data");
        fleet.remove(members[0]);
        fleet.add();
        fleet.add();
        reshape(&mut fleet, shards, replicas);
        fleet.run(Millis(15_000));
        assert!(fleet.settle());
    }
}

#[test]
fn shard_that_owes_a_decision_is_not_taken_apart() {
    let mut fleet = started(DURABLE, 2, 2);
    let has_released = |fleet: &Fleet| {
        let mut logs =
            fleet.owners().into_iter().filter_map(|it| fleet.world.machine(it).slot_state());
        logs.any(|log| !log.releases.is_empty())
    };
    within(&mut fleet, 30_000, "a grant", has_released);
    let shard = new_shard(&fleet).expect("the target");
    shard[1..].iter().for_each(|node| fleet.wipe(*node, false));
    assert!(!fleet.settle() && fleet.reason(shard[0]).contains("has granted slots"));
    assert_eq!(taken(&fleet, "Reset"), 0);
}
