//! Tests of the durability guarantee: no acknowledged write is lost.

use redpoll::base::Millis;
use redpoll::cluster::Admin;
use redpoll::cluster::admin::Failover;

use crate::faults::Faults;
use crate::for_each_seed;
use crate::world::{Shape, World};

const SECOND: Millis = Millis(1000);

/// A cluster with two replicas per shard, in which a write needs one replica's acknowledgement.
fn with_guarantee(seed: u64) -> World {
    waiting_for(seed, 1, 2)
}

fn is_settled(world: &World) -> bool {
    world.unsettled().is_none()
}

fn waiting_for(seed: u64, replicas: usize, replicas_each: usize) -> World {
    let mut world = World::keeping_data(seed, Shape { primaries: 3, replicas_each }, replicas);
    world.create_cluster();
    world.run_until("the guarantee is active", Millis::from_secs(30), is_settled);
    world
}

#[test]
fn the_best_replica_takes_over_with_every_acknowledged_write() {
    let mut world = with_guarantee(1);
    world.run(SECOND);
    assert!(world.plane.clients.history.checked > 20, "writes are acknowledged");
    world.crash_for(0, Millis::from_secs(10));
    world.run(Millis::from_secs(4));
    let since = world.now;
    world.run_until("all keys are served again", Millis::from_secs(4), |world| {
        world.plane.clients.unserved(since).is_empty() && world.tally.takeovers == 1
    });
    world.run_until("the cluster is settled", Millis::from_secs(60), is_settled);
}

#[test]
fn a_quickly_restarted_primary_is_replaced_by_a_more_up_to_date_replica() {
    let mut world = with_guarantee(2);
    world.crash_for(0, Millis(50));
    world.run_until("a replica is promoted", Millis::from_secs(5), |world| {
        world.tally.takeovers == 1 && is_settled(world)
    });
}

#[test]
fn a_shard_resumes_after_a_clean_shutdown_of_all_members() {
    let mut world = with_guarantee(3);
    [0, 3, 6].into_iter().for_each(|node| world.shut_down_for(node, Millis::from_secs(1)));
    world.run(SECOND);
    world.run_until("the guarantee is active again", Millis::from_secs(30), is_settled);
}

#[test]
fn a_replica_without_the_setting_stays_connected() {
    let mut world = with_guarantee(4);
    world.settings.replicas_to_ack = 0;
    let node = world.add_node();
    world.meet(node, 0);
    world.run(SECOND);
    world.admin(node, &Admin::Replicate(world.id(0).to_string())).expect("an empty node");
    world.run(SECOND);
    // A member that reconnects makes the primary repeat its membership entry.
    world.shut_down_for(3, Millis(1));
    world.run(SECOND);
    let resyncs = world.aim.coverage.reached("partial resync");
    world.run(SECOND);
    assert_eq!(world.aim.coverage.reached("partial resync"), resyncs);
}

/// The guarantee is restarted, and one replica is partitioned at a random point of that. It returns
/// just when the cluster might elect it. Random faults follow.
fn begin_without_a_replica(seed: u64) {
    let (needed, replicas) = [(1, 2), (1, 2), (2, 2), (1, 3), (2, 4)][(seed % 5) as usize];
    let mut world = waiting_for(seed, needed, replicas);
    let (primary, replica) = (0, 3 * (1 + world.rng.index(replicas)));
    assert!(world.give_up(primary));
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
    world.heal_and_check_progress();
}

#[test]
fn a_replica_that_missed_the_start_of_the_guarantee_does_not_break_it() {
    for_each_seed(begin_without_a_replica);
}
