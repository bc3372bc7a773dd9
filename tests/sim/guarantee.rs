//! Tests of the durability guarantee: no acknowledged write is lost.

use redpoll::base::Millis;
use redpoll::cluster::Admin;
use redpoll::cluster::admin::Failover;

use crate::faults::Faults;
use crate::world::{Shape, Tally, World};
use crate::{DEFAULT_SEEDS, for_each_seed};

const SECOND: Millis = Millis(1000);

/// A cluster with two replicas per shard, in which a write needs one replica's acknowledgement.
fn with_guarantee(seed: u64) -> World {
    waiting_for(seed, 1, 2)
}

fn waiting_for(seed: u64, replicas: usize, replicas_each: usize) -> World {
    let mut world = World::keeping_data(seed, Shape { primaries: 3, replicas_each }, replicas);
    world.create_cluster();
    world.run_until("the guarantee is active", Millis::from_secs(30), World::is_guarantee_active);
    world
}

#[test]
fn the_best_replica_takes_over_with_every_acknowledged_write() {
    let mut world = with_guarantee(1);
    let answers = world.tally.answers;
    world.run(SECOND);
    assert!(world.tally.answers > answers + 50, "writes are acknowledged");
    world.crash_for(0, Millis::from_secs(10));
    world.run_until("the guarantee is active again", Millis::from_secs(8), |world| {
        world.running().len() == 8 && world.is_guarantee_active() && world.tally.takeovers == 1
    });
    world.run_until("the cluster converges", Millis::from_secs(60), |world| {
        world.has_converged() && world.is_guarantee_active()
    });
}

#[test]
fn a_quickly_restarted_primary_is_replaced_by_a_more_up_to_date_replica() {
    let mut world = with_guarantee(2);
    world.crash_for(0, Millis(50));
    world.run_until("a replica is promoted", Millis::from_secs(5), |world| {
        world.tally.takeovers == 1 && world.is_guarantee_active() && world.running().len() == 9
    });
}

#[test]
fn a_shard_resumes_after_a_clean_shutdown_of_all_members() {
    let mut world = with_guarantee(3);
    [0, 3, 6].into_iter().for_each(|node| world.shut_down_for(node, Millis::from_secs(1)));
    world.run_until("the guarantee is active again", Millis::from_secs(30), |world| {
        world.has_converged() && world.is_guarantee_active()
    });
}

/// Injects faults of every kind, then heals. Acknowledged writes must survive, and service resume.
fn survive(seed: u64) -> Tally {
    let mut world = with_guarantee(seed);
    world.faults = Faults { address_changes: false, ..Faults::swarm(world.rng.next_u64()) };
    world.run(Millis::from_secs(20));
    world.heal();
    recover(&mut world, Millis::from_secs(30));
    world.tally
}

/// Waits until the guarantee is active again in every shard. After `timeout`, an operator helps.
fn recover(world: &mut World, timeout: Millis) {
    world.run(timeout);
    // If too many members lost data at once, the shard waits for an operator.
    for node in world.stuck_owners() {
        world.give_up(node, &Admin::GiveUpData);
    }
    world.run_until("the cluster converges", Millis::from_secs(90), |world| {
        world.has_converged() && world.is_guarantee_active()
    });
}

#[test]
fn no_fault_loses_an_acknowledged_write() {
    let met = for_each_seed(survive);
    let sum = |of: fn(&Tally) -> u64| met.iter().map(of).sum::<u64>();
    if met.len() as u64 >= DEFAULT_SEEDS {
        assert!(sum(|met| met.terms) > 50 && sum(|met| met.answers) > 5000, "{met:?}");
    }
}

/// The guarantee is restarted, and one replica is partitioned at a random point of that. It returns
/// just when the cluster might elect it. Random faults follow.
fn begin_without_a_replica(seed: u64) {
    let (needed, replicas) = [(1, 2), (1, 2), (2, 2), (1, 3), (2, 4)][(seed % 5) as usize];
    let mut world = waiting_for(seed, needed, replicas);
    let (primary, replica) = (0, 3 * (1 + world.rng.index(replicas)));
    world.give_up(primary, &Admin::GiveUpData);
    let (before, away) = (Millis(world.rng.below(150)), Millis(world.rng.below(4000)));
    world.run(before);
    world.network.partition(world.nodes.len(), &[replica].into(), false);
    world.run(away);
    world.network.heal_partition();
    if world.rng.chance(0.7) {
        world.crash_for(primary, Millis::from_secs(4));
    }
    if world.rng.chance(0.6) {
        world.admin(replica, &Admin::Failover(Failover::Force)).expect("it is a replica");
    }
    world.faults = Faults { address_changes: false, ..Faults::swarm(world.rng.next_u64()) };
    let troubled = Millis(world.rng.below(8000));
    world.run(troubled);
    world.heal();
    recover(&mut world, Millis::from_secs(20));
}

#[test]
fn a_replica_that_missed_the_start_of_the_guarantee_does_not_break_it() {
    for_each_seed(begin_without_a_replica);
}
