//! Elections and discovery with many groups, silent candidates, and extreme numbers from peers.

use protocols::base::Millis;
use protocols::resp::Value;
use protocols::sentinel::Request;

use crate::sentinel::world::{Shape, World};

/// A group with the default `failover-timeout`, after which Redis would retry a lost election.
const PATIENT: Shape = Shape { servers: 2, failover_timeout: Millis(180_000), ..Shape::SMALL };
const MANY: Shape = Shape { groups: 60, ..PATIENT };
const STRANGER: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";

fn kill_primaries(world: &mut World) {
    (0..world.shape.groups).for_each(|group| world.crash(world.members(group).start));
}

fn await_promotions(world: &mut World, limit: Millis) {
    world.run_until("every replica is promoted", limit, |world| {
        let mut groups = 0..world.shape.groups;
        groups.all(|group| world.agreed_primary(group) == Some(world.members(group).start + 1))
    });
}

#[test]
fn primaries_that_die_together_are_replaced_within_seconds() {
    for strict in 0..=3 {
        let mut world = World::settled(strict as u64, &MANY);
        world.strict_voters = world.sentinels().into_iter().take(strict).collect();
        world.faults.delay_max = Millis(30);
        let saves = world.saves;
        kill_primaries(&mut world);
        await_promotions(&mut world, Millis::from_secs(10));
        assert!(world.saves - saves < MANY.groups, "{} saves", world.saves - saves);
    }
}

#[test]
fn hellos_to_a_slow_sentinel_delay_neither_pings_nor_elections() {
    let mut world = World::settled(1, &MANY);
    world.faults.service_time = Millis(60);
    world.run(Millis::from_secs(15));
    kill_primaries(&mut world);
    await_promotions(&mut world, Millis::from_secs(40));
    let is_sentinel_down = |(.., text): &(_, _, String)| text.starts_with("+sdown sentinel");
    assert!(!world.log.iter().any(is_sentinel_down));
}

/// Votes in reserved epochs are not saved one by one. The checkers would detect a second vote.
#[test]
fn sentinels_that_restart_during_a_mass_failure_do_not_vote_twice() {
    for seed in 0..4 {
        let mut world = World::settled(seed, &Shape { groups: 12, ..PATIENT });
        world.faults.delay_max = Millis(100);
        kill_primaries(&mut world);
        world.run_until("elections begin", Millis::from_secs(5), |world| {
            world.count("+vote-for-leader") > 20
        });
        for place in world.sentinels() {
            let epoch = world.epoch_of(place);
            world.crash(place);
            world.restart(place);
            assert!(world.epoch_of(place) >= epoch);
            let primary = world.hosts.host(0);
            let args = ["is-master-down-by-addr", &primary, "6379", &epoch.to_string(), STRANGER];
            let reply = world.ask(place, &args).expect("an answer");
            assert_eq!(reply.items().expect("three")[1], Value::bulk(b"*"));
        }
        await_promotions(&mut world, Millis::from_secs(15));
    }
}

#[test]
fn voters_take_over_from_a_candidate_that_went_silent() {
    let mut world = World::settled(1, &PATIENT);
    world.crash(0);
    for place in world.sentinels() {
        world.ask(place, &["is-master-down-by-addr", "10.0.0.1", "6379", "5", STRANGER]);
    }
    await_promotions(&mut world, Millis::from_secs(6));
}

#[test]
fn group_that_is_monitored_again_gets_no_second_vote_in_an_epoch() {
    let mut world = World::settled(1, &PATIENT);
    let voter = world.sentinels()[0];
    let leader = |world: &mut World, candidate| {
        let reply =
            world.ask(voter, &["is-master-down-by-addr", "10.0.0.1", "6379", "5", candidate]);
        reply.expect("an answer").items().expect("three")[1].clone()
    };
    assert_eq!(leader(&mut world, "one"), Value::bulk(b"one"));
    world.remonitor(voter, 0);
    assert_eq!(leader(&mut world, "other"), Value::bulk(b"*"));
}

#[test]
fn sentinel_that_is_reached_under_two_entries_has_one_vote() {
    let mut world = World::settled(1, &Shape { sentinels: 5, quorum: 2, ..PATIENT });
    let [candidate, voter, ref dead @ ..] = world.sentinels()[..] else { unreachable!() };
    dead.iter().chain([&voter]).for_each(|place| world.crash(*place));
    world.hosts.swap(voter, dead[0]);
    world.restart(voter);
    world.run(Millis::from_secs(10));
    world.crash(0);
    world.run(Millis::from_secs(60));
    assert_eq!(world.primary_of(candidate), Some(0), "two of five are no majority");
    assert!((1..=2).contains(&world.count("+try-failover")), "a minority does not retry");
}

#[test]
fn discovery_of_many_groups_takes_few_saves_and_one_connection_to_each_sentinel() {
    let mut world = World::settled(1, &Shape { groups: 250, ..PATIENT });
    assert!(world.saves < 30, "{} saves", world.saves);
    let [one, other, _] = world.sentinels()[..] else { unreachable!() };
    assert_eq!(world.disk(one).iter().filter(|line| line.contains(" known-")).count(), 3 * 250);
    world.crash(one);
    world.restart(one);
    world.run(Millis::from_secs(3));
    assert_eq!(world.connections_between(one, other), 1);
    assert_eq!(world.count("+sdown"), 0);
}

#[test]
fn no_epoch_from_a_peer_stops_elections_or_corrupts_the_file() {
    let limits = [1 << 32, 1 << 62, 3 << 61, i64::MAX as u64, u64::MAX - 1];
    for epoch in limits.into_iter().flat_map(|limit| [limit - 1, limit, limit + 1]) {
        let mut world = World::settled(1, &PATIENT);
        let target = world.sentinels()[0];
        let peer = world.sentinels()[1];
        let id = world.ask(peer, &["myid"]).expect("an answer");
        let id = String::from_utf8_lossy(id.text().expect("an id"));
        let ip = world.hosts.ip(peer);
        for (current, config) in [(0, epoch), (epoch, 0), (epoch, epoch)] {
            let hello = format!("{ip},26379,{id},{current},m,10.0.0.1,6379,{config}");
            world.request(target, Request::Hello(hello.into()));
        }
        world.ask(target, &["is-master-down-by-addr", "10.0.0.1", "6379", &epoch.to_string(), &id]);
        world.run(Millis::from_secs(3));
        world.crash(0);
        await_promotions(&mut world, Millis::from_secs(10));
        for place in world.sentinels() {
            world.crash(place);
            world.restart(place);
        }
        assert_eq!(world.agreed_primary(0), Some(1), "{epoch}");
    }
}
