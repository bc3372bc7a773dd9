//! Failovers during a key-by-key slot migration.

use protocols::base::{Millis, NodeId, Slot};
use protocols::cluster::admin::{Failover, SetSlot};
use protocols::cluster::{Admin, ClusterView};

use crate::cluster::world::{Shape, World};

const SECOND: Millis = Millis(1000);

fn slot() -> Slot {
    Slot::new(5).expect("a slot")
}

/// Three primaries with one replica each. The slot is migrating from node 0 to node 1.
fn under_way() -> World {
    let mut world = World::new(1, Shape { primaries: 3, replicas_each: 1 });
    world.create_cluster();
    let (source, target) = (world.id(0), world.id(1));
    world.set_slot(1, slot(), SetSlot::Importing(source.to_string()));
    world.set_slot(0, slot(), SetSlot::Migrating(target.to_string()));
    world
}

fn view(world: &World, node: usize) -> &ClusterView {
    world.nodes[node].view.as_ref().expect("published")
}

fn target(world: &World, node: usize) -> Option<NodeId> {
    let view = view(world, node);
    view.migrating_to(slot()).map(|at| view.node(at).id)
}

fn source(world: &World, node: usize) -> Option<NodeId> {
    let view = view(world, node);
    view.importing_from(slot()).map(|at| view.node(at).id)
}

fn owner(world: &World, node: usize) -> Option<NodeId> {
    world.machine(node).table().owner_id(slot())
}

fn finish(world: &mut World, source: usize, target: usize) {
    let to = SetSlot::Node(world.id(target).to_string());
    world.set_slot(target, slot(), to.clone());
    world.set_slot(source, slot(), to);
    world.run_until("all nodes know the new owner", Millis::from_secs(10), |world| {
        world.running().into_iter().all(|node| owner(world, node) == Some(world.id(target)))
    });
    for node in world.running() {
        assert_eq!((self::source(world, node), self::target(world, node)), (None, None));
    }
}

#[test]
fn a_promoted_replica_of_the_source_keeps_the_slot_migrating() {
    for is_forced in [false, true] {
        let mut world = under_way();
        let successor = world.id(3);
        if is_forced {
            world.crash(0);
        } else {
            world.admin(3, &Admin::Failover(Failover::Ask)).expect("a replica");
        }
        world.run_until("the replica is promoted", Millis::from_secs(15), |world| {
            world.running().into_iter().all(|node| owner(world, node) == Some(successor))
        });
        assert_eq!(target(&world, 3), Some(world.id(1)));
        assert_eq!((source(&world, 1), source(&world, 4)), (Some(successor), Some(successor)));
        finish(&mut world, 3, 1);
    }
}

#[test]
fn a_promoted_replica_of_the_target_keeps_the_slot_importing() {
    for is_forced in [false, true] {
        let mut world = under_way();
        let from = world.id(0);
        let successor = world.id(4);
        if is_forced {
            world.crash(1);
        } else {
            world.admin(4, &Admin::Failover(Failover::Ask)).expect("a replica");
        }
        world.run_until("the replica is promoted", Millis::from_secs(15), |world| {
            target(world, 0) == Some(successor) && target(world, 3) == Some(successor)
        });
        assert!(world.machine(4).table().me().is_primary());
        assert_eq!(source(&world, 4), Some(from));
        finish(&mut world, 0, 4);
    }
}

/// A primary without slots is importing its first. Only the IMPORTING state shows that it has keys
/// worth a failover.
#[test]
fn a_target_without_slots_fails_over_too() {
    let mut world = World::new(2, Shape { primaries: 4, replicas_each: 1 });
    world.create_cluster();
    // Otherwise the replica would move to the slots' new owner.
    world.restart_with(7, |settings| settings.allow_replica_migration = false);
    world.run_until("the cluster converges", Millis::from_secs(20), World::has_converged);
    let from = world.id(0);
    let last = world.id(3);
    let slots: Vec<Slot> = world.machine(3).table().me().slots.iter().collect();
    for node in [3, 0] {
        world.admin(node, &Admin::DelSlots(slots.clone())).expect("owned");
    }
    world.admin(0, &Admin::AddSlots(slots)).expect("free");
    world.run_until("it has no slots", Millis::from_secs(10), World::has_converged);
    assert!(world.machine(3).table().me().is_primary());
    world.set_slot(3, slot(), SetSlot::Importing(from.to_string()));
    world.set_slot(0, slot(), SetSlot::Migrating(last.to_string()));
    world.crash(3);
    let successor = world.id(7);
    world.run_until("the replica is promoted", Millis::from_secs(15), |world| {
        target(world, 0) == Some(successor)
    });
    assert_eq!(source(&world, 7), Some(from));
}

/// The target's replica has received the final SETSLOT NODE, but the target dies before applying
/// it.
#[test]
fn a_promoted_replica_claims_a_slot_that_its_primary_was_about_to_take() {
    let mut world = under_way();
    let to = SetSlot::Node(world.id(1).to_string());
    world
        .admin(4, &Admin::ReplicatedSetSlot(slot(), to))
        .expect("a replicated SETSLOT never fails");
    world.crash(1);
    let successor = world.id(4);
    world.run_until("it has the slot", Millis::from_secs(15), |world| {
        world.running().into_iter().all(|node| owner(world, node) == Some(successor))
    });
    assert_eq!(source(&world, 4), None);
}

#[test]
fn migration_state_survives_replica_restarts_and_is_cleared_by_setslot_stable() {
    let mut world = under_way();
    let (from, to) = (world.id(0), world.id(1));
    world.run(Millis(10)); // until nodes.conf is saved
    for node in [3, 4] {
        world.restart_with(node, |_| {});
    }
    assert_eq!((target(&world, 3), source(&world, 4)), (Some(to), Some(from)));
    world.set_slot(0, slot(), SetSlot::Stable);
    world.set_slot(1, slot(), SetSlot::Stable);
    world.run(SECOND);
    for node in 0..6 {
        assert_eq!((target(&world, node), source(&world, node)), (None, None));
    }
}
