//! A database that is gathered and spread under faults, while clients use it and the shape changes.

use protocols::base::Slot;
use protocols::base::{Millis, Rng};
use protocols::cluster::Admin;
use protocols::cluster::admin::Failover;
use protocols::cluster::autopilot::Shape;
use protocols::cluster::migration::Command;
use protocols::cluster::migration::command::Block;
use protocols::cluster::placement::Goal;

use super::script::{self, CACHE, DURABLE, within};
use super::{Mishap, Run};
use crate::cluster::faults::Faults;
use crate::cluster::world::MOVED;
use crate::cluster::world::fleet::{Fleet, Setup};
use crate::shared::Deployment;
use crate::shared::aim::Coverage;
use crate::shared::files::Persistence;
use crate::shared::{pick, seeds, up_to};

/// The seeds of a default run, which must meet each of `EVENTS`.
const SEEDS: u64 = 60;
const EVENTS: [&str; 6] =
    ["gathered", "spread", "aborted", "declared", "leftover deleted", "rollback"];

fn start(seed: u64) -> Run {
    let mut rng = Rng::from_seed(seed ^ 0x91ace);
    let files = pick(&mut rng, &Persistence::ALL);
    let (acks, persistence, shards, replicas) = match rng.index(5) {
        0 | 1 => (1, files, 2, 2),
        2 => (0, files, 3, 1),
        _ => (0, Persistence::None, 3, pick(&mut rng, &[0, 1, 1])),
    };
    let setup = Setup { acks, persistence, zones: 1, replace_after: Millis(3000), ..CACHE };
    let mut fleet = Fleet::new(seed, setup, Shape { shards, replicas });
    let is_gentle = acks == 0 && rng.chance(0.2);
    fleet.world.plane.is_lossless = is_gentle;
    fleet.world.plane.clients.rate = 0.5;
    fleet.world.plan = format!("plan: {setup:?} {:?}", fleet.shape);
    fleet.world.use_second_database();
    fleet.add_missing();
    assert!(fleet.settle());
    Run { fleet, rng, is_gentle, deposes_senders: false, spares: 0, is_formed: true, losses: 0 }
}

fn opposite(fleet: &Fleet) -> Goal {
    if fleet.world.placements.latest().is_whole(MOVED) { Goal::Spread } else { Goal::Whole }
}

/// Asks for moves, while faults strike and perhaps the number of shards changes.
fn disturb(run: &mut Run) {
    let mut mishaps = run.draw_faults();
    // Leases do not survive clock jumps, and other runs change the addresses.
    run.fleet.world.faults = Faults { clock_jump: 0.0, ..run.fleet.world.faults.clone() };
    mishaps.retain(|it| !matches!(it, Mishap::NewAddresses | Mishap::SwappedAddresses));
    run.fleet.world.aim.budget += u32::from(!run.is_gentle);
    let rolls_back = !run.is_gentle && run.rng.chance(0.2);
    let resizes = run.rng.chance(0.2);
    let end = run.fleet.world.now + Millis(2000) + up_to(&mut run.rng, Millis(4000));
    while run.fleet.world.now < end && !run.fleet.present().is_empty() {
        let Run { fleet, rng, .. } = run;
        let node = pick(rng, &fleet.present());
        let goal = pick(rng, &[Goal::Gathered, Goal::Auto, opposite(fleet), opposite(fleet)]);
        match rng.index(20) {
            0 | 1 if !mishaps.is_empty() => {
                let mishap = pick(rng, &mishaps);
                run.suffer(mishap);
            }
            _ if !fleet.world.is_awake(node) => {}
            2 if rolls_back => fleet.world.roll_back(node),
            3 | 4 if rolls_back => fleet.world.upgrade(node),
            5 if resizes && fleet.shape.shards < 4 - fleet.setup.acks as u16 => {
                fleet.shape.shards += 1;
                while fleet.roll().is_some() {}
                fleet.add_missing();
            }
            6..14 => fleet.world.wish(node, goal),
            _ => {}
        }
        run.fleet.run(up_to(&mut run.rng, Millis(300)));
    }
}

/// Moves the database once more, which must need no second attempt in a cluster at rest.
fn move_again(fleet: &mut Fleet) {
    within(fleet, 20_000, "the end of the moves", |it| it.world.has_placed());
    let goal = opposite(fleet);
    let is_done = |it: &Fleet| it.world.has_placed() && opposite(it) != goal;
    fleet.world.wish(fleet.owners()[0], goal);
    within(fleet, 10_000, "a move at rest", is_done);
}

fn live(run: &mut Run) -> Option<()> {
    disturb(run);
    let fleet = &mut run.fleet;
    fleet.present().into_iter().for_each(|node| fleet.world.upgrade(node));
    fleet.add_missing();
    fleet.settle().then_some(())?;
    // A wish waits for five seconds at most.
    within(fleet, 30_000, "the end of the wishes", |it| {
        it.world.running().into_iter().all(|node| !it.world.machine(node).has_placement_wishes())
    });
    move_again(fleet);
    let since = fleet.world.now;
    fleet.world.plane.clients.rate = 1.0;
    within(fleet, 10_000, "all keys", |it| it.world.plane.clients.unserved(since).is_empty());
    Some(())
}

/// Run with `--nocapture` to see the coverage.
#[test]
fn moves_keep_each_key_on_one_shard_and_end_by_themselves() {
    let runs = seeds::run_up_to(SEEDS, include_str!("placement_seeds.txt"), |seed| {
        let mut run = start(seed);
        if live(&mut run).is_none() {
            println!("seed {seed} ends blocked: {:?}", run.fleet.loss());
        }
        run.fleet.world.aim.coverage
    });
    let is_long = runs.len() as u64 >= SEEDS;
    let coverage = Coverage::sum(runs);
    println!("{coverage}");
    for event in EVENTS.iter().filter(|_| is_long) {
        assert!(coverage.reached(&format!("placement: {event}")) > 0, "no run has met: {event}");
    }
}

fn formed(setup: Setup, shards: u16, replicas: u16) -> Fleet {
    let mut fleet = script::started(setup, shards, replicas);
    fleet.world.use_second_database();
    fleet.world.plane.clients.rate = 1.0;
    assert!(fleet.settle());
    fleet.run(Millis(500));
    fleet
}

fn holds(fleet: &Fleet, node: usize) -> bool {
    fleet.world.nodes[node].view.as_ref().is_some_and(|view| view.placement.held.is_some())
}

#[test]
fn hold_ends_without_the_home_shard() {
    for (setup, replicas) in [(CACHE, 1), (DURABLE, 2)] {
        let mut fleet = formed(setup, 3, replicas);
        let (home, source) = (script::pair(&fleet, 0).0, script::pair(&fleet, 1).0);
        fleet.world.wish(home, Goal::Whole);
        while !holds(&fleet, source) {
            fleet.world.run(Millis(1));
        }
        fleet.world.shard_of(home).into_iter().for_each(|node| fleet.remove(node));
        within(&mut fleet, 4000, "the end of the hold", |it| !holds(it, source));
        assert!(!fleet.world.placements.latest().is_in_use());
    }
}

#[test]
fn replica_that_has_missed_a_gathering_never_serves_its_keys() {
    let mut fleet = formed(script::PERSISTENT, 3, 1);
    let (primary, replica) = script::pair(&fleet, 1);
    fleet.world.crash_for(replica, Millis(5000));
    move_again(&mut fleet);
    fleet.remove(primary);
    within(&mut fleet, 20_000, "a failover", |it| script::serving(it).contains(&replica));
    within(&mut fleet, 5000, "the deletion", |it| it.world.has_placed());
}

#[test]
fn node_of_0_7_0_prevents_a_move_and_never_leads_beside_a_whole_database() {
    let mut fleet = formed(script::PERSISTENT, 3, 1);
    let (primary, replica) = script::pair(&fleet, 1);
    fleet.world.roll_back(replica);
    fleet.run(Millis(3000));
    fleet.world.wish(primary, Goal::Whole);
    fleet.run(Millis(6000));
    assert_eq!(fleet.world.placements.latest().version, 0);

    fleet.world.upgrade(replica);
    fleet.run(Millis(3000));
    fleet.world.crash(replica);
    move_again(&mut fleet);
    fleet.world.roll_back(replica);
    fleet.world.heal();
    fleet.run(Millis(3000));
    fleet.remove(primary);
    fleet.run(Millis(10_000));
    assert!(!fleet.owners().contains(&replica));
}

fn take_over(fleet: &mut Fleet, node: usize) {
    fleet.world.submit(node, &Admin::Failover(Failover::Takeover)).expect("it is a replica");
}

fn run_until(fleet: &mut Fleet, what: &str, is_done: impl Fn(&Fleet) -> bool) {
    let end = fleet.world.now + Millis(1000);
    while !is_done(fleet) {
        assert!(fleet.world.now < end, "{what}");
        fleet.world.run(Millis(1));
    }
}

#[test]
fn successor_holds_while_only_the_home_knows_of_the_commit() {
    let mut fleet = formed(script::PERSISTENT, 3, 1);
    let (home, successor) = (script::pair(&fleet, 0).0, script::pair(&fleet, 1).1);
    fleet.world.wish(home, Goal::Whole);
    run_until(&mut fleet, "a proposal", |it| {
        it.world.machine(home).saved_text().contains("\"is_whole\":true")
    });
    fleet.world.network.partition(6, &[home].into(), true);
    run_until(&mut fleet, "the commit", |it| it.world.placements.latest().is_whole(MOVED));
    // No further proposal succeeds meanwhile.
    let until = fleet.world.now + Millis(800);
    for node in (0..6).filter(|node| *node != successor) {
        fleet.world.nodes[node].disk_stalls_until = until;
    }
    take_over(&mut fleet, successor);
    within(&mut fleet, 700, "a takeover", |it| script::serving(it).contains(&successor));
    fleet.run(Millis(50));
    assert!(holds(&fleet, successor));
}

#[test]
fn durable_source_does_not_hold_before_its_voters_know_of_the_move() {
    let mut fleet = formed(DURABLE, 2, 2);
    let (home, source) = (script::pair(&fleet, 0).0, script::pair(&fleet, 1).0);
    let replicas = fleet.world.replicas_of(source);
    fleet.world.plane.clients.rate = 0.0;
    fleet.run(Millis(500));
    script::isolate(&mut fleet, &replicas);
    fleet.world.wish(home, Goal::Whole);
    fleet.run(Millis(6000));
    assert!(!fleet.world.placements.latest().is_whole(MOVED));
}

#[test]
fn successor_with_an_old_placement_deletes_no_key() {
    let mut fleet = formed(script::PERSISTENT, 3, 1);
    move_again(&mut fleet);
    let successor = script::pair(&fleet, 1).1;
    fleet.world.nodes[successor].disk_fails_until = Millis::MAX;
    fleet.world.nodes[successor].disk_stalls_until = fleet.world.now + Millis(60_000);
    move_again(&mut fleet);
    fleet.run(Millis(500));
    script::isolate(&mut fleet, &[successor]);
    fleet.world.nodes[successor].disk_fails_until = Millis::ZERO;
    fleet.world.nodes[successor].disk_stalls_until = Millis::ZERO;
    script::restart(&mut fleet, successor);
    assert!(fleet.world.machine(successor).placement().is_whole(MOVED));
    let keys = fleet.world.stored(successor).data.keys.clone();
    take_over(&mut fleet, successor);
    fleet.run(Millis(3000));
    assert_eq!(fleet.world.stored(successor).data.keys, keys);
}

#[test]
fn no_version_is_chosen_before_its_votes_are_on_disk() {
    let mut fleet = formed(CACHE, 3, 1);
    let (home, source) = (script::pair(&fleet, 0).0, script::pair(&fleet, 1).0);
    fleet.world.nodes[source].disk_stalls_until = fleet.world.now + Millis(500);
    fleet.world.wish(home, Goal::Whole);
    fleet.run(Millis(400));
    assert_eq!(fleet.world.placements.latest().version, 0);
    within(&mut fleet, 3000, "the commit", |it| it.world.placements.latest().is_whole(MOVED));
}

#[test]
fn no_slot_migrates_during_a_move() {
    let mut fleet = formed(CACHE, 3, 1);
    let (home, other) = (script::pair(&fleet, 0).0, script::pair(&fleet, 1).0);
    fleet.world.wish(home, Goal::Whole);
    run_until(&mut fleet, "the opening", |it| it.world.machine(home).placement().open.is_some());
    let target = fleet.world.id(other).to_string();
    let block = Block {
        ranges: vec![(Slot::HOME, Slot::HOME)],
        slots: Slot::HOME.into(),
        target,
        name: None,
    };
    assert!(fleet.world.submit(home, &Admin::Migration(Command::Migrate(vec![block]))).is_err());
}
