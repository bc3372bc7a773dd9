//! Scenarios with a primary that is slow to load its data.

use protocols::base::{Millis, Slot};

use crate::cluster::world::{NODE_TIMEOUT, Shape, World};

/// A cluster whose first primary crashes and loads for `span`.
fn loading(span: Millis) -> World {
    let mut world = World::new(1, Shape { primaries: 3, replicas_each: 1 });
    world.create_cluster();
    world.run(Millis::from_secs(5));
    world.nodes[0].loads_for = span;
    world.crash_for(0, Millis(100));
    world
}

#[test]
fn a_replica_takes_over_from_a_primary_that_loads_for_long() {
    let mut world = loading(Millis::from_secs(60));
    let (old, new) = (world.id(3), world.nodes[3].offset);
    world.run_until("its replica has its slots", Millis::from_secs(6), |world| {
        let slot = Slot::new(0).expect("a slot");
        let all_nodes = world.running();
        all_nodes.len() == 6
            && all_nodes.iter().all(|node| world.machine(*node).table().owner_id(slot) == Some(old))
    });
    assert_eq!(world.nodes[0].following, Some(old), "the loaded data is not served");
    world.run_until("the cluster converges", Millis::from_secs(90), World::has_converged);
    assert!(world.nodes[0].offset > new);
}

#[test]
fn a_primary_that_restarts_quickly_stays_primary() {
    let mut world = loading(Millis(NODE_TIMEOUT.0 / 3));
    world.run(Millis::from_secs(10));
    assert!(world.has_converged());
    assert_eq!((world.tally.failures, world.tally.takeovers), (0, 0));
}
