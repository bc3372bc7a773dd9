//! A violation for each of the autopilot's checkers.

use protocols::base::Millis;
use protocols::cluster::autopilot::{Shape, State, Status, Step};
use protocols::shard::Log;

use super::script;
use crate::cluster::boundaries::violation;
use crate::cluster::world::fleet::{Fleet, Mishap, Setup};
use crate::shared::Deployment;
use crate::shared::files::Persistence;

/// Runs `act` on a cluster at rest, with one shard's primary and replicas. A checker must fail.
fn finds(expected: &str, acks: u32, act: impl FnOnce(&mut Fleet, usize, &[usize])) {
    finds_with(expected, acks, Persistence::Always, act);
}

fn finds_with(
    expected: &str,
    acks: u32,
    persistence: Persistence,
    act: impl FnOnce(&mut Fleet, usize, &[usize]),
) {
    let replace_after = Millis(3000);
    let setup = Setup { acks, persistence, has_hostnames: true, zones: 1, replace_after };
    let (shards, replicas) = if acks == 0 { (3, 1) } else { (1, 2) };
    let mut fleet = Fleet::new(1, setup, Shape { shards, replicas });
    fleet.world.plane.is_lossless = true;
    for _ in 0..fleet.shape.nodes() {
        fleet.add();
    }
    assert!(fleet.settle());
    fleet.check_rest();
    let primary = fleet.owners()[0];
    let replicas = fleet.world.replicas_of(primary);
    let report = violation(|| act(&mut fleet, primary, &replicas));
    assert!(report.contains(expected), "{report}");
}

#[test]
fn a_second_cluster_is_found() {
    finds("a second cluster", 1, |fleet, _, _| {
        let node = fleet.add();
        drop(fleet.take_step(node, &Step::Found));
    });
}

#[test]
fn a_step_that_removes_the_last_copy_is_found() {
    finds("the last copy", 0, |fleet, primary, replicas| {
        fleet.remove(primary);
        drop(fleet.take_step(replicas[0], &Step::Leave));
    });
    finds("forgets an owner", 0, |fleet, primary, _| {
        drop(fleet.take_step(fleet.owners()[1], &Step::Forget(fleet.world.id(primary))));
    });
}

#[test]
fn a_step_that_removes_a_quorum_is_found() {
    finds("shrinks a quorum", 1, |fleet, primary, replicas| {
        drop(fleet.take_step(primary, &Step::Forget(fleet.world.id(replicas[0]))));
    });
    finds("without a quorum", 1, |fleet, _, replicas| {
        replicas.iter().for_each(|node| drop(fleet.take_step(*node, &Step::Leave)));
        fleet.run(Millis(3000));
    });
}

#[test]
fn a_shape_that_is_not_reached_is_found() {
    finds("the wrong nodes", 1, |fleet, _, _| {
        fleet.shape.replicas += 1;
        fleet.settle();
    });
}

#[test]
fn a_fleet_that_is_blocked_without_a_loss_is_found() {
    finds("loss: None; Some(\"16383 slots have no owner", 1, |fleet, primary, _| {
        let slots = protocols::base::Slot::all().filter(|slot| slot.number() != 1).collect();
        drop(fleet.world.admin(primary, &protocols::cluster::Admin::DelSlots(slots)));
        fleet.run(Millis(500));
        fleet.settle();
    });
}

#[test]
fn a_command_at_rest_is_found() {
    finds("gets a command", 1, |fleet, _, _| {
        fleet.add();
        fleet.check_rest();
    });
}

#[test]
fn an_ok_beside_a_dead_node_is_found() {
    finds("reports ok", 1, |fleet, _, _| {
        let mut status = Status { others: vec![Default::default()], ..Status::default() };
        status.others[0].is_failing = true;
        fleet.check_verdict(&status, State::Ok);
    });
}

#[test]
fn a_lost_write_is_found_with_and_without_the_guarantee() {
    for acks in [0, 1] {
        finds("found None in key", acks, |fleet, primary, _| {
            fleet.world.store(primary).data.keys.clear();
            fleet.check_rest();
        });
    }
}

#[test]
fn a_cache_that_stays_without_a_shard_is_found() {
    finds_with("no progress", 0, Persistence::None, |fleet, primary, replicas| {
        [primary, replicas[0]].into_iter().for_each(|node| fleet.remove(node));
        // The new nodes lack the setting.
        fleet.world.settings.deployment.gives_up_data = false;
        fleet.settle();
    });
}

#[test]
fn a_step_that_gives_up_reachable_keys_is_found() {
    finds_with("gives up keys that", 0, Persistence::None, |fleet, _, _| {
        let node = fleet.add();
        drop(fleet.take_step(node, &Step::GiveUp { slots: vec![(0, 16383)] }));
    });
}

#[test]
fn a_given_up_key_that_returns_is_found() {
    finds_with("which was given up", 0, Persistence::None, |fleet, _, _| {
        fleet.world.plane.clients.rate = 0.0;
        let has_keys = |it: &usize| !fleet.world.stored(*it).data.keys.is_empty();
        let primary = fleet.owners().into_iter().find(has_keys).expect("a shard has keys");
        let data = &fleet.world.stored(primary).data;
        let old = data.until(data.end(), protocols::base::Rng::from_seed(1));
        fleet
            .world
            .shard_of(primary)
            .into_iter()
            .for_each(|node| fleet.world.pause(node, Millis(60_000)));
        let heir = fleet.add();
        fleet.run(Millis(30_000));
        fleet.world.store(heir).data = old;
        fleet.run(Millis(100));
    });
}

#[test]
fn a_primary_that_stays_with_a_full_disk_is_found() {
    finds("a full disk stays", 1, |fleet, primary, replicas| {
        replicas.iter().for_each(|node| fleet.set_disk_full(*node, true));
        fleet.check_full_disk(primary);
    });
}

#[test]
fn a_reset_of_a_needed_member_is_found() {
    finds("a shard with slots needs it", 1, |fleet, _, replicas| {
        drop(fleet.take_step(replicas[0], &Step::Reset));
    });
}

#[test]
fn a_leader_that_drops_a_wrongly_forgotten_member_is_found() {
    finds("drops the connected member", 1, |fleet, primary, replicas| {
        fleet.expect_to_stay_member(replicas[0]);
        let forget = Step::Forget(fleet.world.id(replicas[0])).command().expect("a valid step");
        drop(fleet.world.admin(primary, &forget));
        fleet.run(Millis(3000));
    });
}

#[test]
fn primaries_that_stay_in_one_zone_are_found() {
    let mut fleet = script::formed(script::PERSISTENT, 3, 1);
    let (primary, replica) = script::pair(&fleet, 0);
    // The replicas refuse the failovers that would spread the primaries again.
    for node in [script::pair(&fleet, 1).1, script::pair(&fleet, 2).1, primary] {
        fleet.world.reconfigure(node, |settings| settings.replica_no_failover = true);
    }
    fleet.suffer(Mishap::Failover, primary);
    script::within(&mut fleet, 5000, "a failover", |it| it.owners().contains(&replica));
    let report = violation(|| assert!(fleet.settle()));
    assert!(report.contains("not spread over the zones"), "{report}");
}

#[test]
fn a_loss_confirms_only_the_reason_that_names_it() {
    let mut fleet = script::formed(script::PERSISTENT, 3, 0);
    fleet.remove(1);
    assert!(!fleet.settle());
    let reason = fleet.reason(0);
    assert_eq!(fleet.confirm(&reason), Some("all copies lost"));
    assert_eq!(fleet.confirm(&reason.replace("node-1", "node-2")), None);
    assert_eq!(fleet.confirm("assigning the slots keeps failing"), None);
}

#[test]
fn a_forced_leader_of_a_shard_with_data_is_found() {
    finds("leads without votes", 1, |fleet, primary, _| {
        drop(fleet.take_step(primary, &Step::ForceLead));
    });
}
