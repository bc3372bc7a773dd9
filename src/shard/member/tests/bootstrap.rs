//! Tests of turning the guarantee on in a cluster, where failover votes alone can elect a replica
//! that has not learned of it. The primary P (node 0) has turned an earlier guarantee off. A and B
//! (nodes 1 and 2) are its replicas.

use super::super::{Input, LeaderEligibility};
use super::world::{Without, World, id};

const ALL: usize = usize::MAX;
const P: usize = 0;
const A: usize = 1;
const B: usize = 2;

fn shard_without_guarantee() -> World {
    let mut world = World::new(1, 3, 1, Without::Nothing);
    for node in [P, A, B] {
        let others = [P, A, B].into_iter().filter(|other| ![node, P].contains(other));
        world.nodes[node].member.environment.electable = others.map(id).collect();
    }
    world.step(P, Input::ForceLead);
    world
}

/// Lets these replicas replicate from P until the state is stable.
fn follow(world: &mut World, replicas: &[usize]) {
    for _ in 0..5 {
        replicas.iter().for_each(|replica| assert!(world.link(*replica, P)));
        replicas.iter().for_each(|replica| world.pull(*replica, ALL));
        world.tick(P);
    }
}

fn guarantee(world: &World, node: usize) -> &'static str {
    world.nodes[node].member.report().expect("the guarantee is configured").guarantee
}

#[test]
fn guarantee_waits_while_a_replica_is_electable_without_shard_votes() {
    let mut world = shard_without_guarantee();
    assert!(world.link(B, P));
    follow(&mut world, &[A]);
    assert_eq!(world.nodes[B].member.eligibility(), LeaderEligibility::Unrestricted);
    assert_eq!([guarantee(&world, P), guarantee(&world, A)], ["starting"; 2]);
    assert_eq!(
        world.nodes[P].member.report().expect("the guarantee is on").pending_replicas,
        [id(B)]
    );
    world.handshake(B, P);
    follow(&mut world, &[A]);
    assert_eq!(guarantee(&world, P), "starting", "B has nothing of this term");
    follow(&mut world, &[A, B]);
    assert_eq!([guarantee(&world, P), guarantee(&world, A)], ["kept"; 2]);
}

/// B has made the handshake of the guarantee's first term, and has nothing of that term.
fn shard_with_newcomer() -> World {
    let mut world = shard_without_guarantee();
    for node in &mut world.nodes {
        node.member.environment.is_cluster = true;
        node.member.environment.allows_group = true;
    }
    assert!(world.link(B, P));
    world.pull(B, ALL);
    follow(&mut world, &[A]);
    assert!(world.link(B, P));
    assert_eq!(world.nodes[B].member.eligibility(), LeaderEligibility::Ineligible);
    world
}

#[test]
fn replica_without_the_first_entry_stays_electable_unless_it_has_restarted() {
    for (restarts, expected) in
        [(false, LeaderEligibility::Unrestricted), (true, LeaderEligibility::Ineligible)]
    {
        let mut world = shard_with_newcomer();
        if restarts {
            world.restart(B, 0);
        }
        world.step(B, Input::Campaign { is_forced: false });
        assert_eq!(world.nodes[B].member.eligibility(), expected);
    }
}

#[test]
fn replica_with_the_first_entry_is_intact_and_needs_votes_before_it_has_caught_up() {
    let mut world = shard_with_newcomer();
    world.pull(B, 1);
    assert!(world.nodes[B].member.is_intact);
    world.step(B, Input::Campaign { is_forced: false });
    assert_eq!(world.nodes[B].member.eligibility(), LeaderEligibility::Ineligible);
}

#[test]
fn a_replica_that_is_forgotten_is_not_waited_for() {
    let mut world = shard_without_guarantee();
    follow(&mut world, &[A]);
    world.nodes[P].member.environment.electable = vec![id(A)];
    world.tick(P);
    assert_eq!(guarantee(&world, P), "starting", "a new leader might lack the entry");
    world.pull(A, ALL);
    assert_eq!(guarantee(&world, P), "kept");
}

#[test]
fn a_new_leader_waits_for_the_same_replica() {
    let mut world = shard_without_guarantee();
    follow(&mut world, &[A]);
    assert!(world.elect(A, &[P]) && world.link(P, A));
    for _ in 0..3 {
        world.pull(P, ALL);
        world.tick(A);
    }
    assert_eq!(guarantee(&world, A), "starting");
}

#[test]
fn guarantee_can_be_turned_off_while_it_is_starting() {
    let mut world = shard_without_guarantee();
    follow(&mut world, &[A]);
    world.nodes[P].member.environment.wanted = 0;
    world.tick(P);
    assert_eq!(world.nodes[P].member.report(), None);
}

#[test]
fn replica_that_replays_an_old_off_entry_still_needs_a_quorum() {
    let mut world = shard_without_guarantee();
    world.nodes[P].member.environment.electable = vec![id(A)];
    follow(&mut world, &[A]);
    let write = world.write(P);
    world.pull(A, ALL);
    assert!(world.acknowledged.contains_key(&write) && world.link(B, P));
    while !world.nodes[B].member.entry.as_ref().is_some_and(|it| it.lists.is_off()) {
        world.pull(B, 1);
    }
    assert_eq!(world.nodes[B].member.eligibility(), LeaderEligibility::Ineligible);
    world.elect(B, &[]);
    assert_eq!(
        world.nodes[B].member.eligibility(),
        LeaderEligibility::Ineligible,
        "B has no votes"
    );
}

#[test]
fn demoted_primary_is_electable_only_after_a_handshake() {
    let mut world = shard_without_guarantee();
    assert!(world.link(B, P));
    world.lead(B);
    world.tick(B);
    let environment = &mut world.nodes[B].member.environment;
    (environment.is_primary, environment.is_replica) = (false, true);
    assert_eq!(world.nodes[B].member.eligibility(), LeaderEligibility::Ineligible);
    assert!(world.link(B, P));
    assert_eq!(world.nodes[B].member.eligibility(), LeaderEligibility::Unrestricted);
}
