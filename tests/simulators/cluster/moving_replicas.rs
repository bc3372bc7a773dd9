//! The durability guarantee while a replica moves from one shard to another.

use protocols::base::Millis;
use protocols::cluster::Admin;
use protocols::cluster::admin::Failover;
use protocols::shard::VERSION;

use crate::cluster::world::{Shape, World};

const SECOND: Millis = Millis(1000);
const LIMIT: Millis = Millis::from_secs(20);

/// Three busy shards. Nodes 3 and 4 replicate from node 0, 5 from 1, and 6 from 2.
fn three_shards(seed: u64) -> World {
    let mut world = World::keeping_data(seed, Shape { primaries: 0, replicas_each: 0 }, 1);
    world.settings.allow_replica_migration = true;
    world.settings.require_full_coverage = false;
    world.create_shards(&[3, 2, 2], 3, VERSION);
    world.run_until("the cluster is settled", LIMIT, |it| it.unsettled().is_none());
    world.plane.clients.rate = 1.0;
    world.run(SECOND);
    world
}

fn replicates(world: &World, replica: usize, primary: usize) -> bool {
    world.machine(replica).table().me().primary == Some(world.id(primary))
}

#[test]
fn replica_from_another_shard_is_not_elected_before_its_full_sync() {
    for seed in 1..=3 {
        let mut world = three_shards(seed);
        world.plane.timing.full_sync = Millis::from_secs(100);
        world.admin(3, &Admin::Replicate(world.id(1).to_string())).expect("a replica");
        world.run_until("the replica has moved", LIMIT, |it| replicates(it, 3, 1));
        world.run(Millis(300));
        world.crash_for(1, Millis::from_secs(8));
        world.plane.timing.full_sync = Millis(20);
        // The newcomer asks first.
        world.pause(5, SECOND);
        world.admin(3, &Admin::Failover(Failover::Force)).expect("a replica");
        let is_primary = |it: &World, node| it.machine(node).table().me().is_primary();
        world
            .run_until("a replica is promoted", LIMIT, |it| is_primary(it, 3) || is_primary(it, 5));
        assert!(!is_primary(&world, 3), "seed {seed}");
        world.heal_and_check_progress();
    }
}

#[test]
fn replica_with_the_only_copy_of_a_write_does_not_migrate() {
    let mut world = three_shards(1);
    let (mover, behind) = if world.id(3) < world.id(4) { (3, 4) } else { (4, 3) };
    world.crash_for(5, Millis::from_secs(15));
    world.network.cut_pair(0, behind);
    world.run(Millis::from_secs(12));
    assert!(world.stored(behind).end() < world.stored(0).committed);
    assert!(replicates(&world, mover, 0));

    world.network.heal_partition();
    world.run_until("the replica migrates", LIMIT, |it| replicates(it, mover, 1));
    world.crash_for(0, SECOND);
    world.heal_and_check_progress();
}
