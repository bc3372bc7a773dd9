//! Scripted scenarios for cases that random faults rarely produce.

use protocols::base::Millis;

use crate::sentinel::for_each_seed;
use crate::sentinel::world::{Kind, Shape, World};

const DOWN_AFTER: Millis = Millis(2000);

fn settled(seed: u64) -> World {
    World::settled(seed, &Shape::SMALL)
}

#[test]
fn a_killed_primary_is_replaced_at_once() {
    let mut times = for_each_seed(|seed| {
        let mut world = settled(seed);
        world.crash(0);
        world.run_until("another one is named", Millis::from_secs(15), |world| {
            let sentinels = world.sentinels();
            sentinels.into_iter().all(|place| world.primary_of(place).is_some_and(|at| at != 0))
        })
    });
    times.sort_unstable();
    let median = times[times.len() / 2];
    assert!(median < DOWN_AFTER + Millis(300), "{times:?}");
}

#[test]
fn a_primary_partitioned_with_a_minority_steps_down_when_it_returns() {
    for_each_seed(|seed| {
        let mut world = settled(seed);
        let lonely = world.sentinels()[0];
        world.partition(&[0, lonely].into(), false);
        world.run(Millis::from_secs(20));
        assert_eq!(world.primary_of(lonely), Some(0), "a minority cannot fail over");
        assert!(world.server(0).follows.is_none());
        let others = [world.sentinels()[1], world.sentinels()[2]];
        let named = others.map(|place| world.primary_of(place).expect("one"));
        assert!(named[0] != 0 && named[0] == named[1]);
        world.heal_partition();
        world.run_until("it follows the new one", Millis::from_secs(30), World::has_converged);
        assert_eq!(world.server(0).follows, Some(named[0]));
    });
}

#[test]
fn a_primary_replaced_on_request_becomes_a_replica_at_once() {
    for_each_seed(|seed| {
        let mut world = settled(seed);
        let first = world.sentinels()[0];
        assert_eq!(world.ask(first, &["failover", "m"]), Some(protocols::resp::Value::ok()));
        let took = world.run_until("all follow", Millis::from_secs(30), |world| {
            world.server(0).follows.is_some() && world.has_converged()
        });
        assert!(took < Millis::from_secs(4), "{took}");
    });
}

#[test]
fn the_next_sentinel_takes_over_from_a_leader_that_died() {
    for_each_seed(|seed| {
        let mut world = settled(seed);
        for place in world.sentinels() {
            world.ask(place, &["simulate-failure", "crash-after-promotion"]);
        }
        world.crash(0);
        world.run(Millis::from_secs(5));
        let down = world.sentinels().into_iter().filter(|place| !world.nodes[*place].is_up);
        let down: Vec<usize> = down.collect();
        assert_eq!(down.len(), 1, "the leader has crashed");
        for place in world.sentinels() {
            if !down.contains(&place) {
                world.ask(place, &["simulate-failure"]);
            }
        }
        world.restart(down[0]);
        world.restart(0);
        world.run_until("all agree", Millis::from_secs(60), World::has_converged);
    });
}

/// The convergence check, which ends every run, detects a server or sentinel that disagrees.
#[test]
fn disagreement_is_noticed() {
    let mut world = settled(1);
    assert!(world.has_converged());
    for (follows, converges) in [(Some(2), false), (None, false), (Some(0), true)] {
        let Kind::Server(server) = &mut world.nodes[1].kind else { unreachable!() };
        server.follows = follows;
        assert_eq!(world.has_converged(), converges, "a replica follows {follows:?}");
    }
    let other = world.sentinels()[0];
    world.ask(other, &["remove", "m"]);
    assert!(!world.has_converged(), "a sentinel reports no primary");
}
