//! Sentinels whose configuration is wrong or stale, and addresses that lead to another server.

use protocols::base::Millis;
use protocols::resp::Value;

use crate::sentinel::hosts::Naming;
use crate::sentinel::world::{Shape, World};

const NAMINGS: [Naming; 3] = [Naming::Addresses, Naming::Resolved, Naming::Announced];
/// Longer than any delay before a sentinel reconfigures a server.
const LONG: Millis = Millis::from_secs(40);

fn reinstall(world: &mut World, place: usize) {
    world.crash(place);
    world.wipe(place, true);
    world.restart(place);
}

fn restart_with(world: &mut World, place: usize, file: Vec<String>) {
    world.crash(place);
    world.replace_file(place, file);
    world.restart(place);
}

/// Kills server 0, which stays down, and returns the new primary.
fn fail_over(world: &mut World) -> usize {
    world.crash(0);
    world.run_until("another primary is named", Millis::from_secs(10), |world| {
        world.agreed_primary(0).is_some_and(|primary| primary != 0)
    });
    world.run(Millis::from_secs(3));
    world.agreed_primary(0).expect("they agree")
}

fn is_primary_with_data(world: &World, place: usize) -> bool {
    world.server(place).follows.is_none() && world.server(place).dataset.empty_since.is_none()
}

#[test]
fn sentinel_that_names_an_empty_server_moves_no_other_sentinel() {
    for (naming, by_command) in NAMINGS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut world = World::settled(1, &Shape { naming, ..Shape::SMALL });
        let [wrong, right, _] = world.sentinels()[..] else { unreachable!() };
        reinstall(&mut world, 1);
        if by_command {
            world.remonitor(wrong, 1);
        } else {
            let mut file = world.first_file(wrong, 1);
            file.extend(
                [0, 2].map(|at| format!("sentinel known-replica m {} 6379", world.hosts.host(at))),
            );
            restart_with(&mut world, wrong, file);
        }
        world.run(LONG);
        assert!(is_primary_with_data(&world, 0) && world.primary_of(right) == Some(0));
        assert_eq!([1, 2].map(|place| world.server(place).follows), [Some(0); 2]);
        assert_eq!(world.count("+new-epoch"), 0, "{naming:?} {by_command}");
        assert!(world.count("+config-conflict") > 0);
    }
}

/// The old primary is back, with old data or none, and only a sentinel with an old file runs.
#[test]
fn stale_sentinel_does_not_demote_the_new_primary() {
    for (is_empty, knows_others) in [(true, true), (true, false), (false, true)] {
        let mut world = World::settled(2, &Shape::SMALL);
        let stale = world.sentinels()[0];
        let mut file = world.disk(stale).clone();
        file.retain(|line| knows_others || !line.contains("known-sentinel"));
        let new = fail_over(&mut world);
        world.sentinels().into_iter().for_each(|place| world.crash(place));
        if is_empty {
            world.wipe(0, false);
        }
        world.restart(0);
        restart_with(&mut world, stale, file);
        world.run(LONG);
        assert!(is_primary_with_data(&world, new), "{is_empty} {knows_others}");
        assert!(world.count("-slave-reconf-refused") > 0);
        world.heal();
        world.run_until("all agree", LONG, World::has_converged);
        assert!(is_primary_with_data(&world, new));
    }
}

#[test]
fn higher_config_epoch_for_an_empty_server_wipes_nothing() {
    let mut world = World::settled(3, &Shape { servers: 2, ..Shape::SMALL });
    let wrong = world.sentinels()[0];
    reinstall(&mut world, 1);
    let mut file = world.first_file(wrong, 1);
    file.push("sentinel config-epoch m 7".to_owned());
    restart_with(&mut world, wrong, file);
    world.run(LONG);
    assert_eq!(world.agreed_primary(0), Some(1));
    assert!(is_primary_with_data(&world, 0));
}

#[test]
fn majority_corrects_a_wrong_primary_under_the_current_config_epoch() {
    let mut world = World::settled(4, &Shape::SMALL);
    let wrong = world.sentinels()[0];
    let new = fail_over(&mut world);
    reinstall(&mut world, 0);
    let mut file = world.first_file(wrong, 0);
    file.extend(world.disk(wrong).iter().filter(|line| line.contains("-epoch")).cloned());
    restart_with(&mut world, wrong, file);
    world.run_until("all agree", LONG, World::has_converged);
    assert!(is_primary_with_data(&world, new) && world.count("+try-tie-break") > 0);
}

#[test]
fn two_ordered_failovers_in_one_epoch_end_with_one_primary() {
    let mut world = World::settled(5, &Shape::SMALL);
    let [one, other, third] = world.sentinels()[..] else { unreachable!() };
    world.partition(&[one, 1].into(), false);
    world.pause(third, Millis::from_secs(6));
    world.run(Millis::from_secs(4));
    world.checkers.forced(1);
    for place in [one, other] {
        assert_eq!(world.ask(place, &["failover", "m"]), Some(Value::ok()));
    }
    world.run(Millis::from_secs(1));
    assert_eq!([one, other].map(|place| world.primary_of(place)), [Some(1), Some(2)]);
    world.run(Millis::from_secs(35));
    world.heal_partition();
    world.run_until("all agree", LONG, World::has_converged);
    assert_eq!(world.agreed_primary(0), Some(2), "the majority's");
}

#[test]
fn replica_that_restarted_empty_is_promoted_last() {
    for (empty, is_reinstalled) in [(1, true), (2, true), (1, false), (2, false)] {
        let mut world = World::settled(6, &Shape::SMALL);
        world.server_mut(empty).priority = 1;
        world.run(Millis::from_secs(11));
        world.crash(empty);
        world.wipe(empty, is_reinstalled);
        world.crash(0);
        world.restart(empty);
        assert_eq!(fail_over(&mut world), 3 - empty);
    }
}

#[test]
fn primary_of_another_group_at_the_address_of_a_replica_is_left_alone() {
    let mut world = World::settled(7, &Shape { groups: 2, servers: 2, ..Shape::SMALL });
    (1..4).for_each(|place| world.crash(place));
    world.hosts.swap(1, 2);
    world.restart(2);
    world.sentinels().into_iter().for_each(|place| world.remonitor(place, 2));
    world.run(LONG);
    assert!(is_primary_with_data(&world, 2));
    world.crash(0);
    world.run(Millis::from_secs(10));
    assert_eq!(world.agreed_primary(0), Some(0), "it is not promoted either");
}

/// The group has config epoch 1. An operator gives one sentinel the address of another deployment.
#[test]
fn server_that_was_monitored_by_mistake_keeps_its_data() {
    let mut world = World::settled(7, &Shape { groups: 2, servers: 2, ..Shape::SMALL });
    let new = fail_over(&mut world);
    let wrong = world.sentinels()[0];
    let other = world.hosts.host(2);
    for place in world.sentinels() {
        world.ask(place, &["remove", "m1"]);
    }
    world.ask(wrong, &["remove", "m"]);
    world.ask(wrong, &["monitor", "m", &other, "6379", "2"]);
    world.run(LONG);
    assert_eq!(world.primary_of(wrong), Some(new));
    world.crash(wrong);
    world.restart(wrong);
    world.run(LONG);
    assert!(is_primary_with_data(&world, 2) && world.server(3).follows == Some(2));
}

#[test]
fn server_known_under_two_addresses_is_not_made_its_own_replica() {
    let mut world = World::settled(8, &Shape { servers: 2, ..Shape::SMALL });
    for place in world.sentinels() {
        let mut file = world.disk(place).clone();
        file.extend([0, 1].map(|at| format!("sentinel known-replica m alias-{at} 6379")));
        file.push("sentinel resolve-hostnames yes".to_owned());
        restart_with(&mut world, place, file);
    }
    world.run(LONG);
    assert!(is_primary_with_data(&world, 0));
    assert_eq!(fail_over(&mut world), 1);
    world.run(LONG);
    assert!(is_primary_with_data(&world, 1));
    assert_eq!(world.count("+failover-end-for-timeout"), 0);
}

#[test]
fn clients_get_the_name_of_the_replica_that_took_over_an_address() {
    for gone in [1, 2] {
        let mut world = World::settled(9, &Shape { naming: Naming::Announced, ..Shape::SMALL });
        world.faults.names_vanish = true;
        (1..3).for_each(|place| world.crash(place));
        world.hosts.swap(1, 2);
        world.restart(3 - gone);
        world.run(Millis::from_secs(3));
        assert_eq!(fail_over(&mut world), 3 - gone);
    }
}
