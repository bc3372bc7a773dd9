//! Tests of the durability guarantee: no acknowledged write is lost.

use protocols::base::{Millis, Slot};
use protocols::cluster::Admin;
use protocols::cluster::admin::Failover;

use crate::cluster::faults::Faults;
use crate::cluster::for_each_seed;
use crate::cluster::world::{Shape, World};
use crate::shared::Deployment;
use crate::shared::files::Persistence;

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
    world.settings.deployment.acks = 0;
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

/// The guarantee is restarted, and one replica is partitioned at a random point of the restart. The
/// replica returns just when the cluster might elect it. Random faults follow.
fn begin_without_a_replica(seed: u64) {
    let (needed, replicas) = [(1, 2), (1, 2), (2, 2), (1, 3), (2, 4)][(seed % 5) as usize];
    let mut world = waiting_for(seed, needed, replicas);
    let (primary, replica) = (0, 3 * (1 + world.rng.index(replicas)));
    assert!(world.give_up(primary));
    let before = Millis(world.rng.below(150));
    let away = Millis(world.rng.below(4000));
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

/// The guarantee starts, and the primary loses its data once a replica has joined its first term.
fn lose_primary_as_the_guarantee_starts(seed: u64) {
    let mut world = World::keeping_data(seed, Shape { primaries: 3, replicas_each: 1 }, 1);
    world.settings.deployment.acks = 0;
    (0..world.nodes.len()).for_each(|node| world.set_wanted(node, 0));
    world.create_cluster();
    world.run(SECOND);
    let (primary, replica) = (0, 3);
    world.set_wanted(replica, 1);
    world.run(SECOND);
    world.set_wanted(primary, 1);
    let end = world.now + Millis::from_secs(10);
    while !world.stored(replica).member.requires_quorum() {
        assert!(world.run_event(end), "the guarantee does not start");
    }
    world.crash(primary);
    world.run_until("the replica has taken over", Millis::from_secs(15), |world| {
        world.machine(replica).table().me().is_voter()
    });
}

#[test]
fn a_replica_without_the_first_membership_entry_replaces_its_primary() {
    for_each_seed(lose_primary_as_the_guarantee_starts);
}

/// Node 0 meets the other primaries, gains node 3 as a member, and is then lost. If it meets them
/// first, a partition keeps its gossip from them.
fn lose_primary_of_a_new_cluster(seed: u64, meets_first: bool) {
    let mut world = World::keeping_data(seed, Shape { primaries: 0, replicas_each: 0 }, 1);
    world.settings.require_full_coverage = false;
    for node in 0..4 {
        world.add_node();
        world.admin(node, &Admin::SetConfigEpoch(node as u64 + 1)).expect("a fresh node");
    }
    let slots: Vec<Slot> = Slot::all().take(3).collect();
    for (node, slot) in slots.iter().enumerate() {
        world.admin(node, &Admin::AddSlots(vec![*slot])).expect("a free slot");
    }
    let owner = |world: &World, node| world.machine(node).table().owner_id(slots[0]);
    let (primary, replica) = (world.id(0), world.id(3));
    let meet_primaries = |world: &mut World| {
        (1..3).for_each(|other| world.meet(other, 0));
        world.run_until("the primaries have met", Millis::from_secs(5), |world| {
            let knows = |other| world.machine(0).table().get(world.id(other)).is_some();
            (1..3).all(|other| owner(world, other).is_some() && knows(other))
        });
    };
    world.meet(1, 2);
    if meets_first {
        meet_primaries(&mut world);
        (1..3).for_each(|other| world.network.cut_pair(other, 0));
    }
    world.meet(3, 0);
    world.run_until("the replica knows its primary", SECOND, |it| owner(it, 3).is_some());
    world.admin(3, &Admin::Replicate(primary.to_string())).expect("an empty node");
    world.run_until("the guarantee is active", Millis::from_secs(5), |world| {
        world.stored(0).is_guaranteed() && world.stored(3).member.active_group().is_some()
    });
    if !meets_first {
        meet_primaries(&mut world);
    }
    world.run(Millis(20));
    world.crash(0);
    world.run_until("the replica is promoted", Millis::from_secs(20), |world| {
        (1..4).all(|node| owner(world, node) == Some(replica))
    });
}

#[test]
fn a_member_is_promoted_although_its_primary_had_not_introduced_it() {
    for seed in 0..12 {
        lose_primary_of_a_new_cluster(seed, seed % 2 == 0);
    }
}

/// Node 0 replaces its lost replica, and is paused. The forgotten replica returns and is elected.
#[test]
fn a_forgotten_member_that_was_elected_gives_way_to_the_later_generation() {
    let mut world = World::keeping_data(5, Shape { primaries: 0, replicas_each: 0 }, 1);
    world.settings.require_full_coverage = false;
    world.settings.blacklist_ttl = SECOND;
    world.create_shards(&[2, 2, 2], 3);
    world.store(3).configure(Persistence::Always);
    world.run_until("the guarantee is active", Millis::from_secs(30), is_settled);
    let primary = world.id(0);
    let lost = world.id(3);
    world.crash(3);
    for node in world.running() {
        world.admin(node, &Admin::Forget(lost.to_string())).expect("a known node");
    }
    world.run_until("a generation starts", Millis::from_secs(5), |world| {
        world.stored(0).member.leader_term().is_some_and(|term| term.generation == 1)
    });
    world.run(world.settings.blacklist_ttl + SECOND);
    world.pause(0, Millis::from_secs(10));
    world.restart_with(3, |_| {});
    (1..3).for_each(|other| world.meet(3, other));
    let owner =
        |world: &World, node| world.machine(node).table().owner_id(Slot::new(0).expect("a slot"));
    world.run_until("the lost member is elected", Millis::from_secs(9), |world| {
        owner(world, 1) == Some(lost)
    });
    world.run_until("the primary has its slots again", Millis::from_secs(30), |world| {
        is_settled(world) && owner(world, 1) == Some(primary)
    });
}

/// Node 1 has no slots, and too few replicas for the guarantee. While its replica is partitioned,
/// it joins the shard of node 0 and is promoted there. It fails before the replica has reconnected.
#[test]
fn a_replica_is_not_promoted_in_a_shard_that_its_primary_has_joined_without_it() {
    let mut world = World::keeping_data(6, Shape { primaries: 0, replicas_each: 0 }, 2);
    world.settings.require_full_coverage = false;
    world.create_shards(&[4, 2], 1);
    world.run_until("the guarantee is active", Millis::from_secs(30), is_settled);
    let moved = 1;
    let replica = 5;
    world.network.partition(world.nodes.len(), &[replica].into(), false);
    world.admin(moved, &Admin::Replicate(world.id(0).to_string())).expect("an empty node");
    world.run(SECOND);
    world.admin(moved, &Admin::Failover(Failover::Ask)).expect("it is a replica");
    world.run_until("it is promoted", SECOND, |world| world.stored(moved).is_guaranteed());
    world.run(SECOND);
    world.store(replica).connect_at = world.now + Millis::from_secs(5);
    world.network.heal_partition();
    world.run_until("the replica learns of the slots", Millis::from_secs(5), |world| {
        let table = world.machine(replica).table();
        table.primary_of(table.me()).slot_count > 0
    });
    world.crash_for(moved, Millis::from_secs(5));
    world.admin(replica, &Admin::Failover(Failover::Takeover)).expect("it is a replica");
    world.run(SECOND);
    assert!(world.machine(replica).table().me().is_replica());
    world.heal_and_check_progress();
}

#[test]
fn a_replica_that_never_connected_is_not_promoted_just_after_a_restart() {
    let mut world = waiting_for(7, 1, 1);
    let node = world.add_node();
    world.meet(node, 0);
    world.run(SECOND);
    let primary = world.id(0);
    world.crash(0);
    world.admin(node, &Admin::Replicate(primary.to_string())).expect("an empty node");
    world.restart_with(node, |_| {});
    world.admin(node, &Admin::Failover(Failover::Takeover)).expect("it is a replica");
    world.run(Millis(500));
    assert!(world.machine(node).table().me().is_replica());
}

#[test]
fn a_replica_that_never_connected_follows_the_successor_of_a_primary_without_slots() {
    let mut world = World::keeping_data(8, Shape { primaries: 0, replicas_each: 0 }, 1);
    world.settings.require_full_coverage = false;
    world.create_shards(&[2, 2], 1);
    let node = world.add_node();
    world.meet(node, 1);
    world.run(Millis::from_secs(3));
    let primary = world.id(1);
    let successor = world.id(3);
    world.crash(1);
    world.admin(node, &Admin::Replicate(primary.to_string())).expect("an empty node");
    world.run_until("it has the new primary", Millis::from_secs(10), |world| {
        world.machine(node).table().me().primary == Some(successor)
    });
}

/// A cluster under constant writes, in which replica 3 lags behind replica 6 when it is forced to
/// take over. Its link to the primary is still cut.
fn force_lagging_replica(seed: u64, kind: Failover) -> World {
    let mut world = with_guarantee(seed);
    world.plane.clients.rate = 1.0;
    world.run(Millis::from_secs(2));
    world.network.cut_pair(0, 3);
    world.run_until("the replica lags", SECOND, |it| it.stored(3).end() < it.stored(6).end());
    world.admin(3, &Admin::Failover(kind)).expect("it is a replica");
    world
}

#[test]
fn a_forced_failover_under_writes_promotes_the_chosen_replica_in_one_term() {
    for seed in 0..8 {
        let kind = if seed % 2 == 0 { Failover::Force } else { Failover::Takeover };
        let mut world = force_lagging_replica(seed, kind);
        let terms = world.tally.terms;
        world.run(Millis(150));
        world.network.heal_partition();
        world.run_until("it is promoted", SECOND, |world| world.stored(3).is_guaranteed());
        world.run(Millis::from_secs(6));
        assert!(is_settled(&world) && world.stored(3).is_guaranteed());
        assert_eq!(world.tally.terms, terms + 1);
    }
}

#[test]
fn a_shard_resumes_if_a_forced_replica_fails_before_it_has_caught_up() {
    let mut world = force_lagging_replica(1, Failover::Force);
    let terms = world.tally.terms;
    world.run_until("the other replica pauses", SECOND, |it| it.stored(6).link.is_none());
    world.crash(3);
    let since = world.now;
    world.run_until("all keys are served again", Millis::from_secs(2), |world| {
        world.stored(6).link.is_some() && world.plane.clients.unserved(since).is_empty()
    });
    assert_eq!(world.tally.terms, terms);
}

#[test]
fn a_shard_resumes_if_a_forced_replica_cannot_catch_up() {
    let mut world = force_lagging_replica(2, Failover::Force);
    world.run(Millis(1500));
    let since = world.now;
    world.run_until("all keys are served again", Millis::from_secs(3), |world| {
        world.plane.clients.unserved(since).is_empty()
    });
    world.heal_and_check_progress();
}
