//! Tests of the durability guarantee with sentinels: every new primary has all acknowledged writes.

use redpoll::base::Millis;

use crate::faults::Faults;
use crate::for_each_seed;
use crate::world::{Shape, World};

fn with_guarantee(seed: u64) -> World {
    let mut world = World::with_guarantee(seed, &Shape::SMALL);
    world.run_until("the guarantee is active", Millis::from_secs(30), World::is_guarantee_active);
    world
}

#[test]
fn the_replica_that_takes_over_has_every_acknowledged_write() {
    for_each_seed(|seed| {
        let mut world = with_guarantee(seed);
        world.run(Millis::from_secs(12));
        assert!(world.checkers.answers() > 50, "writes are acknowledged");
        world.crash(0);
        world.run_until("a replica is promoted", Millis::from_secs(6), World::is_guarantee_active);
    });
}

/// A server that lost data in a restart does not resume as primary with what it has left.
#[test]
fn a_primary_that_was_restarted_empty_is_replaced() {
    for_each_seed(|seed| {
        let mut world = with_guarantee(seed);
        world.run(Millis::from_secs(12));
        world.crash(0);
        world.restart(0);
        world.run_until("there is a primary", Millis::from_secs(10), World::is_guarantee_active);
    });
}

#[test]
fn no_fault_loses_an_acknowledged_write() {
    let met = for_each_seed(|seed| {
        let mut world = with_guarantee(seed);
        world.run(Millis::from_secs(12));
        world.faults = Faults::swarm(&mut world.rng);
        world.run(Millis::from_secs(60));
        world.heal();
        world.run(Millis::from_secs(60));
        // If too many members lost data at once, the group waits for an operator.
        world.give_up_if_stuck();
        world.run_until("the guarantee is active", Millis::from_secs(120), |world| {
            world.has_converged() && world.is_guarantee_active()
        });
        world.checkers.terms
    });
    assert!(met.iter().sum::<usize>() > met.len(), "{met:?}");
}
