//! How a promise begins where votes alone elect whoever has not heard of it. P (node 0) has ended
//! one, A and B (1 and 2) are its replicas.

use super::super::{Consent, Input};
use super::world::{Without, World, id};

const ALL: usize = usize::MAX;
const P: usize = 0;
const A: usize = 1;
const B: usize = 2;

fn shard_without_promise() -> World {
    let mut world = World::new(1, 3, 1, Without::Nothing);
    for node in [P, A, B] {
        let others = [P, A, B].into_iter().filter(|other| ![node, P].contains(other));
        world.nodes[node].member.facts.electable = others.map(id).collect();
    }
    world.step(P, Input::GiveUp);
    world
}

/// These follow P until nothing changes any more.
fn follow(world: &mut World, replicas: &[usize]) {
    for _ in 0..5 {
        replicas.iter().for_each(|replica| assert!(world.link(*replica, P)));
        replicas.iter().for_each(|replica| world.pull(*replica, ALL));
        world.tick(P);
    }
}

fn promise(world: &World, node: usize) -> &'static str {
    world.nodes[node].member.report().expect("it is wanted").promise
}

#[test]
fn nothing_is_promised_while_a_replica_can_do_without_words() {
    let mut world = shard_without_promise();
    assert!(world.link(B, P));
    follow(&mut world, &[A]);
    assert_eq!(world.nodes[B].member.consent(), Consent::Free);
    assert_eq!([promise(&world, P), promise(&world, A)], ["starting"; 2]);
    assert_eq!(world.nodes[P].member.report().expect("bound").awaited, [id(B)]);
    world.shake_hands(B, P);
    follow(&mut world, &[A]);
    assert_eq!(promise(&world, P), "starting", "B has nothing of this term");
    follow(&mut world, &[A, B]);
    assert_eq!([promise(&world, P), promise(&world, A)], ["kept"; 2]);
}

#[test]
fn a_replica_that_is_forgotten_is_not_waited_for() {
    let mut world = shard_without_promise();
    follow(&mut world, &[A]);
    world.nodes[P].member.facts.electable = vec![id(A)];
    world.tick(P);
    assert_eq!(promise(&world, P), "starting", "a successor might not know");
    world.pull(A, ALL);
    assert_eq!(promise(&world, P), "kept");
}

#[test]
fn a_successor_waits_for_the_same_replica() {
    let mut world = shard_without_promise();
    follow(&mut world, &[A]);
    assert!(world.elect(A, &[P]) && world.link(P, A));
    for _ in 0..3 {
        world.pull(P, ALL);
        world.tick(A);
    }
    assert_eq!(promise(&world, A), "starting");
}

#[test]
fn a_beginning_does_not_keep_a_setting_from_changing() {
    let mut world = shard_without_promise();
    follow(&mut world, &[A]);
    world.nodes[P].member.facts.wanted = 0;
    world.tick(P);
    assert_eq!(world.nodes[P].member.report(), None);
}

#[test]
fn the_end_of_an_earlier_promise_frees_nobody_who_catches_up() {
    let mut world = shard_without_promise();
    world.nodes[P].member.facts.electable = vec![id(A)];
    follow(&mut world, &[A]);
    let write = world.write(P);
    world.pull(A, ALL);
    assert!(world.answered.contains_key(&write) && world.link(B, P));
    while !world.nodes[B].member.record.as_ref().is_some_and(|it| it.lists.are_off()) {
        world.pull(B, 1);
    }
    assert_eq!(world.nodes[B].member.consent(), Consent::Missing);
    world.elect(B, &[]);
    assert_eq!(world.nodes[B].member.consent(), Consent::Missing, "it has nobody's word");
}

#[test]
fn who_had_the_slots_asks_a_primary_before_it_takes_them_again() {
    let mut world = shard_without_promise();
    assert!(world.link(B, P));
    world.lead(B);
    world.tick(B);
    let facts = &mut world.nodes[B].member.facts;
    (facts.owns, facts.is_replica) = (false, true);
    assert_eq!(world.nodes[B].member.consent(), Consent::Missing);
    assert!(world.link(B, P));
    assert_eq!(world.nodes[B].member.consent(), Consent::Free);
}
