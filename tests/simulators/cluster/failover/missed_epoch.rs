//! Failover to a replica that missed its primary's latest config epoch.

use protocols::base::{Millis, Slot};
use protocols::cluster::Admin;
use protocols::cluster::admin::SetSlot;

use crate::cluster::for_each_seed;
use crate::cluster::world::{NODE_TIMEOUT, Shape, World};

const PRIMARY: usize = 0;
const REPLICA: usize = 5;
/// The target of the slot move.
const TARGET: usize = 1;

/// In half of the runs a slot also leaves the shard, and the replica cannot reach its new owner.
#[test]
fn the_replica_is_elected_and_claims_no_slot_that_has_moved() {
    for_each_seed(|seed| {
        let moves_slot = seed % 2 == 0;
        let mut world = World::new(seed, Shape { primaries: 5, replicas_each: 1 });
        world.create_cluster();
        world.run(NODE_TIMEOUT);
        let [kept, moved] = [0, 1].map(|number| Slot::new(number).expect("a slot"));
        let primary = world.id(PRIMARY);
        let replica = world.id(REPLICA);
        let target = world.id(TARGET);
        world.network.cut_pair(REPLICA, PRIMARY);
        if moves_slot {
            world.network.cut_pair(REPLICA, TARGET);
            world.set_slot(TARGET, moved, SetSlot::Importing(primary.to_string()));
            world.set_slot(TARGET, moved, SetSlot::Node(target.to_string()));
            world.run(NODE_TIMEOUT);
        }
        world.admin(PRIMARY, &Admin::BumpEpoch).expect("a new epoch");
        world.run(NODE_TIMEOUT);
        let epoch = |node| world.machine(node).table().get(primary).map(|it| it.config_epoch);
        assert!(epoch(REPLICA) < epoch(2), "the replica has missed the epoch");
        world.crash(PRIMARY);
        let owner = |world: &World, slot| world.machine(2).table().owner_id(slot);
        world.run_until("the replica is elected", Millis::from_secs(15), |world| {
            owner(world, kept) == Some(replica)
        });
        assert_eq!(owner(&world, moved), Some(if moves_slot { target } else { replica }));
    });
}
